//! Pauses containers with the cgroup freezer, for a bounded time.
//!
//! The engine is not involved, so a small process can resume them if the agent dies or hangs, and
//! they count as running throughout.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::process::{Child, Command};
use tokio::time::Instant;

use crate::Cgroup;

const V1_FILE: &str = "freezer.state";
const V2_FILE: &str = "cgroup.freeze";
/// Thaws the cgroups in its arguments when its input closes, or after `$0` seconds.
const GUARD: &str = r#"trap '' HUP INT TERM; timeout -s KILL "$0" cat
for dir; do
    if [ -e "$dir/cgroup.freeze" ]; then echo 0 >"$dir/cgroup.freeze"
    else echo THAWED >"$dir/freezer.state"; fi
done"#;
/// An ended pause is remembered for this long, for probes that began before its end.
const MEMORY: Duration = Duration::from_secs(3600);

enum State {
    Paused(Vec<PathBuf>),
    Resumed(Instant),
}

/// By container ID, which no two nodes share.
static STATES: Mutex<BTreeMap<String, State>> = Mutex::new(BTreeMap::new());

/// Frozen cgroups. Dropping it thaws them.
pub struct Pause {
    cgroups: Vec<PathBuf>,
    affected: Vec<String>,
    record: PathBuf,
    _guard: Child,
}

impl Pause {
    /// Begins to freeze `cgroups`. `affected` has the IDs of all containers in their pods, and
    /// `record` is the file for [`recover`].
    ///
    /// # Errors
    /// If one is frozen already, or cannot be frozen.
    pub fn begin(
        cgroups: Vec<PathBuf>,
        affected: Vec<String>,
        limit: Duration,
        record: PathBuf,
    ) -> io::Result<Self> {
        if cgroups.iter().any(|dir| is_frozen(dir)) {
            return Err(io::Error::other("one is paused already; see `docker unpause`"));
        }
        let lines: Vec<String> = cgroups.iter().map(|dir| dir.display().to_string()).collect();
        fs::write(&record, lines.join("\n"))?;
        let mut guard = Command::new("sh");
        guard.args(["-c", GUARD]).arg(limit.as_secs_f64().to_string()).args(&cgroups);
        guard.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let guard = guard.process_group(0).kill_on_drop(true).spawn()?;
        let pause = Self { cgroups, affected, record, _guard: guard };
        pause.freeze()?;
        Ok(pause)
    }

    fn freeze(&self) -> io::Result<()> {
        let mut states = STATES.lock();
        states.retain(|_, state| !matches!(state, State::Resumed(at) if at.elapsed() > MEMORY));
        for id in &self.affected {
            states.insert(id.clone(), State::Paused(self.cgroups.clone()));
        }
        self.cgroups.iter().try_for_each(|dir| set(dir, "FROZEN", "1"))
    }

    /// Whether every process has stopped.
    #[must_use]
    pub fn is_frozen(&self) -> bool {
        self.cgroups.iter().all(|dir| is_frozen(dir))
    }

    /// Whether no cgroup was thawed or removed. Unlike [`Self::is_frozen`], it stays true while the
    /// kernel stops a process that joins late, such as that of an exec probe.
    #[must_use]
    pub fn holds(&self) -> bool {
        self.cgroups.iter().all(|dir| {
            has_line(dir, V1_FILE, &["FROZEN", "FREEZING"]) || has_line(dir, V2_FILE, &["1"])
        })
    }
}

impl Drop for Pause {
    fn drop(&mut self) {
        self.cgroups.iter().for_each(|dir| thaw(dir));
        let _ = fs::remove_file(&self.record);
        STATES
            .lock()
            .extend(self.affected.drain(..).map(|id| (id, State::Resumed(Instant::now()))));
    }
}

/// Whether the container's pod was paused at any time from `since` until now.
#[must_use]
pub fn was_paused(container_id: &str, since: Instant) -> bool {
    STATES.lock().get(container_id).is_some_and(|state| match state {
        State::Paused(_) => true,
        State::Resumed(at) => *at >= since,
    })
}

/// Ends a pause of the container's pod early.
pub fn interrupt(container_id: &str) {
    if let Some(State::Paused(cgroups)) = STATES.lock().get(container_id) {
        cgroups.iter().for_each(|dir| thaw(dir));
    }
}

/// Ends a pause whose agent and guard have both died.
pub fn recover(record: &Path) {
    fs::read_to_string(record).unwrap_or_default().lines().map(Path::new).for_each(thaw);
    let _ = fs::remove_file(record);
}

/// On cgroup v1, SIGKILL takes effect only after this. `pod` is in the memory hierarchy.
pub fn thaw_killed(pod: &Path) {
    let top = Cgroup::at("/");
    let Ok(path) = pod.strip_prefix(top.dir("memory")) else { return };
    for container in fs::read_dir(top.dir("freezer").join(path)).into_iter().flatten().flatten() {
        thaw(&container.path());
    }
}

fn thaw(dir: &Path) {
    // It fails if the container is gone.
    let _ = set(dir, "THAWED", "0");
}

fn set(dir: &Path, v1: &str, v2: &str) -> io::Result<()> {
    let (name, value) = if dir.join(V2_FILE).exists() { (V2_FILE, v2) } else { (V1_FILE, v1) };
    fs::File::options().write(true).truncate(true).open(dir.join(name))?.write_all(value.as_bytes())
}

fn is_frozen(dir: &Path) -> bool {
    has_line(dir, V1_FILE, &["FROZEN"]) || has_line(dir, "cgroup.events", &["frozen 1"])
}

fn has_line(dir: &Path, name: &str, any_of: &[&str]) -> bool {
    fs::read_to_string(dir.join(name)).is_ok_and(|text| text.lines().any(|it| any_of.contains(&it)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn begin(id: &str, limit: Duration) -> (tempfile::TempDir, Pause) {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(V1_FILE), "THAWED").unwrap();
        let (cgroups, record) = (vec![dir.path().to_owned()], dir.path().join("record"));
        (dir, Pause::begin(cgroups, vec![id.to_owned()], limit, record).unwrap())
    }

    #[tokio::test]
    async fn guard_thaws_without_the_agent() {
        let (_dir, mut dead) = begin("dead", MEMORY);
        assert!(dead.holds());
        // This closes its input.
        dead._guard.wait().await.unwrap();
        let (_dir, mut hung) = begin("hung", Duration::from_secs(1));
        let _input = hung._guard.stdin.take();
        hung._guard.wait().await.unwrap();
        assert!(!dead.holds() && !hung.holds());
    }

    #[tokio::test]
    async fn a_joining_process_does_not_end_the_pause() {
        let (dir, pause) = begin("joined", MEMORY);
        assert!(pause.is_frozen());
        for (name, state) in [(V1_FILE, "FREEZING"), (V2_FILE, "1")] {
            fs::write(dir.path().join(name), state).unwrap();
            assert!(pause.holds() && !pause.is_frozen(), "{name}");
            thaw(dir.path());
            assert!(!pause.holds(), "{name}");
        }
    }

    #[tokio::test]
    async fn pauses_end_early() {
        let before = Instant::now();
        let (dir, dropped) = begin("dropped", MEMORY);
        drop(dropped);
        assert!(!is_frozen(dir.path()) && was_paused("dropped", before));
        assert!(!was_paused("dropped", before + MEMORY) && !was_paused("other", before));
        let (_dir, stopped) = begin("stopped", MEMORY);
        interrupt("stopped");
        let (_dir, left) = begin("left", MEMORY);
        recover(&left.record);
        assert!(!stopped.holds() && !left.holds());
    }
}

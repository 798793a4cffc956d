//! Access to a single cgroup through the cgroup file system: usage, limits, creation and removal.

use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};
use std::{fs, io};

use crate::qos::{MAX_SHARES, MIN_SHARES};

/// The v1 hierarchies that the agent uses. The engine creates the cgroup in the others.
const V1_CONTROLLERS: [&str; 4] = ["memory", "cpu", "cpuacct", "pids"];
/// The period of CPU quotas, in microseconds.
pub(super) const CPU_PERIOD: i64 = 100_000;
/// Cgroup v1 shows "no limit" as a number close to `i64::MAX`.
const V1_UNLIMITED: u64 = 1 << 62;
const MAX_WEIGHT: i64 = 10_000;

/// Where the cgroup file system is mounted, and its version.
#[derive(Debug)]
pub(super) struct Mount {
    dir: PathBuf,
    unified: bool,
}

impl Mount {
    pub(super) fn at(dir: &Path) -> Arc<Self> {
        Arc::new(Self { dir: dir.to_owned(), unified: dir.join("cgroup.controllers").exists() })
    }

    pub(super) fn system() -> Arc<Self> {
        static SYSTEM: LazyLock<Arc<Mount>> =
            LazyLock::new(|| Mount::at(Path::new("/sys/fs/cgroup")));
        Arc::clone(&SYSTEM)
    }
}

/// The settings of a cgroup. `None` means no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Limits {
    pub cpu_shares: i64,
    /// Microseconds per [`CPU_PERIOD`].
    pub cpu_quota: Option<i64>,
    pub memory: Option<i64>,
    pub pids: Option<i64>,
}

impl Limits {
    pub(super) fn weight_only(cpu_shares: i64) -> Self {
        Self { cpu_shares, cpu_quota: None, memory: None, pids: None }
    }

    /// The swap limit on cgroup v2: 0 if memory is limited, because swapping would let the cgroup
    /// exceed that limit.
    pub(super) fn swap(self) -> Option<i64> {
        self.memory.map(|_| 0)
    }

    /// Converts the CPU shares to a cgroup v2 `cpu.weight`.
    pub(super) fn cpu_weight(self) -> i64 {
        1 + (self.cpu_shares - MIN_SHARES) * (MAX_WEIGHT - 1) / (MAX_SHARES - MIN_SHARES)
    }
}

/// The counters of a cgroup, including its descendants.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CgroupUsage {
    /// Cumulative CPU time.
    pub cpu_nanos: u64,
    /// Number of elapsed CPU quota periods.
    pub cpu_periods: u64,
    /// Number of periods in which the cgroup was throttled.
    pub throttled_periods: u64,
    pub throttled_nanos: u64,
    /// All charged memory, including the page cache.
    pub memory_bytes: u64,
    /// `memory_bytes` minus the inactive page cache.
    pub working_set_bytes: u64,
    /// Anonymous memory only.
    pub rss_bytes: u64,
    /// Size of the page cache.
    pub cache_bytes: u64,
    pub page_faults: u64,
    /// Page faults that required I/O.
    pub major_page_faults: u64,
    /// The limit set on this cgroup itself, in bytes.
    pub memory_limit: Option<u64>,
    /// Number of processes and threads.
    pub pids: u64,
}

/// A handle to a v1 or v2 cgroup, which need not exist. Its methods do blocking I/O.
#[derive(Debug, Clone)]
pub struct Cgroup {
    mount: Arc<Mount>,
    /// Relative to the root of a hierarchy.
    path: PathBuf,
}

impl Cgroup {
    pub(super) fn new(mount: Arc<Mount>, path: &str) -> Self {
        Self { mount, path: path.trim_matches('/').into() }
    }

    pub fn at(path: &str) -> Self {
        Self::new(Mount::system(), path)
    }

    /// The cgroup that a process is in.
    ///
    /// # Errors
    /// If the process has exited, or is not in a memory cgroup.
    pub fn of_process(pid: u32) -> io::Result<Self> {
        Self::of_membership(Mount::system(), &fs::read_to_string(format!("/proc/{pid}/cgroup"))?)
    }

    /// Parses lines such as `4:memory:/a/b` (v1) and `0::/a/b` (v2).
    fn of_membership(mount: Arc<Mount>, text: &str) -> io::Result<Self> {
        let wanted = if mount.unified { "" } else { "memory" };
        let path = text.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
            controllers.split(',').any(|name| name == wanted).then_some(path)
        });
        let path = path.ok_or_else(|| io::Error::other("the process is in no memory cgroup"))?;
        Ok(Self::new(mount, path))
    }

    pub(super) fn is_unified(&self) -> bool {
        self.mount.unified
    }

    pub fn child(&self, name: &str) -> Self {
        Self { mount: Arc::clone(&self.mount), path: self.path.join(name) }
    }

    /// The last path component; empty for the root cgroup.
    pub(super) fn name(&self) -> &str {
        self.path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
    }

    /// The cgroup's absolute path within a hierarchy.
    pub fn path(&self) -> String {
        format!("/{}", self.path.display())
    }

    /// The cgroup's directory in the hierarchy of `controller`.
    pub fn dir(&self, controller: &str) -> PathBuf {
        if self.mount.unified {
            self.mount.dir.join(&self.path)
        } else {
            self.mount.dir.join(controller).join(&self.path)
        }
    }

    pub fn exists(&self) -> bool {
        self.dir("memory").is_dir()
    }

    pub(super) fn children(&self) -> Vec<Self> {
        let dirs = subdirectories(&self.dir("memory"));
        dirs.iter().filter_map(|dir| Some(self.child(dir.file_name()?.to_str()?))).collect()
    }

    /// The path of a control file. The prefix of its name selects the controller.
    fn file(&self, name: &str) -> PathBuf {
        self.dir(name.split('.').next().unwrap_or_default()).join(name)
    }

    fn text(&self, name: &str) -> String {
        fs::read_to_string(self.file(name)).unwrap_or_default()
    }

    /// Reads a numeric control file; `None` if the file is missing or contains "max".
    fn number(&self, name: &str) -> Option<u64> {
        self.text(name).trim().parse().ok()
    }

    pub(super) fn memory_limit(&self) -> Option<u64> {
        let name = if self.mount.unified { "memory.max" } else { "memory.limit_in_bytes" };
        self.number(name).filter(|limit| *limit < V1_UNLIMITED)
    }

    pub(super) fn pid_limit(&self) -> Option<u64> {
        self.number("pids.max")
    }

    pub(super) fn pids(&self) -> u64 {
        self.number("pids.current").unwrap_or(0)
    }

    /// Whether the cgroup or a descendant has processes. Works without the pids controller.
    pub(super) fn has_processes(&self) -> bool {
        if self.pids() > 0 {
            return true;
        }
        if self.mount.unified {
            return may_match(&self.file("cgroup.events"), |text| field(text, "populated") > 0);
        }
        subdirectories(&self.mount.dir).iter().any(|root| lists_processes(&root.join(&self.path)))
    }

    /// Sets `memory.oom.group`, so that an OOM kill takes down all of a container's processes. The
    /// container's cgroup must be this one or an ancestor. Does nothing without the cgroup v2
    /// memory controller.
    ///
    /// # Errors
    /// If the setting cannot be written.
    pub fn set_oom_group(&self, container_id: &str) -> io::Result<()> {
        let Some(container) = self.of_container(container_id) else { return Ok(()) };
        let file = container.file("memory.oom.group");
        if self.mount.unified && file.exists() { write(&file, "1") } else { Ok(()) }
    }

    /// The cgroup of a container, if it is this one or an ancestor.
    pub fn of_container(&self, container_id: &str) -> Option<Self> {
        let is_container = |path: &&Path| {
            path.file_name().is_some_and(|name| name.to_string_lossy().contains(container_id))
        };
        let path = self.path.ancestors().find(is_container)?.to_owned();
        Some(Self { mount: Arc::clone(&self.mount), path })
    }

    /// Moves this process into a child, which is created if it is missing.
    ///
    /// # Errors
    /// If this cgroup does not exist, or the kernel refuses.
    pub fn enter_child(&self, name: &str) -> io::Result<()> {
        let own = self.dir("memory");
        fs::metadata(&own).map_err(|error| with_path(&own, &error))?;
        let (child, pid) = (self.child(name), std::process::id().to_string());
        child.create()?;
        V1_CONTROLLERS.iter().try_for_each(|it| write(&child.dir(it).join("cgroup.procs"), &pid))
    }

    /// The cgroup's CPU shares; approximate on cgroup v2.
    pub(super) fn cpu_shares(&self) -> i64 {
        let read = |name| self.number(name).and_then(|number| i64::try_from(number).ok());
        let shares = if self.mount.unified {
            // Rounded up, so that the result converts back to the same weight.
            let steps = MAX_WEIGHT - 1;
            let scale =
                |weight: i64| ((weight - 1) * (MAX_SHARES - MIN_SHARES) + steps - 1) / steps;
            read("cpu.weight").map(|weight| MIN_SHARES + scale(weight))
        } else {
            read("cpu.shares")
        };
        shares.unwrap_or(MIN_SHARES)
    }

    /// Reads the cgroup's counters. Counters of disabled controllers are zero.
    ///
    /// # Errors
    /// If the cgroup does not exist or has no memory controller.
    pub fn usage(&self) -> io::Result<CgroupUsage> {
        let memory_stat = fs::read_to_string(self.file("memory.stat"))?;
        let cpu_stat = self.text("cpu.stat");
        let unified = self.mount.unified;
        let cpu = |key| field(&cpu_stat, key);
        let memory = |v1, v2| field(&memory_stat, if unified { v2 } else { v1 });
        let (cpu_nanos, throttled_nanos, memory_bytes) = if unified {
            let nanos = |key| cpu(key).saturating_mul(1000);
            (nanos("usage_usec"), nanos("throttled_usec"), self.number("memory.current"))
        } else {
            let used = self.number("cpuacct.usage").unwrap_or(0);
            (used, cpu("throttled_time"), self.number("memory.usage_in_bytes"))
        };
        let memory_bytes = memory_bytes.unwrap_or(0);
        let inactive = memory("total_inactive_file", "inactive_file");
        Ok(CgroupUsage {
            cpu_nanos,
            cpu_periods: cpu("nr_periods"),
            throttled_periods: cpu("nr_throttled"),
            throttled_nanos,
            memory_bytes,
            working_set_bytes: memory_bytes.saturating_sub(inactive),
            rss_bytes: memory("total_rss", "anon"),
            cache_bytes: memory("total_cache", "file"),
            page_faults: memory("total_pgfault", "pgfault"),
            major_page_faults: memory("total_pgmajfault", "pgmajfault"),
            memory_limit: self.memory_limit(),
            pids: self.pids(),
        })
    }

    /// Creates the cgroup, if missing, with the CPU, memory and pids controllers.
    pub(super) fn create(&self) -> io::Result<()> {
        if !self.mount.unified {
            return V1_CONTROLLERS.iter().try_for_each(|controller| {
                // Check that the hierarchy exists; otherwise the directories would be created in
                // the tmpfs that holds the mounts.
                let hierarchy = self.mount.dir.join(controller);
                fs::metadata(&hierarchy).map_err(|error| with_path(&hierarchy, &error))?;
                create_dir(&self.dir(controller))
            });
        }
        let mut dir = self.mount.dir.clone();
        for component in &self.path {
            write(&dir.join("cgroup.subtree_control"), "+cpu +memory +pids")?;
            dir.push(component);
            create_dir(&dir)?;
        }
        Ok(())
    }

    /// Writes all limits, even after one has failed, and returns the first error.
    pub(super) fn set_limits(&self, limits: Limits) -> io::Result<()> {
        let or = |limit: Option<i64>, none: &str| limit.map_or(none.to_owned(), |n| n.to_string());
        let mut files = if self.mount.unified {
            vec![
                ("cpu.weight", limits.cpu_weight().to_string()),
                ("cpu.max", format!("{} {CPU_PERIOD}", or(limits.cpu_quota, "max"))),
                ("memory.max", or(limits.memory, "max")),
            ]
        } else {
            vec![
                ("cpu.shares", limits.cpu_shares.to_string()),
                ("cpu.cfs_quota_us", or(limits.cpu_quota, "-1")),
                ("memory.limit_in_bytes", or(limits.memory, "-1")),
            ]
        };
        // Only cgroup v2 has the file, and only if the kernel accounts for swap.
        if self.file("memory.swap.max").exists() {
            files.push(("memory.swap.max", or(limits.swap(), "max")));
        }
        files.push(("pids.max", or(limits.pids, "max")));
        let results: Vec<_> =
            files.iter().map(|(name, value)| write(&self.file(name), value)).collect();
        results.into_iter().collect()
    }

    /// Removes the cgroup and its descendants from every hierarchy, except cgroups that have
    /// processes.
    pub fn remove(&self) {
        if self.mount.unified {
            return remove_empty(&self.dir("memory"));
        }
        for hierarchy in subdirectories(&self.mount.dir) {
            remove_empty(&hierarchy.join(&self.path));
        }
    }
}

/// The number after `key` in a file with lines of the form `key number`; 0 if there is none.
pub(super) fn field(text: &str, key: &str) -> u64 {
    let value = text.lines().find_map(|line| {
        let mut words = line.split_whitespace();
        if words.next()? == key { words.next()?.parse().ok() } else { None }
    });
    value.unwrap_or(0)
}

/// Applies `test` to a file's content. Returns false if the file is missing, and true if it is
/// unreadable.
fn may_match(file: &Path, test: impl FnOnce(&str) -> bool) -> bool {
    match fs::read_to_string(file) {
        Ok(text) => test(&text),
        Err(error) => error.kind() != io::ErrorKind::NotFound,
    }
}

fn lists_processes(dir: &Path) -> bool {
    may_match(&dir.join("cgroup.procs"), |text| !text.trim().is_empty())
        || subdirectories(dir).iter().any(|child| lists_processes(child))
}

/// Lists subdirectories. Skips symlinks, which are aliases of v1 hierarchies.
fn subdirectories(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.filter(|e| e.file_type().is_ok_and(|kind| kind.is_dir())).map(|e| e.path()).collect()
}

fn remove_empty(dir: &Path) {
    for child in subdirectories(dir) {
        remove_empty(&child);
    }
    // Fails while the cgroup still has processes or children.
    let _ = fs::remove_dir(dir);
}

fn create_dir(dir: &Path) -> io::Result<()> {
    fs::create_dir_all(dir).map_err(|error| with_path(dir, &error))
}

fn write(file: &Path, value: &str) -> io::Result<()> {
    fs::write(file, value).map_err(|error| with_path(file, &error))
}

fn with_path(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

#[cfg(test)]
#[path = "cgroup_test.rs"]
mod tests;

//! Runner for `restic`, release 0.14 or later.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use quorate_objects::volume_backup::Repository;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, BufReader};
use tokio::process::{Child, Command};
use tokio::time::Instant;

use crate::{ResticError, blocking};

/// Timeout of commands whose work does not grow with the data.
pub const SHORT: Duration = Duration::from_secs(120);
/// Timeout of all others.
pub const LONG: Duration = Duration::from_secs(24 * 3600);

/// In memory, so that a full disk stops no backup. restic keeps about one encrypted pack per
/// connection there.
pub(crate) const TEMPORARY_DIR: &str = "/dev/shm";
const PACK_MEBIBYTES: &str = "4";
/// An interrupted restic has this long to remove its lock.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(200);
const MAX_UNREADABLE: usize = 10_000;
const MAX_STDOUT_BYTES: u64 = 32 << 20;
const MAX_LINE_BYTES: u64 = 8192;
const MAX_MESSAGE_CHARS: usize = 600;
const MESSAGE_END_CHARS: usize = 200;
/// Variables of the agent that restic needs too.
const INHERITED: [&str; 9] = [
    "PATH",
    "SSL_CERT_FILE",
    "SSL_CERT_DIR",
    "HTTPS_PROXY",
    "https_proxy",
    "HTTP_PROXY",
    "http_proxy",
    "NO_PROXY",
    "no_proxy",
];

/// Whether a command would find restic.
#[must_use]
pub fn is_installed() -> bool {
    // Without PATH, `env` searches these.
    let path = std::env::var_os("PATH").unwrap_or_else(|| "/bin:/usr/bin".into());
    std::env::split_paths(&path).any(|directory| directory.join("restic").is_file())
}
/// `statfs` types of NFS, SMB, CIFS and SMB2. A FUSE or Ceph mount may be served by the cluster.
const NETWORK_FILE_SYSTEMS: [u32; 4] = [0x6969, 0x517b, 0xff53_4d42, 0xfe53_4d42];

/// Exit codes: of `env` for a missing program, and of restic for a snapshot that lacks some files.
const NO_PROGRAM: i32 = 127;
const INCOMPLETE: i32 = 3;

/// Runs restic on one repository.
#[derive(Clone, Copy)]
pub struct Restic<'a> {
    pub repository: &'a Repository,
    /// A directory for restic's cache. It must start empty, because an old cache hides damage.
    pub cache: Option<&'a Path>,
}

impl<'a> Restic<'a> {
    #[must_use]
    pub fn new(repository: &'a Repository) -> Self {
        Self { repository, cache: None }
    }

    /// Whether the destination is on another machine. A directory must exist: one that restic
    /// created in place of a missing mount would be on this node's disk.
    pub async fn check_destination(&self) -> Result<bool, ResticError> {
        let Some(path) = self.repository.directory().map(Path::to_owned) else { return Ok(true) };
        let what = format!("open the backup directory {}, which must exist", path.display());
        let is_remote = move || {
            let kind = nix::sys::statfs::statfs(&path)?.filesystem_type();
            Ok(u32::try_from(kind.0).is_ok_and(|kind| NETWORK_FILE_SYSTEMS.contains(&kind)))
        };
        blocking(&what, SHORT, is_remote).await
    }

    /// Runs a command, in `volume` if one is given, and returns its standard output. If the
    /// repository is locked, removes the locks that restic considers stale and tries once more.
    pub async fn run(
        &self,
        command: &'static str,
        arguments: &[&str],
        volume: Option<&File>,
        timeout: Duration,
    ) -> Result<Vec<u8>, ResticError> {
        let result = match self.run_once(command, arguments, volume, timeout).await {
            Err(error) if is_locked(&error) => {
                self.unlock(&error.to_string()).await?;
                self.run_once(command, arguments, volume, timeout).await
            }
            result => result,
        };
        result.map(|(stdout, _)| stdout)
    }

    /// In its PID namespace, `unlock` takes all locks of this host for stale. It therefore runs
    /// only if no restic here uses the repository.
    async fn unlock(&self, refusal: &str) -> Result<(), ResticError> {
        let deadline = Instant::now() + EXIT_TIMEOUT;
        while Instant::now() < deadline {
            let (location, refusal) = (self.repository.location(), refusal.to_owned());
            if !blocking("list processes", SHORT, move || is_in_use(&location, &refusal)).await? {
                return self.run_once("unlock", &[], None, SHORT).await.map(drop);
            }
            tokio::time::sleep(EXIT_POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Fails if this restic alters symlink targets that are not UTF-8.
    pub(crate) async fn require_raw_links(&self) -> Result<(), ResticError> {
        let output = self.run("version", &[], None, SHORT).await?;
        let text = String::from_utf8_lossy(&output);
        let parts = text.split([' ', '.', '-']).skip(1);
        let version = parts.map_while(|part| part.parse::<u32>().ok());
        if version.ge([0_u32, 16, 1]) { Ok(()) } else { Err(ResticError::RawLinks) }
    }

    pub(crate) async fn run_once(
        &self,
        command: &'static str,
        arguments: &[&str],
        volume: Option<&File>,
        timeout: Duration,
    ) -> Result<(Vec<u8>, Errors), ResticError> {
        let mut errors = Errors::default();
        let talk = async {
            let mut running = Running(None);
            let child = running.0.insert(self.command(command, volume)?.args(arguments).spawn()?);
            if let Some(pid) = child.id() {
                // It must not inherit the agent's protection from the OOM killer.
                let _ = fs::write(format!("/proc/{pid}/oom_score_adj"), "1000");
            }
            let (Some(stdout), Some(stderr)) = (child.stdout.as_mut(), child.stderr.as_mut())
            else {
                return Err(io::Error::other("no pipes"));
            };
            let (stdout, ()) = tokio::try_join!(read_output(stdout), errors.read(stderr))?;
            Ok((child.wait().await?, stdout))
        };
        let outcome = tokio::time::timeout(timeout, Box::pin(talk)).await;
        if let Some(line) = errors.key_refusal.take() {
            return Err(ResticError::KeyRefused(self.redact(line)));
        }
        let timed_out =
            |_| ResticError::Timeout { command, output: self.redact(errors.text.clone()) };
        let (status, stdout) = outcome
            .map_err(timed_out)?
            .map_err(|source| ResticError::Io { what: "run restic with setpriv".into(), source })?;
        match status.code() {
            code if errors.is_success(command, code) => Ok((stdout, errors)),
            Some(NO_PROGRAM) => Err(ResticError::NotInstalled),
            code => {
                let message = if errors.text.is_empty() { status.to_string() } else { errors.text };
                Err(ResticError::Failed { command, code, message: self.redact(message) })
            }
        }
    }

    fn command(&self, name: &str, volume: Option<&File>) -> io::Result<Command> {
        // restic dies with the agent. `env` changes the directory, because that can hang.
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL"]).stdin(Stdio::null());
        if name == "unlock" {
            // It sends SIGHUP to the PID in a lock, which another process may have by now.
            command.args(["unshare", "--pid", "--kill-child"]);
            command.args((!nix::unistd::geteuid().is_root()).then_some("--map-root-user"));
        }
        command.arg("env");
        if let Some(volume) = volume {
            // A detached mount has no path, so restic is told one that leads to it.
            command
                .args(["-C", "/proc/self/fd/0", "PWD=/proc/self/cwd"])
                .stdin(volume.try_clone()?);
        }
        let inherited = INHERITED.iter().filter_map(|name| Some((name, std::env::var_os(name)?)));
        command
            .args(["restic", name])
            .args(self.cache.is_none().then_some("--no-cache"))
            .env_clear()
            .envs(inherited)
            .envs(&self.repository.environment)
            .env("RESTIC_REPOSITORY", self.repository.location())
            .env("RESTIC_PASSWORD", &self.repository.password)
            .envs(self.cache.map(|path| ("RESTIC_CACHE_DIR", path)))
            .envs([("TMPDIR", TEMPORARY_DIR), ("RESTIC_PACK_SIZE", PACK_MEBIBYTES)])
            .envs([("TZ", "UTC"), ("GOMAXPROCS", "2")])
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        Ok(command)
    }

    /// S3 quotes the request when a signature does not match.
    fn redact(&self, message: String) -> String {
        let variables = self.repository.environment.iter();
        let keys = variables.filter(|(name, _)| name.contains("SECRET") || name.contains("TOKEN"));
        let secrets = keys.map(|(_, value)| value).chain([&self.repository.password]);
        let message = secrets.fold(message, |text, secret| text.replace(secret, "[redacted]"));
        shorten(&message)
    }
}

/// Keeps the end too, where restic states why it gave up.
fn shorten(message: &str) -> String {
    let length = message.chars().count();
    if length <= MAX_MESSAGE_CHARS {
        return message.to_owned();
    }
    let start = message.chars().take(MAX_MESSAGE_CHARS - MESSAGE_END_CHARS - 1);
    start.chain(['…']).chain(message.chars().skip(length - MESSAGE_END_CHARS)).collect()
}

/// Interrupts restic when dropped, and kills it only later: its lock would hold up other nodes.
struct Running(Option<Child>);

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(mut child) = self.0.take()
            && let Some(pid) = child.id().and_then(|pid| i32::try_from(pid).ok())
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
            && kill(Pid::from_raw(pid), Signal::SIGINT).is_ok()
        {
            // Task "restic exit": however it ends, the process is killed.
            runtime.spawn(async move {
                let _ = tokio::time::timeout(EXIT_TIMEOUT, child.wait()).await;
            });
        }
    }
}

/// Whether a restic on this host names the repository, or holds the lock that `refusal` describes.
fn is_in_use(location: &str, refusal: &str) -> io::Result<bool> {
    Ok(fs::read_dir("/proc")?.flatten().any(|process| {
        let read = |name: &str| {
            let bytes = fs::read(process.path().join(name)).unwrap_or_default();
            String::from_utf8_lossy(&bytes).into_owned()
        };
        if !read("comm").starts_with("restic") {
            return false;
        }
        // A zombie has neither.
        let words = [read("cmdline"), read("environ")].concat();
        let holder = format!("by PID {} on", process.file_name().to_string_lossy());
        (!words.is_empty() && refusal.contains(&holder))
            || words.split('\0').any(|word| word.trim_end_matches('/').ends_with(location))
    }))
}

pub(crate) fn is_locked(error: &ResticError) -> bool {
    matches!(error, ResticError::Failed { message, .. } if message.contains("is already locked"))
}

/// Whether restic's message blames the way to the repository, not its content.
pub(crate) fn is_unreachable(message: &str) -> bool {
    let signs = ["dial tcp", "connection re", "timeout", "Access Denied", "permission denied"];
    signs.iter().any(|sign| message.contains(*sign))
}

async fn read_output(mut stdout: impl AsyncRead + Unpin) -> io::Result<Vec<u8>> {
    let mut output = Vec::new();
    (&mut stdout).take(MAX_STDOUT_BYTES).read_to_end(&mut output).await?;
    tokio::io::copy(&mut stdout, &mut tokio::io::sink()).await?;
    Ok(output)
}

/// A summary of restic's standard error.
#[derive(Default)]
pub(crate) struct Errors {
    /// The first lines that are not about vanished files, and the last one.
    text: String,
    /// Where the first lines end in `text`.
    first_lines_end: usize,
    has_vanished_files: bool,
    has_unreadable_files: bool,
    /// The short IDs of snapshots that restic skipped.
    pub unreadable_snapshots: Vec<String>,
    /// Whether a line is about something other than these, or a retry.
    has_warnings: bool,
    key_refusal: Option<String>,
}

impl Errors {
    /// Fails as soon as S3 refuses the key, which restic would retry for 15 minutes.
    async fn read(&mut self, stderr: impl AsyncRead + Unpin) -> io::Result<()> {
        let (mut reader, mut line) = (BufReader::new(stderr), Vec::new());
        while (&mut reader).take(MAX_LINE_BYTES).read_until(b'\n', &mut line).await? > 0 {
            self.add(String::from_utf8_lossy(&line).trim());
            if self.key_refusal.is_some() {
                return Err(io::ErrorKind::PermissionDenied.into());
            }
            line.clear();
        }
        Ok(())
    }

    fn add(&mut self, line: &str) {
        if refuses_key(line) {
            self.key_refusal = Some(line.to_owned());
        }
        if line.starts_with("error: ") {
            if line.ends_with("no such file or directory") {
                self.has_vanished_files = true;
                return;
            }
            self.has_unreadable_files = true;
        }
        match skipped_snapshot(line).filter(|_| self.unreadable_snapshots.len() < MAX_UNREADABLE) {
            Some(id) => self.unreadable_snapshots.push(id.to_owned()),
            None if line.contains("retrying") || line.contains("operation successful after") => {}
            None => self.has_warnings |= !line.is_empty(),
        }
        if !line.is_empty() {
            self.text.truncate(self.first_lines_end);
            let has_room = self.text.chars().count() < MAX_MESSAGE_CHARS;
            self.text.push_str(if self.text.is_empty() { "" } else { "; " });
            self.text.push_str(line);
            if has_room {
                self.first_lines_end = self.text.len();
            }
        }
    }

    fn is_success(&self, command: &str, code: Option<i32>) -> bool {
        match (command, code) {
            // These only warn of what they cannot read.
            ("snapshots", Some(0)) => !self.has_warnings,
            ("stats", Some(0)) => !self.has_warnings && self.unreadable_snapshots.is_empty(),
            // Files come and go in a volume that is in use.
            ("backup", Some(INCOMPLETE)) => self.only_vanished_files(),
            _ => code == Some(0),
        }
    }

    fn only_vanished_files(&self) -> bool {
        self.has_vanished_files && !self.has_unreadable_files
    }
}

fn skipped_snapshot(line: &str) -> Option<&str> {
    let rest = line.strip_prefix("could not load snapshot ").or(line.strip_prefix("Ignoring \""))?;
    rest.get(..8).filter(|id| id.chars().all(|c| c.is_ascii_hexdigit()) && !is_unreachable(line))
}

/// Only the first request counts: a later refusal may be a passing fault of the server.
fn refuses_key(line: &str) -> bool {
    let starts = ["Stat(<config/", "Fatal: unable to open config file"];
    let signs = ["signature we calculated does not match", "you provided does not exist"];
    starts.iter().any(|start| line.starts_with(start))
        && signs.iter().any(|sign| line.contains(sign))
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn read_errors(stderr: &[u8]) -> io::Result<Errors> {
        let mut errors = Errors::default();
        errors.read(stderr).await.map(|()| errors)
    }

    #[tokio::test]
    async fn a_refused_key_ends_the_retries() {
        let refusal =
            "The request signature we calculated does not match the signature you provided.";
        for (request, cause, ends) in [
            ("Stat(<config/>)", refusal, true),
            ("Stat(<config/>)", "dial tcp: connection refused", false),
            ("Save(<data/5fa674ec>)", refusal, false),
        ] {
            let line = format!("{request} returned error, retrying after 1s: {cause}");
            assert_eq!(read_errors(line.as_bytes()).await.is_err(), ends, "{line}");
        }
    }

    #[tokio::test]
    async fn only_vanished_files_are_tolerated() {
        let vanished = "error: lstat wal/1: no such file or directory\n\
                        Warning: at least one source file could not be read\n";
        assert!(read_errors(vanished.as_bytes()).await.unwrap().only_vanished_files());
        let broken = format!("{}error: read db: input/output error\n", vanished.repeat(1000));
        let errors = read_errors(broken.as_bytes()).await.unwrap();
        assert!(!errors.only_vanished_files());
        assert!(errors.text.len() < 2 * MAX_MESSAGE_CHARS);
        assert!(!Errors::default().only_vanished_files());
    }

    #[tokio::test]
    async fn a_long_error_keeps_its_last_line() {
        let stderr = format!("first\n{}Fatal: quota exceeded\n\n", "retrying é\n".repeat(1000));
        let message = shorten(&read_errors(stderr.as_bytes()).await.unwrap().text);
        assert!(message.starts_with("first; ") && message.ends_with("; Fatal: quota exceeded"));
        assert_eq!(message.chars().count(), MAX_MESSAGE_CHARS);
    }

    #[test]
    fn failed_listing_is_not_empty() {
        for (line, is_listed, skipped) in [
            ("could not load snapshots: List: Access Denied.", false, 0),
            ("could not load snapshot 5fa674ec: dial tcp: connection refused", false, 0),
            ("could not load snapshot 5fa674ec: invalid data returned", true, 1),
            ("Ignoring \"29693920a527\": failed to load snapshot 29693920", true, 1),
            ("List(snapshot) returned error, retrying after 552ms: EOF", true, 0),
        ] {
            let mut errors = Errors::default();
            errors.add(line);
            assert_eq!(errors.is_success("snapshots", Some(0)), is_listed, "{line}");
            assert_eq!(errors.unreadable_snapshots.len(), skipped, "{line}");
        }
    }
}

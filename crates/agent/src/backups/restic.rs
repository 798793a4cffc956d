//! Runner for `restic`, release 0.14 or later.

use std::fs::File;
use std::io;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use quorate_objects::volume_backup::{Backup, Repository};
use serde::Deserialize;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, BufReader};
use tokio::process::Command;

use super::{BackupError, blocking};

/// Timeout of commands whose work does not grow with the data.
pub(super) const SHORT: Duration = Duration::from_secs(120);
/// Timeout of all others.
pub(super) const LONG: Duration = Duration::from_secs(24 * 3600);

const CACHE_DIR: &str = "restic-cache";
const MAX_STDOUT_BYTES: u64 = 32 << 20;
const MAX_LINE_BYTES: u64 = 8192;
const MAX_MESSAGE_CHARS: usize = 600;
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
/// `statfs` types of NFS, SMB, CIFS and SMB2. A FUSE or Ceph mount may be served by the cluster.
const NETWORK_FILE_SYSTEMS: [u32; 4] = [0x6969, 0x517b, 0xff53_4d42, 0xfe53_4d42];

/// Exit codes: of `env` for a missing program, and of restic for a snapshot that lacks some files
/// and, since 0.17, for a missing repository.
const NO_PROGRAM: i32 = 127;
const INCOMPLETE: i32 = 3;
const NO_REPOSITORY: i32 = 10;

/// An entry of `restic snapshots --json`.
#[derive(Debug, Deserialize)]
pub(super) struct Snapshot {
    pub id: String,
    pub short_id: String,
    time: Time,
    tags: Option<Vec<String>>,
}

impl Snapshot {
    /// The value of the tag `NAME=VALUE`.
    pub fn tag(&self, name: &str) -> Option<&str> {
        self.tags.iter().flatten().find_map(|tag| tag.strip_prefix(name)?.strip_prefix('='))
    }

    /// Its position in the repository's history; 0 if it was made with plain restic.
    pub fn number(&self) -> u64 {
        self.tag("number").and_then(|text| text.parse().ok()).unwrap_or_default()
    }

    pub fn summary(&self) -> Backup {
        let series = self.tag("series").unwrap_or_default().to_owned();
        Backup { id: self.short_id.clone(), time: self.time.clone(), series, bytes: None }
    }
}

pub(super) struct Restic<'a> {
    pub repository: &'a Repository,
    pub data_dir: &'a Path,
}

impl Restic<'_> {
    /// Whether the destination is on another machine. A directory must exist: one that restic
    /// created in place of a missing mount would be on this node's disk.
    pub async fn check_destination(&self) -> Result<bool, BackupError> {
        let Some(path) = self.repository.directory().map(Path::to_owned) else { return Ok(true) };
        let what = format!("open the backup directory {}, which must exist", path.display());
        let is_remote = move || {
            let kind = nix::sys::statfs::statfs(&path)?.filesystem_type();
            Ok(u32::try_from(kind.0).is_ok_and(|kind| NETWORK_FILE_SYSTEMS.contains(&kind)))
        };
        blocking(&what, SHORT, is_remote).await
    }

    /// The snapshots, newest first; `None` if the repository does not exist.
    pub async fn snapshots(&self) -> Result<Option<Vec<Snapshot>>, BackupError> {
        let json = match self.run("snapshots", &["--json", "--no-lock"], None, SHORT).await {
            Err(BackupError::Restic { code, message, .. }) if is_missing(code, &message) => {
                return Ok(None);
            }
            result => result?,
        };
        parse_snapshots(&json).map(Some)
    }

    /// The total size of a snapshot's files.
    pub async fn size(&self, id: &str) -> Result<u64, BackupError> {
        let json = self.run("stats", &["--json", "--no-lock", id], None, LONG).await?;
        let stats = serde_json::from_slice::<serde_json::Value>(&json).unwrap_or_default();
        let size = stats["total_size"].as_u64();
        size.ok_or_else(|| BackupError::Other("failed to parse restic's statistics".into()))
    }

    /// Runs a command, in `volume` if one is given, and returns its standard output. If the
    /// repository is locked, removes the locks that restic considers stale and tries once more.
    pub async fn run(
        &self,
        command: &'static str,
        arguments: &[&str],
        volume: Option<&File>,
        timeout: Duration,
    ) -> Result<Vec<u8>, BackupError> {
        match self.run_once(command, arguments, volume, timeout).await {
            Err(error) if is_locked(&error) => {
                self.run_once("unlock", &[], None, SHORT).await?;
                self.run_once(command, arguments, volume, timeout).await
            }
            result => result,
        }
    }

    async fn run_once(
        &self,
        command: &'static str,
        arguments: &[&str],
        volume: Option<&File>,
        timeout: Duration,
    ) -> Result<Vec<u8>, BackupError> {
        let talk = async {
            let mut child = self.command(volume)?.arg(command).args(arguments).spawn()?;
            if let Some(pid) = child.id() {
                // It must not inherit the agent's protection from the OOM killer.
                let _ = std::fs::write(format!("/proc/{pid}/oom_score_adj"), "1000");
            }
            let (Some(stdout), Some(stderr)) = (child.stdout.take(), child.stderr.take()) else {
                return Err(io::Error::other("no pipes"));
            };
            tokio::try_join!(child.wait(), read_output(stdout), read_errors(stderr))
        };
        let (status, stdout, errors) = tokio::time::timeout(timeout, Box::pin(talk))
            .await
            .map_err(|_| BackupError::Timeout(format!("restic {command}")))?
            .map_err(|e| BackupError::Other(format!("failed to run restic with setpriv: {e}")))?;
        match status.code() {
            Some(0) => Ok(stdout),
            // Files come and go in a volume that is in use.
            Some(INCOMPLETE) if command == "backup" && errors.only_vanished_files() => Ok(stdout),
            Some(NO_PROGRAM) => Err(BackupError::NotInstalled),
            code => {
                let message = if errors.text.is_empty() { status.to_string() } else { errors.text };
                Err(BackupError::Restic { command, code, message: self.redact(message) })
            }
        }
    }

    fn command(&self, volume: Option<&File>) -> io::Result<Command> {
        // restic dies with the agent. `env` changes the directory, because that can hang.
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL", "env"]).stdin(Stdio::null());
        if let Some(volume) = volume {
            // A detached mount has no path, so restic is told one that leads to it.
            command
                .args(["-C", "/proc/self/fd/0", "PWD=/proc/self/cwd"])
                .stdin(volume.try_clone()?);
        }
        let inherited = INHERITED.iter().filter_map(|name| Some((name, std::env::var_os(name)?)));
        command
            .arg("restic")
            .env_clear()
            .envs(inherited)
            .envs(&self.repository.environment)
            .env("RESTIC_REPOSITORY", self.repository.location())
            .env("RESTIC_PASSWORD", &self.repository.password)
            .env("RESTIC_CACHE_DIR", self.data_dir.join(CACHE_DIR))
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
        message.chars().take(MAX_MESSAGE_CHARS).collect()
    }
}

/// Sorts by number, because a backup that a wrong clock dated in the future would stay the newest.
fn parse_snapshots(json: &[u8]) -> Result<Vec<Snapshot>, BackupError> {
    let mut all: Vec<Snapshot> = serde_json::from_slice(json).map_err(|error| {
        BackupError::Other(format!("failed to parse restic's snapshots: {error}"))
    })?;
    all.sort_by_key(|snapshot| std::cmp::Reverse((snapshot.number(), snapshot.time.0)));
    Ok(all)
}

pub(super) fn is_locked(error: &BackupError) -> bool {
    matches!(error, BackupError::Restic { message, .. } if message.contains("is already locked"))
}

pub(super) fn is_incomplete(error: &BackupError) -> bool {
    matches!(error, BackupError::Restic { code: Some(INCOMPLETE), .. })
}

/// restic 0.14 suggests that the repository is missing for any failure to reach it.
fn is_missing(code: Option<i32>, message: &str) -> bool {
    let is_absent = message.contains("no such file or directory")
        || message.contains("key does not exist")
        || message.contains("bucket does not exist");
    code == Some(NO_REPOSITORY) || (message.contains("unable to open config file") && is_absent)
}

async fn read_output(mut stdout: impl AsyncRead + Unpin) -> io::Result<Vec<u8>> {
    let mut output = Vec::new();
    (&mut stdout).take(MAX_STDOUT_BYTES).read_to_end(&mut output).await?;
    tokio::io::copy(&mut stdout, &mut tokio::io::sink()).await?;
    Ok(output)
}

/// A summary of restic's standard error.
#[derive(Default)]
struct Errors {
    /// The first lines that are not about vanished files.
    text: String,
    has_vanished_files: bool,
    has_unreadable_files: bool,
}

impl Errors {
    fn add(&mut self, line: &str) {
        if line.starts_with("error: ") {
            if line.ends_with("no such file or directory") {
                self.has_vanished_files = true;
                return;
            }
            self.has_unreadable_files = true;
        }
        if !line.is_empty() && self.text.len() < MAX_MESSAGE_CHARS {
            self.text.push_str(if self.text.is_empty() { "" } else { "; " });
            self.text.push_str(line);
        }
    }

    fn only_vanished_files(&self) -> bool {
        self.has_vanished_files && !self.has_unreadable_files
    }
}

async fn read_errors(stderr: impl AsyncRead + Unpin) -> io::Result<Errors> {
    let (mut reader, mut line) = (BufReader::new(stderr), Vec::new());
    let mut errors = Errors::default();
    while (&mut reader).take(MAX_LINE_BYTES).read_until(b'\n', &mut line).await? > 0 {
        errors.add(String::from_utf8_lossy(&line).trim());
        line.clear();
    }
    Ok(errors)
}

#[cfg(test)]
mod tests {
    use super::*;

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

    #[test]
    fn a_wrong_clock_does_not_reorder_backups() {
        let made = [("manual", 2025, ""), ("ahead", 2036, "number=9"), ("last", 2026, "number=10")];
        let json = made.map(|(id, year, tag)| {
            let time = format!("{year}-01-01T00:00:00Z");
            serde_json::json!({"id": id, "short_id": id, "time": time, "tags": [tag]})
        });
        let all = parse_snapshots(&serde_json::to_vec(&json).unwrap()).unwrap();
        let ids: Vec<&str> = all.iter().map(|snapshot| snapshot.id.as_str()).collect();
        assert_eq!(ids, ["last", "ahead", "manual"]);
    }

    #[test]
    fn unreachable_repositories_are_not_missing() {
        let missing = |why: &str| {
            is_missing(Some(1), &format!("Fatal: unable to open config file: Stat: {why}"))
        };
        assert!(missing("The specified key does not exist."));
        assert!(missing("stat /backups/a/b/config: no such file or directory"));
        assert!(!missing("Access Denied."));
        assert!(!missing("The Access Key Id you provided does not exist in our records."));
        assert!(!missing("dial tcp: connection refused"));
    }
}

//! Runner for address commands: checks that only root can have written one, and runs it.

use std::fs;
use std::io;
use std::net::Ipv4Addr;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use quorate_objects::load_balancer::AddressCommand;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::process::Command;

use crate::command::MAX_ERROR_CHARS;

const DIRECTORY: &str = "etc/quorate/address-commands";
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
const TIMEOUT: Duration = Duration::from_secs(30);
/// How much longer the agent waits for a process that has left the group and holds the pipes.
const PIPE_GRACE: Duration = Duration::from_secs(2);
const TAIL_BYTES: usize = 2048;

/// Why an address command did not succeed.
#[derive(Debug, thiserror::Error)]
pub(super) enum ProgramError {
    #[error("cannot find {path} ({source}): install the pool's command on every node")]
    Missing { path: PathBuf, source: io::Error },
    #[error(
        "{path} is refused: root must own it, nobody else may write it, and it must not be a link"
    )]
    Untrusted { path: PathBuf },
    #[error("{path} is empty: install the pool's command again")]
    Empty { path: PathBuf },
    #[error("cannot start its command with `timeout`: {0}")]
    Start(#[from] io::Error),
    #[error("its command timed out: {output}")]
    Timeout { output: String },
    #[error("its command ended with {status}: {output}")]
    Failed { status: ExitStatus, output: String },
}

/// The installed address commands. Only tests use other values than the default.
pub(super) struct Programs {
    root: PathBuf,
    owner: u32,
    timeout: Duration,
}

impl Default for Programs {
    fn default() -> Self {
        Self { root: PathBuf::from("/"), owner: 0, timeout: TIMEOUT }
    }
}

impl Programs {
    /// Checks from the top down, so that nobody else can replace what has been checked.
    fn find(&self, name: impl AsRef<Path>) -> Result<PathBuf, ProgramError> {
        let program = self.root.join(DIRECTORY).join(name);
        let paths: Vec<&Path> =
            program.ancestors().take_while(|path| path.starts_with(&self.root)).collect();
        for path in paths.into_iter().rev() {
            let missing = |source| ProgramError::Missing { path: program.clone(), source };
            let found = fs::symlink_metadata(path).map_err(missing)?;
            if found.is_symlink() || found.uid() != self.owner || found.mode() & 0o022 != 0 {
                return Err(ProgramError::Untrusted { path: path.to_owned() });
            }
            // A power cut can leave such a file, and running it would succeed.
            if found.is_file() && found.len() == 0 {
                return Err(ProgramError::Empty { path: path.to_owned() });
            }
        }
        Ok(program)
    }

    /// Whether a command is installed that this node would run.
    pub fn has_any(&self) -> bool {
        let mut entries = fs::read_dir(self.root.join(DIRECTORY)).into_iter().flatten().flatten();
        entries.any(|entry| self.find(entry.file_name()).is_ok())
    }

    /// Runs the command for `ip`. Dropping the future kills it, with its children.
    pub async fn run(&self, command: &AddressCommand, ip: Ipv4Addr) -> Result<(), ProgramError> {
        let program = self.find(command.name())?;
        let started = Instant::now();
        // `timeout` also ends the command of an agent that is frozen or was killed.
        let mut child = Command::new("timeout")
            .args(["-s", "KILL", &self.timeout.as_secs().to_string()])
            .arg(program)
            .arg(ip.to_string())
            .env_clear()
            .envs([("PATH", PATH), ("HOME", "/root")])
            .current_dir("/")
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .process_group(0)
            .spawn()?;
        let group = Group(child.id().and_then(|id| i32::try_from(id).ok()));
        let (stdout, stderr) = (child.stdout.take(), child.stderr.take());
        let (mut status, mut out, mut err) = (None, Vec::new(), Vec::new());
        let exit = async {
            status = Some(child.wait().await);
            drop(group);
        };
        let all = async { tokio::join!(exit, tail(stdout, &mut out), tail(stderr, &mut err)) };
        // `status` says whether the command itself has ended.
        let _ = tokio::time::timeout(self.timeout + PIPE_GRACE, all).await;
        let output = plain_text(&[out, err].join(&b'\n'));
        match status.transpose()? {
            Some(status) if status.success() => Ok(()),
            Some(status) if started.elapsed() < self.timeout => {
                Err(ProgramError::Failed { status, output })
            }
            _ => Err(ProgramError::Timeout { output }),
        }
    }
}

/// A process group, which is killed on drop.
struct Group(Option<i32>);

impl Drop for Group {
    fn drop(&mut self) {
        if let Some(id) = self.0 {
            // It fails if all its processes have exited.
            let _ = killpg(Pid::from_raw(id), Signal::SIGKILL);
        }
    }
}

/// Reads a pipe to its end, and keeps the last bytes.
async fn tail(pipe: Option<impl AsyncRead + Unpin>, kept: &mut Vec<u8>) {
    let Some(mut pipe) = pipe else { return };
    let mut buffer = vec![0; TAIL_BYTES];
    while let Ok(length @ 1..) = pipe.read(&mut buffer).await {
        kept.extend_from_slice(&buffer[..length]);
        kept.drain(..kept.len().saturating_sub(TAIL_BYTES));
    }
}

/// The end of the output as one line of printable ASCII, without colours. It has no semicolon,
/// which separates the problems in a node's condition.
fn plain_text(output: &[u8]) -> String {
    let mut text = String::new();
    let mut bytes = output.iter().copied().peekable();
    while let Some(byte) = bytes.next() {
        match byte {
            0x1b if bytes.next_if_eq(&b'[').is_some() => {
                let _final_byte = bytes.find(|byte| (b'@'..=b'~').contains(byte));
            }
            b';' => text.push(','),
            b'!'..=b'~' => text.push(char::from(byte)),
            _ => text.push(' '),
        }
    }
    let mut line = text.split_whitespace().collect::<Vec<_>>().join(" ");
    if line.is_empty() {
        return "no output".to_owned();
    }
    line.split_off(line.len().saturating_sub(MAX_ERROR_CHARS))
}

#[cfg(test)]
#[path = "program_test.rs"]
pub(super) mod tests;

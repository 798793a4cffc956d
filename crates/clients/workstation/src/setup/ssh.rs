//! SSH transport: one multiplexed connection per machine, made by the user's `ssh`.

use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use quorate_cli::error::{CliError, Result};
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWriteExt as _, BufReader,
};
use tokio::process::{Child, Command};
use tokio::time::timeout;

const SCRIPT: &str = include_str!("remote.sh");
/// Ends what the login scripts print.
const MARKER: &str = "quorate-setup-output";
/// Includes the time to confirm a host key and to type a passphrase.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(300);
const QUERY_TIMEOUT: Duration = Duration::from_secs(120);
/// Longer than `remote.sh` waits for its lock.
pub const LOCK_TIMEOUT: Duration = Duration::from_secs(960);
const MAX_OUTPUT_BYTES: u64 = 16 << 20;
/// The exit code of `ssh` for its own errors.
const SSH_FAILED: i32 = 255;
const OPTIONS: [&str; 6] = [
    "ConnectTimeout=20",
    // A machine that loses power closes no connection.
    "ServerAliveInterval=5",
    "ServerAliveCountMax=6",
    "ControlPersist=no",
    "RemoteCommand=none",
    "ClearAllForwardings=yes",
];

/// A connection to a machine.
pub struct Ssh {
    pub destination: String,
    /// The address on which the machine has accepted it.
    pub server_address: Option<Ipv4Addr>,
    is_root: bool,
    socket: PathBuf,
    /// Exits when its standard input closes, so also if this process is killed.
    _master: Child,
}

impl Ssh {
    /// Logs in, and checks for root access. `ssh` prompts and reports its errors on the terminal.
    pub async fn connect(destination: &str, socket: PathBuf) -> Result<Self> {
        // In single quotes, every login shell leaves it alone.
        let greeting = format!("sh -c 'echo {MARKER} $(id -u) $SSH_CONNECTION; cat >/dev/null'");
        let mut master = command(&socket)
            .args(["-o", "ControlMaster=yes", "--", destination, &greeting])
            .spawn()
            .map_err(|error| CliError::local(format!("cannot run ssh: {error}")))?;
        let Ok(Some(line)) = timeout(LOGIN_TIMEOUT, read_greeting(&mut master)).await else {
            return Err(CliError::local(format!(
                "{destination}: cannot log in: check that `ssh {destination}` works"
            )));
        };
        let words: Vec<&str> = line.split_whitespace().collect();
        let ssh = Self {
            destination: destination.to_owned(),
            server_address: words.get(3).and_then(|word| word.parse().ok()),
            is_root: words.first() == Some(&"0"),
            socket,
            _master: master,
        };
        ssh.query("run bash as root", &["true"]).await.map_err(|error| {
            let remedy = "Log in as root, or as a user who may run sudo without a password.";
            CliError::local(format!("{}\n{remedy}", error.message()))
        })?;
        Ok(ssh)
    }

    /// Calls a quick function of `remote.sh`. `purpose` completes "failed to".
    pub async fn query(&self, purpose: &str, call: &[&str]) -> Result<String> {
        self.call(purpose, call, &[], QUERY_TIMEOUT).await
    }

    /// Calls a function under the machine's lock. It continues if the connection breaks.
    pub async fn change(&self, purpose: &str, call: &[&str], limit: Duration) -> Result<String> {
        let seconds = limit.as_secs().to_string();
        let call = [&["change", seconds.as_str()][..], call].concat();
        self.call(purpose, &call, &[], limit + LOCK_TIMEOUT).await
    }

    /// Calls a function with this standard input, and returns its standard output.
    pub async fn call(
        &self,
        purpose: &str,
        call: &[&str],
        input: &[u8],
        limit: Duration,
    ) -> Result<String> {
        let why = match timeout(limit, Box::pin(self.exchange(&program(call), input))).await {
            Ok(Ok(output)) => return Ok(output),
            Ok(Err(error)) => error.to_string().trim().replace('\n', "\n  "),
            Err(_) => format!("timed out after {limit:?}"),
        };
        Err(CliError::local(format!("{}: failed to {purpose}: {why}", self.destination)))
    }

    async fn exchange(&self, program: &str, input: &[u8]) -> io::Result<String> {
        let shell = if self.is_root { "bash -s" } else { "sudo -n bash -s" };
        let mut child = command(&self.socket)
            .args(["-o", "ControlMaster=no", "-o", "BatchMode=yes", "--", &self.destination, shell])
            .stderr(Stdio::piped())
            .spawn()?;
        let stdin = child.stdin.take();
        let write = async move {
            let mut stdin = stdin?;
            stdin.write_all(program.as_bytes()).await.ok()?;
            stdin.write_all(input).await.ok()
        };
        // The exit code and standard error explain a failed write.
        let (_, output, errors) =
            tokio::join!(write, read(child.stdout.take()), read(child.stderr.take()));
        let (status, output, errors) = (child.wait().await?, output?, errors?);
        Err(io::Error::other(match (status.code(), output.split_once(&format!("{MARKER}\n"))) {
            (Some(0), Some((_, output))) => return Ok(output.to_owned()),
            (Some(SSH_FAILED) | None, _) => format!("the connection was lost\n{errors}"),
            _ if errors.trim().is_empty() => status.to_string(),
            _ => errors,
        }))
    }
}

fn command(socket: &Path) -> Command {
    let mut command = Command::new("ssh");
    command.arg("-T").arg("-S").arg(socket);
    command.args(OPTIONS.into_iter().flat_map(|option| ["-o", option]));
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
    command
}

async fn read_greeting(master: &mut Child) -> Option<String> {
    let mut lines = BufReader::new(master.stdout.as_mut()?.take(MAX_OUTPUT_BYTES)).split(b'\n');
    loop {
        let line = lines.next_segment().await.ok()??;
        if let Some((_, rest)) = String::from_utf8_lossy(&line).split_once(MARKER) {
            return Some(rest.to_owned());
        }
    }
}

async fn read(pipe: Option<impl AsyncRead + Unpin>) -> io::Result<String> {
    let mut bytes = Vec::new();
    if let Some(pipe) = pipe {
        pipe.take(MAX_OUTPUT_BYTES).read_to_end(&mut bytes).await?;
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// The script and one call. Because of the braces, bash does not run a call that was cut short.
fn program(call: &[&str]) -> String {
    let words = Vec::from_iter(call.iter().map(|it| format!("'{}'", it.replace('\'', r"'\''"))));
    format!("{SCRIPT}{{ echo {MARKER}; {}; exit; }}\n", words.join(" "))
}

#[cfg(test)]
#[path = "ssh_test.rs"]
mod tests;

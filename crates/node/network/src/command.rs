//! Runner for system commands such as `ip` and `iptables`, with a timeout.

use std::process::Stdio;
use std::time::Duration;

use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout grows by one second for each this many bytes of input.
const INPUT_BYTES_PER_SECOND: u64 = 500_000;
/// Maximum number of characters of a command's error that go into a condition or an Event.
pub const MAX_ERROR_CHARS: usize = 300;

/// Why a command did not succeed.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    #[error("{program} timed out")]
    Timeout { program: String },
    #[error("failed to run {program}: {error}")]
    Io { program: String, error: std::io::Error },
    /// The command exited with an error.
    #[error("{stderr}")]
    Failed { stderr: String },
}

impl CommandError {
    /// The message, cut to [`MAX_ERROR_CHARS`].
    pub fn brief(&self) -> String {
        self.to_string().chars().take(MAX_ERROR_CHARS).collect()
    }

    /// Whether the command itself failed and printed `text`.
    pub fn stderr_contains(&self, text: &str) -> bool {
        matches!(self, Self::Failed { stderr } if stderr.contains(text))
    }
}

/// Runs a system command and returns its stdout.
///
/// # Errors
/// If the command cannot be started, times out or fails.
pub async fn run(program: &str, arguments: &[&str]) -> Result<String, CommandError> {
    run_with(program, arguments, "").await
}

/// Like [`run`], but writes `input` to the command's stdin.
///
/// # Errors
/// Same as [`run`].
pub async fn run_with(
    program: &str,
    arguments: &[&str],
    input: &str,
) -> Result<String, CommandError> {
    let talk = async {
        let mut child = Command::new(program)
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let stdin = child.stdin.take();
        let write = async move {
            if let Some(mut stdin) = stdin {
                // A command that exits without reading its input reports the reason itself.
                let _ = stdin.write_all(input.as_bytes()).await;
            }
        };
        tokio::join!(write, child.wait_with_output()).1
    };
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    let extra = Duration::from_secs(input.len() as u64 / INPUT_BYTES_PER_SECOND);
    match tokio::time::timeout(COMMAND_TIMEOUT + extra, talk).await {
        Err(_) => Err(CommandError::Timeout { program: program.to_owned() }),
        Ok(Err(error)) => Err(CommandError::Io { program: program.to_owned(), error }),
        Ok(Ok(output)) if output.status.success() => Ok(text(&output.stdout)),
        Ok(Ok(output)) => Err(CommandError::Failed { stderr: text(&output.stderr) }),
    }
}

/// For tests: why `nft` rejects a script in a dry run. `None` too where `nft` can check nothing, as
/// without root.
pub async fn nft_rejection(script: &str) -> Option<String> {
    let check = async |script: &str| run_with("nft", &["--check", "-f", "-"], script).await;
    check("add table ip dry_run\n").await.ok()?;
    check(script).await.err().map(|error| error.to_string())
}

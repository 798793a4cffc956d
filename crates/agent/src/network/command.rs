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
const TIMED_OUT: &str = " timed out";

/// Whether an error from [`run`] is a timeout.
pub fn is_timeout(error: &str) -> bool {
    error.ends_with(TIMED_OUT)
}

/// Runs a system command and returns its stdout.
///
/// # Errors
/// If the command cannot be started, times out or fails. On failure, the error is its stderr.
pub async fn run(program: &str, arguments: &[&str]) -> Result<String, String> {
    run_with(program, arguments, "").await
}

/// Like [`run`], but writes `input` to the command's stdin.
///
/// # Errors
/// Same as [`run`].
pub async fn run_with(program: &str, arguments: &[&str], input: &str) -> Result<String, String> {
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
        Err(_) => Err(format!("{program}{TIMED_OUT}")),
        Ok(Err(e)) => Err(format!("failed to run {program}: {e}")),
        Ok(Ok(output)) if output.status.success() => Ok(text(&output.stdout)),
        Ok(Ok(output)) => Err(text(&output.stderr)),
    }
}

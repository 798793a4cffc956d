//! The shutdown socket: a Unix socket in the data directory, through which `quorate shutdown` asks
//! the agent to stop its pods or to run them again. A request and its response are one line each.

use std::fs::{self, File, Permissions};
use std::io;
use std::io::ErrorKind::{ConnectionRefused, NotFound};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_node_fs::PRIVATE_FILE_MODE;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::{ShutdownError, sequence};
use crate::error::AgentError;
use crate::pods::context::Context;
use crate::pods::shutdown::Phase;

const SOCKET: &str = "shutdown.sock";
const MAX_LINE_BYTES: u64 = 1024;
/// Timeout for reading a request line, and for querying the runtime.
const IO_TIMEOUT: Duration = Duration::from_secs(5);
/// Longer than the longest grace period that the agent accepts.
const RESPONSE_TIMEOUT: Duration = Duration::from_mins(22);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShutdownRequest {
    Stop,
    /// Stop the pods, unless they would survive a stop of the container runtime.
    StopForRuntime,
    /// Cancel the shutdown and restart the pods.
    Cancel,
}

impl ShutdownRequest {
    const ALL: [Self; 3] = [Self::Stop, Self::StopForRuntime, Self::Cancel];

    fn as_str(self) -> &'static str {
        match self {
            Self::Stop => "stop",
            Self::StopForRuntime => "stop-for-runtime",
            Self::Cancel => "cancel",
        }
    }
}

/// The socket's path via `/proc/self/fd`, which keeps it within the 108-byte limit on Unix socket
/// paths.
fn socket_path(directory: &File) -> PathBuf {
    format!("/proc/self/fd/{}/{SOCKET}", directory.as_raw_fd()).into()
}

async fn read_line(stream: &mut UnixStream, limit: Duration) -> io::Result<String> {
    let mut line = String::new();
    let mut reader = BufReader::new(stream.take(MAX_LINE_BYTES));
    timeout(limit, reader.read_line(&mut line)).await??;
    Ok(line.trim_end().to_owned())
}

/// Sends a request to the agent that owns `data_dir`, and waits for it to complete. Returns the
/// agent's status message, or `None` if no agent is listening.
///
/// # Errors
/// If the socket cannot be used, or the agent reports a failure.
pub async fn request_shutdown(
    data_dir: &Path,
    request: ShutdownRequest,
) -> Result<Option<String>, AgentError> {
    let exchange = async {
        let mut stream = UnixStream::connect(socket_path(&File::open(data_dir)?)).await?;
        stream.write_all(format!("{}\n", request.as_str()).as_bytes()).await?;
        read_line(&mut stream, RESPONSE_TIMEOUT).await
    };
    let line = match exchange.await {
        Ok(line) => line,
        Err(error) if matches!(error.kind(), ConnectionRefused | NotFound) => return Ok(None),
        Err(error) => {
            let message = format!("failed to reach the agent through {SOCKET}: {error}");
            return Err(AgentError::DataDir { path: data_dir.to_owned(), message });
        }
    };
    match line.split_once(' ') {
        Some(("ok", report)) => Ok(Some(report.to_owned())),
        Some((_, reason)) => Err(AgentError::Shutdown(reason.to_owned())),
        None => Err(AgentError::Shutdown("the agent exited before it had finished".to_owned())),
    }
}

/// Serves the shutdown socket until `cancel` fires.
///
/// # Errors
/// If the socket cannot be created.
pub(crate) fn serve(
    data_dir: &Path,
    context: Arc<Context>,
    grace_period: Duration,
    cancel: CancellationToken,
) -> io::Result<()> {
    let directory = File::open(data_dir)?;
    let path = socket_path(&directory);
    // The data directory is locked, so an existing socket is stale.
    let _ = fs::remove_file(&path);
    let listener = UnixListener::bind(&path)?;
    fs::set_permissions(&path, Permissions::from_mode(PRIVATE_FILE_MODE))?;
    // Requests are served one at a time, so shutdown sequences never overlap.
    tokio::spawn(cancel.run_until_cancelled_owned(async move {
        loop {
            let served =
                async { respond(listener.accept().await?.0, &context, grace_period).await };
            if let Err(error) = served.await {
                warn!(%error, "failed to serve a shutdown request");
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        }
    }));
    Ok(())
}

async fn respond(mut stream: UnixStream, context: &Context, grace: Duration) -> io::Result<()> {
    let line = read_line(&mut stream, IO_TIMEOUT).await?;
    let result = match ShutdownRequest::ALL.into_iter().find(|known| known.as_str() == line) {
        Some(request) => execute(request, context, grace).await,
        None => Err(ShutdownError::UnknownRequest),
    };
    let line = result.map_or_else(|why| format!("error {why}\n"), |done| format!("ok {done}\n"));
    stream.write_all(line.as_bytes()).await
}

async fn execute(
    request: ShutdownRequest,
    context: &Context,
    grace_period: Duration,
) -> Result<&'static str, ShutdownError> {
    let stopped = context.shutdown.phase() == Phase::Stopped;
    match request {
        ShutdownRequest::Cancel if !stopped => return Ok("no shutdown is in progress"),
        ShutdownRequest::Cancel => {
            context.shutdown.resume();
            return Ok("the node's pods are starting");
        }
        ShutdownRequest::StopForRuntime if !stopped => {
            // If the runtime hangs, it is being restarted as a fix, and could not stop any pod
            // anyway.
            match timeout(IO_TIMEOUT, context.runtime.stops_containers_on_exit()).await {
                Ok(Ok(true)) => {}
                Ok(Ok(false)) => return Ok("Docker has live-restore enabled; pods keep running"),
                _ => return Ok("Docker does not respond; pods are left to it"),
            }
        }
        ShutdownRequest::Stop | ShutdownRequest::StopForRuntime => {}
    }
    if !stopped {
        sequence::run(context, grace_period).await?;
    }
    Ok("the node's pods have stopped")
}

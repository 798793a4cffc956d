//! `quorate failover-proxy`: the process that a workstation's kubeconfig starts on demand. Its
//! standard input is the listening socket.

use std::convert::Infallible;
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;
use std::{fs, io};

use clap::Args;
use quorate_cli::local::proxy::OnDemandProxy;
use quorate_client::{Client, ClientOptions, ClusterFile};
use quorate_endpoint::{FailoverProxy, serve_until_idle};
use quorate_pki::LiveTls;
use tokio::net::TcpListener;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::logging::LogArgs;
use crate::{detached, rlimit};

/// A master that does not answer for this long counts as down.
pub const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);
const FILE_CHECK_INTERVAL: Duration = Duration::from_millis(500);
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);

/// Arguments of `quorate failover-proxy`.
#[derive(Args, Debug)]
pub struct FailoverProxyArgs {
    /// The cluster file
    file: PathBuf,
    #[command(flatten)]
    log: LogArgs,
}

/// Runs until it is idle or outdated, or gets a signal.
pub fn run(args: &FailoverProxyArgs) -> ExitCode {
    detached::run(c"quorate-proxy", args.log, |cancel| serve(&args.file, cancel))
}

async fn serve(path: &Path, cancel: CancellationToken) -> io::Result<()> {
    if let Err(error) = rlimit::raise_limit() {
        tracing::warn!(%error, "failed to raise RLIMIT_NOFILE");
    }
    let listener = std::net::TcpListener::from(io::stdin().as_fd().try_clone_to_owned()?);
    let listen = listener.local_addr().map_err(|_| {
        io::Error::other("standard input is not a socket; use `quorate kubeconfig --failover`")
    })?;
    listener.set_nonblocking(true)?;
    let file = ClusterFile::load(path).map_err(io::Error::other)?;
    // The client reloads these certificates, for the proxy too.
    let tls = file.live_tls()?;
    let client = connect(&file, tls.clone())?;
    let proxy = FailoverProxy::new(TcpListener::from_std(listener)?, tls)?;
    let pid_file = OnDemandProxy { file: &file, port: listen.port() }.pid_file();
    fs::write(&pid_file, format!("{}\n", std::process::id()))?;
    tracing::info!(%listen, "failover proxy started");
    let reason = tokio::select! {
        () = Box::pin(serve_until_idle(proxy, client, IDLE_TIMEOUT)) => "idle",
        reason = outdated(file, &pid_file) => reason,
        () = cancel.cancelled() => "signal",
        never = follow_membership(path) => match never {},
    };
    tracing::info!(reason, "failover proxy stopped");
    // Standard input still holds the port, so this is not a successor's file.
    let _ = fs::remove_file(pid_file);
    Ok(())
}

fn connect(file: &ClusterFile, live_tls: Option<LiveTls>) -> io::Result<Client> {
    let options =
        ClientOptions { attempt_timeout: ATTEMPT_TIMEOUT, live_tls, ..ClientOptions::default() };
    Client::from_cluster_file(file, options).map_err(io::Error::other)
}

/// Keeps the masters in the cluster file current, for the next start.
async fn follow_membership(path: &Path) -> Infallible {
    let mut failing = false;
    loop {
        let refreshed = Box::pin(refresh(path)).await;
        if !failing && let Err(error) = &refreshed {
            tracing::warn!(%error, "failed to store the list of masters");
        }
        failing = refreshed.is_err();
        sleep(REFRESH_INTERVAL).await;
    }
}

async fn refresh(path: &Path) -> io::Result<()> {
    let file = ClusterFile::load(path).map_err(io::Error::other)?;
    let client = connect(&file, None)?;
    file.refresh(&client).await
}

/// Resolves to the reason when the directory needs a new proxy, or none.
async fn outdated(mut known: ClusterFile, pid_file: &Path) -> &'static str {
    loop {
        sleep(FILE_CHECK_INTERVAL).await;
        if !pid_file.exists() {
            return "its PID file was deleted";
        }
        // It may be in the middle of being copied.
        let Ok(file) = ClusterFile::load(&known.path) else { continue };
        let urls = known.urls();
        if file.cluster_id != known.cluster_id || !file.urls().iter().any(|it| urls.contains(it)) {
            return "the cluster file names other masters";
        }
        known = file;
    }
}

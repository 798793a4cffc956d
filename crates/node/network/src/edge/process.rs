//! The relay process: opens the ports of the routes file, and hands them over to its successor.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use socket2::{Domain, Socket, Type};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::sleep;
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::{debug, info};

use super::files::{self, Routes, Status};
use super::relay::Relay;

const CHECK_INTERVAL: Duration = Duration::from_millis(200);
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
const BACKLOG: i32 = 1024;
/// Makes a closing listener pass its half-open connections to the others on its port (Linux 5.14).
const MIGRATE_REQUESTS: &str = "/proc/sys/net/ipv4/tcp_migrate_req";

/// Relays until `cancel`. If a successor takes over or the routes file is gone, it closes its ports,
/// and returns when its last connection has ended.
///
/// # Errors
/// If the directory cannot be used.
pub async fn run_edge(dir: PathBuf, cancel: CancellationToken) -> io::Result<()> {
    let relay = Arc::new(Relay::default());
    let run = async {
        let result = listen(&dir, &relay).await;
        info!("closed the IPv6 ports");
        relay.tasks.close();
        relay.tasks.wait().await;
        result
    };
    cancel.run_until_cancelled(run).await.unwrap_or(Ok(()))
}

async fn listen(dir: &Path, relay: &Arc<Relay>) -> io::Result<()> {
    if let Err(error) = fs::write(MIGRATE_REQUESTS, "1") {
        debug!(%error, "failed to enable the migration of connections between relays");
    }
    let (mut open, pid) = (BTreeMap::new(), std::process::id());
    let mut status = update(relay, &mut open, files::read(dir, files::ROUTES)?, &inherited(dir));
    // Only now, so that the ports are never closed.
    files::write(dir, files::PID, &pid)?;
    info!("started IPv6 relay");
    loop {
        if let Err(error) = files::write(dir, files::STATUS, &status) {
            debug!(%error, "failed to write the status file");
        }
        sleep(CHECK_INTERVAL).await;
        let newest = files::read::<u32>(dir, files::PID);
        match newest.and_then(|newest| Ok((newest, files::read(dir, files::ROUTES)?))) {
            Ok((newest, routes)) if newest == pid => {
                status = update(relay, &mut open, routes, &BTreeSet::new());
            }
            // Such as a lack of file descriptors.
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                debug!(%error, "failed to read the routes; serving the previous ones");
            }
            _ => return Ok(()),
        }
    }
}

/// The ports of a predecessor that still runs.
fn inherited(dir: &Path) -> BTreeSet<u16> {
    let name = files::read::<u32>(dir, files::PID)
        .and_then(|pid| fs::read_to_string(format!("/proc/{pid}/comm")));
    let runs = name.is_ok_and(|name| name.trim() == "quorate-edge");
    files::read::<Status>(dir, files::STATUS).ok().filter(|_| runs).unwrap_or_default().open
}

fn update(
    relay: &Arc<Relay>,
    open: &mut BTreeMap<u16, DropGuard>,
    routes: Routes,
    inherited: &BTreeSet<u16>,
) -> Status {
    open.retain(|port, _| routes.contains_key(port));
    let missing: Vec<u16> = routes.keys().copied().filter(|it| !open.contains_key(it)).collect();
    if *relay.routes.lock() != routes {
        *relay.routes.lock() = routes;
        *relay.failure.lock() = None;
    }
    let mut problems = Vec::from_iter(relay.failure.lock().clone());
    for port in missing {
        match bind(port, inherited.contains(&port)) {
            Ok(listener) => {
                let stop = CancellationToken::new();
                // Task "relay listener": retries on errors.
                relay.tasks.spawn(accept(Arc::clone(relay), port, listener, stop.clone()));
                open.insert(port, stop.drop_guard());
            }
            Err(error) => problems.push(format!("port {port} cannot be opened: {error}")),
        }
    }
    Status { open: open.keys().copied().collect(), problems }
}

/// Binds with `SO_REUSEPORT`, so that a successor can share the port.
fn bind(port: u16, is_inherited: bool) -> io::Result<TcpListener> {
    let open = |is_shared: bool| -> io::Result<Socket> {
        let socket = Socket::new(Domain::IPV6, Type::STREAM, None)?;
        socket.set_only_v6(true)?;
        socket.set_reuse_address(true)?;
        socket.set_reuse_port(is_shared)?;
        socket.bind(&SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)).into())?;
        Ok(socket)
    };
    if !is_inherited {
        // Another program may have set that option too, and would lose half of its clients.
        open(false)?;
    }
    let socket = open(true)?;
    socket.set_nonblocking(true)?;
    socket.listen(BACKLOG)?;
    TcpListener::from_std(socket.into())
}

async fn accept(relay: Arc<Relay>, port: u16, listener: TcpListener, stop: CancellationToken) {
    while let Some(accepted) = stop.run_until_cancelled(listener.accept()).await {
        match accepted {
            Ok((stream, from)) => relay.serve(port, stream, from),
            Err(error) => {
                *relay.failure.lock() = Some(format!("port {port} accepts nothing: {error}"));
                sleep(ACCEPT_BACKOFF).await;
            }
        }
    }
    // An older kernel would reset the connections in the queue.
    let Ok(listener) = listener.into_std() else { return };
    for (stream, from) in std::iter::from_fn(|| listener.accept().ok()).take(BACKLOG as usize) {
        if let Ok(stream) = stream.set_nonblocking(true).and_then(|()| TcpStream::from_std(stream))
        {
            relay.serve(port, stream, from);
        }
    }
}

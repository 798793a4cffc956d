//! The DNS server process: startup, and the conditions under which it exits by itself.

use std::fs;
use std::io::{self, Write as _};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_objects::net::Ipv4Net;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::files::{self, ZoneFile};
use super::listener::{self, Resolver};
use super::upstream::Upstream;
use super::{PORT, local_addresses, resolv_conf};

/// Interval between checks whether the server is still needed.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Consecutive checks for which a possibly transient condition must hold before the server exits.
const GRACE_CHECKS: u32 = 5;
/// The log is emptied when it exceeds this size.
const MAX_LOG_BYTES: u64 = 1 << 20;

/// DNS server options, which the agent passes as flags.
#[derive(Debug, Clone)]
pub struct DnsOptions {
    /// The directory with the zone file.
    pub dir: PathBuf,
    /// The node's pod CIDR. The server listens on its first address.
    pub pod_cidr: Ipv4Net,
    /// The bridge interface that has the listen address.
    pub bridge: String,
}

/// Serves cluster DNS until `cancel`, until a successor takes over, or until the node is gone.
/// Prints one line to standard output when it is ready.
///
/// # Errors
/// If the zone file cannot be loaded or the address cannot be bound.
pub async fn run_dns(options: DnsOptions, cancel: CancellationToken) -> io::Result<()> {
    let failed = |what: String, error: io::Error| {
        io::Error::new(error.kind(), format!("failed to {what}: {error}"))
    };
    let ip =
        options.pod_cidr.nth(1).ok_or_else(|| io::Error::other("the pod CIDR is too small"))?;
    let path = options.dir.join(files::ZONE);
    let zone =
        ZoneFile::open(path.clone()).map_err(|e| failed(format!("load {}", path.display()), e))?;
    let resolver = Arc::new(Resolver {
        zone: Mutex::new(zone),
        upstream: Upstream::new(resolv_conf::PATH.into(), PORT, ip.into()),
        pod_cidr: options.pod_cidr,
        local: Mutex::default(),
    });
    refresh_addresses(&resolver, &options.bridge, ip);
    let address = SocketAddr::from((ip, PORT));
    let sockets = listener::bind(address).map_err(|error| {
        let remedy = "the agent must run as root, and no other program may use that port";
        failed(format!("listen on {address} ({remedy})"), error)
    })?;
    let (path, pid) = (options.dir.join(files::PID), format!("{}\n", std::process::id()));
    files::replace(&path, pid.as_bytes())
        .map_err(|e| failed(format!("write {}", path.display()), e))?;
    info!(%address, "started DNS server");
    // The agent may have exited already.
    let _ = writeln!(io::stdout(), "ready");
    let stop = async {
        let unneeded = until_unneeded(&options, &resolver, ip, &pid);
        if let Some(reason) = cancel.run_until_cancelled(unneeded).await {
            info!(reason, "stopping DNS server");
        }
    };
    listener::serve(sockets, Arc::clone(&resolver), stop).await;
    Ok(())
}

/// Runs periodic housekeeping until the server should exit, and returns the reason.
async fn until_unneeded(
    options: &DnsOptions,
    resolver: &Resolver,
    ip: Ipv4Addr,
    pid: &str,
) -> &'static str {
    let dir = &options.dir;
    let mut without_bridge = 0;
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        match fs::read_to_string(dir.join(files::PID)) {
            Ok(newest) if newest != pid => return "a newer server has taken over",
            Err(error) if error.kind() == io::ErrorKind::NotFound => return "its pid file is gone",
            _ => {}
        }
        if matches!(dir.join(files::ZONE).try_exists(), Ok(false)) {
            return "its zone file is gone";
        }
        let has_bridge = refresh_addresses(resolver, &options.bridge, ip);
        without_bridge = if has_bridge { 0 } else { without_bridge + 1 };
        if without_bridge >= GRACE_CHECKS {
            return "the pod bridge is gone";
        }
        if let Err(error) = limit_log(&dir.join(files::LOG)) {
            warn!(%error, "failed to truncate the log");
        }
    }
}

/// Updates the machine's addresses. Returns false if `bridge` is known not to have `ip`.
fn refresh_addresses(resolver: &Resolver, bridge: &str, ip: Ipv4Addr) -> bool {
    let Ok(addresses) = local_addresses() else { return true };
    *resolver.local.lock() = addresses.iter().map(|(_, address)| *address).collect();
    addresses.contains(&(bridge.to_owned(), ip))
}

/// Truncates an oversized log. Writers use append mode, so they continue at the new end.
fn limit_log(path: &Path) -> io::Result<()> {
    if fs::metadata(path).is_ok_and(|log| log.len() > MAX_LOG_BYTES) {
        fs::File::create(path)?;
    }
    Ok(())
}

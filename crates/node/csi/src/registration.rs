//! Plugin registration: finds the sockets that drivers create in `plugins_registry`. A driver is
//! registered for as long as its socket exists.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_net_util::Backoff;
use quorate_proto::plugin_registration::registration_client::RegistrationClient;
use quorate_proto::plugin_registration::{InfoRequest, PluginInfo, RegistrationStatus};
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::Code;
use tonic::transport::Channel;
use tracing::{info, warn};

use super::Csi;
use super::driver::{Driver, QUERY_TIMEOUT, call};
use super::error::{CsiError, PluginError};

const SCAN_INTERVAL: Duration = Duration::from_secs(1);
const RETRY: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(30));
/// After the agent's start, drivers have this long to register again before they are removed from
/// the CSINode.
const STARTUP_GRACE: Duration = Duration::from_secs(10);
const MAX_SOCKETS: usize = 64;
const PLUGIN_TYPE: &str = "CSIPlugin";

/// Inode and modification time: they tell a socket from its successor at the same path.
type SocketId = (u64, i64, i64);

/// Registers and deregisters drivers until it is dropped.
pub(super) async fn watch(csi: Arc<Csi>) {
    let mut known: BTreeMap<PathBuf, (SocketId, DropGuard)> = BTreeMap::new();
    let started = Instant::now();
    loop {
        let found = sockets(&csi.directory.registry());
        known.retain(|socket, (id, _)| {
            let stays = found.get(socket) == Some(&*id);
            if !stays {
                csi.remove_driver(socket);
            }
            stays
        });
        if found.is_empty() || started.elapsed() >= STARTUP_GRACE {
            csi.report.send_if_modified(|report| !std::mem::replace(&mut report.complete, true));
        }
        for (socket, id) in found {
            known.entry(socket.clone()).or_insert_with(|| {
                let gone = CancellationToken::new();
                let work = register(Arc::clone(&csi), socket);
                // Task "CSI registration": retries until it succeeds or the socket is gone.
                tokio::spawn(gone.clone().run_until_cancelled_owned(work));
                (id, gone.drop_guard())
            });
        }
        tokio::time::sleep(SCAN_INTERVAL).await;
    }
}

fn sockets(directory: &Path) -> BTreeMap<PathBuf, SocketId> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let sockets = entries.filter_map(|entry| {
        let found = entry.metadata().ok().filter(|found| found.file_type().is_socket())?;
        Some((entry.path(), (found.ino(), found.mtime(), found.mtime_nsec())))
    });
    sockets.take(MAX_SOCKETS).collect()
}

async fn register(csi: Arc<Csi>, socket: PathBuf) {
    let (mut backoff, mut logged) = (RETRY, String::new());
    while let Err(error) = Box::pin(try_register(&csi, &socket)).await {
        let error = error.to_string();
        if error != logged {
            warn!(socket = %socket.display(), error, "failed to register CSI driver; retrying");
            logged = error;
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

async fn try_register(csi: &Csi, socket: &Path) -> Result<(), CsiError> {
    let get_info = |channel: Channel| async move {
        RegistrationClient::new(channel).get_info(InfoRequest {}).await
    };
    let plugin = call(socket, "GetInfo", QUERY_TIMEOUT, get_info).await?;
    let driver = match describe(plugin, socket).await {
        // A registrar exits when it is told of a failure, and the driver may be only starting.
        Err(error) if error.has_code(Code::Unavailable) => return Err(error),
        described => described,
    };
    let status = RegistrationStatus {
        plugin_registered: driver.is_ok(),
        error: driver.as_ref().err().map(ToString::to_string).unwrap_or_default(),
    };
    let notify = |channel: Channel| async move {
        RegistrationClient::new(channel).notify_registration_status(status).await
    };
    let notified = call(socket, "NotifyRegistrationStatus", QUERY_TIMEOUT, notify).await;
    let driver = driver?;
    notified?;
    info!(driver = driver.info.name, node_id = driver.info.node_id, "registered CSI driver");
    csi.add_driver(socket, driver);
    Ok(())
}

async fn describe(plugin: PluginInfo, socket: &Path) -> Result<Driver, CsiError> {
    if plugin.r#type != PLUGIN_TYPE {
        return Err(PluginError::Type { found: plugin.r#type, supported: PLUGIN_TYPE }.into());
    }
    let is_v1 = |version: &String| version.trim_start_matches('v').split('.').next() == Some("1");
    if !plugin.supported_versions.iter().any(is_v1) {
        return Err(CsiError::InvalidPlugin(PluginError::Version));
    }
    let endpoint = plugin.endpoint.trim_start_matches("unix://");
    let endpoint = if endpoint.is_empty() { socket } else { Path::new(endpoint) };
    Driver::describe(plugin.name, endpoint.to_owned()).await
}

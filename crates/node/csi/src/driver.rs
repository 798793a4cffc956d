//! gRPC client of one CSI driver's Node service. Each call has its own connection and a timeout.

use std::collections::BTreeMap;
use std::error::Error as _;
use std::fs::File;
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_objects::names;
use quorate_proto::csi::node_client::NodeClient;
use quorate_proto::csi::node_service_capability::{self, rpc::Type as Capability};
use quorate_proto::csi::volume_capability::{self, AccessType, access_mode::Mode};
use quorate_proto::csi::{self as pb, volume_usage::Unit};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Response, Status};

use super::error::{CsiError, PluginError};
use super::request::{MountInputs, PodVolume, Strings, VolumeKind};

/// The kubelet's timeout for calls that change a volume.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(120);
/// Timeout of calls that only read.
pub(super) const QUERY_TIMEOUT: Duration = Duration::from_secs(30);
/// Short, because a scrape of the node's metrics waits for it.
const STATS_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_NAME_BYTES: usize = 63;
const MAX_NODE_ID_BYTES: usize = 256;
const MAX_TOPOLOGY_KEYS: usize = 32;

/// What a driver says about this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DriverInfo {
    pub name: String,
    pub node_id: String,
    /// 0 means no limit.
    pub max_volumes: i64,
    pub topology: BTreeMap<String, String>,
}

impl DriverInfo {
    /// Rejects what a CSINode or the Node's labels cannot hold, since that would block the entries
    /// of other drivers.
    fn check(&self) -> Result<(), PluginError> {
        let name = &self.name;
        if name.len() > MAX_NAME_BYTES || names::dns1123_subdomain(&name.to_lowercase()).is_err() {
            return Err(PluginError::Name { name: name.to_owned() });
        }
        if self.node_id.is_empty() || self.node_id.len() > MAX_NODE_ID_BYTES {
            return Err(PluginError::NodeId { limit: MAX_NODE_ID_BYTES });
        }
        if self.topology.len() > MAX_TOPOLOGY_KEYS {
            return Err(PluginError::TopologySize { limit: MAX_TOPOLOGY_KEYS });
        }
        for (key, value) in &self.topology {
            if names::label_key(key).is_err() || names::label_value(value).is_err() {
                return Err(PluginError::TopologyLabel { key: key.into(), value: value.into() });
            }
        }
        Ok(())
    }
}

/// A volume's size and use, in bytes or in inodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Amount {
    pub total: u64,
    pub used: u64,
    pub available: u64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usage {
    pub bytes: Option<Amount>,
    pub inodes: Option<Amount>,
}

#[derive(Debug)]
pub(super) struct Driver {
    pub info: DriverInfo,
    socket: PathBuf,
    capabilities: Vec<i32>,
}

impl Driver {
    /// Asks the driver at `socket` for its node's identity and its capabilities.
    pub async fn describe(name: String, socket: PathBuf) -> Result<Self, CsiError> {
        let get_info =
            |channel| async move { client(channel).node_get_info(pb::NodeGetInfoRequest {}).await };
        let node = call(&socket, "NodeGetInfo", OPERATION_TIMEOUT, get_info).await?;
        let info = DriverInfo {
            name,
            node_id: node.node_id,
            max_volumes: node.max_volumes_per_node.max(0),
            topology: node.accessible_topology.unwrap_or_default().segments.into_iter().collect(),
        };
        info.check()?;
        let list = |channel| async move {
            client(channel).node_get_capabilities(pb::NodeGetCapabilitiesRequest {}).await
        };
        let listed = call(&socket, "NodeGetCapabilities", QUERY_TIMEOUT, list).await?;
        let types = listed.capabilities.into_iter().filter_map(|capability| capability.r#type);
        let capabilities =
            types.map(|node_service_capability::Type::Rpc(rpc)| rpc.r#type).collect();
        Ok(Self { info, socket, capabilities })
    }

    pub fn has(&self, capability: Capability) -> bool {
        self.capabilities.contains(&i32::from(capability))
    }

    pub async fn stage(
        &self,
        volume: &PodVolume,
        inputs: &MountInputs,
        staging: &Path,
    ) -> Result<(), CsiError> {
        let request = pb::NodeStageVolumeRequest {
            volume_id: volume.handle.clone(),
            publish_context: inputs.publish_context.clone(),
            staging_target_path: text(staging),
            volume_capability: Some(self.capability(volume)),
            secrets: inputs.stage_secrets.clone(),
            volume_context: inputs.stage_attributes.clone(),
        };
        let send = |channel| async move { client(channel).node_stage_volume(request).await };
        call(&self.socket, "NodeStageVolume", OPERATION_TIMEOUT, send).await.map(drop)
    }

    pub async fn unstage(&self, handle: &str, staging: &Path) -> Result<(), CsiError> {
        let request = pb::NodeUnstageVolumeRequest {
            volume_id: handle.to_owned(),
            staging_target_path: text(staging),
        };
        let send = |channel| async move { client(channel).node_unstage_volume(request).await };
        call(&self.socket, "NodeUnstageVolume", OPERATION_TIMEOUT, send).await.map(drop)
    }

    pub async fn publish(
        &self,
        volume: &PodVolume,
        inputs: &MountInputs,
        staging: Option<&Path>,
        target: &Path,
    ) -> Result<(), CsiError> {
        let request = pb::NodePublishVolumeRequest {
            volume_id: volume.handle.clone(),
            publish_context: inputs.publish_context.clone(),
            staging_target_path: staging.map(text).unwrap_or_default(),
            target_path: text(target),
            volume_capability: Some(self.capability(volume)),
            readonly: volume.read_only,
            secrets: inputs.publish_secrets.clone(),
            volume_context: inputs.publish_attributes.clone(),
        };
        let send = |channel| async move { client(channel).node_publish_volume(request).await };
        call(&self.socket, "NodePublishVolume", OPERATION_TIMEOUT, send).await.map(drop)
    }

    pub async fn unpublish(&self, handle: &str, target: &Path) -> Result<(), CsiError> {
        let request = pb::NodeUnpublishVolumeRequest {
            volume_id: handle.to_owned(),
            target_path: text(target),
        };
        let send = |channel| async move { client(channel).node_unpublish_volume(request).await };
        call(&self.socket, "NodeUnpublishVolume", OPERATION_TIMEOUT, send).await.map(drop)
    }

    pub async fn expand(
        &self,
        volume: &PodVolume,
        staging: Option<&Path>,
        target: &Path,
        bytes: i64,
        secrets: Strings,
    ) -> Result<(), CsiError> {
        let request = pb::NodeExpandVolumeRequest {
            volume_id: volume.handle.clone(),
            volume_path: text(target),
            capacity_range: Some(pb::CapacityRange { required_bytes: bytes, limit_bytes: 0 }),
            staging_target_path: staging.map(text).unwrap_or_default(),
            volume_capability: Some(self.capability(volume)),
            secrets,
        };
        let send = |channel| async move { client(channel).node_expand_volume(request).await };
        call(&self.socket, "NodeExpandVolume", OPERATION_TIMEOUT, send).await.map(drop)
    }

    pub async fn usage(&self, handle: &str, target: &Path) -> Result<Usage, CsiError> {
        let request = pb::NodeGetVolumeStatsRequest {
            volume_id: handle.to_owned(),
            volume_path: text(target),
            staging_target_path: String::new(),
        };
        let send = |channel| async move { client(channel).node_get_volume_stats(request).await };
        let stats = call(&self.socket, "NodeGetVolumeStats", STATS_TIMEOUT, send).await?;
        let unsigned = |number: i64| u64::try_from(number).unwrap_or_default();
        let amount = |unit: Unit| {
            stats.usage.iter().find(|usage| usage.unit() == unit).map(|usage| Amount {
                total: unsigned(usage.total),
                used: unsigned(usage.used),
                available: unsigned(usage.available),
            })
        };
        Ok(Usage { bytes: amount(Unit::Bytes), inodes: amount(Unit::Inodes) })
    }

    fn capability(&self, volume: &PodVolume) -> pb::VolumeCapability {
        let distinguishes = self.has(Capability::SingleNodeMultiWriter);
        let mode = match volume.access_mode.as_str() {
            "ReadWriteMany" => Mode::MultiNodeMultiWriter,
            "ReadOnlyMany" => Mode::MultiNodeReaderOnly,
            "ReadWriteOncePod" if distinguishes => Mode::SingleNodeSingleWriter,
            _ if distinguishes => Mode::SingleNodeMultiWriter,
            _ => Mode::SingleNodeWriter,
        };
        let group = volume.fs_group.filter(|_| self.has(Capability::VolumeMountGroup));
        let access = if volume.kind == VolumeKind::Block {
            AccessType::Block(volume_capability::BlockVolume {})
        } else {
            AccessType::Mount(volume_capability::MountVolume {
                fs_type: volume.fs_type.clone(),
                mount_flags: volume.mount_options.clone(),
                volume_mount_group: group.map(|group| group.to_string()).unwrap_or_default(),
            })
        };
        pb::VolumeCapability {
            access_type: Some(access),
            access_mode: Some(volume_capability::AccessMode { mode: mode.into() }),
        }
    }
}

fn client(channel: Channel) -> NodeClient<Channel> {
    NodeClient::new(channel)
}

fn text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

/// Connects to a Unix socket and makes one call.
pub(super) async fn call<T, F>(
    socket: &Path,
    method: &'static str,
    limit: Duration,
    send: impl FnOnce(Channel) -> F,
) -> Result<T, CsiError>
where
    F: Future<Output = Result<Response<T>, Status>>,
{
    let exchange = Box::pin(async {
        let unreachable = |why: &dyn std::fmt::Display| {
            Status::unavailable(format!("failed to connect to {}: {why}", socket.display()))
        };
        // A socket's address is limited to 107 bytes, so its directory is named by a descriptor.
        let directory = File::open(socket.parent().unwrap_or(socket));
        let directory = directory.map_err(|error| unreachable(&error))?;
        let name = socket.file_name().unwrap_or_default().to_string_lossy();
        let address = format!("unix:///proc/self/fd/{}/{name}", directory.as_raw_fd());
        let endpoint = Endpoint::from_shared(address).map_err(|error| unreachable(&error))?;
        let channel = endpoint.connect().await.map_err(|error| match error.source() {
            Some(cause) => unreachable(&cause),
            None => unreachable(&error),
        })?;
        send(channel).await
    });
    let late = || Status::deadline_exceeded(format!("no response within {} s", limit.as_secs()));
    let response = tokio::time::timeout(limit, exchange).await.unwrap_or_else(|_| Err(late()));
    response.map(Response::into_inner).map_err(|status| {
        let code = status.code();
        let may_continue = matches!(
            code,
            Code::Cancelled
                | Code::DeadlineExceeded
                | Code::Unavailable
                | Code::ResourceExhausted
                | Code::Aborted
        );
        // A status with a source comes from the transport, not from the driver.
        let is_final = !may_continue && status.source().is_none();
        CsiError::Call { method, code, message: status.message().to_owned(), is_final }
    })
}

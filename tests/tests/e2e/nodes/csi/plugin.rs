//! The test driver's node plugin: the Registration and Node services of one node.

use std::collections::HashMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use anyhow::{Context as _, Result, ensure};
use quorate_proto::csi::node_server::{Node, NodeServer};
use quorate_proto::csi::node_service_capability::{self, Rpc, rpc};
use quorate_proto::csi::volume_usage::Unit;
use quorate_proto::csi::{self, NodeServiceCapability, VolumeUsage};
use quorate_proto::plugin_registration::registration_server::{Registration, RegistrationServer};
use quorate_proto::plugin_registration::{
    InfoRequest, PluginInfo, RegistrationStatus, RegistrationStatusResponse,
};
use tokio::net::UnixListener;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tonic::service::Routes;
use tonic::transport::Server;
use tonic::{Request, Response, Status};

use super::backend::{Backend, State};

/// The size of an inline volume.
const INLINE_BYTES: u64 = 1 << 20;
/// The prefix of the IDs that the orchestrator makes up for inline volumes.
const INLINE_PREFIX: &str = "csi-";

type Reply<T> = Result<Response<T>, Status>;

pub(super) struct Plugin {
    pub driver: String,
    pub node: String,
    pub kubelet_dir: PathBuf,
    pub backend: Arc<Backend>,
    /// Set when the agent has confirmed the registration.
    pub registered: AtomicBool,
    /// While this is true, calls about volumes do not return.
    pub hung: watch::Sender<bool>,
    /// How many calls have arrived while it was.
    pub hung_calls: AtomicUsize,
}

impl Plugin {
    pub(super) fn registration_socket(&self) -> PathBuf {
        self.kubelet_dir.join("plugins_registry").join(&self.driver)
    }

    fn socket(&self) -> PathBuf {
        self.kubelet_dir.join("plugins").join(&self.driver)
    }

    /// Serves until the result is dropped. The sockets then stay, as after a crash.
    pub(super) fn serve(self: &Arc<Self>) -> Result<JoinSet<()>> {
        let node = Routes::new(NodeServer::from_arc(Arc::clone(self)));
        let registration = Routes::new(RegistrationServer::from_arc(Arc::clone(self)));
        let mut servers = JoinSet::new();
        for (path, routes) in [(self.socket(), node), (self.registration_socket(), registration)] {
            fs::create_dir_all(path.parent().context("the socket has no directory")?)?;
            if path.exists() {
                fs::remove_file(&path)?;
            }
            let listener = UnixListener::bind(&path)?;
            let incoming = futures::stream::poll_fn(move |context| {
                listener.poll_accept(context).map(|accepted| Some(accepted.map(|pair| pair.0)))
            });
            let serving = Server::builder().add_routes(routes).serve_with_incoming(incoming);
            servers.spawn(Box::pin(async move {
                if let Err(error) = serving.await {
                    eprintln!("failed to serve {}: {error}", path.display());
                }
            }));
        }
        Ok(servers)
    }

    async fn call<T>(&self, operation: impl FnOnce(&mut State) -> Result<T>) -> Reply<T> {
        if *self.hung.borrow() {
            self.hung_calls.fetch_add(1, Ordering::Relaxed);
        }
        let mut hung = self.hung.subscribe();
        hung.wait_for(|hung| !hung).await.map_err(|_| Status::unavailable("stopped"))?;
        let result = self.backend.run(operation);
        result.map(Response::new).map_err(|error| Status::failed_precondition(format!("{error:#}")))
    }
}

/// Each call has a Secret of its own, whose key `password` holds the call's name.
fn check_secret(secrets: &HashMap<String, String>, call: &str) -> Result<()> {
    let password = secrets.get("password").map(String::as_str);
    ensure!(password == Some(call), "{call} got the secrets {secrets:?}");
    Ok(())
}

#[tonic::async_trait]
impl Registration for Plugin {
    async fn get_info(&self, _: Request<InfoRequest>) -> Reply<PluginInfo> {
        Ok(Response::new(PluginInfo {
            r#type: "CSIPlugin".to_owned(),
            name: self.driver.clone(),
            endpoint: self.socket().display().to_string(),
            supported_versions: vec!["1.0.0".to_owned()],
        }))
    }

    async fn notify_registration_status(
        &self,
        request: Request<RegistrationStatus>,
    ) -> Reply<RegistrationStatusResponse> {
        let status = request.into_inner();
        self.registered.store(status.plugin_registered, Ordering::Relaxed);
        // Upstream's registrar exits when it is told of a failure.
        if !status.plugin_registered {
            self.backend.state().violations.push(format!("registration failed: {}", status.error));
        }
        Ok(Response::new(RegistrationStatusResponse {}))
    }
}

#[tonic::async_trait]
impl Node for Plugin {
    async fn node_get_info(
        &self,
        _: Request<csi::NodeGetInfoRequest>,
    ) -> Reply<csi::NodeGetInfoResponse> {
        let segments = HashMap::from([(format!("{}/zone", self.driver), "a".to_owned())]);
        Ok(Response::new(csi::NodeGetInfoResponse {
            node_id: format!("id-{}", self.node),
            max_volumes_per_node: 8,
            accessible_topology: Some(csi::Topology { segments }),
        }))
    }

    async fn node_get_capabilities(
        &self,
        _: Request<csi::NodeGetCapabilitiesRequest>,
    ) -> Reply<csi::NodeGetCapabilitiesResponse> {
        let all =
            [rpc::Type::StageUnstageVolume, rpc::Type::GetVolumeStats, rpc::Type::ExpandVolume];
        let capabilities = all.map(|kind| NodeServiceCapability {
            r#type: Some(node_service_capability::Type::Rpc(Rpc { r#type: kind.into() })),
        });
        Ok(Response::new(csi::NodeGetCapabilitiesResponse { capabilities: capabilities.into() }))
    }

    async fn node_stage_volume(
        &self,
        request: Request<csi::NodeStageVolumeRequest>,
    ) -> Reply<csi::NodeStageVolumeResponse> {
        let request = request.into_inner();
        self.call(|state| {
            check_secret(&request.secrets, "stage")?;
            let attachment = &request.publish_context;
            ensure!(attachment.get("node") == Some(&self.node), "publish_context: {attachment:?}");
            let mode = request.volume_capability.as_ref().and_then(|it| it.access_mode.as_ref());
            let single_writer =
                i32::from(csi::volume_capability::access_mode::Mode::SingleNodeWriter);
            ensure!(mode.is_some_and(|mode| mode.mode == single_writer), "access_mode: {mode:?}");
            state.stage(&request.volume_id, &self.node, Path::new(&request.staging_target_path))?;
            Ok(csi::NodeStageVolumeResponse {})
        })
        .await
    }

    async fn node_unstage_volume(
        &self,
        request: Request<csi::NodeUnstageVolumeRequest>,
    ) -> Reply<csi::NodeUnstageVolumeResponse> {
        let request = request.into_inner();
        self.call(|state| {
            let path = Path::new(&request.staging_target_path);
            state.unstage(&request.volume_id, &self.node, path)?;
            Ok(csi::NodeUnstageVolumeResponse {})
        })
        .await
    }

    async fn node_publish_volume(
        &self,
        request: Request<csi::NodePublishVolumeRequest>,
    ) -> Reply<csi::NodePublishVolumeResponse> {
        let request = request.into_inner();
        self.call(|state| {
            check_secret(&request.secrets, "publish")?;
            let id = &request.volume_id;
            let mut staged = Some(Path::new(&request.staging_target_path));
            if id.starts_with(INLINE_PREFIX) {
                state.create(id, INLINE_BYTES, false)?;
                staged = None;
            }
            state.publish(id, &self.node, staged, Path::new(&request.target_path))?;
            state.last_context = request.volume_context.clone().into_iter().collect();
            Ok(csi::NodePublishVolumeResponse {})
        })
        .await
    }

    async fn node_unpublish_volume(
        &self,
        request: Request<csi::NodeUnpublishVolumeRequest>,
    ) -> Reply<csi::NodeUnpublishVolumeResponse> {
        let request = request.into_inner();
        self.call(|state| {
            state.unpublish(&request.volume_id, &self.node, Path::new(&request.target_path))?;
            if request.volume_id.starts_with(INLINE_PREFIX) {
                state.delete(&request.volume_id)?;
            }
            Ok(csi::NodeUnpublishVolumeResponse {})
        })
        .await
    }

    async fn node_expand_volume(
        &self,
        request: Request<csi::NodeExpandVolumeRequest>,
    ) -> Reply<csi::NodeExpandVolumeResponse> {
        let request = request.into_inner();
        self.call(|state| {
            check_secret(&request.secrets, "expand")?;
            let range = request.capacity_range.as_ref().context("no capacity_range")?;
            state.expand(&request.volume_id, &self.node, range.required_bytes)?;
            Ok(csi::NodeExpandVolumeResponse { capacity_bytes: range.required_bytes })
        })
        .await
    }

    async fn node_get_volume_stats(
        &self,
        request: Request<csi::NodeGetVolumeStatsRequest>,
    ) -> Reply<csi::NodeGetVolumeStatsResponse> {
        let path = request.into_inner().volume_path;
        // A measurement may race with an unmount, so a missing path is not a violation.
        self.call(|_| {
            let usage = nix::sys::statvfs::statvfs(path.as_str()).map(|stats| {
                let bytes = |blocks: u64| (blocks * stats.fragment_size()).cast_signed();
                let (total, available) = (bytes(stats.blocks()), bytes(stats.blocks_available()));
                VolumeUsage { available, total, used: total - available, unit: Unit::Bytes.into() }
            });
            Ok(csi::NodeGetVolumeStatsResponse { usage: usage.into_iter().collect() })
        })
        .await
    }
}

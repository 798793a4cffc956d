//! A CSI driver in the test's process. It makes no mounts, but writes them into a mount table.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_proto::csi::node_service_capability::{Rpc, Type, rpc};
use quorate_proto::csi::{self as pb, node_server};
use quorate_proto::plugin_registration::{self as registration, registration_server};
use tokio::net::UnixListener;
use tokio_stream::wrappers::UnixListenerStream;
use tonic::transport::Server;
use tonic::{Code, Request, Response, Status};

pub const NAME: &str = "fake.example.com";

type Reply<T> = Result<Response<T>, Status>;

#[derive(Clone, Copy)]
pub enum Fault {
    Fail(Code),
    /// Reports success and does nothing.
    Pretend,
    /// Waits until the fault is removed.
    Hang,
}

#[derive(Clone)]
pub struct Fake {
    table: PathBuf,
    mounts: Arc<Mutex<Vec<String>>>,
    /// Such as "stage HANDLE".
    pub calls: Arc<Mutex<Vec<String>>>,
    /// By call.
    pub faults: Arc<Mutex<BTreeMap<String, Fault>>>,
    pub node_id: String,
    pub capabilities: Vec<rpc::Type>,
    pub published: Arc<Mutex<Vec<pb::NodePublishVolumeRequest>>>,
    pub notified: Arc<Mutex<Vec<registration::RegistrationStatus>>>,
}

impl Fake {
    pub fn new(table: &Path) -> Self {
        fs::write(table, "").unwrap();
        Self {
            table: table.to_owned(),
            mounts: Arc::default(),
            calls: Arc::default(),
            faults: Arc::default(),
            node_id: "id".to_owned(),
            capabilities: vec![
                rpc::Type::StageUnstageVolume,
                rpc::Type::GetVolumeStats,
                rpc::Type::ExpandVolume,
            ],
            published: Arc::default(),
            notified: Arc::default(),
        }
    }

    /// Serves until the test ends.
    pub fn serve(&self, socket: &Path) {
        let incoming = UnixListenerStream::new(UnixListener::bind(socket).unwrap());
        let server = Server::builder()
            .add_service(node_server::NodeServer::new(self.clone()))
            .add_service(registration_server::RegistrationServer::new(self.clone()));
        tokio::spawn(server.serve_with_incoming(incoming));
    }

    pub fn change_mounts(&self, change: impl FnOnce(&mut Vec<String>)) {
        let mut mounts = self.mounts.lock();
        change(&mut mounts);
        let line =
            |path: &String| format!("1 0 0:1 / {} rw - ext4 d rw\n", path.replace(' ', "\\040"));
        let text: String = mounts.iter().map(line).collect();
        quorate_fs_util::replace_file(&self.table, text.as_bytes(), 0o600).unwrap();
    }

    /// Records a call, and returns whether it is to take effect.
    async fn enter(&self, verb: &str, handle: &str) -> Result<bool, Status> {
        let call = format!("{verb} {handle}");
        self.calls.lock().push(call.clone());
        loop {
            let fault = self.faults.lock().get(&call).copied();
            match fault {
                None => return Ok(true),
                Some(Fault::Pretend) => return Ok(false),
                Some(Fault::Fail(code)) => return Err(Status::new(code, "injected")),
                Some(Fault::Hang) => tokio::time::sleep(std::time::Duration::from_millis(5)).await,
            }
        }
    }

    async fn mount<T: Default>(&self, verb: &str, handle: &str, path: &str) -> Reply<T> {
        let acts = self.enter(verb, handle).await?;
        assert!(Path::new(path).parent().unwrap().is_dir(), "the caller creates the parent");
        fs::create_dir_all(path).unwrap();
        if acts {
            self.change_mounts(|mounts| mounts.push(path.to_owned()));
        }
        Ok(Response::new(T::default()))
    }

    async fn unmount<T: Default>(&self, verb: &str, handle: &str, path: &str) -> Reply<T> {
        if self.enter(verb, handle).await? {
            self.change_mounts(|mounts| mounts.retain(|mount| mount != path));
        }
        Ok(Response::new(T::default()))
    }
}

#[tonic::async_trait]
impl registration_server::Registration for Fake {
    async fn get_info(
        &self,
        _: Request<registration::InfoRequest>,
    ) -> Reply<registration::PluginInfo> {
        Ok(Response::new(registration::PluginInfo {
            r#type: "CSIPlugin".to_owned(),
            name: NAME.to_owned(),
            endpoint: String::new(),
            supported_versions: vec!["1.0.0".to_owned()],
        }))
    }

    async fn notify_registration_status(
        &self,
        request: Request<registration::RegistrationStatus>,
    ) -> Reply<registration::RegistrationStatusResponse> {
        self.notified.lock().push(request.into_inner());
        Ok(Response::new(registration::RegistrationStatusResponse {}))
    }
}

#[tonic::async_trait]
impl node_server::Node for Fake {
    async fn node_stage_volume(
        &self,
        request: Request<pb::NodeStageVolumeRequest>,
    ) -> Reply<pb::NodeStageVolumeResponse> {
        let request = request.into_inner();
        self.mount("stage", &request.volume_id, &request.staging_target_path).await
    }

    async fn node_unstage_volume(
        &self,
        request: Request<pb::NodeUnstageVolumeRequest>,
    ) -> Reply<pb::NodeUnstageVolumeResponse> {
        let request = request.into_inner();
        self.unmount("unstage", &request.volume_id, &request.staging_target_path).await
    }

    async fn node_publish_volume(
        &self,
        request: Request<pb::NodePublishVolumeRequest>,
    ) -> Reply<pb::NodePublishVolumeResponse> {
        let request = request.into_inner();
        self.published.lock().push(request.clone());
        self.mount("publish", &request.volume_id, &request.target_path).await
    }

    async fn node_unpublish_volume(
        &self,
        request: Request<pb::NodeUnpublishVolumeRequest>,
    ) -> Reply<pb::NodeUnpublishVolumeResponse> {
        let request = request.into_inner();
        self.unmount("unpublish", &request.volume_id, &request.target_path).await
    }

    async fn node_get_volume_stats(
        &self,
        _: Request<pb::NodeGetVolumeStatsRequest>,
    ) -> Reply<pb::NodeGetVolumeStatsResponse> {
        let unit = pb::volume_usage::Unit::Bytes.into();
        let usage = vec![pb::VolumeUsage { total: 9, used: 4, available: -1, unit }];
        Ok(Response::new(pb::NodeGetVolumeStatsResponse { usage }))
    }

    async fn node_expand_volume(
        &self,
        request: Request<pb::NodeExpandVolumeRequest>,
    ) -> Reply<pb::NodeExpandVolumeResponse> {
        self.enter("expand", &request.into_inner().volume_id).await?;
        Ok(Response::new(pb::NodeExpandVolumeResponse::default()))
    }

    async fn node_get_capabilities(
        &self,
        _: Request<pb::NodeGetCapabilitiesRequest>,
    ) -> Reply<pb::NodeGetCapabilitiesResponse> {
        let capabilities = self.capabilities.iter().map(|&one| pb::NodeServiceCapability {
            r#type: Some(Type::Rpc(Rpc { r#type: one.into() })),
        });
        Ok(Response::new(pb::NodeGetCapabilitiesResponse { capabilities: capabilities.collect() }))
    }

    async fn node_get_info(
        &self,
        _: Request<pb::NodeGetInfoRequest>,
    ) -> Reply<pb::NodeGetInfoResponse> {
        let node_id = self.node_id.clone();
        Ok(Response::new(pb::NodeGetInfoResponse { node_id, ..Default::default() }))
    }
}

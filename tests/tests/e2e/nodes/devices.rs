//! End-to-end tests of device plugins, with a plugin that runs in the test's process.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use quorate_proto::device_plugin::device_plugin_server::{DevicePlugin, DevicePluginServer};
use quorate_proto::device_plugin::registration_client::RegistrationClient;
use quorate_proto::device_plugin::{self as pb, Empty};
use quorate_testkit::TestCluster;
use quorate_testkit::process::has;
use serde_json::{Value, json};
use tokio::net::UnixListener;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tonic::transport::Server;
use tonic::{Request, Response, Status};

use crate::cases;
use crate::suite::Case;
use crate::support::{ClusterExt as _, manifests};

pub(super) fn cases() -> Vec<Case> {
    cases![devices_stay_exclusive_through_failures]
}

const RESOURCE: &str = "example.com/widget";
const SOCKET: &str = "widget.sock";
const IDS: [&str; 3] = ["a", "b", "c"];

type Reply<T> = Result<Response<T>, Status>;

struct Plugin {
    /// Mounted into every container.
    shared: PathBuf,
    /// The ID of the unhealthy device. `None` ends the streams, as an exit does.
    unhealthy: watch::Sender<Option<&'static str>>,
    prepared: AtomicUsize,
}

#[tonic::async_trait]
impl DevicePlugin for Plugin {
    type ListAndWatchStream = BoxStream<'static, Result<pb::DeviceList, Status>>;

    async fn get_device_plugin_options(&self, _: Request<Empty>) -> Reply<pb::Options> {
        Ok(Response::new(pb::Options { pre_start: true, preferred_allocation: true }))
    }

    async fn list_and_watch(&self, _: Request<Empty>) -> Reply<Self::ListAndWatchStream> {
        let mut changes = self.unhealthy.subscribe();
        changes.mark_changed();
        let lists = stream::unfold(changes, |mut changes| async move {
            changes.changed().await.ok()?;
            let unhealthy = (*changes.borrow_and_update())?;
            let devices = IDS.map(|id| {
                let health = if id == unhealthy { "Unhealthy" } else { "Healthy" };
                pb::Device { id: id.to_owned(), health: health.to_owned() }
            });
            Some((Ok(pb::DeviceList { devices: devices.into() }), changes))
        });
        Ok(Response::new(lists.boxed()))
    }

    /// Prefers the last device, which the agent would not choose.
    async fn get_preferred_allocation(
        &self,
        request: Request<pb::PreferenceRequest>,
    ) -> Reply<pb::PreferenceResponse> {
        let choices = request.into_inner().containers.into_iter();
        let last = |choice: pb::Choice| pb::DeviceIds {
            ids: choice.available.into_iter().max().into_iter().collect(),
        };
        Ok(Response::new(pb::PreferenceResponse { containers: choices.map(last).collect() }))
    }

    async fn allocate(&self, request: Request<pb::AllocateRequest>) -> Reply<pb::AllocateResponse> {
        let edits = |wanted: pb::DeviceIds| pb::ContainerEdits {
            env: [("WIDGET".to_owned(), wanted.ids.concat())].into(),
            mounts: vec![pb::Mount {
                container_path: "/driver".to_owned(),
                host_path: self.shared.display().to_string(),
                read_only: true,
            }],
            files: vec![pb::DeviceFile {
                container_path: "/dev/widget".to_owned(),
                host_path: "/dev/zero".to_owned(),
                permissions: "rw".to_owned(),
            }],
            ..Default::default()
        };
        let containers = request.into_inner().containers.into_iter().map(edits).collect();
        Ok(Response::new(pb::AllocateResponse { containers }))
    }

    async fn pre_start_container(&self, _: Request<pb::DeviceIds>) -> Reply<Empty> {
        self.prepared.fetch_add(1, Ordering::Relaxed);
        Ok(Response::new(Empty {}))
    }
}

/// Serves and registers, and starts over when the agent removes the socket, as real plugins do.
async fn run(plugin: Arc<Plugin>, directory: PathBuf) {
    loop {
        if let Err(error) = Box::pin(run_once(&plugin, &directory)).await {
            eprintln!("device plugin: {error:#}");
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

async fn run_once(plugin: &Arc<Plugin>, directory: &Path) -> Result<()> {
    let socket = directory.join(SOCKET);
    let _ = std::fs::remove_file(&socket);
    let listener = UnixListener::bind(&socket)?;
    let incoming = stream::poll_fn(move |context| {
        listener.poll_accept(context).map(|accepted| Some(accepted.map(|pair| pair.0)))
    });
    let service = DevicePluginServer::from_arc(Arc::clone(plugin));
    let mut server = JoinSet::new();
    server.spawn(Box::pin(Server::builder().add_service(service).serve_with_incoming(incoming)));
    let request = pb::RegisterRequest {
        version: "v1beta1".to_owned(),
        endpoint: SOCKET.to_owned(),
        resource_name: RESOURCE.to_owned(),
    };
    let agent = format!("unix://{}", directory.join("kubelet.sock").display());
    let mut client = Box::pin(RegistrationClient::connect(agent)).await?;
    Box::pin(client.register(request)).await?;
    while socket.exists() {
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    Ok(())
}

/// A pod whose init container and main container ask for one device each.
fn spec() -> Value {
    let container = |name: &str, script: &str| {
        let mut container = manifests::shell(name, script);
        container["resources"] = json!({"limits": {RESOURCE: "1"}});
        container["env"] = json!([{"name": "WIDGET", "value": "all"}]);
        container
    };
    json!({
        "initContainers": [container("init", "test -c /dev/widget")],
        "containers": [container("main", "until test -e /dev/exit; do sleep 1; done")],
        "tolerations": [manifests::unreachable_for(120)],
    })
}

async fn device_of(cluster: &TestCluster, pod: &str) -> Result<String> {
    let script = "test -c /dev/widget && test -e /driver/library && echo $WIDGET";
    cluster
        .wait("the pod names its device", async || {
            Ok(cluster.sh(pod, script).await?.trim().to_owned())
        })
        .await
}

/// Waits for the capacity 3, and this many allocatable devices.
async fn wait_allocatable(cluster: &TestCluster, count: &str) -> Result<()> {
    let check = async || {
        let status = cluster.json(&["get", "node", "n1"]).await?["status"].clone();
        let (capacity, allocatable) = (&status["capacity"], &status["allocatable"]);
        ensure!(capacity[RESOURCE] == "3" && allocatable[RESOURCE] == count, "{status}");
        ensure!(capacity["cpu"].is_string() && allocatable["pods"].is_string(), "{status}");
        Ok(())
    };
    cluster.wait(&format!("{count} devices are allocatable"), check).await
}

async fn devices_stay_exclusive_through_failures(cluster: &TestCluster) -> Result<()> {
    let node = cluster.file()?.nodes.into_iter().next().context("no node")?;
    let (directory, shared) =
        (node.data_dir.join("kubelet/device-plugins"), cluster.dir().join("driver"));
    std::fs::create_dir_all(&shared)?;
    std::fs::write(shared.join("library"), "")?;
    let unhealthy = watch::Sender::new(Some(""));
    let plugin = Arc::new(Plugin { shared, unhealthy, prepared: AtomicUsize::new(0) });
    let mut running = JoinSet::new();
    running.spawn(run(Arc::clone(&plugin), directory.clone()));
    wait_allocatable(cluster, "3").await?;
    cluster.start_pod("first", "widget", spec()).await?;
    ensure!(device_of(cluster, "first").await? == "c");
    ensure!(plugin.prepared.load(Ordering::Relaxed) >= 2);

    // The agent restarts under a new leader, and the plugin comes later than a pod.
    running.shutdown().await;
    plugin.unhealthy.send_replace(None);
    cluster.fail_over().await?;
    cluster.restart_with("n1", &[]).await?;
    wait_allocatable(cluster, "0").await?;
    let mut bound = spec();
    bound["nodeName"] = json!("n1");
    cluster.apply(&manifests::pod("second", "widget", bound)).await?;
    let reason = ".status.initContainerStatuses[0].state.waiting.reason";
    cluster.wait_field("pod/second", reason, "WaitingForDevices").await?;
    plugin.unhealthy.send_replace(Some("b"));
    running.spawn(run(Arc::clone(&plugin), directory));
    wait_allocatable(cluster, "2").await?;
    cluster.wait_pods_ready("app=widget", 2).await?;
    ensure!(device_of(cluster, "second").await? == "a");
    let reported = async || {
        let status = cluster.quorate(&["status", "-o", "json"]).await?;
        has(&status.stdout, &["NodeDevicesFailing", "1 of 3 devices are unhealthy: b"])
    };
    cluster.wait("status reports the unhealthy device", reported).await?;

    // A restarted container keeps its device, although another is free.
    plugin.unhealthy.send_replace(Some(""));
    wait_allocatable(cluster, "3").await?;
    // The container may exit before the command does.
    let _ = cluster.sh("second", "echo > /dev/exit").await;
    cluster.wait_field("pod/second", ".status.containerStatuses[0].restartCount", "1").await?;
    ensure!(device_of(cluster, "second").await? == "a");

    // A deleted pod's device is free again.
    cluster.ok(&["delete", "pod", "first"]).await?;
    plugin.unhealthy.send_replace(Some("b"));
    wait_allocatable(cluster, "2").await?;
    cluster.start_pod("third", "widget", spec()).await?;
    ensure!(device_of(cluster, "third").await? == "c");
    Ok(())
}

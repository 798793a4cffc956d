//! End-to-end tests of CSI volumes, with a driver that runs in the test's process. They need root.

mod backend;
mod driver;
mod plugin;
mod sidecars;

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::cases;
use crate::suite::Case;
use crate::support::ClusterExt as _;
use anyhow::{Context as _, Result, ensure};
use k8s_openapi::api::core::v1::{Event, PersistentVolumeClaim, Pod};
use nix::errno::Errno;
use nix::mount::{MsFlags, mount, umount};
use quorate_client::{DeleteOptions, ListOptions};
use quorate_objects::Typed as _;
use quorate_test_programs::Kubectl;
use quorate_testkit::TestCluster;
use quorate_testkit::cluster::{is_serving, node_of};
use quorate_testkit::docker::Container;
use quorate_testkit::image::WEB_IMAGE;
use quorate_testkit::process::has;
use serde_json::{Value, json};

use driver::{Driver, kubelet_dir};

pub(super) fn cases() -> Vec<Case> {
    cases![
        driver_pod_shares_its_mounts,
        volume_follows_its_pod,
        volume_is_expanded_and_measured,
        block_and_inline_volumes,
        hung_driver_blocks_only_its_pods,
        mounts_outlive_the_agent,
        lost_mounts_are_restored,
        fenced_pod_takes_its_volume_along,
        // Last, because it removes the nodes.
        purge_unmounts_and_keeps_the_data,
    ]
}

/// The history of a volume that one pod on n1 has used.
const ONE_USE: &str =
    "create, attach n1, stage n1, publish n1, unpublish n1, unstage n1, detach n1, delete";

/// A PVC that is named after its driver.
fn claim(driver: &str, size: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"name": driver, "labels": {"driver": driver}},
        "spec": {
            "storageClassName": driver, "accessModes": ["ReadWriteOnce"],
            "resources": {"requests": {"storage": size}},
        },
    })
}

/// A pod that has the driver's PVC at /data.
fn pod(driver: &str, name: &str, node: &str) -> Value {
    let container = json!({
        "name": "main", "image": WEB_IMAGE,
        "command": ["sh", "-c", "trap exit TERM; sleep 1000 & wait"],
        "volumeMounts": [{"name": "data", "mountPath": "/data"}],
    });
    json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": name, "labels": {"app": name, "driver": driver}},
        "spec": {
            "nodeSelector": {"kubernetes.io/hostname": node}, "containers": [container],
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": driver}}],
        },
    })
}

async fn apply(cluster: &TestCluster, items: &[Value]) -> Result<()> {
    let list = json!({"apiVersion": "v1", "kind": "List", "items": items});
    cluster.apply(&list.to_string()).await.map(drop)
}

async fn ready(cluster: &TestCluster, pod: &str) -> Result<()> {
    cluster.wait_pods_ready(&format!("app={pod}"), 1).await.map(drop)
}

/// Installs a driver, and starts a pod of the same name on n1 that writes /data/file.
async fn start_writer(cluster: &TestCluster, name: &str) -> Result<Driver> {
    let driver = Driver::install(cluster, name).await?;
    apply(cluster, &[claim(name, "4Mi"), pod(name, name, "n1")]).await?;
    ready(cluster, name).await?;
    cluster.sh(name, "printf written > /data/file").await?;
    Ok(driver)
}

async fn wait_for_data(cluster: &TestCluster, pod: &str) -> Result<()> {
    let read = async || has(&cluster.sh(pod, "cat /data/file").await?, &["written"]);
    cluster.wait(&format!("{pod} reads the volume's data"), read).await
}

async fn wait_for_event(cluster: &TestCluster, pod: &str, reason: &str, text: &str) -> Result<()> {
    let client = cluster.client()?;
    let recorded = async || {
        let mut events: Vec<Event> = client.list_as(&ListOptions::default()).await?;
        events.retain(|event| event.involved_object.name.as_deref() == Some(pod));
        events.retain(|event| event.reason.as_deref() == Some(reason));
        has(&events.into_iter().filter_map(|event| event.message).collect::<String>(), &[text])
    };
    cluster.wait(&format!("{pod} has the Event {reason}"), recorded).await
}

/// The running containers of a pod on n1, without its sandbox.
async fn running(cluster: &TestCluster, pod: &str) -> Result<Vec<Container>> {
    let mut all = cluster.containers_of("n1").await?;
    all.retain(|it| it.running && it.name.starts_with(&format!("qr_main_{pod}_")));
    Ok(all)
}

/// A mount point in n1's kubelet directory whose path contains `part`.
fn mount_below(cluster: &TestCluster, part: &str) -> Result<String> {
    let root = kubelet_dir(cluster, "n1")?.canonicalize()?;
    let table = fs::read_to_string("/proc/self/mountinfo")?;
    let mut points = table.lines().filter_map(|line| line.split(' ').nth(4));
    let found = points.find(|point| point.contains(part) && Path::new(point).starts_with(&root));
    found.map(str::to_owned).with_context(|| format!("nothing is mounted at {part}"))
}

/// What a real node plugin relies on: the directories exist, and are on a shared mount.
///
/// `Bidirectional` needs a privileged container, which Docker 20.10 cannot start if its daemon lacks
/// any capability. So the mount goes from the host to the container.
async fn driver_pod_shares_its_mounts(cluster: &TestCluster) -> Result<()> {
    let dir = kubelet_dir(cluster, "n1")?;
    let mut plugin = pod("none", "plugin", "n1");
    plugin["spec"]["volumes"] = json!([
        {"name": "data", "hostPath": {"path": dir.join("plugins"), "type": "Directory"}},
        {"name": "sockets", "hostPath": {"path": dir.join("plugins_registry"), "type": "Directory"}},
    ]);
    let container = &mut plugin["spec"]["containers"][0];
    container["volumeMounts"] = json!([
        {"name": "data", "mountPath": "/data", "mountPropagation": "HostToContainer"},
        {"name": "sockets", "mountPath": "/registration"},
    ]);
    apply(cluster, &[plugin]).await?;
    ready(cluster, "plugin").await?;
    let point = dir.join("plugins/m");
    fs::create_dir(&point)?;
    mount(Some("csi"), &point, Some("tmpfs"), MsFlags::empty(), None::<&str>)?;
    let seen = cluster.sh("plugin", "cat /proc/mounts").await;
    umount(&point)?;
    has(&seen?, &["csi /data/m tmpfs"])?;
    cluster.ok(&["delete", "pod", "plugin"]).await.map(drop)
}

async fn volume_follows_its_pod(cluster: &TestCluster) -> Result<()> {
    let driver = Driver::install(cluster, "moving").await?;
    let mut first = pod("moving", "first", "n1");
    first["spec"]["securityContext"] = json!({"runAsUser": 1000, "fsGroup": 2000});
    first["spec"]["containers"][0]["volumeMounts"] = json!([
        {"name": "data", "mountPath": "/data"},
        {"name": "data", "mountPath": "/part", "subPath": "part"},
    ]);
    apply(cluster, &[claim("moving", "4Mi"), first]).await?;
    ready(cluster, "first").await?;
    let script =
        "printf written > /data/file && touch /part/f && busybox stat -c %u:%g /data/part/f";
    has(&cluster.sh("first", script).await?, &["1000:2000"])?;
    has(&mount_below(cluster, "/volume-subpaths/pvc-")?, &["/main/1"])?;
    let context = driver.backend.state().last_context.clone();
    for (key, value) in [("tier", "fast"), ("csi.storage.k8s.io/pod.name", "first")] {
        ensure!(context.get(key).is_some_and(|found| found == value), "{context:?}");
    }
    let tokens = context.get("csi.storage.k8s.io/serviceAccount.tokens").context("no tokens")?;
    ensure!(serde_json::from_str::<Value>(tokens)?["storage"]["token"].is_string(), "{tokens}");

    apply(cluster, &[pod("moving", "second", "n2")]).await?;
    wait_for_event(cluster, "second", "FailedAttachVolume", "Multi-Attach").await?;
    cluster.ok(&["delete", "pod", "first"]).await?;
    ready(cluster, "second").await?;
    wait_for_data(cluster, "second").await?;
    let history = driver.finish(cluster).await?;
    let on = |node: &str| {
        let steps = ["attach", "stage", "publish", "unpublish", "unstage", "detach"];
        steps.map(|step| format!("{step} {node}")).join(", ")
    };
    ensure!(history == format!("create, {}, {}, delete", on("n1"), on("n2")), "{history}");
    Ok(())
}

async fn volume_is_expanded_and_measured(cluster: &TestCluster) -> Result<()> {
    let driver = start_writer(cluster, "growing").await?;
    let fill = "busybox dd if=/dev/zero of=/data/large bs=1048576 count=6 2>&1";
    has(&cluster.sh("growing", &format!("{fill}; true")).await?, &["No space left"])?;
    apply(cluster, &[claim("growing", "8Mi")]).await?;
    let client = cluster.client()?;
    let expanded = async || {
        let found: PersistentVolumeClaim = client.get_as("default", "growing").await?;
        let status = serde_json::to_value(found.status)?;
        ensure!(status["capacity"]["storage"] == "8Mi", "{status}");
        ensure!(status["conditions"][0].is_null(), "{status}");
        ensure!(status["allocatedResourceStatuses"]["storage"].is_null(), "{status}");
        Ok(())
    };
    cluster.wait("the PVC reports its new size", expanded).await?;
    cluster.sh("growing", fill).await?;

    let kubectl = Kubectl::newest(cluster).await?;
    let measured = async || {
        let metrics = kubectl.ok(&["get", "--raw", "/api/v1/nodes/n1/proxy/metrics"]).await?;
        let mut lines = metrics.lines().filter(|line| line.contains(r#"claim="growing""#));
        let line = lines.find(|line| line.starts_with("kubelet_volume_stats_capacity_bytes"));
        has(line.context("no such series")?, &[" 8388608"])
    };
    cluster.wait("the node reports the volume's capacity", measured).await?;
    driver.finish(cluster).await.map(drop)
}

async fn block_and_inline_volumes(cluster: &TestCluster) -> Result<()> {
    let driver = Driver::install(cluster, "raw").await?;
    let mut disk = claim("raw", "4Mi");
    disk["spec"]["volumeMode"] = json!("Block");
    let mut user = pod("raw", "raw", "n1");
    let inline = json!({
        "driver": "raw", "volumeAttributes": {"tier": "scratch"},
        "nodePublishSecretRef": {"name": "publish"},
    });
    user["spec"]["volumes"] = json!([
        {"name": "data", "csi": inline},
        {"name": "disk", "persistentVolumeClaim": {"claimName": "raw"}},
    ]);
    user["spec"]["containers"][0]["volumeDevices"] =
        json!([{"name": "disk", "devicePath": "/dev/xvda"}]);
    apply(cluster, &[disk, user]).await?;
    ready(cluster, "raw").await?;
    let script = "test -b /dev/xvda && printf written > /dev/xvda && busybox head -c 7 /dev/xvda \
                  && busybox blockdev --getsize64 /dev/xvda && cat /proc/mounts";
    has(&cluster.sh("raw", script).await?, &["written4194304", "csi /data tmpfs"])?;
    let target = mount_below(cluster, "/volumeDevices/publish/")?;
    ensure!(
        umount(target.as_str()) == Err(Errno::EBUSY),
        "the agent does not hold the device open"
    );
    driver.finish(cluster).await.map(drop)
}

async fn hung_driver_blocks_only_its_pods(cluster: &TestCluster) -> Result<()> {
    let hung = Driver::install(cluster, "hung").await?;
    let plugin = Arc::clone(hung.plugin("n1")?);
    plugin.hung.send_replace(true);
    apply(cluster, &[claim("hung", "4Mi"), pod("hung", "blocked", "n1")]).await?;
    let called = async || {
        ensure!(plugin.hung_calls.load(Ordering::Relaxed) > 0, "no call has arrived");
        Ok(())
    };
    cluster.wait("the agent calls the hung driver", called).await?;

    // Another driver registers on that node, and serves a pod from start to end.
    let history = start_writer(cluster, "healthy").await?.finish(cluster).await?;
    ensure!(history == ONE_USE, "{history}");
    ensure!(running(cluster, "blocked").await?.is_empty(), "the pod runs without its volume");

    plugin.hung.send_replace(false);
    ready(cluster, "blocked").await?;
    hung.finish(cluster).await.map(drop)
}

async fn mounts_outlive_the_agent(cluster: &TestCluster) -> Result<()> {
    let driver = start_writer(cluster, "lasting").await?;
    let before = running(cluster, "lasting").await?;
    ensure!(before.len() == 1, "{before:?}");
    cluster.kill("n1").await?;
    cluster.start_again("n1")?;
    // A second pod on the volume proves that the new agent has reconciled it.
    apply(cluster, &[pod("lasting", "reader", "n1")]).await?;
    ready(cluster, "reader").await?;
    wait_for_data(cluster, "reader").await?;
    cluster.ok(&["delete", "pod", "reader"]).await?;
    wait_for_data(cluster, "lasting").await?;
    ensure!(running(cluster, "lasting").await? == before, "the container was restarted");

    // Only the agent's own records can tell it what to unmount for a pod that is gone.
    cluster.kill("n1").await?;
    let force = DeleteOptions { grace_seconds: Some(0), ..DeleteOptions::default() };
    cluster.client()?.delete(Pod::kind(), "default", "lasting", &force).await?;
    cluster.start_again("n1")?;
    let history = driver.finish(cluster).await?;
    let twice = "publish n1, publish n1, unpublish n1, unpublish n1";
    ensure!(history == ONE_USE.replace("publish n1, unpublish n1", twice), "{history}");
    Ok(())
}

/// As after a reboot, the mount points are empty directories, and the agent starts before the driver.
async fn lost_mounts_are_restored(cluster: &TestCluster) -> Result<()> {
    let mut driver = start_writer(cluster, "rebooted").await?;
    cluster.kill_node("n1").await?;
    driver.stop_plugin("n1");
    driver.backend.state().volumes.values_mut().for_each(backend::Volume::lose_mounts);
    cluster.start_again("n1")?;
    wait_for_event(cluster, "rebooted", "FailedMount", "rebooted").await?;
    ensure!(running(cluster, "rebooted").await?.is_empty(), "the pod runs without its volume");

    driver.start_plugin("n1")?;
    wait_for_data(cluster, "rebooted").await?;
    let history = driver.finish(cluster).await?;
    let mount = "stage n1, publish n1";
    ensure!(history == ONE_USE.replace(mount, &format!("{mount}, {mount}")), "{history}");
    Ok(())
}

/// The dead node still lists the volume as in use, so only fencing can detach it.
async fn fenced_pod_takes_its_volume_along(cluster: &TestCluster) -> Result<()> {
    let driver = Driver::install(cluster, "fenced").await?;
    let mut spec = pod("fenced", "fenced", "")["spec"].take();
    spec["nodeSelector"] = json!({});
    let labels = json!({"app": "fenced", "driver": "fenced"});
    let metadata = json!({"labels": labels, "annotations": {"quorate.dev/fencing": "5s"}});
    let set = json!({
        "apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "fenced"},
        "spec": {
            "serviceName": "fenced", "selector": {"matchLabels": labels},
            "template": {"metadata": metadata, "spec": spec},
        },
    });
    apply(cluster, &[claim("fenced", "4Mi"), set]).await?;
    let pods = cluster.wait_pods_ready("app=fenced", 1).await?;
    let old = node_of(pods.first().context("no pod")?);
    let new = if old == "n1" { "n2" } else { "n1" };
    cluster.sh("fenced-0", "printf written > /data/file").await?;

    cluster.kill_node(old).await?;
    driver.backend.state().volumes.values_mut().for_each(backend::Volume::lose_mounts);
    let moved = async || {
        let pods = cluster.pods("app=fenced").await?;
        ensure!(pods.iter().any(|pod| is_serving(pod) && node_of(pod) == new), "not moved");
        Ok(())
    };
    cluster.wait("the pod runs on the other node", moved).await?;
    wait_for_data(cluster, "fenced-0").await?;

    cluster.start_again(old)?;
    cluster.ok(&["delete", "statefulset", "fenced", "--cascade=foreground"]).await?;
    let history = driver.finish(cluster).await?;
    let first = format!("attach {old}, stage {old}, publish {old}, detach {old}, attach");
    ensure!(history == ONE_USE.replace("n1", new).replace("attach", &first), "{history}");
    Ok(())
}

async fn purge_unmounts_and_keeps_the_data(cluster: &TestCluster) -> Result<()> {
    let driver = start_writer(cluster, "purged").await?;
    let mut partial = pod("purged", "partial", "n1");
    partial["spec"]["containers"][0]["volumeMounts"][0]["subPath"] = json!("part");
    apply(cluster, &[partial]).await?;
    ready(cluster, "partial").await?;
    cluster.sh("partial", "printf written > /data/file").await?;
    let kubelet = kubelet_dir(cluster, "n1")?;
    let data_dir = kubelet.parent().context("no data directory")?.to_string_lossy();
    // The nodes share a Docker daemon, and `purge` removes the whole cluster from it.
    cluster.kill("n1").await?;
    cluster.kill("n2").await?;
    cluster.ok(&["purge", "--volumes", "--data-dir", &data_dir]).await?;

    let mounts = fs::read_to_string("/proc/self/mountinfo")?;
    ensure!(!mounts.contains(&*data_dir) && !fs::exists(&kubelet)?, "{mounts}");
    let source = driver.backend.state().volumes.values().next().map(|it| it.source.clone());
    let source = source.context("the volume is gone")?;
    for file in ["file", "part/file"] {
        has(&fs::read_to_string(source.join(file))?, &["written"])?;
    }
    Ok(())
}

use std::time::Duration;

use parking_lot::RwLock;
use quorate_assignments::{Assignments, SharedAssignments};
use quorate_metrics::{Collect as _, Scrape};
use quorate_network::bridge::NetworkState;
use quorate_network::ipam::IpAllocator;
use quorate_resources::{Amounts, NodeResources, PodCgroups};
use quorate_runtime::{ContainerInfo, HostInfo, Role, RunState};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::*;
use crate::eviction::PulledImages;
use crate::log_links::LogLinks;
use crate::pods::fake::{Fake, assignments, parse, pod, record};
use crate::pods::outbox::Outbox;
use crate::pods::tokens::TokenCache;

#[path = "worker/worker_test.rs"]
mod worker;

#[path = "worker/reboot_test.rs"]
mod reboot;

#[path = "worker/restore_hook_test.rs"]
mod restore_hook;

#[path = "worker/suspend_test.rs"]
mod suspend;

#[path = "worker/writers_test.rs"]
mod writers;

struct Fixture {
    fake: Arc<Fake>,
    outbox: Arc<Outbox>,
    manager: Manager,
    objects: SharedAssignments,
    _network: watch::Sender<NetworkState>,
    folder: tempfile::TempDir,
}

fn fixture() -> Fixture {
    fixture_in(Arc::default(), tempfile::tempdir().unwrap())
}

/// A node whose engine has these containers when the agent starts.
fn fixture_with(records: &[ContainerInfo]) -> Fixture {
    let fixture = fixture();
    fixture.fake.state.lock().records = records.to_vec();
    fixture
}

/// A node with two cores and 1 GiB of memory.
fn fixture_in(fake: Arc<Fake>, folder: tempfile::TempDir) -> Fixture {
    let amounts = Amounts { cpu_millis: 2000, memory_bytes: 1 << 30, ephemeral_bytes: 1 << 30 };
    let (sender, network) = watch::channel(NetworkState::Ready);
    let outbox = Arc::new(Outbox::default());
    let objects: SharedAssignments = Arc::new(RwLock::new(Assignments::default()));
    let context = Context {
        runtime: fake.clone(),
        objects: objects.clone(),
        outbox: outbox.clone(),
        node_name: "n".into(),
        node_address: "127.0.1.1".parse().unwrap(),
        local_address: "127.0.1.1".parse().unwrap(),
        bridge: String::new(),
        host_network: watch::channel(Default::default()).1,
        identities: Default::default(),
        tokens: TokenCache::new(watch::channel(None).1),
        addresses: IpAllocator::default(),
        data_dir: Some(folder.path().to_owned()),
        network,
        policy: Arc::default(),
        host: HostInfo::default(),
        resources: NodeResources { capacity: amounts, allocatable: amounts },
        cgroups: Arc::new(PodCgroups::disabled()),
        disk: Arc::default(),
        evictions: Arc::default(),
        fencing: Arc::default(),
        host_ports: crate::pods::host_ports::HostPorts::default(),
        shutdown: crate::pods::shutdown::Shutdown::default(),
        log_links: LogLinks::default(),
        log_archive: None,
        restart: quorate_objects::restart::unsupported,
        pulled: PulledImages::default(),
        images: None,
        csi: None,
        devices: None,
        metrics: Arc::default(),
    };
    let manager = Manager::new(Arc::new(context));
    Fixture { fake, outbox, manager, objects, _network: sender, folder }
}

impl Fixture {
    async fn until(&mut self, what: &str, mut done: impl FnMut(&Fake, &Outbox) -> bool) {
        let deadline = Instant::now() + Duration::from_secs(20);
        while !done(&self.fake, &self.outbox) {
            assert!(Instant::now() < deadline, "never {what}: {:#?}", self.fake.records());
            self.manager.wake_all();
            tokio::select! {
                () = self.manager.finished() => {}
                () = tokio::time::sleep(Duration::from_millis(5)) => {}
            }
        }
    }

    async fn until_running(&mut self, containers: &[&str]) {
        self.until("running", |fake, _| containers.iter().all(|name| running(fake, name))).await;
    }

    async fn until_status(&mut self, what: &str, mut done: impl FnMut(&Value) -> bool) -> Value {
        self.until(what, |_, outbox| told(outbox).is_some_and(|(status, _)| done(&status))).await;
        told(&self.outbox).unwrap().0
    }

    fn assign(&mut self, object: &Pod) {
        self.manager.assign(&[Arc::new(object.clone())]);
    }
}

/// Applies `all` as the complete assignments from a ready leader.
fn confirm(objects: &SharedAssignments, all: &[Value]) {
    *objects.write() = assignments(all, true);
}

/// The latest unacknowledged status of the only pod, and whether the pod is terminated.
fn told(outbox: &Outbox) -> Option<(Value, bool)> {
    let batch = outbox.batch()?;
    let pod = batch.pods.first()?;
    Some((serde_json::from_slice(&pod.status_json).unwrap(), pod.terminated))
}

/// Waits for one full sync: the worker has finished it once it lists the containers a second time.
async fn sync_pod(fixture: &mut Fixture, down: bool) {
    {
        let mut state = fixture.fake.state.lock();
        (state.down, state.looks) = (down, 0);
    }
    fixture.until("a whole turn", |fake, _| fake.state.lock().looks > 1).await;
}

fn is_terminated(fake: &Fake, outbox: &Outbox) -> bool {
    fake.records().is_empty() && told(outbox).is_some_and(|(_, terminated)| terminated)
}

fn running(fake: &Fake, container: &str) -> bool {
    fake.records().iter().any(|r| r.container == container && r.is_running())
}

#[tokio::test]
async fn reports_status_from_start_to_deletion() {
    let mut fixture = fixture();
    let mut object = pod("p", "Always", &["a", "b"]);
    fixture.assign(&object);
    fixture
        .until_status("ready", |status| {
            let conditions = status["conditions"].as_array().unwrap();
            status["phase"] == "Running"
                && status["podIP"] == "10.1.0.2"
                && conditions.iter().all(|c| c["status"] == "True")
        })
        .await;
    let batch = fixture.outbox.batch().unwrap();
    let about_a: Vec<&str> = (batch.events.iter())
        .filter(|event| event.field_path == "spec.containers{a}")
        .map(|event| event.reason.as_str())
        .collect();
    assert_eq!(about_a, ["Pulled", "Created", "Started"]);
    let mut scrape = Scrape::default();
    fixture.manager.context.metrics.write_metrics(&mut scrape);
    let metrics = scrape.finish();
    for sample in [
        "kubelet_desired_pods 1",
        "kubelet_started_pods_total 1",
        "kubelet_started_pods_errors_total 0",
        "kubelet_started_containers_total{container_type=\"container\"} 2",
        "kubelet_pod_start_duration_seconds_count 1",
    ] {
        assert!(metrics.lines().any(|line| line == sample), "{sample} is not in\n{metrics}");
    }
    object.metadata.deletion_timestamp = serde_json::from_str("\"2026-01-01T00:00:00Z\"").unwrap();
    fixture.assign(&object);
    fixture.until("terminated", is_terminated).await;
    fixture.manager.assign(&[]);
    let deadline = Instant::now() + Duration::from_secs(20);
    while !fixture.manager.is_empty() {
        assert!(Instant::now() < deadline);
        fixture.manager.finished().await;
    }
    assert!(told(&fixture.outbox).is_none(), "a pod that is gone is not told of");
}

/// Runs a pod with a preStop hook and a sidecar. Returns it as deleted with a 10 s grace period.
async fn ending() -> (Fixture, Pod) {
    let (mut fixture, mut object) = (fixture(), pod("p", "Always", &["a"]));
    let spec = object.spec.as_mut().unwrap();
    spec.containers[0].lifecycle = parse(json!({"preStop": {"exec": {"command": ["x"]}}}));
    spec.init_containers =
        parse(json!([{"name": "s", "image": "img:1", "restartPolicy": "Always"}]));
    fixture.assign(&object);
    fixture.until_running(&["a", "s"]).await;
    (fixture, deleted(object, 10))
}

fn deleted(mut pod: Pod, grace_seconds: i64) -> Pod {
    pod.metadata.deletion_timestamp = parse(json!("2026-01-01T00:00:00Z"));
    pod.metadata.deletion_grace_period_seconds = Some(grace_seconds);
    pod
}

/// The pod as the leader sends it back after a status update.
fn echo(pod: &Pod, message: &str) -> Arc<Pod> {
    let mut pod = pod.clone();
    pod.status.get_or_insert_default().message = Some(message.into());
    Arc::new(pod)
}

#[tokio::test(start_paused = true)]
async fn pod_update_does_not_restart_termination() {
    let (mut fixture, ending) = ending().await;
    fixture.fake.state.lock().exec_takes = Duration::from_secs(2);
    fixture.fake.state.lock().stop_takes = Duration::from_secs(5);
    let begun = Instant::now();
    fixture.assign(&ending);
    fixture.until("in its hook", |fake, _| fake.state.lock().execs == 1).await;
    fixture.manager.assign(&[echo(&ending, "in its hook")]);
    fixture.until("stopping", |fake, _| fake.state.lock().stopped.len() == 1).await;
    fixture.manager.assign(&[echo(&ending, "stopping")]);
    fixture.until("terminated", is_terminated).await;
    let state = fixture.fake.state.lock();
    assert_eq!((state.execs, state.stopped.len()), (1, 2), "{:?}", state.stopped);
    // The hook took 2 s and the first stop 5 s, which leaves 3 s for the sidecar.
    let graces: Vec<u128> = state.graces.iter().map(Duration::as_millis).collect();
    assert!((7_000..=8_000).contains(&graces[0]), "{graces:?}");
    assert!((2_000..=3_000).contains(&graces[1]), "{graces:?}");
    assert!(begun.elapsed() < Duration::from_secs(11), "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn terminating_pod_honors_shortened_grace_period() {
    let (mut fixture, ending) = ending().await;
    fixture.fake.state.lock().stop_takes = Duration::from_secs(1000);
    fixture.assign(&deleted(ending.clone(), 1000));
    fixture.until("stopping", |fake, _| fake.state.lock().stopped.len() == 1).await;
    fixture.assign(&deleted(ending, 3));
    fixture.until("gone", |fake, _| fake.records().is_empty()).await;
}

#[tokio::test]
async fn restarted_agent_adopts_running_containers() {
    let before = [record("p", Role::Sandbox, "", 0), record("p", Role::App, "a", 4)];
    let mut fixture = fixture_with(&before);
    fixture.assign(&pod("p", "Always", &["a"]));
    let adopted = |s: &Value| s["containerStatuses"][0]["restartCount"] == 4;
    fixture.until_status("told", |s| adopted(s) && s["phase"] == "Running").await;
    assert_eq!(fixture.fake.records(), before);
    assert!(fixture.fake.state.lock().stopped.is_empty());
}

#[tokio::test]
async fn stateful_and_job_pods_await_leader_confirmation() {
    for kind in ["StatefulSet", "Job"] {
        let mut fixture = fixture();
        let mut object = pod("p", "Always", &["a"]);
        let owner = json!([{"apiVersion": "v1", "kind": kind, "name": "o", "uid": "o",
            "controller": true}]);
        object.metadata.owner_references = parse(owner);
        fixture.assign(&object);
        sync_pod(&mut fixture, false).await;
        sync_pod(&mut fixture, false).await;
        assert!(fixture.fake.records().is_empty(), "{kind}");
        // A pod whose sandbox kept running has not been replaced elsewhere, so its exited
        // containers may restart.
        let mut ended = record("p", Role::App, "a", 0);
        ended.state = RunState::Exited;
        fixture.fake.state.lock().records = vec![record("p", Role::Sandbox, "", 0), ended];
        fixture.until_running(&["a"]).await;
        fixture.fake.state.lock().records.clear();
        sync_pod(&mut fixture, false).await;
        sync_pod(&mut fixture, false).await;
        assert!(fixture.fake.records().is_empty(), "{kind}");
        confirm(&fixture.objects, &[]);
        fixture.until_running(&["a"]).await;
    }
}

#[tokio::test]
async fn pod_keeps_ip_in_new_sandbox() {
    let mut fixture = fixture();
    let mut old = pod("old", "Always", &["a"]);
    old.status = parse(json!({"podIP": "10.1.0.2"}));
    let range = json!({"podCIDR": "10.1.0.0/24"});
    let node = json!({"kind": "Node", "metadata": {"name": "n"}, "spec": range});
    confirm(&fixture.objects, &[node, serde_json::to_value(&old).unwrap()]);
    // The new pod starts first, as can happen after a power loss.
    let new = Arc::new(pod("new", "Always", &["b"]));
    fixture.manager.assign(std::slice::from_ref(&new));
    fixture.until_running(&["b"]).await;
    fixture.manager.assign(&[new, Arc::new(old)]);
    fixture.until_running(&["a"]).await;
    let mut records = fixture.fake.records();
    records.retain(|record| record.role == Role::Sandbox);
    let addresses: Vec<_> =
        records.iter().map(|r| (r.pod.name.as_str(), r.ip.unwrap().to_string())).collect();
    assert_eq!(addresses, [("new", "10.1.0.3".to_owned()), ("old", "10.1.0.2".to_owned())]);
}

#[tokio::test]
async fn restarts_crashed_container_with_backoff() {
    let mut fixture = fixture();
    fixture.assign(&pod("p", "Always", &["a"]));
    fixture.until_running(&["a"]).await;
    let mut seen: Vec<Value> = Vec::new();
    for restarts in [1, 2, 3] {
        fixture.fake.exit("a", 2 + restarts);
        let restarted = |status: &Value| {
            let status = &status["containerStatuses"][0];
            let (state, last) = (&status["state"], &status["lastState"]);
            let (code, reason) = (&state["terminated"]["exitCode"], &state["waiting"]["reason"]);
            seen.push(json!([code, reason, last["terminated"]["exitCode"]]));
            status["restartCount"] == restarts && state["running"].is_object()
        };
        fixture.until_status("running again", restarted).await;
    }
    seen.dedup();
    seen.retain(|one| !(one[0].is_null() && one[2].is_null()));
    // The exit code, the waiting reason and the previous exit code.
    let expected = [
        json!([3, null, null]),
        json!([null, null, 3]),
        json!([4, null, 3]),
        json!([null, null, 4]),
        json!([5, null, 4]),
        json!([null, "CrashLoopBackOff", 5]),
        json!([null, null, 5]),
    ];
    assert_eq!(seen, expected);
    let newest = fixture.fake.records().into_iter().map(|r| (r.attempt, r.failures)).max().unwrap();
    assert_eq!(newest, (3, 3));
}

#[tokio::test]
async fn removes_orphans_only_on_request() {
    let mut fixture = fixture_with(&[
        record("mine", Role::Sandbox, "", 0),
        record("mine", Role::App, "a", 0),
        record("orphan", Role::Sandbox, "", 0),
        record("orphan", Role::App, "b", 0),
    ]);
    fixture.assign(&pod("mine", "Always", &["a"]));
    fixture.until("adopted", |_, outbox| told(outbox).is_some()).await;
    assert_eq!(fixture.fake.records().len(), 4, "nobody said that the orphan may go");
    fixture.manager.remove_orphans(&fixture.fake.records());
    fixture.until("removed", |fake, _| fake.records().len() == 2).await;
    assert!(fixture.fake.records().iter().all(|r| r.pod.uid == "mine"));
}

#[tokio::test]
async fn removes_orphaned_pod_directory() {
    let mut fixture = fixture();
    let left = fixture.folder.path().join("pods/gone");
    std::fs::create_dir_all(left.join("volumes")).unwrap();
    fixture.manager.remove_orphans(&[]);
    fixture.until("removed", |_, _| !left.exists()).await;
}

#[tokio::test]
async fn retries_failed_directory_cleanup() {
    let mut fixture = fixture_with(&[record("orphan", Role::App, "a", 0)]);
    // With a file in place of `pods/`, removing the pod's directory fails.
    let pods = fixture.folder.path().join("pods");
    std::fs::write(&pods, []).unwrap();
    fixture.manager.remove_orphans(&fixture.fake.records());
    fixture.until("removed", |fake, _| fake.records().is_empty()).await;
    // The worker keeps retrying.
    sync_pod(&mut fixture, false).await;
    sync_pod(&mut fixture, false).await;
    std::fs::remove_file(&pods).unwrap();
    let deadline = Instant::now() + Duration::from_secs(20);
    while !fixture.manager.is_empty() {
        assert!(Instant::now() < deadline);
        fixture.manager.wake_all();
        let _ = tokio::time::timeout(Duration::from_millis(5), fixture.manager.finished()).await;
    }
}

#[tokio::test]
async fn containers_survive_runtime_outage() {
    let mut fixture = fixture();
    fixture.assign(&pod("p", "Always", &["a"]));
    fixture.until_running(&["a"]).await;
    let before = fixture.fake.records();
    sync_pod(&mut fixture, true).await;
    sync_pod(&mut fixture, false).await;
    fixture.assign(&pod("p", "Always", &["a"]));
    sync_pod(&mut fixture, false).await;
    assert_eq!(fixture.fake.records(), before);
}

#[tokio::test]
async fn reports_and_retries_failed_image_pull() {
    let mut fixture = fixture();
    fixture.fake.state.lock().missing_images.insert("img:1".into());
    fixture.assign(&pod("p", "Always", &["a"]));
    let mut seen = Vec::new();
    let backs_off = |status: &Value| {
        let waiting = &status["containerStatuses"][0]["state"]["waiting"];
        seen.push(waiting["reason"].clone());
        waiting["reason"] == "ImagePullBackOff" && waiting["message"].to_string().contains("img:1")
    };
    fixture.until_status("backing off", backs_off).await;
    assert!(seen.contains(&json!("ErrImagePull")), "{seen:?}");
    fixture.fake.state.lock().missing_images.clear();
    fixture.until_running(&["a"]).await;
}

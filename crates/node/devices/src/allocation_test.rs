use quorate_runtime::{PodRef, RunState};
use serde_json::json;

use super::*;

pub(crate) const GPU: &str = "example.com/gpu";

pub(crate) fn pod(uid: &str) -> Pod {
    let resources = json!({"limits": {"cpu": "1", GPU: "1", "example.com/none": "0"}});
    let spec = json!({
        "initContainers": [
            {"name": "early", "restartPolicy": "Always"},
            {"name": "init"},
            {"name": "late", "restartPolicy": "Always"},
        ],
        "containers": [{"name": "app", "resources": resources}],
    });
    serde_json::from_value(json!({"metadata": {"uid": uid}, "spec": spec})).unwrap()
}

/// The container `app` of a pod.
pub(crate) fn record(uid: &str, state: RunState, id: &str) -> ContainerInfo {
    ContainerInfo {
        pod: PodRef { uid: uid.to_owned(), ..PodRef::default() },
        container: "app".to_owned(),
        state,
        devices: [(GPU.to_owned(), vec![id.to_owned()])].into(),
        ..ContainerInfo::default()
    }
}

/// A node with the devices a, b and c, whose agent has just started.
#[derive(Default)]
struct Node {
    reservations: Reservations,
    records: Vec<ContainerInfo>,
    active: BTreeSet<String>,
    unhealthy: &'static str,
    preferred: BTreeSet<String>,
}

impl Node {
    /// The IDs that the container gets; empty if it must wait.
    fn start(&mut self, uid: &str, name: &str, count: usize) -> String {
        let container = Container { name: name.to_owned(), ..Container::default() };
        let (records, active) = (&self.records, &self.active);
        let start = Start { pod: &pod(uid), container: &container, records, active };
        let devices = Health::from(["a", "b", "c"].map(|id| (id.to_owned(), id != self.unhealthy)));
        let ids = self.reservations.reserve(&start, (GPU, count), &devices, &self.preferred);
        ids.unwrap_or_default().concat()
    }
}

#[test]
fn only_positive_extended_limits_are_wanted() {
    assert_eq!(wanted(&pod("p").spec.unwrap().containers[0]), [(GPU, 1)]);
}

#[test]
fn a_reservation_lasts_until_its_release() {
    let mut node = Node::default();
    assert_eq!(node.start("p", "app", 2), "ab");
    assert_eq!(node.start("q", "app", 2), "");
    assert_eq!(node.start("p", "app", 2), "ab");
    node.reservations.release("p");
    assert_eq!(node.start("q", "app", 3), "abc");
}

#[test]
fn labels_keep_devices_across_a_reboot() {
    let records = vec![
        record("orphan", RunState::Running, "a"),
        record("stopped", RunState::Exited, "b"),
        record("finished", RunState::Exited, "c"),
    ];
    let mut node = Node { records, active: ["stopped".to_owned()].into(), ..Node::default() };
    assert_eq!(node.start("new", "app", 1), "c");
    assert_eq!(node.start("more", "app", 1), "");
    assert_eq!(node.start("stopped", "app", 1), "b");
}

#[test]
fn a_contested_device_goes_to_one_pod() {
    let records = ["p", "q"].map(|uid| record(uid, RunState::Exited, "c")).into();
    let mut node = Node { records, active: ["p", "q"].map(String::from).into(), ..Node::default() };
    assert_eq!([node.start("q", "app", 1), node.start("p", "app", 1)], ["c", "a"]);
}

#[test]
fn a_container_from_a_rollback_hides_no_label() {
    let labelled = record("p", RunState::Exited, "c");
    let bare = ContainerInfo { attempt: 1, devices: BTreeMap::new(), ..labelled.clone() };
    let mut node = Node { records: vec![bare, labelled], ..Node::default() };
    assert_eq!(node.start("p", "app", 1), "c");
}

#[test]
fn only_finished_init_containers_pass_devices_on() {
    let mut node = Node::default();
    // The second round is that of a new sandbox.
    for _ in 0..2 {
        let order = [("early", 1), ("init", 2), ("late", 1), ("app", 1)];
        assert_eq!(order.map(|(name, count)| node.start("p", name, count)), ["a", "bc", "b", "c"]);
    }
}

#[test]
fn an_unhealthy_device_is_replaced_by_preference() {
    let mut node = Node::default();
    assert_eq!(node.start("p", "app", 1), "a");
    (node.unhealthy, node.preferred) = ("a", ["a", "c", "unknown"].map(String::from).into());
    assert_eq!(node.start("p", "app", 1), "c");
    assert_eq!(node.start("q", "app", 2), "");
}

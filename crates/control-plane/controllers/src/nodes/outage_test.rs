use serde_json::{Value, json};

use super::*;
use crate::fake::typed;

fn node(taint: &str, runtime_reason: &str) -> Node {
    typed(json!({
        "metadata": {"name": "n1"},
        "spec": {"taints": [{"key": taint, "effect": "NoExecute", "timeAdded": "2026-01-01T00:00:00Z"}]},
        "status": {"conditions": [{"type": "RuntimeReady", "status": "False", "reason": runtime_reason}]},
    }))
}

fn unreachable() -> Node {
    node(UNREACHABLE, "")
}

fn pod(owner: &str, tolerations: &Value) -> Pod {
    let owner = json!({"apiVersion": "apps/v1", "kind": owner, "name": "o", "uid": "1", "controller": true});
    typed(json!({
        "metadata": {"name": "p", "ownerReferences": [owner]},
        "spec": {"containers": [], "tolerations": tolerations},
    }))
}

fn facts(pod: &Pod, mobility: Mobility) -> Facts<'_> {
    Facts {
        pod,
        mobility,
        obstacle: None,
        configured_seconds: None,
        fenced_after: None,
        awaited: false,
    }
}

fn decided(node: &Node, facts: &Facts<'_>) -> (&'static str, Option<i64>) {
    let verdict = decide(&Outage::of(node).unwrap(), facts);
    (verdict.reason, verdict.evict_after)
}

fn exclusive() -> Mobility {
    Mobility::Exclusive("of its data".into())
}

fn pinned() -> Mobility {
    Mobility::Pinned("of its data".into())
}

#[test]
fn fenced_pod_is_neither_evicted_nor_replaced_early() {
    let pod = pod("ReplicaSet", &json!([{"operator": "Exists", "tolerationSeconds": 0}]));
    let fenced_after = Some(Duration::from_secs(15));
    let facts = Facts { fenced_after, ..facts(&pod, Mobility::Replaceable) };
    assert_eq!(decided(&unreachable(), &facts), ("Fencing", None));
}

#[test]
fn default_verdict_depends_on_mobility() {
    let pod = pod("ReplicaSet", &json!([]));
    for node in [unreachable(), node(NOT_READY, node::SHUTDOWN)] {
        assert_eq!(decided(&node, &facts(&pod, Mobility::Replaceable)), ("Replacing", None));
        assert_eq!(decided(&node, &facts(&pod, exclusive())), ("Waiting", Some(300)));
        assert_eq!(decided(&node, &facts(&pod, pinned())), ("Pinned", None));
    }
    let down = node(NOT_READY, "DockerUnreachable");
    assert_eq!(decided(&down, &facts(&pod, Mobility::Replaceable)), ("Waiting", Some(300)));
}

#[test]
fn message_states_verdict_and_eviction_time() {
    let (node, pod) = (unreachable(), pod("Job", &json!([])));
    assert_eq!(
        decide(&Outage::of(&node).unwrap(), &facts(&pod, exclusive())).message,
        "Node n1 is unreachable. The pod is not replaced yet, because of its data. Unless the node \
         recovers, the pod is evicted after 300 s, at 2026-01-01T00:05:00Z."
    );
}

#[test]
fn tolerations_override_flag_and_mobility() {
    for seconds in [Some(0), Some(i64::MAX), None] {
        let own = json!([{"key": UNREACHABLE, "operator": "Exists", "tolerationSeconds": seconds}]);
        let pod = pod("StatefulSet", &own);
        for mobility in [Mobility::Replaceable, pinned()] {
            let facts = Facts { configured_seconds: Some(7), ..facts(&pod, mobility) };
            assert_eq!(decided(&unreachable(), &facts), ("Tolerated", seconds));
        }
    }
}

#[test]
fn default_toleration_flag_applies_to_all_pods() {
    let with = |node: &Node, owner, seconds| {
        let pod = pod(owner, &json!([]));
        decided(node, &Facts { configured_seconds: Some(seconds), ..facts(&pod, pinned()) }).1
    };
    assert_eq!(with(&unreachable(), "ReplicaSet", 0), Some(0));
    assert_eq!(with(&unreachable(), "StatefulSet", 0), Some(300));
    assert_eq!(with(&unreachable(), "StatefulSet", 600), Some(600));
    assert_eq!(with(&node(NOT_READY, "DockerUnreachable"), "ReplicaSet", 0), Some(300));
}

#[test]
fn waits_if_replacement_tolerates_failed_node() {
    let own = json!([{"operator": "Exists", "effect": "NoSchedule"}]);
    let pod = pod("ReplicaSet", &own);
    assert_eq!(
        decided(&unreachable(), &facts(&pod, Mobility::Replaceable)),
        ("Waiting", Some(300))
    );
}

#[test]
fn evicts_pod_that_blocks_its_replacement() {
    let pod = pod("ReplicaSet", &json!([]));
    let with = |obstacle| {
        let facts = Facts { obstacle: Some(obstacle), ..facts(&pod, Mobility::Replaceable) };
        decided(&unreachable(), &facts)
    };
    assert_eq!(with(Obstacle::Unschedulable), ("ReplacementBlocked", None));
    assert_eq!(with(Obstacle::OldPod), ("ReplacementBlocked", Some(300)));
}

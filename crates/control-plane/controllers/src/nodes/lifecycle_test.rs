use k8s_openapi::api::core::v1::Taint;
use quorate_objects::node::NETWORK_UNAVAILABLE;
use serde_json::json;

use super::*;
use crate::fake::{self, Cluster, typed};
use crate::nodes::health::SYNC_TIMEOUT;
use crate::nodes::{NO_NETWORK, NOT_READY, PRESSURES};

fn tainted(taints: serde_json::Value) -> Node {
    typed(json!({"metadata": {"name": "n"}, "spec": {"taints": taints}}))
}

fn effects(taints: Option<Vec<Taint>>) -> Option<Vec<String>> {
    taints.map(|taints| taints.into_iter().map(|t| format!("{}:{}", t.key, t.effect)).collect())
}

#[test]
fn taints_follow_health_and_preserve_user_taints() {
    let own = json!({"key": "gpu", "effect": "NoSchedule"});
    let lost = |effect: &str| json!({"key": UNREACHABLE, "effect": effect, "timeAdded": "2026-01-01T00:00:00Z"});
    let alive = tainted(json!([own]));
    assert_eq!(effects(taints(&alive, NodeHealth::Ready)), None);
    let text = |effect: &str| format!("{UNREACHABLE}:{effect}");
    assert_eq!(
        effects(taints(&alive, NodeHealth::Unreachable)).unwrap(),
        ["gpu:NoSchedule".to_owned(), text("NoSchedule"), text("NoExecute")]
    );
    assert_eq!(
        effects(taints(&alive, NodeHealth::EvictionDeferred)).unwrap(),
        ["gpu:NoSchedule".to_owned(), text("NoSchedule")]
    );
    let silent = tainted(json!([own, lost("NoSchedule"), lost("NoExecute")]));
    assert_eq!(effects(taints(&silent, NodeHealth::Unreachable)), None);
    assert_eq!(effects(taints(&silent, NodeHealth::Ready)).unwrap(), ["gpu:NoSchedule"]);
    // An existing taint keeps its `timeAdded`, from which eviction delays count.
    let half = tainted(json!([lost("NoSchedule")]));
    let grown = taints(&half, NodeHealth::Unreachable).unwrap();
    assert_eq!(grown[0].time_added, half.spec.unwrap().taints.unwrap()[0].time_added);
}

/// Without `timeAdded`, a pod with `tolerationSeconds` would never be evicted.
#[test]
fn user_no_execute_taint_gets_time_added() {
    let by_hand = json!([{"key": "gpu", "effect": "NoSchedule"},
                         {"key": "broken", "effect": "NoExecute"}]);
    let mut node = tainted(by_hand);
    let dated = taints(&node, NodeHealth::Ready).unwrap();
    assert_eq!(dated.iter().map(|t| t.time_added.is_some()).collect::<Vec<_>>(), [false, true]);
    node.spec.get_or_insert_default().taints = Some(dated);
    assert_eq!(taints(&node, NodeHealth::Ready), None, "once");
}

#[test]
fn ready_condition_changes_only_with_health() {
    let unknown = tainted(json!([]));
    assert_eq!(condition(&unknown, NodeHealth::Ready).unwrap().status, "True");
    assert_eq!(condition(&unknown, NodeHealth::Unreachable).unwrap().status, "Unknown");
    assert_eq!(condition(&judged_as(unknown, NodeHealth::Ready), NodeHealth::Ready), None);
}

#[test]
fn runtime_or_network_failure_taints_node() {
    let with = |kind: &str, status: &str| -> Node {
        let conditions = json!([{"type": kind, "status": status}]);
        typed(json!({"metadata": {"name": "n"}, "status": {"conditions": conditions}}))
    };
    let broken = with(RUNTIME_READY, "False");
    assert_eq!(condition(&broken, NodeHealth::RuntimeDown).unwrap().status, "False");
    assert_eq!(
        effects(taints(&broken, NodeHealth::RuntimeDown)).unwrap(),
        [format!("{NOT_READY}:NoSchedule"), format!("{NOT_READY}:NoExecute")]
    );
    let mut cut = with(NETWORK_UNAVAILABLE, "True");
    let wanted = taints(&cut, NodeHealth::Ready);
    assert_eq!(effects(wanted.clone()).unwrap(), [format!("{NO_NETWORK}:NoSchedule")]);
    cut.spec.get_or_insert_default().taints = wanted;
    assert_eq!(effects(taints(&cut, NodeHealth::Ready)), None);
    cut.status = with(NETWORK_UNAVAILABLE, "False").status;
    assert_eq!(effects(taints(&cut, NodeHealth::Ready)).unwrap(), [""; 0]);
}

#[test]
fn evictions_are_rate_limited() {
    let now: Timestamp = "2026-01-01T00:01:00Z".parse().unwrap();
    let lost = |at: &str| {
        let taint = json!({"key": UNREACHABLE, "effect": "NoExecute", "timeAdded": at});
        Arc::new(tainted(json!([taint])))
    };
    let alive = || Arc::new(tainted(json!([])));
    let nodes = |lost: Vec<Arc<Node>>, alive_too: usize| {
        lost.into_iter().chain((0..alive_too).map(|_| alive())).collect::<Vec<_>>()
    };
    let recent = |count: usize| (0..count).map(|_| lost("2026-01-01T00:00:55Z")).collect();
    assert!(!eviction_limit_reached(&nodes(recent(2), 8), now), "a few never wait");
    assert!(eviction_limit_reached(&nodes(recent(3), 7), now));
    assert!(!eviction_limit_reached(&nodes(recent(9), 91), now), "a tenth of all");
    let before = (0..9).map(|_| lost("2026-01-01T00:00:45Z")).collect();
    assert!(!eviction_limit_reached(&nodes(before, 7), now), "that was before");
}

#[test]
fn clock_rollback_does_not_trigger_rate_limit() {
    let now: Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
    let taint =
        json!({"key": UNREACHABLE, "effect": "NoExecute", "timeAdded": "2026-01-01T01:00:00Z"});
    let nodes: Vec<_> = (0..10).map(|_| Arc::new(tainted(json!([taint])))).collect();
    assert!(!eviction_limit_reached(&nodes, now), "they were not tainted within the last seconds");
}

const GRACE: Duration = Duration::from_secs(2);

/// A node with this Ready status, and unreachable taints with these effects.
fn found(ready: &str, effects: &[&str]) -> Node {
    let taint = |effect: &&str| json!({"key": UNREACHABLE, "effect": effect, "timeAdded": "2026-01-01T00:00:00Z"});
    let mut node = tainted(effects.iter().map(taint).collect());
    let reason = if ready == "True" { "AgentReady" } else { "NodeStatusUnknown" };
    let ready = json!({"conditions": [{"type": node::READY, "status": ready, "reason": reason}]});
    node.status = Some(serde_json::from_value(ready).unwrap());
    node
}

/// Classifies a node. In grace periods, `here` and `anywhere` are the heartbeat ages at this master
/// and at any master, and `led` is how long this master has been the leader.
fn judged(node: &Node, here: u32, anywhere: u32, led: u32) -> NodeHealth {
    let heartbeat_age =
        HeartbeatAge { here: here * GRACE, anywhere: anywhere * GRACE, known: led * GRACE };
    let silent = |overdue| ClusterHealth::default().classify_silent(node, overdue, false);
    classify(node, heartbeat_age, GRACE, silent)
}

/// The node with the Ready condition for this health.
fn judged_as(mut node: Node, health: NodeHealth) -> Node {
    node.status.get_or_insert_default().conditions = Some(vec![condition(&node, health).unwrap()]);
    node
}

fn deferred() -> Node {
    judged_as(found("Unknown", &["NoSchedule"]), NodeHealth::EvictionDeferred)
}

/// Ten nodes, of which `silent` are unreachable, and `imminent` are or are about to be.
fn outage(silent: usize, imminent: usize) -> ClusterHealth {
    let node = Node::default();
    let brake = |count: usize| Brake::new((0..10).map(|at| (&node, at < count)));
    let (brake, imminent) = (brake(silent), brake(imminent));
    ClusterHealth { brake, imminent, witnessed_for: Duration::MAX, ..ClusterHealth::default() }
}

#[test]
fn probes_decide_traffic_in_a_mass_outage() {
    let (ready, most, zero) = (found("True", &[]), outage(6, 6), Duration::ZERO);
    assert_eq!(most.classify_silent(&ready, zero, false), NodeHealth::MastersCutOff);
    assert_eq!(most.classify_silent(&ready, PROBE_WAIT, true), NodeHealth::MastersCutOff);
    assert_eq!(most.classify_silent(&ready, PROBE_WAIT, false), NodeHealth::EvictionDeferred);
    assert_eq!(most.classify_silent(&deferred(), zero, false), NodeHealth::EvictionDeferred);
    assert_eq!(outage(5, 5).classify_silent(&ready, zero, true), NodeHealth::Unreachable);
    // The first node to return must not get all traffic.
    let healing = ClusterHealth { witnessed_for: zero, ..outage(9, 9) };
    assert_eq!(healing.classify_silent(&ready, PROBE_WAIT, false), NodeHealth::MastersCutOff);
}

#[test]
fn late_heartbeats_delay_but_never_revise_verdicts() {
    let verdict = |node: Node| outage(1, 6).classify_silent(&node, Duration::ZERO, true);
    assert_eq!(verdict(found("True", &[])), NodeHealth::MastersCutOff);
    assert_eq!(verdict(found("Unknown", &["NoSchedule", "NoExecute"])), NodeHealth::Unreachable);
}

#[test]
fn deferred_node_stays_down_until_tainted() {
    assert!(node::is_down(&deferred()));
    assert_eq!(condition(&deferred(), NodeHealth::Unreachable), None);
    assert!(condition(&deferred(), NodeHealth::MastersCutOff).is_some());
}

/// Otherwise pods would be bound to a dead node, and `tolerationSeconds` would restart.
#[test]
fn new_leader_grace_does_not_revive_nodes() {
    let lost = found("Unknown", &["NoSchedule", "NoExecute"]);
    let waits = found("Unknown", &["NoSchedule"]);
    for node in [lost, waits, deferred()] {
        let verdict = judged(&node, 1800, 1800, 0);
        assert_eq!((condition(&node, verdict), taints(&node, verdict)), (None, None));
        assert_eq!(judged(&node, 1800, 1800, 1), NodeHealth::Unreachable);
        assert_eq!(judged(&node, 0, 0, 0), NodeHealth::Ready, "it has spoken");
    }
    let ready = found("True", &[]);
    assert_eq!(judged(&ready, 1800, 1800, 0), NodeHealth::Ready, "it has time to speak");
}

#[test]
fn partial_partition_blocks_scheduling_without_eviction() {
    let mut node = found("True", &[]);
    let early = judged(&node, UNSCHEDULABLE_AFTER_PERIODS - 1, 0, 1800);
    assert_eq!(early, NodeHealth::Ready, "another may come to lead");
    let verdict = judged(&node, UNSCHEDULABLE_AFTER_PERIODS, 0, 1800);
    assert_eq!(verdict, NodeHealth::UnreachableFromLeader);
    assert_eq!(condition(&node, verdict).unwrap().status, "Unknown");
    let wanted = taints(&node, verdict);
    assert_eq!(effects(wanted.clone()).unwrap(), [format!("{UNREACHABLE}:NoSchedule")]);
    node.spec.get_or_insert_default().taints = wanted;
    assert!(!node::is_lost(&node), "nothing is evicted, and Services keep its pods");
    // A node that was unreachable from all masters, and reconnects only to the other masters.
    let lost = found("Unknown", &["NoSchedule", "NoExecute"]);
    assert_eq!(judged(&lost, 2, 0, 1800), NodeHealth::UnreachableFromLeader);
    assert_eq!(judged(&lost, 0, 0, 1800), NodeHealth::Ready);
}

#[test]
fn old_agent_keeps_its_pods_while_it_is_alive() {
    let mut node = tainted(json!([]));
    let outdated = json!({"type": RUNTIME_READY, "status": "False"});
    let status = json!({"nodeInfo": {"kubeletVersion": "quorate-0.3.0"}, "conditions": [outdated]});
    node.status = Some(serde_json::from_value(status).unwrap());
    assert_eq!(judged(&node, 1800, 1800, 0), NodeHealth::AgentTooOld, "before it has reconnected");
    assert_eq!(judged(&node, 1800, 1800, 1), NodeHealth::Unreachable);
    let verdict = judged(&node, 0, 0, 1800);
    assert_eq!(condition(&node, verdict).unwrap().reason.as_deref(), Some(node::AGENT_TOO_OLD));
    assert_eq!(effects(taints(&node, verdict)).unwrap(), [format!("{NOT_READY}:NoSchedule")]);
}

#[test]
fn leadership_moves_to_better_connected_master() {
    let successor = |nodes, silent: &[Option<u32>], heard: &[(MemberId, usize)]| {
        let silent: Vec<_> = silent.iter().map(|long| long.map(|long| long * GRACE)).collect();
        successor(nodes, &silent, GRACE, heard.to_vec())
    };
    let (short, long) = (Some(TRANSFER_PERIODS_MOST_NODES), Some(TRANSFER_PERIODS_ANY_NODE));
    assert_eq!(successor(4, &[short; 3], &[(7, 1), (8, 4)]), Some(8));
    assert_eq!(successor(1, &[short], &[(7, 1)]), Some(7));
    assert_eq!(successor(4, &[Some(0); 4], &[(7, 4)]), None, "they may just have returned");
    assert_eq!(successor(4, &[short; 2], &[(7, 4)]), None, "it hears half of them");
    assert_eq!(successor(4, &[long], &[(7, 4)]), Some(7), "one that has long been out of reach");
    assert_eq!(successor(4, &[long], &[(7, 3)]), None, "the other misses one too");
    assert_eq!(successor(4, &[long, None], &[(7, 3)]), Some(7), "one is dead, one out of reach");
    assert_eq!(successor(4, &[None; 4], &[(7, 0)]), None, "nobody hears them");
    assert_eq!(successor(4, &[long; 4], &[]), None, "nobody else answers");
}

/// There may be thousands of nodes, and each is reconciled whenever it changes.
#[tokio::test]
async fn healthy_node_needs_no_cluster_scan() {
    let cluster = Cluster::new(0).await;
    let lifecycle = NodeLifecycle::new(cluster.context(), Duration::from_secs(3600));
    let all = || -> ClusterHealth { panic!("it looks at all nodes") };
    let verdict = lifecycle.verdict(&tainted(json!([])), all, Instant::now());
    assert_eq!(verdict, NodeHealth::Ready);
}

#[tokio::test]
async fn the_leaders_own_stall_is_not_a_nodes_silence() {
    let cluster = Cluster::new(0).await;
    let lifecycle = NodeLifecycle::new(cluster.context(), Duration::from_secs(3600));
    lifecycle.heartbeats.record("n");
    let resumed = Instant::now() + lifecycle.grace * 10;
    let verdict = |check: u32| {
        let now = resumed + lifecycle.monitor_period() * check;
        lifecycle.verdict(&tainted(json!([])), ClusterHealth::default, now)
    };
    for check in 0..CHECKS_PER_GRACE {
        assert_eq!(verdict(check), NodeHealth::Ready, "check {check}");
    }
    assert_eq!(verdict(CHECKS_PER_GRACE), NodeHealth::Unreachable);
}

#[tokio::test]
async fn only_a_situation_that_defers_evictions_is_reused() {
    let cluster = Cluster::new(0).await;
    let lifecycle = NodeLifecycle::new(cluster.context(), Duration::from_secs(3600));
    let now = Instant::now();
    let is_limited = |at| lifecycle.current_situation(at).eviction_limit_reached;
    assert!(!is_limited(now));
    for name in ["a", "b", "c"] {
        let mut node = fake::node(name);
        let added = time::format(time::timestamp());
        node["spec"]["taints"] =
            json!([{"key": UNREACHABLE, "effect": "NoExecute", "timeAdded": added}]);
        cluster.create(node).await;
    }
    assert!(is_limited(now), "the limit applies at once");
    cluster.change(&kinds::NODE, "a", |node| node["spec"]["taints"] = json!([])).await;
    assert!(is_limited(now));
    assert!(!is_limited(now + lifecycle.monitor_period()));
}

#[test]
fn pressure_taints_follow_node_conditions() {
    for (kind, key) in PRESSURES {
        let status = |value: &str| typed(json!({"conditions": [{"type": kind, "status": value}]}));
        let mut node = tainted(json!([]));
        node.status = Some(status("True"));
        let wanted = taints(&node, NodeHealth::Ready);
        assert_eq!(effects(wanted.clone()).unwrap(), [format!("{key}:NoSchedule")]);
        node.spec.get_or_insert_default().taints = wanted;
        assert_eq!(effects(taints(&node, NodeHealth::Ready)), None);
        node.status = Some(status("False"));
        assert_eq!(effects(taints(&node, NodeHealth::Ready)).unwrap(), [""; 0]);
        node.status = None;
        assert_eq!(effects(taints(&node, NodeHealth::Ready)), None, "set by the operator");
    }
}

#[test]
fn ready_waits_for_applied_assignments() {
    let (new, ready) = (tainted(json!([])), judged_as(tainted(json!([])), NodeHealth::Ready));
    let verdict = |node, unsynced_for| with_sync(node, NodeHealth::Ready, unsynced_for);
    assert_eq!(verdict(&new, None), NodeHealth::Ready);
    assert_eq!(verdict(&new, Some(SYNC_TIMEOUT / 2)), NodeHealth::Syncing);
    assert_eq!(condition(&new, NodeHealth::Syncing), None);
    assert_eq!(verdict(&ready, Some(SYNC_TIMEOUT / 2)), NodeHealth::Ready, "a failover");
    let failed = verdict(&ready, Some(SYNC_TIMEOUT));
    assert_eq!(condition(&ready, failed).unwrap().status, "False");
    assert_eq!(effects(taints(&ready, failed)).unwrap(), [format!("{NOT_READY}:NoSchedule")]);
    let lost = with_sync(&ready, NodeHealth::Unreachable, Some(SYNC_TIMEOUT));
    assert_eq!(lost, NodeHealth::Unreachable);
}

#[test]
fn isolated_nodes_are_avoided_only_if_minority() {
    let node = |isolated: bool| -> Arc<Node> {
        let (status, reason) =
            if isolated { ("False", pod_network::ISOLATED) } else { ("True", "") };
        let check = json!({"type": pod_network::HEALTHY, "status": status, "reason": reason});
        let conditions = json!([{"type": "Ready", "status": "True"}, check]);
        Arc::new(typed(json!({"status": {"conditions": conditions}})))
    };
    assert!(!most_isolated(&[true, false, false].map(node)));
    assert!(most_isolated(&[true, true, false, false].map(node)));
    let mut avoided = Node::clone(&node(true));
    assert_eq!(condition(&avoided, NodeHealth::Isolated), None, "it stays Ready");
    avoided.spec.get_or_insert_default().taints = taints(&avoided, NodeHealth::Isolated);
    assert!(pod_network::is_avoided(&avoided));
    assert_eq!(taints(&avoided, NodeHealth::Ready), Some(vec![]));
}

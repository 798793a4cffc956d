use std::collections::HashMap;

use serde_json::json;

use super::*;
use crate::fixtures::{as_node, as_pod, node, on, outcome, pod, with_nodes};

#[test]
fn empty_cluster_reports_no_nodes() {
    let why = outcome(&mut ClusterSnapshot::new(), &as_pod(&pod("p", "1", "1Gi")));
    assert_eq!(why, "no nodes available to schedule pods");
}

#[test]
fn unschedulable_message_matches_kubernetes() {
    let mut tainted = node("n2", "8", "8Gi");
    tainted["spec"]["taints"] =
        json!([{"key": "dedicated", "value": "db", "effect": "NoSchedule"}]);
    let mut snapshot = with_nodes([node("n1", "1", "1Gi"), tainted]);
    let decision = decide(&mut snapshot, &Policy::default(), &as_pod(&pod("p", "2", "1Gi")));
    let Outcome::Unschedulable(why) = &decision.outcome else { panic!("nothing fits") };
    assert_eq!(
        why.to_string(),
        "0/2 nodes are available: 1 Insufficient cpu, 1 node(s) had untolerated taint {dedicated: db}."
    );
    assert_eq!(decision.trace.removed[&Filter::NodeResourcesFit].examples, ["n1".into()]);
    assert_eq!(decision.trace.removed[&Filter::TaintToleration].nodes, 1);
}

#[test]
fn replicas_are_spread_evenly() {
    let policy = Policy { seed: 7, ..Policy::default() };
    let mut snapshot = with_nodes(["n1", "n2", "n3"].map(|name| node(name, "16", "64Gi")));
    let mut per_node = HashMap::<String, u32>::new();
    for n in 0..12 {
        let mut p = pod(&format!("p{n}"), "100m", "64Mi");
        p["metadata"]["labels"] = json!({"app": "web"});
        let p = as_pod(&p);
        let chosen = decide(&mut snapshot, &policy, &p).node().expect("there is room").to_owned();
        let class = snapshot.class_of(&p);
        snapshot.assume(PodKey::of(&p), &class, &chosen);
        *per_node.entry(chosen).or_default() += 1;
    }
    assert_eq!(per_node.values().copied().collect::<Vec<_>>(), [4, 4, 4]);
}

#[test]
fn search_stops_at_max_feasible_nodes() {
    let policy = Policy { seed: 7, ..Policy::default() };
    let mut snapshot = with_nodes((0..1_000).map(|n| node(&format!("n{n}"), "4", "8Gi")));
    let decision = decide(&mut snapshot, &policy, &as_pod(&pod("p", "100m", "64Mi")));
    assert_eq!(decision.trace.examined, policy.max_feasible_nodes);
    assert_eq!(decision.trace.scores.len(), MAX_TRACED_SCORES);
    // Traces are retained, so they must not keep the capacity for all scored nodes.
    assert_eq!(decision.trace.scores.capacity(), MAX_TRACED_SCORES);
    // A pod that fits only one node still finds it.
    snapshot.set_node(&as_node(&node("big", "64", "8Gi")));
    let large = as_pod(&pod("p", "32", "64Mi"));
    assert_eq!(decide(&mut snapshot, &policy, &large).node(), Some("big"));
}

#[test]
fn search_budget_limits_examined_nodes() {
    let cpu = |n: u32| if n.is_multiple_of(10) { "4" } else { "0" };
    let mut snapshot = with_nodes((0..400).map(|n| node(&format!("n{n}"), cpu(n), "8Gi")));
    let decided = |snapshot: &mut ClusterSnapshot, search_budget| {
        let policy = Policy { search_budget, ..Policy::default() };
        decide(snapshot, &policy, &as_pod(&pod("p", "1", "64Mi"))).trace
    };
    let few = decided(&mut snapshot, 1_000);
    assert!(few.examined < 200 && few.feasible > 1, "{few:?}");
    assert!(few.feasible * few.examined >= 1_000, "{few:?}");
    // With an unlimited budget, all feasible nodes are found.
    let all = decided(&mut snapshot, usize::MAX);
    assert_eq!((all.examined, all.feasible), (400, 40));
}

/// A cached rejection expires when its node changes, however many other changes follow.
#[test]
fn node_change_invalidates_cached_rejection() {
    let policy = Policy::default();
    for later in [0, 10, 5_000] {
        let mut snapshot = ClusterSnapshot::new();
        let small = |cordoned: bool| {
            let mut small = node("small", "1", "8Gi");
            small["spec"]["unschedulable"] = json!(cordoned);
            as_node(&small)
        };
        snapshot.set_node(&small(false));
        snapshot.set_node(&as_node(&node("full", "4", "8Gi")));
        let resident = as_pod(&on("full", pod("resident", "3", "64Mi")));
        snapshot.set_pod(&resident);
        let wanted = as_pod(&pod("p", "2", "64Mi"));
        for _ in 0..2 {
            let decision = decide(&mut snapshot, &policy, &wanted);
            assert_eq!((decision.node(), decision.trace.examined), (None, 2));
        }
        snapshot.remove_pod(&PodKey::of(&resident));
        for n in 0..later {
            snapshot.set_node(&small(n % 2 == 0));
        }
        let decision = decide(&mut snapshot, &policy, &wanted);
        assert_eq!(decision.node(), Some("full"), "after {later} changes");
        assert_eq!(decision.trace.removed[&Filter::NodeResourcesFit].examples, ["small".into()]);
    }
}

#[test]
fn runtime_handler_is_required_only_if_a_node_has_it() {
    let mut sandboxed = pod("p", "2", "1Gi");
    let terms = json!([{"matchExpressions": [runtime_handler::requirement("runsc")]}]);
    sandboxed["spec"]["affinity"] = json!({"nodeAffinity": {
        "requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}}});
    let sandboxed = as_pod(&sandboxed);
    let mut snapshot = with_nodes([node("plain", "16", "64Gi")]);
    assert_eq!(outcome(&mut snapshot, &sandboxed), "plain");
    // The pod waits for a node with the handler even if it does not fit there.
    for (cpu, wanted) in [("1", None), ("2", Some("special"))] {
        let mut special = node("special", cpu, "2Gi");
        special["metadata"]["labels"]["runtime.quorate.dev/runsc"] = json!("true");
        snapshot.set_node(&as_node(&special));
        assert_eq!(decide(&mut snapshot, &Policy::default(), &sandboxed).node(), wanted);
    }
    snapshot.remove_node("special");
    assert_eq!(outcome(&mut snapshot, &sandboxed), "plain");
}

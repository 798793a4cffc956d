use k8s_openapi::api::core::v1::Pod;
use serde_json::json;

use super::*;
use crate::fixtures::{as_node, as_pod, cluster, node, of_app, on, owned_by, pod, with_nodes};
use crate::snapshot::{ClusterSnapshot, FilterCache};

/// Scores the named nodes against each other.
fn scored<const N: usize>(
    snapshot: &mut ClusterSnapshot,
    pod: &Pod,
    names: [&str; N],
) -> [Points; N] {
    let class = snapshot.class_of(pod);
    let slots = names.map(|name| snapshot.slot_of(name).expect("the node exists"));
    let rules = PodRules::new(snapshot, &class, &mut FilterCache::default());
    let scores = score(snapshot, &class, &rules, &Weights::default(), &slots);
    scores.try_into().expect("one for each")
}

#[test]
fn replica_spread_outweighs_resource_usage() {
    let mut snapshot = cluster(&["busy", "used"], &[]);
    let owned =
        |name, node, owner| as_pod(&on(node, owned_by(owner, pod(name, "1900m", "1900Mi"))));
    snapshot.set_pod(&owned("a", "busy", "other"));
    snapshot.set_pod(&owned("b", "busy", "other"));
    snapshot.set_pod(&owned("c", "used", "mine"));
    let [busy, used] = scored(&mut snapshot, &owned("d", "", "mine"), ["busy", "used"]);
    assert!(busy.least_allocated < used.least_allocated);
    assert_eq!((busy.spread, used.spread), (1_000, 0));
    assert!(busy.total() > used.total());
}

#[test]
fn least_allocated_prefers_emptier_node() {
    let mut snapshot = with_nodes([node("small", "2", "2Gi"), node("large", "8", "8Gi")]);
    let p = as_pod(&pod("p", "1", "1Gi"));
    let [small, large] = scored(&mut snapshot, &p, ["small", "large"]);
    assert_eq!(small.least_allocated, 50);
    assert!(large.least_allocated > small.least_allocated);
}

#[test]
fn balance_prefers_even_cpu_and_memory() {
    let mut snapshot = with_nodes([node("even", "4", "4Gi"), node("skewed", "4", "64Gi")]);
    let p = as_pod(&pod("p", "2", "2Gi"));
    let [even, skewed] = scored(&mut snapshot, &p, ["even", "skewed"]);
    assert_eq!(even.balance, 100);
    assert!(skewed.balance < 60);
}

#[test]
fn pods_without_requests_attract_no_others() {
    let mut snapshot = ClusterSnapshot::new();
    for (name, pods) in [("few", 10), ("many", 30)] {
        snapshot.set_node(&as_node(&node(name, "2", "24Gi")));
        for number in 0..pods {
            snapshot.set_pod(&as_pod(&on(name, pod(&format!("{name}{number}"), "0", "0"))));
        }
    }
    for cpu in ["0", "100m"] {
        let [few, many] = scored(&mut snapshot, &as_pod(&pod(cpu, cpu, "0")), ["few", "many"]);
        assert!(few.total() > many.total(), "{few:?} {many:?}");
    }
}

#[test]
fn scores_soft_taints_and_node_affinity() {
    let mut tainted = node("tainted", "4", "4Gi");
    tainted["spec"]["taints"] = json!([{"key": "slow", "effect": "PreferNoSchedule"}]);
    tainted["metadata"]["labels"] = json!({"disk": "ssd"});
    let mut snapshot = with_nodes([tainted, node("plain", "4", "4Gi")]);
    let mut p = pod("p", "0", "0");
    p["spec"]["affinity"]["nodeAffinity"] = json!({
        "preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 10, "preference": {
            "matchExpressions": [{"key": "disk", "operator": "In", "values": ["ssd"]}],
        }}],
    });
    let [tainted, plain] = scored(&mut snapshot, &as_pod(&p), ["tainted", "plain"]);
    assert_eq!((tainted.taints, plain.taints), (0, 3_000));
    assert_eq!((tainted.node_affinity, plain.node_affinity), (2_000, 0));
}

#[test]
fn pod_affinity_score_is_symmetric() {
    let term = |app: &str| {
        json!({"weight": 50, "podAffinityTerm": {
            "topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": app}},
        }})
    };
    let cache = on("near", of_app("cache", "cache"));
    let mut shy = on("far", of_app("shy", "shy"));
    shy["spec"]["affinity"]["podAntiAffinity"] =
        json!({"preferredDuringSchedulingIgnoredDuringExecution": [term("web")]});
    let mut snapshot = cluster(&["near", "far", "none"], &[cache, shy]);
    let mut web = of_app("web", "web");
    web["spec"]["affinity"]["podAffinity"] =
        json!({"preferredDuringSchedulingIgnoredDuringExecution": [term("cache")]});
    let [near, far, none] = scored(&mut snapshot, &as_pod(&web), ["near", "far", "none"]);
    assert_eq!((near.pod_affinity, none.pod_affinity, far.pod_affinity), (2_000, 1_000, 0));
}

#[test]
fn scores_image_locality_and_topology_spread() {
    let mut snapshot = ClusterSnapshot::new();
    for (name, zone) in [("a1", "a"), ("a2", "a"), ("b1", "b")] {
        let mut object = node(name, "4", "4Gi");
        object["metadata"]["labels"]["zone"] = json!(zone);
        if name == "a1" {
            let names = json!(["docker.io/library/i:latest", "i:latest"]);
            object["status"]["images"] = json!([{"names": names, "sizeBytes": 900_000_000}]);
        }
        snapshot.set_node(&as_node(&object));
    }
    snapshot.set_pod(&as_pod(&on("a2", of_app("there", "web"))));
    let mut p = of_app("p", "web");
    p["spec"]["topologySpreadConstraints"] = json!([{
        "maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "ScheduleAnyway",
        "labelSelector": {"matchLabels": {"app": "web"}},
    }]);
    let [a1, a2, b1] = scored(&mut snapshot, &as_pod(&p), ["a1", "a2", "b1"]);
    assert!(a1.image_locality > 0 && a2.image_locality == 0);
    assert_eq!((a1.topology_spread, a2.topology_spread, b1.topology_spread), (0, 0, 2_000));
}

#[test]
fn tie_break_depends_on_seed_and_pod() {
    assert_eq!(tie_break(ticket(1, "a"), 7), tie_break(ticket(1, "a"), 7));
    assert_ne!(tie_break(ticket(1, "a"), 7), tie_break(ticket(2, "a"), 7));
    assert_ne!(tie_break(ticket(1, "a"), 7), tie_break(ticket(1, "b"), 7));
    let logs: Vec<_> = [1, 2, 3, 4, 6, 1024].map(thousandths_of_log).into();
    assert_eq!(logs, [0, 693, 1_039, 1_386, 1_732, 6_930]);
}

#[test]
fn parses_weights_by_score_name() {
    let weights: Weights = "leastallocated=0, MostAllocated=5".parse().expect("weights");
    assert_eq!(weights, Weights { least_allocated: 0, most_allocated: 5, ..Weights::default() });
    assert_eq!("".parse(), Ok(Weights::default()));
    assert_eq!(weights.to_string(), "LeastAllocated=0,MostAllocated=5");
    assert_eq!(Weights::default().to_string(), "");
    for (text, message) in [
        (
            "MostAllocated",
            "\"MostAllocated\" is not a valid weight; use NAME=NUMBER, from 0 to 1000",
        ),
        ("MostAllocated=-1", "\"MostAllocated=-1\" is not a valid weight"),
        ("Most=1", "unknown score \"Most\"; valid scores are TaintToleration, "),
    ] {
        let error = text.parse::<Weights>().expect_err(text).to_string();
        assert!(error.starts_with(message), "{error}");
    }
}

#[test]
fn most_allocated_weight_packs_nodes() {
    let mut snapshot = cluster(&["n1", "n2"], &[on("n2", pod("there", "1", "1Gi"))]);
    let weights = "LeastAllocated=0,MostAllocated=1".parse().expect("weights");
    for (weights, chosen) in [(Weights::default(), "n1"), (weights, "n2")] {
        let policy = crate::Policy { weights, ..crate::Policy::default() };
        let decision = crate::decide(&mut snapshot, &policy, &as_pod(&pod("p", "1", "1Gi")));
        assert_eq!(decision.node(), Some(chosen));
    }
}

#[test]
fn soft_spread_ignores_excluded_nodes() {
    let mut snapshot = ClusterSnapshot::new();
    for (name, zone) in [("a", "a"), ("tainted", "a"), ("b", "b")] {
        let mut host = node(name, "4", "4Gi");
        host["metadata"]["labels"]["zone"] = json!(zone);
        if name == "tainted" {
            host["spec"]["taints"] = json!([{"key": "gpu", "effect": "NoSchedule"}]);
        }
        snapshot.set_node(&as_node(&host));
    }
    for (name, node) in [("p1", "tainted"), ("p2", "tainted"), ("p3", "b")] {
        snapshot.set_pod(&as_pod(&on(node, of_app(name, "web"))));
    }
    for (policy, prefers_a) in [("Honor", true), ("Ignore", false)] {
        let mut p = pod("p", "0", "0");
        p["spec"]["topologySpreadConstraints"] = json!([{
            "topologyKey": "zone", "maxSkew": 1, "whenUnsatisfiable": "ScheduleAnyway",
            "labelSelector": {"matchLabels": {"app": "web"}}, "nodeTaintsPolicy": policy,
        }]);
        let [a, b] = scored(&mut snapshot, &as_pod(&p), ["a", "b"]);
        assert_eq!(a.topology_spread > b.topology_spread, prefers_a, "{policy}");
    }
}

#[test]
fn replicas_spread_over_zones() {
    let zoned = |name: &str, zone: &str, ready: &str| {
        let mut value = node(name, "4", "4Gi");
        value["metadata"]["labels"]["topology.kubernetes.io/zone"] = json!(zone);
        value["status"]["conditions"][0]["status"] = json!(ready);
        as_node(&value)
    };
    let replica = |name: &str, node: &str| as_pod(&on(node, owned_by("r", pod(name, "0", "0"))));
    let spread = |snapshot: &mut ClusterSnapshot| {
        scored(snapshot, &replica("new", ""), ["a", "b"]).map(|points| points.spread)
    };
    let mut snapshot = ClusterSnapshot::new();
    for (name, zone) in [("used", "a"), ("a", "a"), ("b", "b")] {
        snapshot.set_node(&zoned(name, zone, "True"));
    }
    snapshot.set_pod(&replica("old", "used"));
    assert_eq!(spread(&mut snapshot), [330, 1_000]);
    snapshot.set_node(&zoned("used", "a", "Unknown"));
    assert_eq!(spread(&mut snapshot), [1_000, 1_000], "a lost replica does not count");
    snapshot.set_node(&zoned("used", "b", "True"));
    assert_eq!(spread(&mut snapshot), [1_000, 330]);
    snapshot.remove_node("used");
    assert_eq!(spread(&mut snapshot), [1_000, 1_000]);
}

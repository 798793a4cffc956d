use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use proptest::prelude::*;
use serde_json::{Value, json};

use crate::decide::{Decision, Policy, decide};
use crate::fixtures::{as_pod, cluster, pod};
use crate::snapshot::ClusterSnapshot;

fn on(name: &str, cpu: &str, priority: i32, node: &str) -> Value {
    let mut p = pod(name, cpu, "0");
    p["spec"]["priority"] = json!(priority);
    p["spec"]["nodeName"] = json!(node);
    p["metadata"]["labels"] = json!({"app": name});
    p
}

fn urgent(cpu: &str) -> Value {
    let mut p = pod("urgent", cpu, "0");
    p["spec"]["priority"] = json!(100);
    p
}

fn decided(snapshot: &mut ClusterSnapshot, pod: &Value) -> Decision {
    decide(snapshot, &Policy::default(), &as_pod(pod))
}

/// The chosen node and the sorted names of the victims.
fn victims(snapshot: &mut ClusterSnapshot, pod: &Value) -> Option<(String, Vec<String>)> {
    let preemption = decided(snapshot, pod).preemption?;
    let mut names: Vec<_> = preemption.victims.into_iter().map(|victim| victim.name).collect();
    names.sort();
    Some((preemption.node, names))
}

#[test]
fn evicts_minimal_lowest_priority_victims() {
    let pods = [on("low", "1", 1, "n1"), on("mid", "1", 5, "n1"), on("big", "2", 3, "n1")];
    let mut snapshot = cluster(&["n1"], &pods);
    let one = victims(&mut snapshot, &urgent("1"));
    assert_eq!(one, Some(("n1".into(), vec!["low".into()])));
    let three = victims(&mut snapshot, &urgent("3"));
    assert_eq!(three, Some(("n1".into(), vec!["big".into(), "low".into()])));
}

#[test]
fn prefers_node_with_lowest_priority_victims() {
    let pods = [on("a", "4", 5, "n1"), on("b", "4", 2, "n2"), on("c", "4", 200, "n3")];
    let mut snapshot = cluster(&["n1", "n2", "n3"], &pods);
    assert_eq!(victims(&mut snapshot, &urgent("1")), Some(("n2".into(), vec!["b".into()])));
}

#[test]
fn skips_futile_or_forbidden_preemption() {
    let mut snapshot = cluster(&["n1"], &[on("equal", "3", 100, "n1"), on("low", "1", 0, "n1")]);
    assert_eq!(victims(&mut snapshot, &urgent("2")), None);
    assert!(victims(&mut snapshot, &urgent("1")).is_some());
    let mut polite = urgent("1");
    polite["spec"]["preemptionPolicy"] = json!("Never");
    assert_eq!(victims(&mut snapshot, &polite), None);
    let mut elsewhere = urgent("1");
    elsewhere["spec"]["nodeSelector"] = json!({"disk": "ssd"});
    assert_eq!(victims(&mut snapshot, &elsewhere), None);
}

#[test]
fn preemption_respects_pdbs_when_possible() {
    let budget = |allowed: i32| -> PodDisruptionBudget {
        serde_json::from_value(json!({
            "metadata": {"namespace": "default", "name": "b"},
            "spec": {"selector": {"matchLabels": {"app": "guarded"}}},
            "status": {"disruptionsAllowed": allowed, "currentHealthy": 1, "desiredHealthy": 1,
                       "expectedPods": 1},
        }))
        .expect("a budget")
    };
    let pods = [on("guarded", "4", 1, "n1"), on("other", "4", 50, "n2")];
    let mut snapshot = cluster(&["n1", "n2"], &pods);
    snapshot.budgets.set(&budget(0));
    assert_eq!(victims(&mut snapshot, &urgent("1")), Some(("n2".into(), vec!["other".into()])));
    snapshot.budgets.set(&budget(1));
    assert_eq!(victims(&mut snapshot, &urgent("1")), Some(("n1".into(), vec!["guarded".into()])));
    // An unavoidable violation is reported.
    let mut snapshot = cluster(&["n1"], &pods[..1]);
    snapshot.budgets.set(&budget(0));
    let preemption = decided(&mut snapshot, &urgent("1")).preemption.expect("possible");
    assert_eq!(preemption.violations, 1);
}

#[test]
fn nomination_reserves_freed_capacity() {
    let mut snapshot = cluster(&["n1"], &[on("a", "2", 1, "n1"), on("b", "2", 1, "n1")]);
    let first = as_pod(&urgent("2"));
    let preemption = decided(&mut snapshot, &urgent("2")).preemption.expect("possible");
    let class = snapshot.class_of(&first);
    let key = crate::snapshot::PodKey::of(&first);
    snapshot.preempt(&key, &class, &preemption.node, &preemption.victims);
    // On a retry, the pod waits for the terminating victim and picks no new one.
    let again = decided(&mut snapshot, &urgent("2")).preemption.expect("it still waits");
    assert_eq!((again.node.as_str(), again.victims.len()), ("n1", 0));
    // A second preemptor cannot use the reserved capacity.
    let mut second = urgent("2");
    second["metadata"]["name"] = json!("second");
    second["metadata"]["uid"] = json!("uid-second");
    let other = decided(&mut snapshot, &second).preemption.expect("possible");
    assert_eq!(other.victims.len(), 1);
    assert_ne!(other.victims, preemption.victims);
    // A lower-priority pod cannot take the capacity once it is free.
    snapshot.remove_pod(&preemption.victims[0]);
    let lower = pod("lower", "2", "0");
    assert_eq!(decided(&mut snapshot, &lower).node(), None);
    assert_eq!(decided(&mut snapshot, &urgent("2")).node(), Some("n1"));
}

#[test]
fn preempts_to_satisfy_anti_affinity() {
    let avoiding = |app: &str| {
        let term = json!({"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": app}}});
        json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}})
    };
    let mut shy = on("shy", "1", 1, "n1");
    shy["spec"]["affinity"] = avoiding("urgent");
    let mut snapshot = cluster(&["n1"], &[shy, on("calm", "1", 1, "n1")]);
    let mut p = urgent("1");
    p["metadata"]["labels"] = json!({"app": "urgent"});
    assert_eq!(victims(&mut snapshot, &p), Some(("n1".into(), vec!["shy".into()])));
    // The preemptor's own anti-affinity selects victims too.
    let mut p = urgent("1");
    p["spec"]["affinity"] = avoiding("calm");
    assert_eq!(victims(&mut snapshot, &p), Some(("n1".into(), vec!["calm".into()])));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, ..ProptestConfig::default() })]

    /// On one 4-CPU node, the pod fits once the victims are gone, and would not if any one of them
    /// stayed.
    #[test]
    fn victim_set_is_sufficient_and_minimal(
        pods in prop::collection::vec((1_i64..20, 0_i32..4, prop::bool::weighted(0.2)), 1..12),
        wanted in 1_i64..45,
    ) {
        const ALL: i64 = 4_000;
        let mut snapshot = cluster(&["n1"], &[]);
        let mut there = Vec::new();
        let mut used = 0;
        for (number, (tenths, priority, important)) in pods.iter().enumerate() {
            let (cpu, name) = (tenths * 100, format!("p{number}"));
            if used + cpu > ALL {
                continue;
            }
            used += cpu;
            let priority = if *important { 100 } else { *priority };
            snapshot.set_pod(&as_pod(&on(&name, &format!("{cpu}m"), priority, "n1")));
            there.push((name, cpu, priority));
        }
        let wanted = wanted * 100;
        let decision = decided(&mut snapshot, &urgent(&format!("{wanted}m")));
        let important = there.iter().filter(|(_, _, p)| *p == 100).map(|(_, cpu, _)| cpu);
        let possible = wanted + important.sum::<i64>() <= ALL;
        prop_assert_eq!(decision.node().is_some(), used + wanted <= ALL);
        match decision.preemption {
            Some(preemption) => {
                let left = |name: &str| preemption.victims.iter().any(|v| v.name == name);
                let stays = there.iter().filter(|(name, ..)| !left(name)).map(|(_, cpu, _)| cpu);
                let stays: i64 = stays.sum();
                prop_assert!(stays + wanted <= ALL, "there is room");
                for (name, cpu, priority) in there.iter().filter(|(name, ..)| left(name)) {
                    prop_assert!(*priority < 100, "{} is as important", name);
                    prop_assert!(stays + cpu + wanted > ALL, "{} could stay", name);
                }
            }
            None => prop_assert!(!possible || used + wanted <= ALL, "it is possible"),
        }
    }
}

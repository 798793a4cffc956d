use k8s_openapi::api::apps::v1::ReplicaSet;
use serde_json::{Value, json};

use super::*;

fn set(replicas: i32) -> ReplicaSet {
    let mut value = crate::fake::replica_set("web", replicas.into());
    value["metadata"]["uid"] = json!("mine");
    serde_json::from_value(value).unwrap()
}

/// A pod that matches the set. An empty `owner` makes it an orphan.
fn pod(name: &str, owner: &str, change: impl FnOnce(&mut Value)) -> Arc<Pod> {
    let mut value = json!({
        "metadata": {"name": name, "labels": {"app": "web"}, "creationTimestamp": "2026-01-01T00:00:00Z"},
        "spec": {"containers": [], "nodeName": "n1"},
        "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]},
    });
    if !owner.is_empty() {
        value["metadata"]["ownerReferences"] = json!([{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "x", "uid": owner, "controller": true}]);
    }
    change(&mut value);
    Arc::new(serde_json::from_value(value).unwrap())
}

fn planned(replicas: i32, pods: Vec<Arc<Pod>>) -> Plan {
    let set = set(replicas);
    let claim = pod_control::claim(&set, &set.selector().unwrap(), pods, |_| true);
    plan(&set, claim.owned)
}

fn names(pods: &[Arc<Pod>]) -> Vec<&str> {
    pods.iter().map(|pod| pod.metadata.name.as_deref().unwrap()).collect()
}

#[test]
fn counts_only_active_owned_pods() {
    let deleting =
        |v: &mut Value| v["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
    let pods = vec![
        pod("ours", "mine", |_| {}),
        pod("orphan", "", |_| {}),
        pod("foreign", "other", |_| {}),
        pod("failed", "mine", |v| v["status"]["phase"] = json!("Failed")),
        pod("going", "mine", deleting),
        pod("relabelled", "mine", |v| v["metadata"]["labels"] = json!({})),
    ];
    let claim = pod_control::claim(&set(5), &set(5).selector().unwrap(), pods, |_| true);
    assert_eq!(names(&claim.adopt), ["orphan"]);
    assert_eq!(names(&claim.release), ["relabelled"]);
    let plan = plan(&set(5), claim.owned);
    assert_eq!(names(&plan.active), ["ours", "orphan"]);
    assert_eq!(plan.create, 3);
    assert!(plan.delete.is_empty());
}

#[test]
fn scale_down_deletes_least_useful_pods_first() {
    let pods = vec![
        pod("old", "mine", |_| {}),
        pod("young", "mine", |v| {
            v["metadata"]["creationTimestamp"] = json!("2026-02-01T00:00:00Z")
        }),
        pod("alone", "mine", |v| v["spec"]["nodeName"] = json!("n2")),
        pod("unready", "mine", |v| v["status"]["conditions"][0]["status"] = json!("False")),
        pod("pending", "mine", |v| v["status"]["phase"] = json!("Pending")),
        pod("unbound", "mine", |v| v["spec"]["nodeName"] = json!("")),
    ];
    let plan = planned(0, pods.clone());
    assert_eq!(names(&plan.delete), ["unbound", "pending", "unready", "young", "old", "alone"]);
    assert_eq!(names(&planned(4, pods).delete), ["unbound", "pending"]);
}

#[test]
fn terminating_set_does_nothing() {
    let mut set = set(3);
    set.metadata.deletion_timestamp = Some(quorate_objects::time::now());
    let selector = set.selector().unwrap();
    let claim = pod_control::claim(&set, &selector, vec![pod("orphan", "", |_| {})], |_| true);
    assert!(claim.adopt.is_empty() && claim.owned.is_empty());
    let plan = plan(&set, claim.owned);
    assert!(plan.create == 0 && plan.delete.is_empty());
}

#[test]
fn replica_failure_is_set_once_and_cleared() {
    let now: Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
    let later: Timestamp = "2026-01-01T00:01:00Z".parse().unwrap();
    let quota = Err(ControllerError::Other("exceeded quota: few".into()));
    let mut status = ReplicaSetStatus::default();
    set_failure(&mut status, &Err(ControllerError::Conflict("changed".into())), true, now);
    assert_eq!(status.conditions, None, "a conflict is no failure");
    set_failure(&mut status, &quota, true, now);
    let told = status.clone();
    let condition = &told.conditions.as_ref().unwrap()[0];
    assert_eq!(condition.type_.as_deref(), Some("ReplicaFailure"));
    assert_eq!(condition.status.as_deref(), Some("True"));
    assert_eq!(condition.reason.as_deref(), Some("FailedCreate"));
    assert_eq!(condition.message.as_deref(), Some("exceeded quota: few"));
    let other = Err(ControllerError::Other("exceeded quota: other".into()));
    set_failure(&mut status, &other, true, later);
    assert_eq!(status, told, "no write for each attempt");
    set_failure(&mut status, &Ok(()), false, later);
    assert_eq!(status.conditions, None);
    set_failure(&mut status, &quota, false, later);
    let reason = status.conditions.unwrap()[0].reason.clone();
    assert_eq!(reason.as_deref(), Some("FailedDelete"));
}

#[test]
fn old_pod_stays_until_replacement_is_ready() {
    let old = || {
        pod("old", "mine", |value| {
            let mark =
                json!({"type": pod::NODE_UNAVAILABLE, "status": "True", "reason": pod::REPLACING});
            value["status"]["conditions"] = json!([mark]);
        })
    };
    let other = || pod("other", "mine", |_| ());
    let starting = pod("new", "mine", |value| value["status"]["conditions"] = json!([]));
    let plan = planned(2, vec![old(), other()]);
    assert_eq!((plan.create, names(&plan.delete)), (1, vec![]));
    let plan = planned(2, vec![old(), other(), starting]);
    assert_eq!((plan.create, names(&plan.delete)), (0, vec![]));
    let plan = planned(2, vec![old(), other(), pod("new", "mine", |_| ())]);
    assert_eq!((plan.create, names(&plan.delete)), (0, vec!["old"]));
    assert_eq!(names(&planned(0, vec![old()]).delete), ["old"]);
}

#[test]
fn refused_pods_are_bounded_and_delay_replacements() {
    let refused = |second: u32| {
        pod(&format!("p{second}"), "mine", |v| {
            v["metadata"]["creationTimestamp"] = json!(format!("2026-01-01T00:00:0{second}Z"));
            v["status"] = json!({"phase": "Failed", "reason": "NodePorts"});
        })
    };
    let at = |second: u32| format!("2026-01-01T00:00:{second:02}Z").parse::<Timestamp>().unwrap();
    assert_eq!(refusals(&[pod("live", "mine", |_| {})], at(0)).1, None);
    assert_eq!(refusals(&[refused(0)], at(0)).1, Some(Duration::from_secs(2)));
    let many: Vec<_> = (0..7).map(refused).collect();
    let (excess, backoff) = refusals(&many, at(6));
    assert_eq!(names(&excess), ["p1", "p0"]);
    assert_eq!(backoff, Some(Duration::from_secs(32)));
    assert_eq!(refusals(&many, at(38)).1, None);
}

#[test]
fn shared_slots_are_freed_before_the_highest() {
    let in_slot = |(name, slot): (&str, &str)| {
        pod(name, "mine", |one| one["metadata"]["annotations"] = json!({"quorate.dev/slot": slot}))
    };
    let pods = [("a", "1"), ("b", "1"), ("c", "2"), ("d", "2"), ("e", "3"), ("f", "4")];
    assert_eq!(names(&planned(3, pods.map(in_slot).into()).delete), ["c", "a", "f"]);
}

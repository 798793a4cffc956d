use std::sync::Arc;

use serde_json::{Value, json};

use super::*;
use crate::fake::{self, typed};

fn now() -> Timestamp {
    "2026-01-01T01:00:00Z".parse().unwrap()
}

fn deployment(change: impl FnOnce(&mut Value)) -> Deployment {
    let mut value = fake::deployment("web", 4, "new");
    change(&mut value);
    typed(value)
}

/// A ReplicaSet of the Deployment. `failure` is the message of its ReplicaFailure condition, or
/// empty for none.
fn set(deployment: &Deployment, image: &str, available: i32, failure: &str) -> Arc<ReplicaSet> {
    let mut template = serde_json::to_value(&deployment.spec.template).unwrap();
    template["spec"]["containers"][0]["image"] = json!(image);
    let conditions = match failure {
        "" => json!(null),
        message => json!([{"type": REPLICA_FAILURE, "status": "True", "reason": "FailedCreate",
            "message": message, "lastTransitionTime": "2026-01-01T00:00:00Z"}]),
    };
    Arc::new(typed(json!({
        "metadata": {"name": format!("web-{image}"), "namespace": "default", "uid": image},
        "spec": {"replicas": 4, "selector": {"matchLabels": {"app": "web"}},
            "template": template},
        "status": {"replicas": available, "availableReplicas": available,
            "conditions": conditions},
    })))
}

fn condition(status: &DeploymentStatus, which: &str) -> Option<DeploymentCondition> {
    let mut all = status.conditions.iter().flatten();
    all.find(|one| one.type_.as_deref() == Some(which)).cloned()
}

#[test]
fn mirrors_replica_failure_condition() {
    let mut d = deployment(|_| {});
    let sets = [set(&d, "old", 4, "of the old"), set(&d, "new", 0, "of the new")];
    let (told, _) = status(&Rollout::new(&d, &sets), now());
    let failure = condition(&told, REPLICA_FAILURE).unwrap();
    assert_eq!(failure.reason.as_deref(), Some("FailedCreate"));
    assert_eq!(failure.message.as_deref(), Some("of the new"), "the newest set's comes first");
    assert_eq!(failure.status.as_deref(), Some("True"));
    d.status = Some(told);
    let sets = [set(&d, "old", 4, "of the old"), set(&d, "new", 0, "")];
    let (told, _) = status(&Rollout::new(&d, &sets), now());
    let failure = condition(&told, REPLICA_FAILURE).unwrap();
    assert_eq!(failure.message.as_deref(), Some("of the old"));
    d.status = Some(told);
    let (well, _) = status(&Rollout::new(&d, &[set(&d, "new", 4, "")]), now());
    assert_eq!(condition(&well, REPLICA_FAILURE), None);
    assert!(condition(&well, "Available").is_some());
}

#[test]
fn create_error_is_reported_then_cleared() {
    let mut d = deployment(|_| {});
    let status_of = refused(&d, "web-1", "exceeded quota", now());
    let told = condition(&status_of, "Progressing").unwrap();
    assert_eq!(
        (told.status.as_deref(), told.reason.as_deref()),
        (Some("False"), Some(CREATE_ERROR))
    );
    let text = "Failed to create new replica set \"web-1\": exceeded quota";
    assert_eq!(told.message.as_deref(), Some(text));
    d.status = Some(status_of.clone());
    assert_eq!(refused(&d, "web-1", "exceeded quota", now()), status_of, "one write is enough");
    let (made, _) = status(&Rollout::new(&d, &[set(&d, "new", 0, "")]), now());
    let told = condition(&made, "Progressing").unwrap();
    let shown = (told.status.as_deref(), told.reason.as_deref());
    assert_eq!(shown, (Some("True"), Some("ReplicaSetUpdated")));
}

/// Neither is a rollout, so neither may end in ProgressDeadlineExceeded.
#[test]
fn scaling_and_pod_loss_skip_progress_deadline() {
    let mut d = deployment(|_| {});
    let mut look = |replicas: i32, image: &str, available: i32| {
        d.spec.replicas = Some(replicas);
        d.metadata.generation = Some(1 + d.metadata.generation.unwrap_or_default());
        d.spec.template.spec.as_mut().unwrap().containers[0].image = Some(image.to_owned());
        let sets = [set(&d, image, available, "")];
        let (told, wait) = status(&Rollout::new(&d, &sets), now());
        d.status = Some(told.clone());
        (condition(&told, "Progressing").unwrap().reason.unwrap(), wait)
    };
    let complete = (COMPLETE.to_owned(), None);
    assert_eq!(look(4, "new", 4), complete);
    assert_eq!(look(9, "new", 4), complete, "scaled");
    assert_eq!(look(9, "new", 6), complete, "on the way");
    assert_eq!(look(4, "new", 4), complete);
    assert_eq!(look(4, "new", 2), complete, "two are lost");
    assert_eq!(look(4, "new", 3), complete, "one is back");
    let (reason, wait) = look(4, "newer", 0);
    assert_eq!((&*reason, wait), ("ReplicaSetUpdated", Some(Duration::from_secs(600))));
}

#[test]
fn recreate_requires_all_pods_available() {
    let d = deployment(|value| value["spec"]["strategy"] = json!({"type": "Recreate"}));
    let available = |count| {
        let (status, _) = status(&Rollout::new(&d, &[set(&d, "new", count, "")]), now());
        condition(&status, "Available").and_then(|c| c.status)
    };
    assert_eq!(available(3).as_deref(), Some("False"));
    assert_eq!(available(4).as_deref(), Some("True"));
}

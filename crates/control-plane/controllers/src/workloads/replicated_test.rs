//! Tests of ReplicationControllers and ReplicaSets, most with the full controller manager.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use quorate_objects::{Kind, kinds, pod};
use quorate_registry::Propagation;
use quorate_registry::remote::{Remote, Target};
use serde_json::{Value, json};
use tokio::sync::watch;

use super::*;
use crate::fake::{Cluster, manifest, options, replica_set, template};
use crate::manager::LeaderOptions;

static RC: &Kind = &kinds::REPLICATION_CONTROLLER;

/// A ReplicationController whose selector is defaulted from its template.
fn controller(replicas: i32) -> Value {
    let spec = json!({"replicas": replicas, "template": template("web", "a")});
    manifest(RC, "web", json!({"spec": spec}))
}

/// The names of the active pods that a ReplicationController controls.
fn controlled(cluster: &Cluster) -> Vec<String> {
    let mut pods = cluster.active();
    pods.retain(|one| pod::controller_of(&one.metadata).is_some_and(|o| o.kind == RC.kind));
    pods.iter().filter_map(|one| one.metadata.name.clone()).collect()
}

#[test]
fn rc_status_survives_conversion() {
    let mut value = controller(5);
    value["status"] = json!({
        "replicas": 5, "fullyLabeledReplicas": 4, "readyReplicas": 3, "availableReplicas": 2,
        "observedGeneration": 7,
        "conditions": [{"type": "ReplicaFailure", "status": "True", "reason": "FailedCreate",
            "message": "exceeded quota", "lastTransitionTime": "2026-01-01T00:00:00Z"}],
    });
    let stored: ReplicationController = serde_json::from_value(value.clone()).unwrap();
    let status = stored.status().unwrap().into_owned();
    assert_eq!(serde_json::to_value(&status).unwrap(), value["status"]);
    let mut written = ReplicationController::default();
    written.set_status(status);
    assert_eq!(written.status, stored.status);
}

#[test]
fn an_empty_selector_is_invalid() {
    let mut value = controller(1);
    value["spec"]["selector"] = json!({});
    let stored: ReplicationController = serde_json::from_value(value).unwrap();
    assert!(stored.selector().is_none());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rc_adopts_releases_scales_and_cascades() {
    let cluster = Cluster::new(1).await;
    let leader = cluster.lead();
    cluster.add(&kinds::POD, "orphan", template("web", "a")).await;
    cluster.create(controller(3)).await;
    let expected = json!({"replicas": 3, "fullyLabeledReplicas": 3, "readyReplicas": 3,
        "availableReplicas": 3, "observedGeneration": 1});
    cluster.until("three are available", |c| c.status(RC, "web") == expected).await;
    assert_eq!(cluster.active().len(), 3);
    assert!(controlled(&cluster).contains(&"orphan".to_owned()));

    let relabel = |value: &mut Value| value["metadata"]["labels"]["app"] = json!("other");
    cluster.change(&kinds::POD, "orphan", relabel).await;
    let replaced = |c: &Cluster| c.active().len() == 4 && controlled(c).len() == 3;
    cluster.until("the pod is released and replaced", replaced).await;

    cluster.change(RC, "web", |value| value["spec"]["replicas"] = json!(1)).await;
    cluster.until("one is left", |c| controlled(c).len() == 1).await;

    cluster.delete_with(RC, "web", Propagation::Background).await;
    cluster.until("its pod is collected", |c| c.list(&kinds::POD).len() == 1).await;
    assert!(cluster.get(&kinds::POD, "orphan").is_some());
    leader.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hpa_and_pdb_use_rc_scale() {
    let cluster = Cluster::new(1).await;
    let leader = cluster.lead();
    cluster.create(controller(1)).await;
    let spec = json!({"maxUnavailable": 1, "selector": {"matchLabels": {"app": "web"}}});
    cluster.add(&kinds::POD_DISRUPTION_BUDGET, "web", json!({"spec": spec})).await;
    let target = json!({"apiVersion": "v1", "kind": "ReplicationController", "name": "web"});
    let spec = json!({"scaleTargetRef": target, "minReplicas": 3, "maxReplicas": 5});
    cluster.add(&kinds::HORIZONTAL_POD_AUTOSCALER, "web", json!({"spec": spec})).await;
    let allows_one =
        |status: Value| status["expectedPods"] == 3 && status["disruptionsAllowed"] == 1;
    let status = |c: &Cluster| c.status(&kinds::POD_DISRUPTION_BUDGET, "web");
    cluster.until("one of three may be evicted", |c| allows_one(status(c))).await;
    leader.stop().await.unwrap();
}

#[derive(Clone, Copy, PartialEq)]
enum Health {
    Hanging,
    Refusing,
    Up,
}

/// An in-memory webhook server that allows everything while it is up.
struct Webhook {
    health: watch::Sender<Health>,
    called: AtomicBool,
}

#[async_trait]
impl Remote for Webhook {
    async fn connect_tls(&self, _: &Target) -> Result<Box<dyn quorate_host::Io>, String> {
        unreachable!("webhooks only post")
    }

    async fn post_json(&self, _: &Target, body: Vec<u8>, _: Duration) -> Result<Vec<u8>, String> {
        self.called.store(true, Ordering::SeqCst);
        let mut changes = self.health.subscribe();
        let health = *changes.wait_for(|health| *health != Health::Hanging).await.unwrap();
        if health == Health::Refusing {
            return Err("connection refused".to_owned());
        }
        let mut review: Value = serde_json::from_slice(&body).unwrap();
        review["response"] = json!({"uid": review["request"]["uid"], "allowed": true});
        Ok(review.to_string().into_bytes())
    }
}

/// Selects the creation of pods that are labelled `app=guarded`.
fn webhook_configuration() -> Value {
    json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration",
        "metadata": {"name": "guard"},
        "webhooks": [{
            "name": "guard.example.com", "admissionReviewVersions": ["v1"], "sideEffects": "None",
            "failurePolicy": "Fail", "timeoutSeconds": 30,
            "clientConfig": {"service": {"namespace": "default", "name": "guard"}},
            "objectSelector": {"matchLabels": {"app": "guarded"}},
            "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"],
                "resources": ["pods"]}],
        }],
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn webhook_outage_affects_only_matching_replica_set() {
    let cluster = Cluster::new(1).await;
    let health = watch::Sender::new(Health::Hanging);
    let webhook = Arc::new(Webhook { health, called: AtomicBool::new(false) });
    cluster.registry.set_remote(Arc::clone(&webhook) as _);
    cluster.create(webhook_configuration()).await;
    // The hanging call occupies the only worker.
    let leader = cluster.lead_with(LeaderOptions { workers: 1, ..options() });
    let status = |c: &Cluster, name: &str| c.status(&kinds::REPLICA_SET, name);

    cluster.create(replica_set("guarded", 2)).await;
    cluster.until("the call hangs", |_| webhook.called.load(Ordering::SeqCst)).await;
    cluster.create(replica_set("other", 2)).await;
    cluster.until("the other set is ready", |c| status(c, "other")["readyReplicas"] == 2).await;

    webhook.health.send_replace(Health::Refusing);
    let condition = |c: &Cluster| status(c, "guarded")["conditions"][0].clone();
    cluster.until("the condition is set", |c| condition(c)["type"] == "ReplicaFailure").await;
    let names_webhook = |about: &Value| {
        let message = about["message"].as_str().unwrap_or_default();
        about["reason"] == "FailedCreate"
            && message.contains("guard.example.com")
            && message.contains("Service default/guard")
    };
    assert!(names_webhook(&condition(&cluster)), "{}", condition(&cluster));
    let reported =
        |event: &Value| event["involvedObject"]["name"] == "guarded" && names_webhook(event);
    cluster.until("the Event is recorded", |c| c.list(&kinds::EVENT).iter().any(reported)).await;
    assert_eq!(cluster.active().len(), 2);

    webhook.health.send_replace(Health::Up);
    let recovered =
        |c: &Cluster| status(c, "guarded")["readyReplicas"] == 2 && condition(c).is_null();
    cluster.until("the set recovers", recovered).await;
    assert_eq!(cluster.active().len(), 4);
    leader.stop().await.unwrap();
}

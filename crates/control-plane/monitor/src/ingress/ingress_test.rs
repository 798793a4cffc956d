use std::collections::BTreeSet;
use std::future::pending;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use quorate_health::Finding;
use quorate_objects::kinds;
use quorate_registry::{Consistency, RegistryOptions, WriteOptions};
use quorate_store::MemoryStore;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::ports::MAX_CHECKS;
use super::*;

const MINUTE: Duration = Duration::from_secs(60);

async fn registry() -> Registry {
    let options = RegistryOptions::default();
    let registry = Registry::start(MemoryStore::new(), options, CancellationToken::new());
    registry.wait_synced(MINUTE).await.unwrap();
    registry.ensure_system_objects(Some(1)).await.unwrap();
    create(&registry, json!({"kind": "Namespace", "metadata": {"name": "traefik"}})).await;
    registry
}

/// In the namespace `traefik`. Returns its UID.
async fn create(registry: &Registry, mut value: Value) -> String {
    let is_ingress = value["kind"] == "Ingress";
    value["apiVersion"] = json!(if is_ingress { "networking.k8s.io/v1" } else { "v1" });
    if value["kind"] != "Namespace" {
        value["metadata"]["namespace"] = json!("traefik");
    }
    let created = registry.create(value, &WriteOptions::default()).await.unwrap();
    registry.sync_cache(Consistency::Linearizable).await.unwrap();
    created.uid().to_owned()
}

async fn ready_pod(registry: &Registry, name: &str, argument: &str) -> String {
    let spec = json!({"containers": [{"name": "c", "image": "c", "args": [argument]}]});
    let uid =
        create(registry, json!({"kind": "Pod", "metadata": {"name": name}, "spec": spec})).await;
    let mut pod = registry.cache().get(&kinds::POD, "traefik", name).unwrap().value();
    pod["status"] =
        json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]});
    registry.update_status(pod, &WriteOptions::default()).await.unwrap();
    registry.sync_cache(Consistency::Linearizable).await.unwrap();
    uid
}

/// An Ingress, which routes to port 8080 of these pods.
async fn site(registry: &Registry, pods: &[String]) {
    let metadata = json!({"name": "site"});
    let spec = json!({"clusterIP": "None", "ports": [{"port": 80, "targetPort": 8080}]});
    create(registry, json!({"kind": "Service", "metadata": metadata, "spec": spec})).await;
    let addresses = Vec::from_iter(pods.iter().enumerate().map(|(n, name)| {
        json!({"ip": format!("10.1.0.{}", n + 1), "targetRef": {"kind": "Pod", "name": name}})
    }));
    let subsets = json!([{"addresses": addresses, "ports": [{"port": 8080}]}]);
    create(registry, json!({"kind": "Endpoints", "metadata": metadata, "subsets": subsets})).await;
    let spec = json!({"defaultBackend": {"service": {"name": "site", "port": {"number": 80}}}});
    create(registry, json!({"kind": "Ingress", "metadata": metadata, "spec": spec})).await;
}

/// Without an answer, it hangs.
#[derive(Default)]
struct Agent {
    answer: Mutex<Option<bool>>,
    asked: Mutex<Vec<String>>,
}

impl PortCheck for Agent {
    fn accepts<'a>(&'a self, backend: &'a Backend) -> BoxFuture<'a, Option<bool>> {
        self.asked.lock().push(backend.pod.clone());
        let answer = *self.answer.lock();
        Box::pin(async move { if answer.is_some() { answer } else { pending().await } })
    }
}

fn causes(findings: Vec<Finding>) -> String {
    findings.into_iter().map(|it| it.cause).collect()
}

#[tokio::test(start_paused = true)]
async fn only_lasting_refusals_are_a_closed_port() {
    let registry = registry().await;
    ready_pod(&registry, "web", "serve").await;
    site(&registry, &["web".to_owned()]).await;
    let (mut ports, agent) = (Ports::default(), Agent::default());
    let closed = "Ingress traefik/site routes to port 8080, on which pod web refuses connections";
    for (answer, expected) in [
        (None, ""),
        (None, ""),
        (None, ""),
        (Some(false), ""),
        (Some(false), ""),
        (None, ""),
        (Some(false), closed),
        (None, closed),
        (Some(true), ""),
    ] {
        *agent.answer.lock() = answer;
        assert_eq!(causes(ports.check(&registry, &agent).await), expected);
        sleep(MINUTE).await;
    }
    agent.asked.lock().clear();
    ports.check(&registry, &agent).await;
    assert!(agent.asked.lock().is_empty(), "a pod that has accepted was asked again");
}

#[tokio::test(start_paused = true)]
async fn many_silent_pods_take_turns() {
    let registry = registry().await;
    site(&registry, &Vec::from_iter((0..2 * MAX_CHECKS).map(|n| format!("web-{n}")))).await;
    let (mut ports, agent) = (Ports::default(), Agent::default());
    for round in 1..=2 {
        ports.check(&registry, &agent).await;
        assert_eq!(BTreeSet::from_iter(agent.asked.lock().iter()).len(), round * MAX_CHECKS);
    }
}

#[tokio::test(start_paused = true)]
async fn routes_are_stale_once_no_master_has_had_a_watch_for_long() {
    let registry = registry().await;
    let uid = ready_pod(&registry, "proxy", "--providers.kubernetesIngress=true").await;
    ready_pod(&registry, "other", "--providers.kubernetesIngress=false").await;
    let (watches, mut controllers) = (Watches::serve(&registry), Controllers::default());
    let mut stale_after = async |minutes: usize, masters: Option<usize>| {
        for _ in 0..minutes {
            controllers.check(&registry, &watches, masters).await;
            sleep(MINUTE).await;
        }
        let findings = controllers.check(&registry, &watches, masters).await;
        findings.into_iter().map(|it| it.subject.name).collect::<String>()
    };
    let (first, second) = (watches.open(&uid), watches.open(&uid));
    drop(first);
    assert_eq!(stale_after(5, Some(1)).await, "");
    drop(second);
    assert_eq!(stale_after(1, Some(1)).await, "");
    assert_eq!(stale_after(5, None).await, "", "without a quorum");
    assert_eq!(stale_after(5, Some(2)).await, "", "with a silent master");
    assert_eq!(stale_after(1, Some(1)).await, "");
    assert_eq!(stale_after(1, Some(1)).await, "proxy");
    assert_eq!(stale_after(1, Some(2)).await, "proxy", "a failover ends no finding");
    let _again = watches.open(&uid);
    assert_eq!(stale_after(0, Some(2)).await, "");
}

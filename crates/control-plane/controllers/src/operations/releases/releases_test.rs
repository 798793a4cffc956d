use quorate_objects::compose::PROJECT_LABEL;
use quorate_objects::own::operation::Type;
use quorate_objects::{Selector, Typed as _, kinds, last_applied};
use quorate_registry::{Consistency, DeleteOptions, ListOptions, Registry, WriteOptions};
use quorate_release::Error;
use serde_json::{Value, json};

use super::retention::{UNUSED_GRACE, surplus};
use super::*;
use crate::fake::{Cluster, deployment, options};
use crate::manager::ControllerManager;

/// A user who may only update. Its writes of the image `hanging` take effect, and never return.
struct Editor {
    registry: Registry,
    hanging: &'static str,
}

impl quorate_release::Cluster for Editor {
    async fn list(&self, kind: &str, labels: &str) -> Result<Vec<Value>, Error> {
        let kind = kinds::find(|known| known.kind == kind).unwrap();
        let options =
            ListOptions { labels: Selector::parse(labels).unwrap(), ..ListOptions::default() };
        let list = self.registry.list(kind, Some("default"), &options, Consistency::Linearizable);
        Ok(list.await.unwrap().items.iter().map(|object| object.value()).collect())
    }

    async fn apply(&self, manifest: &Value) -> Result<Value, Error> {
        if image(manifest) == "refused" {
            return Err(Error::Refused("not this image".into()));
        }
        let options = WriteOptions::default();
        let stored =
            Box::pin(self.registry.update(last_applied::annotated(manifest), &options)).await;
        if image(manifest) == self.hanging {
            std::future::pending::<()>().await;
        }
        stored.map(|object| object.value()).map_err(|error| Error::Temporary(error.to_string()))
    }

    async fn patch(&self, _stored: &Value, _patch: &Value) -> Result<(), Error> {
        Err(Error::Refused("cannot patch".into()))
    }

    async fn delete(&self, _stored: &Value, _foreground: bool) -> Result<(), Error> {
        Err(Error::Refused("cannot delete".into()))
    }

    async fn last_warning(&self, _name: &str) -> Option<String> {
        None
    }

    async fn last_lines(&self, _pod: &Value) -> Option<String> {
        None
    }
}

fn image(workload: &Value) -> &str {
    workload["spec"]["template"]["spec"]["containers"][0]["image"].as_str().unwrap()
}

fn runs(cluster: &Cluster, wanted: &str) -> bool {
    image(&cluster.get(&kinds::DEPLOYMENT, "web").unwrap()) == wanted
}

fn web(image: &str) -> Value {
    let mut web = deployment("web", 1, image);
    let labels = json!({PROJECT_LABEL: "shop", "compose.quorate.dev/service": "web", "app": "web"});
    web["metadata"]["labels"] = labels.clone();
    web["spec"]["template"]["metadata"]["labels"] = labels;
    web
}

/// A release that is named after its image.
fn release(image: &str) -> Value {
    json!({"apiVersion": "quorate.dev/v1", "kind": "Release",
        "metadata": {"name": image, "namespace": "default"},
        "spec": {"project": "shop", "services": [{"name": "web", "workload": web(image)}]}})
}

fn lead(cluster: &Cluster, hanging: &'static str) -> ControllerManager {
    let (mut options, registry) = (options(), cluster.registry.clone());
    let steps = deploy_steps(move |_, _, _| Editor { registry: registry.clone(), hanging });
    options.operations.procedures.push((Type::Deploy, steps));
    cluster.lead_with(options)
}

/// Waits until the releases are these, each as `NUMBER IMAGE PHASE`.
async fn history_is(cluster: &Cluster, wanted: &[&str]) {
    let line = |value: &Value| {
        let Release { spec, status, .. } = Release::from_value(value).unwrap();
        format!("{} {} {:?}", status.number, spec.services[0].image(), status.phase)
    };
    let matches = |c: &Cluster| {
        let mut lines: Vec<String> = c.list(&KIND).iter().map(line).collect();
        lines.sort();
        lines == wanted
    };
    cluster.until(&wanted.join(", "), matches).await;
}

/// The image `old` ran without a release, and the release `a` hangs after its first write.
async fn midway() -> (Cluster, ControllerManager) {
    let cluster = Cluster::new(1).await;
    let leader = lead(&cluster, "a");
    cluster.create(last_applied::annotated(&web("old"))).await;
    cluster.until("the old pod is ready", |c| c.ready() == 1).await;
    cluster.create(release("a")).await;
    cluster.until("a is applied", |c| runs(c, "a")).await;
    (cluster, leader)
}

#[tokio::test]
async fn releases_take_turns_across_a_failover() {
    let (cluster, leader) = Box::pin(midway()).await;
    cluster.create(release("b")).await;
    let waits = |one: &Value| {
        one["status"]["message"] == "waiting for another operation on the project shop"
    };
    cluster.until("b waits", |c| c.list(&operation::KIND).iter().any(waits)).await;
    leader.stop().await.unwrap();
    let _leader = lead(&cluster, "");
    let done = ["1 old Succeeded", "2 a Succeeded", "3 b Succeeded", "4 refused Failed"];
    history_is(&cluster, &done[..3]).await;
    cluster.create(release("refused")).await;
    history_is(&cluster, &done).await;
    let error = cluster.get(&KIND, "refused").unwrap()["status"]["error"].to_string();
    assert!(runs(&cluster, "b") && error.contains("not this image"), "{error}");
}

#[tokio::test]
async fn a_release_ends_if_a_rebuild_has_ended_its_operation() {
    let (cluster, leader) = Box::pin(midway()).await;
    leader.stop().await.unwrap();
    let running = cluster.context().list::<Operation>(None).remove(0);
    cluster.set_status(&operation::KIND, running.name(), "phase", json!(Phase::Failed)).await;
    let _leader = lead(&cluster, "");
    history_is(&cluster, &["1 old Succeeded", "2 a Failed"]).await;
    assert!(runs(&cluster, "a"));
}

#[tokio::test]
async fn a_deleted_release_goes_back_first() {
    let (cluster, _leader) = Box::pin(midway()).await;
    cluster.delete(&KIND, "a", DeleteOptions::default()).await;
    history_is(&cluster, &["1 old Succeeded"]).await;
    assert!(runs(&cluster, "old"));
}

#[tokio::test]
async fn a_release_that_is_cancelled_in_the_queue_gets_no_number() {
    let (cluster, _leader) = Box::pin(midway()).await;
    let name = format!("{OPERATION_PREFIX}{}", cluster.create(release("b")).await.uid());
    let is_linked = |c: &Cluster| c.get(&KIND, "b").unwrap()["status"]["operation"] == name;
    cluster.until("b has its operation", is_linked).await;
    cluster.delete(&operation::KIND, &name, DeleteOptions::default()).await;
    history_is(&cluster, &["0 b Cancelled", "1 old Succeeded", "2 a Running"]).await;
}

#[test]
fn failures_do_not_displace_what_worked() {
    let numbered = |number: u32| {
        let mut one = Release::default();
        one.status.number = number;
        one.status.phase = if number <= 2 { Phase::Succeeded } else { Phase::Failed };
        Arc::new(one)
    };
    let all: Vec<_> = (1..=14).map(numbered).collect();
    assert_eq!(surplus(&all).iter().map(|one| one.status.number).collect::<Vec<_>>(), [4, 3]);
}

#[tokio::test]
async fn a_file_goes_only_after_nothing_has_named_it_for_a_while() {
    let cluster = Cluster::new(0).await;
    for name in ["mounted", "mutable", "named", "unused"] {
        let metadata = json!({"labels": {PROJECT_LABEL: "shop"}});
        let secret = json!({"metadata": metadata, "immutable": name != "mutable"});
        cluster.add(&kinds::SECRET, name, secret).await;
    }
    let (mut kept, mut revision) = (release("a"), web("old"));
    kept["spec"]["services"][0]["files"] = json!([{"kind": "Secret", "name": "named"}]);
    revision["kind"] = json!("ReplicaSet");
    revision["spec"]["template"]["spec"]["volumes"] =
        json!([{"name": "v", "secret": {"secretName": "mounted"}}]);
    cluster.create(kept).await;
    cluster.create(revision).await;
    let retention = Retention::new(cluster.context());
    for left in [4, 3] {
        cluster.resync(&retention).await;
        assert_eq!(cluster.list(&kinds::SECRET).len(), left);
        tokio::time::pause();
        tokio::time::advance(UNUSED_GRACE).await;
        tokio::time::resume();
    }
    assert!(cluster.get(&kinds::SECRET, "unused").is_none());
}

#[test]
fn a_failure_does_not_outlast_the_successes_after_it() {
    let numbered = |number: u32| {
        let phase = if [1, 5].contains(&number) { "Failed" } else { "Succeeded" };
        let one = json!({"metadata": {"creationTimestamp": format!("2026-01-{number:02}T00:00:00Z")},
            "status": {"number": number, "phase": phase}});
        Arc::new(serde_json::from_value::<Release>(one).unwrap())
    };
    let all: Vec<_> = (1..=12).map(numbered).collect();
    assert!(surplus(&all[..11]).is_empty());
    assert_eq!(surplus(&all).iter().map(|one| one.status.number).collect::<Vec<_>>(), [1]);
}

#![allow(clippy::unwrap_used, clippy::expect_used)]

use std::collections::BTreeSet;

use async_trait::async_trait;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use parking_lot::Mutex;
use quorate_objects::own::operation::{Phase, Spec};
use quorate_objects::volume_access::HOLD;
use quorate_objects::volume_backup::Leftover;
use quorate_objects::volume_backup::task::Verify;
use quorate_objects::volume_backup::{BACKUP_REQUEST, PRE_HOOK, RESTORE, Record, SCHEDULE, STATUS};
use quorate_objects::{kinds, own, time};
use quorate_registry::remote::{AgentError, Exec, Exited};
use quorate_registry::{DeleteOptions, RegistryOptions, WriteOptions};
use quorate_store::{CommandKind, MemoryStore, Store as _, UpgradeRequest};
use serde_json::{Value, json};

use super::*;
use crate::fake::{Cluster, options, stateful_set};
use crate::manager::ControllerManager;

const CLAIM: &str = "data-db-0";

/// Agents whose tasks run until the test gives them an outcome.
#[derive(Default)]
struct FakeAgents {
    /// The node, repository and ID of each task.
    tasks: Mutex<BTreeSet<(String, String, u32)>>,
    outcome: Mutex<Option<Outcome>>,
}

#[async_trait]
impl VolumeAgents for FakeAgents {
    async fn poll(&self, node: &str, task: &Task) -> Result<Option<Outcome>, AgentError> {
        self.tasks.lock().insert((node.to_owned(), task.repository.location(), task.id));
        Ok(self.outcome.lock().clone())
    }

    async fn exec(&self, _: Exec<'_>) -> Result<Exited, AgentError> {
        Err(AgentError::NotConnected)
    }

    async fn join(
        &self,
        _: [Exec<'_>; 2],
        _: &(dyn Fn(u64) + Sync),
    ) -> Result<(Exited, Exited), AgentError> {
        Err(AgentError::NotConnected)
    }
}

impl FakeAgents {
    fn succeed(&self) {
        *self.outcome.lock() = Some(Outcome { succeeded: true, ..Outcome::default() });
    }
}

fn lead(cluster: &Cluster) -> ControllerManager {
    ControllerManager::start(cluster.registry.clone(), cluster.term(), options())
}

/// Two nodes, a destination, and a running StatefulSet with one PVC.
async fn start() -> (Cluster, ControllerManager, Arc<FakeAgents>) {
    start_at(4).await
}

async fn start_at(version: u32) -> (Cluster, ControllerManager, Arc<FakeAgents>) {
    let cluster =
        Cluster::on_store(MemoryStore::at_version(version), 2, RegistryOptions::default()).await;
    let agents = Arc::new(FakeAgents::default());
    let weak = Arc::downgrade(&agents);
    cluster.registry.set_volume_agents(weak);
    for object in cluster.registry.cache().list(&kinds::NODE, None) {
        let mut value = object.value();
        value["status"]["declaredFeatures"] =
            json!(["QuorateBackupChecks", "QuorateVolumeAccess", "QuorateVolumeBackups"]);
        cluster.registry.update_status(value, &WriteOptions::default()).await.unwrap();
    }
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"namespace": SECRET.0, "name": SECRET.1},
        "stringData": {"url": "/backups", "password": "0123456789abcdef"},
    });
    cluster.create(secret).await;
    cluster.create(stateful_set("db", 1, "a")).await;
    let leader = lead(&cluster);
    cluster.until("the pod runs", |c| c.ready() == 1).await;
    (cluster, leader, agents)
}

fn claim(cluster: &Cluster) -> Value {
    cluster.get(&kinds::PERSISTENT_VOLUME_CLAIM, CLAIM).unwrap()
}

fn record(cluster: &Cluster) -> Record {
    Record::of(&serde_json::from_value(claim(cluster)).unwrap()).unwrap()
}

fn has_annotation(cluster: &Cluster, name: &str) -> bool {
    claim(cluster)["metadata"]["annotations"][name].is_string()
}

fn node_of_pod(cluster: &Cluster) -> Option<String> {
    cluster.get(&kinds::POD, "db-0")?["spec"]["nodeName"].as_str().map(str::to_owned)
}

async fn annotate(cluster: &Cluster, name: &str, text: &str) {
    let change = |value: &mut Value| value["metadata"]["annotations"][name] = json!(text);
    cluster.change(&kinds::PERSISTENT_VOLUME_CLAIM, CLAIM, change).await;
}

async fn request_recovery(cluster: &Cluster) {
    let change = |value: &mut Value| {
        value["metadata"]["annotations"][HOLD] = json!("restore");
        value["metadata"]["annotations"][RESTORE] = json!(r#"{"recovery": true}"#);
    };
    cluster.change(&kinds::PERSISTENT_VOLUME_CLAIM, CLAIM, change).await;
    cluster.settle().await;
}

#[tokio::test]
async fn a_new_leader_continues_a_backup() {
    let (cluster, leader, agents) = start().await;
    annotate(&cluster, SCHEDULE, "@every 24h").await;
    cluster.until("the task runs", |_| !agents.tasks.lock().is_empty()).await;
    leader.stop().await.unwrap();
    agents.succeed();
    let _leader = lead(&cluster);
    cluster.until("the backup is recorded", |c| record(c).last_success.is_some()).await;
    cluster.until("the job has ended", |c| record(c).job.is_none()).await;
    assert_eq!(agents.tasks.lock().len(), 1);
}

#[tokio::test]
async fn a_restore_continues_through_a_failover_and_finalizing() {
    let (cluster, leader, agents) = start_at(3).await;
    let before = claim(&cluster);
    annotate(&cluster, RESTORE, r#"{"id": "1"}"#).await;
    cluster.until("the task runs", |_| !agents.tasks.lock().is_empty()).await;
    leader.stop().await.unwrap();
    let task = std::mem::take(&mut *agents.tasks.lock());
    let _leader = lead(&cluster);
    cluster.until("the next leader polls it", |_| !agents.tasks.lock().is_empty()).await;
    assert!(own::ALL.iter().all(|kind| cluster.list(kind).is_empty()));
    cluster
        .store
        .propose(CommandKind::Upgrade(UpgradeRequest { version: 4 }).into())
        .await
        .unwrap();
    cluster.until("it is an object", |c| c.list(&own::operation::KIND).len() == 1).await;
    agents.succeed();
    cluster.until("it is restored", |c| !has_annotation(c, RESTORE)).await;
    assert_eq!(cluster.get(&own::volume_backup::KIND, CLAIM).unwrap()["status"]["restored"], "1");
    assert_ne!(claim(&cluster)["spec"], before["spec"]);
    assert_eq!(*agents.tasks.lock(), task);
}

#[tokio::test]
async fn a_restore_displaces_a_backup_and_can_be_withdrawn() {
    for version in [3, 4] {
        let (cluster, _leader, agents) = start_at(version).await;
        annotate(&cluster, BACKUP_REQUEST, "now").await;
        cluster.until("the backup runs", |_| agents.tasks.lock().len() == 1).await;
        annotate(&cluster, RESTORE, r#"{"id": "1"}"#).await;
        cluster.until("the restore runs", |_| agents.tasks.lock().len() == 2).await;
        let withdraw = |claim: &mut Value| {
            drop(claim["metadata"]["annotations"].as_object_mut().unwrap().remove(RESTORE))
        };
        cluster.change(&kinds::PERSISTENT_VOLUME_CLAIM, CLAIM, withdraw).await;
        cluster.until("the backup runs again", |_| agents.tasks.lock().len() == 3).await;
        cluster
            .until("the staging PVC is gone", |c| {
                c.list(&kinds::PERSISTENT_VOLUME_CLAIM).len() == 1
            })
            .await;
    }
}

/// Release 0.3 let users write the record.
#[tokio::test]
async fn a_forged_record_swaps_in_no_larger_volume() {
    let (cluster, _leader, _) = start_at(3).await;
    let (before, name) = (claim(&cluster), "volume-restore-00000001");
    let typed = serde_json::from_value(before.clone()).unwrap();
    let mut large =
        json!(quorate_objects::volume_access::staging_claim(&typed, name, "restore", Some("n1")));
    large["spec"]["resources"]["requests"]["storage"] = json!("10Gi");
    cluster.create(large).await;
    let is_bound = |c: &Cluster| {
        c.get(&kinds::PERSISTENT_VOLUME_CLAIM, name).unwrap()["status"]["phase"] == "Bound"
    };
    cluster.until("it is bound", is_bound).await;
    let job =
        json!({"id": 1, "started": "2026-01-01T00:00:00Z", "stage": "Swapping", "request": "1"});
    annotate(&cluster, STATUS, &json!({"uid": before["metadata"]["uid"], "job": job}).to_string())
        .await;
    cluster.until("it is refused", |c| record(c).restore_error.is_some()).await;
    assert_eq!(claim(&cluster)["spec"], before["spec"]);
    assert!(!has_annotation(&cluster, HOLD));
}

#[tokio::test]
async fn a_new_destination_starts_without_backups() {
    let (cluster, _leader, agents) = start().await;
    agents.succeed();
    annotate(&cluster, SCHEDULE, "@every 24h").await;
    cluster.until("the backup is recorded", |c| record(c).last_success.is_some()).await;
    *agents.outcome.lock() = None;
    let mut secret =
        cluster.registry.cache().get(&kinds::SECRET, SECRET.0, SECRET.1).unwrap().value();
    secret["stringData"] = json!({"url": "/other"});
    cluster.registry.update(secret, &WriteOptions::default()).await.unwrap();
    let is_asked =
        |_: &Cluster| agents.tasks.lock().iter().any(|task| task.1.starts_with("/other/"));
    cluster.until("a backup to the new destination runs", is_asked).await;
    assert_eq!(record(&cluster).last_success, None);
}

#[tokio::test]
async fn an_empty_volume_gains_no_backup() {
    let (cluster, _leader, agents) = start().await;
    agents.succeed();
    annotate(&cluster, BACKUP_REQUEST, "now").await;
    let is_done =
        |c: &Cluster| !agents.tasks.lock().is_empty() && !has_annotation(c, BACKUP_REQUEST);
    cluster.until("the request is served", is_done).await;
    assert_eq!((record(&cluster).last_success, record(&cluster).error), (None, None));
}

#[tokio::test]
async fn the_hooks_of_a_starting_pod_are_not_skipped() {
    let (cluster, _leader, agents) = start().await;
    let node = node_of_pod(&cluster).unwrap();
    cluster.change(&kinds::STATEFUL_SET, "db", |set| set["spec"]["replicas"] = json!(0)).await;
    cluster.until("the pod is gone", |c| node_of_pod(c).is_none()).await;
    cluster.silence(&[node.as_str()], true);
    let container =
        json!({"name": "c", "image": "a", "env": [{"name": PRE_HOOK, "value": "sync"}]});
    let volume = json!({"name": "data", "persistentVolumeClaim": {"claimName": CLAIM}});
    let starting = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"namespace": "default", "name": "starting"},
        "spec": {"nodeName": node, "containers": [container], "volumes": [volume]},
    });
    cluster.create(starting).await;
    annotate(&cluster, BACKUP_REQUEST, "now").await;
    cluster.until("the backup fails", |c| record(c).error.is_some()).await;
    assert!(record(&cluster).error.unwrap().contains("has backup hooks, but is not running"));
    assert!(agents.tasks.lock().is_empty());
}

#[tokio::test]
async fn a_restore_leaves_a_lost_node() {
    let (cluster, _leader, agents) = start().await;
    let (old_node, before) = (node_of_pod(&cluster).unwrap(), claim(&cluster));
    let new_node = if old_node == "n1" { "n2" } else { "n1" };
    cluster.silence(&[old_node.as_str()], true);
    let is_lost = |c: &Cluster| c.registry.cache().lost_nodes().contains(old_node.as_str());
    cluster.until("the node is lost", is_lost).await;
    let request = json!({"id": "1", "node": new_node, "lostNode": old_node});
    annotate(&cluster, RESTORE, &request.to_string()).await;
    cluster.until("the task runs", |_| !agents.tasks.lock().is_empty()).await;
    assert_eq!(claim(&cluster)["spec"], before["spec"], "no pod can mount a partial restore");
    agents.succeed();
    cluster.until("the pod has moved", |c| node_of_pod(c).as_deref() == Some(new_node)).await;
    let is_clean = |c: &Cluster| c.list(&kinds::PERSISTENT_VOLUME_CLAIM).len() == 1;
    cluster.until("the staging PVC is gone", is_clean).await;
    assert_eq!(claim(&cluster)["metadata"]["uid"], before["metadata"]["uid"]);
    let old = before["spec"]["volumeName"].as_str().unwrap();
    let old = cluster.registry.cache().get(&kinds::PERSISTENT_VOLUME, "", old).unwrap().value();
    assert_eq!(old["spec"]["persistentVolumeReclaimPolicy"], "Retain");

    annotate(&cluster, RESTORE, &request.to_string()).await;
    cluster.settle().await;
    cluster.until("the repeated request is dropped", |c| !has_annotation(c, RESTORE)).await;
    assert_eq!(agents.tasks.lock().len(), 1);
}

#[tokio::test]
async fn a_failed_recovery_keeps_its_hold() {
    let (cluster, _leader, agents) = start().await;
    let before = claim(&cluster);
    *agents.outcome.lock() =
        Some(Outcome { error: Some("no space left".to_owned()), ..Outcome::default() });
    request_recovery(&cluster).await;
    cluster.until("the failure is recorded", |c| record(c).failures == 1).await;
    assert!(record(&cluster).restore_error.unwrap().contains("no space left"));
    assert!(has_annotation(&cluster, HOLD) && has_annotation(&cluster, RESTORE));
    assert_eq!(claim(&cluster)["spec"], before["spec"]);
}

#[tokio::test]
async fn a_recovery_waits_for_its_node_until_that_is_deleted() {
    let (cluster, _leader, agents) = start().await;
    let old_node = node_of_pod(&cluster).unwrap();
    cluster.silence(&[old_node.as_str()], true);
    agents.succeed();
    request_recovery(&cluster).await;
    let waits = |c: &Cluster| record(c).restore_error.is_some_and(|why| why.contains("not ready"));
    cluster.until("it waits for the node", waits).await;
    let options = DeleteOptions::default();
    cluster.registry.delete(&kinds::NODE, "", &old_node, &options).await.unwrap();
    cluster.until("the hold is gone", |c| !has_annotation(c, HOLD)).await;
    assert_eq!(record(&cluster).restore_error, None);
    assert!(agents.tasks.lock().iter().all(|(node, ..)| *node != old_node));
}

#[tokio::test]
async fn other_namespaces_are_out_of_reach() {
    let (cluster, _leader, agents) = start().await;
    annotate(&cluster, RESTORE, r#"{"id": "1", "from": "../bank/data"}"#).await;
    cluster.until("the request is refused", |c| record(c).restore_error.is_some()).await;
    assert!(agents.tasks.lock().is_empty() && !has_annotation(&cluster, RESTORE));
}

#[test]
fn verification_rotates_weekly() {
    let week = |number: i64| jiff::Timestamp::from_second(number * 7 * 24 * 3600).unwrap();
    let mut record = Record { last_verified: Some(Time(week(3))), ..Record::default() };
    let plans = [3, 4, 5].map(|number| backup::verification(&record, false, week(number)));
    assert_eq!(plans, [None, Some(Verify::Part(1)), Some(Verify::Part(2))]);
    record.verify_error = Some("damaged".to_owned());
    assert_eq!(backup::verification(&record, false, week(3)), Some(Verify::All));
}

/// The operation may have finished after the snapshot, and its volume may have the only newer data.
#[tokio::test]
async fn an_operation_from_a_snapshot_is_undone_and_keeps_its_volume() {
    let (cluster, leader, agents) = start().await;
    let before = claim(&cluster);
    annotate(&cluster, RESTORE, r#"{"id": "1"}"#).await;
    let is_staged = |c: &Cluster| {
        let claims = c.list(&kinds::PERSISTENT_VOLUME_CLAIM);
        claims.iter().filter(|it| it["status"]["phase"] == "Bound").count() == 2
    };
    cluster.until("the new volume exists", is_staged).await;
    leader.stop().await.unwrap();
    cluster.store.set_term(cluster.term() + 1);
    cluster.store.machine().restart(quorate_store::Restart::Restore, Vec::new()).unwrap();
    agents.succeed();
    let _leader = lead(&cluster);
    cluster.until("it has ended", |c| !has_annotation(c, RESTORE)).await;
    assert!(record(&cluster).restore_error.unwrap().contains("restored from a snapshot"));
    assert_eq!(claim(&cluster)["spec"], before["spec"]);
    let volumes = cluster.registry.cache().list(&kinds::PERSISTENT_VOLUME, None);
    assert!(
        volumes.iter().any(|it| it.value()["spec"]["persistentVolumeReclaimPolicy"] == "Retain")
    );
}

/// Runs an operation on the PVC, and returns its error.
async fn operate(cluster: &Cluster, type_: Type, remove: Option<Vec<String>>) -> Option<String> {
    let mut operation = Operation::new(
        "default",
        Spec { claims: Some(vec![CLAIM.into()]), remove, ..Spec::of(type_) },
    );
    let name = format!("test-{}", cluster.list(&own::operation::KIND).len());
    operation.metadata.name = Some(name.clone());
    cluster.create(json!(operation)).await;
    let status =
        |c: &Cluster| c.get(&own::operation::KIND, &name).unwrap_or_default()["status"].clone();
    cluster
        .until("it has finished", |c| {
            serde_json::from_value(status(c)["phase"].clone()).is_ok_and(Phase::is_finished)
        })
        .await;
    status(cluster)["error"].as_str().map(str::to_owned)
}

/// The outcome of any task on a repository with one backup in each of these series.
fn listing(series: &[&str]) -> Option<Outcome> {
    let backup = |id: &&str| {
        serde_json::from_value(
            json!({"id": id, "series": id, "time": time::now(), "changed": true}),
        )
        .unwrap()
    };
    let size = |id: &&str| Leftover {
        name: format!("series/{id}"),
        bytes: Some(1),
        ..Leftover::default()
    };
    Some(Outcome {
        succeeded: true,
        verified: Some(Ok(())),
        backup: series.first().map(|id| (*id).to_owned()),
        restored: series.first().map(backup),
        backups: Some(series.iter().map(backup).collect()),
        sizes: series.iter().map(size).collect(),
        ..Outcome::default()
    })
}

#[tokio::test]
async fn a_restore_is_undone_and_its_volume_pruned() {
    let (cluster, _leader, agents) = start().await;
    let volume = || claim(&cluster)["spec"]["volumeName"].as_str().unwrap().to_owned();
    let original = volume();
    *agents.outcome.lock() = listing(&["bb", "aa"]);
    assert!(operate(&cluster, Type::UndoRestore, None).await.unwrap().contains("no restore"));
    assert_eq!(operate(&cluster, Type::RestoreVolume, None).await, None);
    assert_eq!(record(&cluster).restored_changed.as_deref(), Some("bb"));
    let restored = volume();
    cluster.until("the pod runs", |c| c.ready() == 1).await;
    assert_eq!(operate(&cluster, Type::PruneBackups, None).await, None);
    let superseded: Vec<bool> =
        record(&cluster).leftovers.iter().map(|one| one.superseded).collect();
    assert_eq!(superseded, [false, false], "the restored backup descends from neither");
    for expected in [&original, &restored, &original] {
        assert_eq!(operate(&cluster, Type::UndoRestore, None).await, None);
        assert_eq!((&volume(), has_annotation(&cluster, HOLD)), (expected, false));
    }
    for needed in ["series/bb".to_owned(), format!("pv/{original}")] {
        assert!(
            operate(&cluster, Type::PruneBackups, Some(vec![needed]))
                .await
                .unwrap()
                .contains("is needed")
        );
    }
    let unneeded = vec!["series/aa".to_owned(), format!("pv/{restored}")];
    assert_eq!(operate(&cluster, Type::PruneBackups, Some(unneeded)).await, None);
    cluster
        .until("the PV is deleted", |c| {
            c.registry
                .cache()
                .get(&kinds::PERSISTENT_VOLUME, "", &restored)
                .is_none_or(|it| it.is_deleting())
        })
        .await;
    assert_eq!((record(&cluster).backups.len(), volume()), (1, original));
}

#[tokio::test]
async fn a_check_withdraws_backups_that_it_cannot_see() {
    let (cluster, _leader, agents) = start().await;
    *agents.outcome.lock() = listing(&["aa"]);
    assert_eq!(operate(&cluster, Type::BackUpVolume, None).await, None);
    let backed_up = || cluster.registry.cache().volume_protection()[0].last_backup.is_some();
    let denied = Some(Outcome { error: Some("denied".into()), ..Outcome::default() });
    for (outcome, expected) in [(denied, false), (listing(&["aa"]), true), (listing(&[]), false)] {
        *agents.outcome.lock() = outcome;
        operate(&cluster, Type::CheckBackups, None).await;
        assert_eq!(backed_up(), expected);
    }
    assert_eq!(record(&cluster).vanished.unwrap().id, "aa");
}

#[tokio::test]
async fn a_terminating_claim_is_backed_up_and_its_record_outlives_it() {
    let (cluster, _leader, agents) = start().await;
    *agents.outcome.lock() = listing(&["aa"]);
    let kind = &kinds::PERSISTENT_VOLUME_CLAIM;
    cluster.registry.delete(kind, "default", CLAIM, &DeleteOptions::default()).await.unwrap();
    annotate(&cluster, BACKUP_REQUEST, "now").await;
    cluster.until("it is backed up", |c| !record(c).backups.is_empty()).await;
    cluster.change(&kinds::STATEFUL_SET, "db", |set| set["spec"]["replicas"] = json!(0)).await;
    cluster.until("the PVC is gone", |c| c.get(kind, CLAIM).is_none()).await;
    assert_eq!(operate(&cluster, Type::CheckBackups, None).await, None);
    assert_eq!(
        cluster.get(&own::volume_backup::KIND, CLAIM).unwrap()["status"]["backups"][0]["id"],
        "aa"
    );
}

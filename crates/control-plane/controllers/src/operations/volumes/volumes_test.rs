use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use quorate_objects::own::operation::{BackUp, Restore};
use quorate_objects::time;
use quorate_objects::volume_access::HOLD;
use quorate_objects::volume_backup::task::Verify;
use quorate_objects::volume_backup::{Leftover, PRE_HOOK, Record, SCHEDULE};
use quorate_registry::{DeleteOptions, WriteOptions};
use serde_json::json;

use super::testing::{
    CLAIM, annotate, claim, has_annotation, is_clean, node_of_pod, record, start,
};
use super::*;
use crate::fake::{Cluster, options, typed};

fn back_up() -> Work {
    Work::BackUpVolume(BackUp { claim: CLAIM.into(), ..BackUp::default() })
}

fn check() -> Work {
    Work::CheckBackups { claim: CLAIM.into() }
}

/// `away` names a lost node, and the one that replaces it.
fn restore(away: Option<(&str, &str)>) -> Work {
    let (lost_node, node) = away.map(|(old, new)| (old.into(), new.into())).unzip();
    Work::RestoreVolume(Restore { claim: CLAIM.into(), node, lost_node, ..Restore::default() })
}

/// Creates an operation, and returns its name.
async fn begin(cluster: &Cluster, work: Work) -> String {
    cluster.create(json!(Operation::new("default", work))).await.name().to_owned()
}

/// Waits until an operation has finished, and returns its error.
async fn error_of(cluster: &Cluster, name: &str) -> Option<String> {
    let status = || cluster.context().get::<Operation>("default", name).unwrap().status.clone();
    cluster.until("it has finished", |_| status().phase.is_finished()).await;
    status().error
}

async fn operate(cluster: &Cluster, work: Work) -> Option<String> {
    error_of(cluster, &begin(cluster, work).await).await
}

#[tokio::test]
async fn a_new_leader_continues_a_backup() {
    let (cluster, leader, agents) = start(options()).await;
    annotate(&cluster, SCHEDULE, "@every 24h").await;
    cluster.until("the task runs", |_| !agents.tasks.lock().is_empty()).await;
    leader.stop().await.unwrap();
    agents.succeed();
    let _leader = cluster.lead();
    cluster.until("the backup is recorded", |c| record(c).last_success.is_some()).await;
    cluster.until("the job has ended", |c| record(c).job.is_none()).await;
    assert_eq!(agents.tasks.lock().len(), 1);
}

#[tokio::test]
async fn a_restore_cancels_a_backup() {
    let (cluster, _leader, agents) = start(options()).await;
    let backup = begin(&cluster, back_up()).await;
    cluster.until("the backup runs", |_| agents.count() == 1).await;
    begin(&cluster, restore(None)).await;
    assert!(error_of(&cluster, &backup).await.unwrap().contains("cancelled"));
    cluster.until("the restore runs", |_| agents.count() == 2).await;
    assert_eq!(record(&cluster).error, None);
}

#[tokio::test]
async fn a_failed_restore_leaves_the_hold_that_it_found() {
    let (cluster, _leader, agents) = start(options()).await;
    agents.fail("no space left");
    annotate(&cluster, HOLD, "restore").await;
    assert!(operate(&cluster, restore(None)).await.unwrap().contains("no space left"));
    assert!(has_annotation(&cluster, HOLD));
}

#[tokio::test]
async fn a_new_destination_starts_without_backups() {
    let (cluster, _leader, agents) = start(options()).await;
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
    let (cluster, _leader, agents) = start(options()).await;
    agents.succeed();
    assert_eq!(operate(&cluster, back_up()).await, None);
    assert_eq!((record(&cluster).last_success, record(&cluster).error), (None, None));
}

#[tokio::test]
async fn the_hooks_of_a_starting_pod_are_not_skipped() {
    let (cluster, _leader, agents) = start(options()).await;
    let node = node_of_pod(&cluster).unwrap();
    cluster.change(&kinds::STATEFUL_SET, "db", |set| set["spec"]["replicas"] = json!(0)).await;
    cluster.until("the pod is gone", |c| node_of_pod(c).is_none()).await;
    cluster.silence(&[node.as_str()], true);
    let container =
        json!({"name": "c", "image": "a", "env": [{"name": PRE_HOOK, "value": "sync"}]});
    let volume = json!({"name": "data", "persistentVolumeClaim": {"claimName": CLAIM}});
    let spec = json!({"nodeName": node, "containers": [container], "volumes": [volume]});
    cluster.add(&kinds::POD, "starting", json!({"spec": spec})).await;
    operate(&cluster, back_up()).await.unwrap();
    assert!(record(&cluster).error.unwrap().contains("has backup hooks, but is not running"));
    assert!(agents.tasks.lock().is_empty());
}

#[tokio::test]
async fn a_restore_leaves_a_lost_node() {
    let (cluster, _leader, agents) = start(options()).await;
    let (old_node, before) = (node_of_pod(&cluster).unwrap(), claim(&cluster));
    let new_node = if old_node == "n1" { "n2" } else { "n1" };
    cluster.silence(&[old_node.as_str()], true);
    let is_lost = |c: &Cluster| c.registry.cache().lost_nodes().contains(old_node.as_str());
    cluster.until("the node is lost", is_lost).await;
    let name = begin(&cluster, restore(Some((&old_node, new_node)))).await;
    cluster.until("the task runs", |_| !agents.tasks.lock().is_empty()).await;
    assert_eq!(claim(&cluster)["spec"], before["spec"], "no pod can mount a partial restore");
    agents.succeed();
    cluster.until("the pod has moved", |c| node_of_pod(c).as_deref() == Some(new_node)).await;
    assert_eq!(error_of(&cluster, &name).await, None);
    cluster.until("the staging PVC is gone", is_clean).await;
    assert_eq!(claim(&cluster)["metadata"]["uid"], before["metadata"]["uid"]);
    let old = before["spec"]["volumeName"].as_str().unwrap();
    let old = cluster.registry.cache().get(&kinds::PERSISTENT_VOLUME, "", old).unwrap().value();
    assert_eq!(old["spec"]["persistentVolumeReclaimPolicy"], "Retain");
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
    let (cluster, leader, agents) = start(options()).await;
    let before = claim(&cluster);
    let name = begin(&cluster, restore(None)).await;
    let is_staged = |c: &Cluster| {
        let claims = c.list(&kinds::PERSISTENT_VOLUME_CLAIM);
        claims.iter().filter(|it| it["status"]["phase"] == "Bound").count() == 2
    };
    cluster.until("the new volume exists", is_staged).await;
    leader.stop().await.unwrap();
    cluster.store.set_term(cluster.term() + 1);
    cluster.store.machine().restart(quorate_store::Restart::Restore, Vec::new()).unwrap();
    agents.succeed();
    let _leader = cluster.lead();
    error_of(&cluster, &name).await.unwrap();
    assert!(record(&cluster).restore_error.unwrap().contains("restored from a snapshot"));
    assert_eq!(claim(&cluster)["spec"], before["spec"]);
    let volumes = cluster.list(&kinds::PERSISTENT_VOLUME);
    assert!(volumes.iter().any(|it| it["spec"]["persistentVolumeReclaimPolicy"] == "Retain"));
}

/// The outcome of any task on a repository with one backup in each of these series.
fn listing(series: &[&str]) -> Option<Outcome> {
    let backup =
        |id: &&str| typed(json!({"id": id, "series": id, "time": time::now(), "changed": true}));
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
    let (cluster, _leader, agents) = start(options()).await;
    let volume = || claim(&cluster)["spec"]["volumeName"].as_str().unwrap().to_owned();
    let original = volume();
    let undo = || Work::UndoRestore { claim: CLAIM.into() };
    let prune = |remove| Work::PruneBackups { claim: CLAIM.into(), remove };
    *agents.outcome.lock() = listing(&["bb", "aa"]);
    assert!(operate(&cluster, undo()).await.unwrap().contains("no restore"));
    assert_eq!(operate(&cluster, restore(None)).await, None);
    assert_eq!(record(&cluster).restored_changed.as_deref(), Some("bb"));
    let restored = volume();
    cluster.until("the pod runs", |c| c.ready() == 1).await;
    assert_eq!(operate(&cluster, prune(None)).await, None);
    let superseded: Vec<bool> =
        record(&cluster).leftovers.iter().map(|one| one.superseded).collect();
    assert_eq!(superseded, [false, false], "the restored backup descends from neither");
    for expected in [&original, &restored, &original] {
        assert_eq!(operate(&cluster, undo()).await, None);
        assert_eq!((&volume(), has_annotation(&cluster, HOLD)), (expected, false));
    }
    for needed in ["series/bb".to_owned(), format!("pv/{original}")] {
        assert!(operate(&cluster, prune(Some(vec![needed]))).await.unwrap().contains("is needed"));
    }
    let unneeded = vec!["series/aa".to_owned(), format!("pv/{restored}")];
    assert_eq!(operate(&cluster, prune(Some(unneeded))).await, None);
    let stored = || cluster.registry.cache().get(&kinds::PERSISTENT_VOLUME, "", &restored);
    cluster.until("the PV is deleted", |_| stored().is_none_or(|it| it.is_deleting())).await;
    assert_eq!((record(&cluster).backups.len(), volume()), (1, original));
}

#[tokio::test]
async fn a_check_withdraws_backups_that_it_cannot_see() {
    let (cluster, _leader, agents) = start(options()).await;
    *agents.outcome.lock() = listing(&["aa"]);
    assert_eq!(operate(&cluster, back_up()).await, None);
    let backed_up = || cluster.registry.cache().volume_protection()[0].last_backup.is_some();
    let denied = Some(Outcome { error: Some("denied".into()), ..Outcome::default() });
    for (outcome, expected) in [(denied, false), (listing(&["aa"]), true), (listing(&[]), false)] {
        *agents.outcome.lock() = outcome;
        operate(&cluster, check()).await;
        assert_eq!(backed_up(), expected);
    }
    assert_eq!(record(&cluster).vanished.unwrap().id, "aa");
}

#[tokio::test]
async fn a_check_without_a_ready_node_leaves_the_backups_confirmed() {
    let (cluster, _leader, agents) = start(options()).await;
    *agents.outcome.lock() = listing(&["aa"]);
    assert_eq!(operate(&cluster, back_up()).await, None);
    cluster.silence(&["n1", "n2"], true);
    let is_ready =
        |one: &serde_json::Value| node::is_ready(&serde_json::from_value(one.clone()).unwrap());
    cluster.until("no node is ready", |c| !c.list(&kinds::NODE).iter().any(is_ready)).await;
    assert!(operate(&cluster, check()).await.is_some());
    assert_eq!(record(&cluster).check_error, None);
}

#[tokio::test]
async fn a_terminating_claim_is_backed_up_and_its_record_outlives_it() {
    let (cluster, _leader, agents) = start(options()).await;
    *agents.outcome.lock() = listing(&["aa"]);
    let kind = &kinds::PERSISTENT_VOLUME_CLAIM;
    cluster.registry.delete(kind, "default", CLAIM, &DeleteOptions::default()).await.unwrap();
    assert_eq!(operate(&cluster, back_up()).await, None);
    cluster.change(&kinds::STATEFUL_SET, "db", |set| set["spec"]["replicas"] = json!(0)).await;
    cluster.until("the PVC is gone", |c| c.get(kind, CLAIM).is_none()).await;
    assert_eq!(operate(&cluster, check()).await, None);
    assert_eq!(record(&cluster).backups[0].id, "aa");
}

use quorate_controllers::fake::Cluster;
use quorate_controllers::operations::volumes::testing::{
    CLAIM, annotate, claim, has_annotation, is_clean, node_of_pod, record, start,
};
use quorate_objects::own::volume_backup;
use quorate_objects::volume_access::{HOLD, staging_claim};
use quorate_objects::volume_backup::{RESTORE, STATUS};
use quorate_registry::DeleteOptions;
use serde_json::{Value, json};

use super::*;
use crate::volumes::options;

/// The record in the PVC's annotation.
fn copy(cluster: &Cluster) -> Record {
    Record::of(&serde_json::from_value(claim(cluster)).unwrap()).unwrap()
}

/// Makes a request, and returns what its client reads once it is gone.
async fn served(cluster: &Cluster, name: &str, text: &str) -> Record {
    annotate(cluster, name, text).await;
    cluster.settle().await;
    cluster.until("the request is served", |c| !has_annotation(c, name)).await;
    copy(cluster)
}

/// Leaves the annotation of a leader of release 0.3 with this job.
async fn leave_job(cluster: &Cluster, stage: &str) {
    let job = json!({"id": 1, "started": "2026-01-01T00:00:00Z", "stage": stage, "request": "1"});
    let record = json!({"uid": claim(cluster)["metadata"]["uid"], "volume": "old", "job": job});
    annotate(cluster, STATUS, &record.to_string()).await;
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
async fn the_migration_continues_a_job() {
    for (stage, request) in [("BackingUp", BACKUP_REQUEST), ("Restoring", RESTORE)] {
        let (cluster, leader, agents) = start(options()).await;
        leader.stop().await.unwrap();
        let before = claim(&cluster);
        annotate(&cluster, request, r#"{"id": "1"}"#).await;
        leave_job(&cluster, stage).await;
        let _leader = cluster.lead_with(options());
        cluster.until("the task is polled", |_| agents.count() == 1).await;
        agents.succeed();
        cluster.until("the request is served", |c| !has_annotation(c, request)).await;
        let is_restore = request == RESTORE;
        assert_eq!(
            (record(&cluster).volume.as_str(), record(&cluster).restored.is_some()),
            ("old", is_restore)
        );
        assert_eq!(claim(&cluster)["spec"] != before["spec"], is_restore);
        assert_eq!(agents.tasks.lock().first().unwrap().2, 1, "the agent knows it by this ID");
    }
}

/// Release 0.3 let users write the record.
#[tokio::test]
async fn a_forged_record_swaps_in_no_larger_volume() {
    let (cluster, leader, _) = start(options()).await;
    let (before, name) = (claim(&cluster), "volume-restore-00000001");
    let typed = serde_json::from_value(before.clone()).unwrap();
    let mut large = json!(staging_claim(&typed, name, "restore", Some("n1")));
    large["spec"]["resources"]["requests"]["storage"] = json!("10Gi");
    cluster.create(large).await;
    let is_bound = |c: &Cluster| {
        c.get(&kinds::PERSISTENT_VOLUME_CLAIM, name).unwrap()["status"]["phase"] == "Bound"
    };
    cluster.until("it is bound", is_bound).await;
    leader.stop().await.unwrap();
    leave_job(&cluster, "Swapping").await;
    let _leader = cluster.lead_with(options());
    let is_refused = |c: &Cluster| copy(c).restore_error.is_some() && !has_annotation(c, HOLD);
    cluster.until("it is refused", is_refused).await;
    assert_eq!(claim(&cluster)["spec"], before["spec"]);
}

#[tokio::test]
async fn each_backup_request_gets_its_own_outcome() {
    let (cluster, _leader, agents) = start(options()).await;
    agents.fail("denied");
    assert!(served(&cluster, BACKUP_REQUEST, "now").await.error.unwrap().contains("denied"));
    agents.succeed();
    assert_eq!((served(&cluster, BACKUP_REQUEST, "now").await.error, agents.count()), (None, 2));

    let known = record(&cluster);
    cluster.delete(&volume_backup::KIND, CLAIM, DeleteOptions::default()).await;
    cluster.settle().await;
    cluster.until("the VolumeBackup is back", |c| record(c) == known).await;
}

#[tokio::test]
async fn each_restore_request_gets_its_own_outcome_once() {
    let (cluster, _leader, agents) = start(options()).await;
    agents.fail("denied");
    let failed = served(&cluster, RESTORE, r#"{"id": "1"}"#).await;
    assert!(failed.restored.unwrap() == "1" && failed.restore_error.unwrap().contains("denied"));
    agents.succeed();
    for _ in 0..2 {
        let done = served(&cluster, RESTORE, r#"{"id": "2"}"#).await;
        assert_eq!((done.restored.as_deref(), done.restore_error), (Some("2"), None));
        assert_eq!((has_annotation(&cluster, HOLD), agents.count()), (false, 2));
    }
}

#[tokio::test]
async fn a_restore_displaces_a_backup_and_can_be_withdrawn() {
    let (cluster, _leader, agents) = start(options()).await;
    annotate(&cluster, BACKUP_REQUEST, "now").await;
    cluster.until("the backup runs", |_| agents.count() == 1).await;
    annotate(&cluster, RESTORE, r#"{"id": "1"}"#).await;
    cluster.until("the restore runs", |_| agents.count() == 2).await;
    let withdraw = |claim: &mut Value| {
        drop(claim["metadata"]["annotations"].as_object_mut().unwrap().remove(RESTORE))
    };
    cluster.change(&kinds::PERSISTENT_VOLUME_CLAIM, CLAIM, withdraw).await;
    cluster.until("the backup runs again", |_| agents.count() == 3).await;
    cluster.until("the staging PVC is gone", is_clean).await;
}

#[test]
fn a_request_can_be_withdrawn_until_the_claim_shows_the_swap() {
    let at = |stage| {
        let job =
            json!({"id": 1, "started": "2026-01-01T00:00:00Z", "stage": stage, "request": "1"});
        json!({"uid": "u", "job": job})
    };
    let record = serde_json::from_value(at("Swapping")).unwrap();
    for (shown, id, expected) in
        [("Restoring", 1, false), ("Restoring", 2, true), ("Swapping", 2, false)]
    {
        let annotations =
            json!({STATUS: at(shown).to_string(), RESTORE: format!(r#"{{"id": "{id}"}}"#)});
        let claim = json!({"metadata": {"uid": "u", "annotations": annotations}});
        assert_eq!(is_withdrawn(&serde_json::from_value(claim).unwrap(), &record), expected);
    }
}

#[tokio::test]
async fn a_failed_recovery_keeps_its_hold() {
    let (cluster, _leader, agents) = start(options()).await;
    let before = claim(&cluster);
    agents.fail("no space left");
    request_recovery(&cluster).await;
    cluster.until("the failure is recorded", |c| copy(c).failures == 1).await;
    assert!(copy(&cluster).restore_error.unwrap().contains("no space left"));
    assert!(has_annotation(&cluster, HOLD) && has_annotation(&cluster, RESTORE));
    assert_eq!(claim(&cluster)["spec"], before["spec"]);
}

#[tokio::test]
async fn a_recovery_waits_for_its_node_until_that_is_deleted() {
    let (cluster, _leader, agents) = start(options()).await;
    let old_node = node_of_pod(&cluster).unwrap();
    cluster.silence(&[old_node.as_str()], true);
    agents.succeed();
    request_recovery(&cluster).await;
    let waits = |c: &Cluster| copy(c).restore_error.is_some_and(|why| why.contains("not ready"));
    cluster.until("it waits for the node", waits).await;
    cluster.registry.delete(&kinds::NODE, "", &old_node, &DeleteOptions::default()).await.unwrap();
    cluster.until("the hold is gone", |c| !has_annotation(c, HOLD)).await;
    assert_eq!(copy(&cluster).restore_error, None);
    assert!(agents.tasks.lock().iter().all(|(node, ..)| *node != old_node));
}

#[tokio::test]
async fn other_namespaces_are_out_of_reach() {
    let (cluster, _leader, agents) = start(options()).await;
    annotate(&cluster, RESTORE, r#"{"id": "1", "from": "../bank/data"}"#).await;
    cluster.until("the request is refused", |c| copy(c).restore_error.is_some()).await;
    assert!(agents.tasks.lock().is_empty() && !has_annotation(&cluster, RESTORE));
}

use serde_json::json;

use super::super::testing::{Cluster, assert_warns, changed, object, owned, pod, with_spec};
use super::*;

fn workload(uid: &str, version: i64) -> Value {
    let mut object = with_spec(uid, json!({"replicas": 2, "selector": "web", "template": version}));
    object["metadata"]["generation"] = version.into();
    object["status"] = json!({"observedGeneration": version, "readyReplicas": 2});
    object
}

#[tokio::test]
async fn only_the_spec_rolls_back_also_if_the_workload_was_recreated() {
    let revisions = "controllerrevisions.apps";
    let kinds = [(DEPLOYMENTS, REPLICA_SETS), (STATEFUL_SETS, revisions), (DAEMON_SETS, revisions)];
    for ((resource, history), uid) in kinds.into_iter().flat_map(|one| [(one, "w"), (one, "w2")]) {
        let cluster = Cluster::new().await;
        let path = format!("{resource}/a/web");
        let (old, new) = (format!("{history}/a/web-1"), format!("{history}/a/web-2"));
        let controller = |set, owner| if resource == DEPLOYMENTS { set } else { owner };
        cluster.put(&path, workload("w", 1)).await;
        cluster.put(&old, owned(workload("h1", 1), "w")).await;
        cluster.put("pods/a/web-0", owned(pod("p1", true), controller("h1", "w"))).await;
        let file = cluster.save();
        let running = owned(pod("p2", true), controller("h2", uid));
        cluster.delete(&old).await;
        cluster.put(&path, workload(uid, 2)).await;
        cluster.put(&new, owned(workload("h2", 2), uid)).await;
        cluster.put("pods/a/web-0", running.clone()).await;

        let response = cluster.restore(&file).await.unwrap();
        assert_eq!(changed(&response), [resource]);
        assert!(response.warnings.is_empty(), "{:?}", response.warnings);
        let restored = cluster.get(&path).await;
        assert_eq!(restored["spec"]["template"], 1);
        assert_eq!(restored["metadata"], json!({"uid": uid, "generation": 3}));
        assert_eq!(restored["status"]["observedGeneration"], 2, "`rollout status` must wait");
        assert_eq!(cluster.get("pods/a/web-0").await, running);
        assert!(cluster.restore(&file).await.unwrap().resources.is_empty());
    }
}

#[tokio::test]
async fn a_replica_set_keeps_its_pods_unless_it_was_recreated_with_another_selector() {
    for selector in ["web", "other"] {
        let cluster = Cluster::new().await;
        cluster.put("replicasets.apps/a/web", workload("w", 1)).await;
        let file = cluster.save();
        let mut recreated = workload("w2", 2);
        recreated["spec"]["selector"] = selector.into();
        cluster.put("replicasets.apps/a/web", recreated).await;
        cluster.put("pods/a/new", owned(pod("p", true), "w2")).await;
        let response = cluster.restore(&file).await.unwrap();
        let replaced = selector == "other";
        assert_eq!(is_deleting(&cluster.get("pods/a/new").await), replaced);
        assert_warns(&response, if replaced { "at once" } else { "newer template" }, "a/web");
    }
}

#[tokio::test]
async fn a_deleted_workload_comes_back_without_ready_pods() {
    let cluster = Cluster::new().await;
    cluster.put("deployments.apps/a/web", workload("w", 1)).await;
    let file = cluster.save();
    cluster.delete("deployments.apps/a/web").await;
    cluster.restore(&file).await.unwrap();
    let status = cluster.get("deployments.apps/a/web").await["status"].take();
    assert_eq!(status, json!({"observedGeneration": 0, "readyReplicas": 0}));
}

#[tokio::test]
async fn a_cron_job_repeats_no_run_and_its_running_job_goes_on() {
    for uid in [Some("c"), Some("recreated"), None] {
        let cluster = Cluster::new().await;
        let cron_job = |uid: &str, version: i64| {
            let mut object = with_spec(uid, json!({"schedule": version}));
            object["status"] = json!({"lastScheduleTime": version});
            object
        };
        cluster.put("cronjobs.batch/a/c", cron_job("c", 1)).await;
        cluster.put("jobs.batch/a/c-1", owned(object("j1"), "c")).await;
        let file = cluster.save();
        cluster.delete_all(["jobs.batch/a/c-1", "cronjobs.batch/a/c"]).await;
        if let Some(uid) = uid {
            cluster.put("cronjobs.batch/a/c", cron_job(uid, 2)).await;
            cluster.put("jobs.batch/a/c-2", owned(object("j2"), uid)).await;
            cluster.put("pods/a/c-2-x", owned(pod("p", true), "j2")).await;
        }
        assert_eq!(changed(&cluster.restore(&file).await.unwrap()), [CRON_JOBS]);
        let restored = cluster.get("cronjobs.batch/a/c").await;
        assert_eq!(restored["spec"]["schedule"], 1);
        assert_eq!(restored["status"]["lastScheduleTime"], if uid.is_some() { 2 } else { 1 });
    }
}

#[tokio::test]
async fn a_job_keeps_its_progress() {
    let cluster = Cluster::new().await;
    let mut counted = pod("p", true);
    counted["metadata"]["ownerReferences"] =
        json!([{"uid": "j", "kind": "Job", "controller": true}]);
    let mut tracked = counted.clone();
    tracked["metadata"]["finalizers"] = json!(["batch.kubernetes.io/job-tracking"]);
    let mut job = with_spec("j", json!({"completions": 2}));
    cluster.put("jobs.batch/a/j", job.clone()).await;
    cluster.put("pods/a/j-x", tracked).await;
    let file = cluster.save();
    job["status"] = json!({"succeeded": 1});
    cluster.put("jobs.batch/a/j", job).await;
    cluster.put("pods/a/j-x", counted).await;
    assert!(cluster.restore(&file).await.unwrap().resources.is_empty());
}

#[tokio::test]
async fn an_autoscaled_workload_keeps_its_size() {
    let cluster = Cluster::new().await;
    let target = json!({"scaleTargetRef": {"kind": "Deployment", "name": "web"}});
    cluster.put(&format!("{AUTOSCALERS}/a/web"), with_spec("h", target)).await;
    cluster.put("deployments.apps/a/web", workload("w", 1)).await;
    let file = cluster.save();
    let mut scaled = workload("w", 2);
    scaled["spec"]["replicas"] = 9.into();
    cluster.put("deployments.apps/a/web", scaled).await;
    cluster.restore(&file).await.unwrap();
    let spec = cluster.get("deployments.apps/a/web").await["spec"].take();
    assert_eq!((&spec["replicas"], &spec["template"]), (&json!(9), &json!(1)));
}

#[tokio::test]
async fn what_a_recreated_workload_owned_now_belongs_to_its_successor() {
    let cluster = Cluster::new().await;
    cluster.put("deployments.apps/a/web", workload("w", 1)).await;
    cluster.put("configmaps/a/owned", owned(object("c"), "w")).await;
    let file = cluster.save();
    cluster.delete("configmaps/a/owned").await;
    cluster.put("deployments.apps/a/web", workload("w2", 1)).await;
    cluster.restore(&file).await.unwrap();
    assert_eq!(cluster.get("configmaps/a/owned").await, owned(object("c"), "w2"));
}

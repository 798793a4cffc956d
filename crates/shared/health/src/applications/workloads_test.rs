use serde_json::{Value, json};

use super::applications_test::{ago, brief, cluster, listed, meta};
use crate::model::Observations;

const STARTING: &str = "WorkloadStarting web";

/// A pod of the Deployment `web` that has been unready for `age` seconds.
fn pod(node: &str, age: i64, state: Value) -> Value {
    let mut metadata = meta(&format!("web-{node}"), age);
    metadata["labels"] = json!({"pod-template-hash": "h"});
    metadata["ownerReferences"] =
        json!([{"kind": "ReplicaSet", "name": "web-h", "controller": true}]);
    let ready = json!({"type": "Ready", "status": "False", "lastTransitionTime": ago(age)});
    let status = json!({"conditions": [ready], "containerStatuses": [{"state": state}]});
    json!({"metadata": metadata, "spec": {"nodeName": node}, "status": status})
}

fn waiting(reason: &str) -> Value {
    json!({"waiting": {"reason": reason}})
}

fn running(seconds: i64) -> Value {
    json!({"running": {"startedAt": ago(seconds)}})
}

fn unschedulable() -> Value {
    let mut pod = pod("none", 60, json!({}));
    pod["spec"] = json!({});
    pod["status"] = json!({"conditions": [{"type": "PodScheduled", "status": "False"}]});
    pod
}

fn terminating(node: &str, overdue: i64) -> Value {
    let mut pod = pod(node, 900, running(999));
    pod["metadata"]["deletionTimestamp"] = json!(ago(overdue));
    pod
}

/// Restarted four times, the last time after a run of `ran` seconds.
fn restarted(node: &str, ran: i64, state: Value) -> Value {
    let mut pod = pod(node, 60, state);
    let status = &mut pod["status"]["containerStatuses"][0];
    status["restartCount"] = json!(4);
    status["lastState"]["terminated"] =
        json!({"exitCode": 1, "startedAt": ago(300 + ran), "finishedAt": ago(300)});
    pod
}

fn with_status(status: Value, pods: impl IntoIterator<Item = Value>) -> String {
    let web = json!({"metadata": meta("web", 9999), "spec": {"replicas": 2}, "status": status});
    brief(&Observations { deployments: listed([web]), pods: listed(pods), ..cluster() })
}

fn judged(ready: i32, pods: impl IntoIterator<Item = Value>) -> String {
    with_status(json!({"readyReplicas": ready}), pods)
}

#[test]
fn a_healthcheck_gets_two_minutes_unless_a_probe_allows_more() {
    assert_eq!(judged(0, [pod("up", 300, running(119))]), STARTING);
    let mut slow = pod("up", 300, running(120));
    assert_eq!(judged(0, [slow.clone()]), "WorkloadDown web");
    for (attempts, wanted) in [(30, STARTING), (i32::MAX, "WorkloadDown web")] {
        let probe = json!({"periodSeconds": 10, "failureThreshold": attempts});
        slow["spec"]["containers"] = json!([{"name": "web", "startupProbe": probe}]);
        assert_eq!(judged(0, [slow.clone()]), wanted);
    }
}

#[test]
fn an_ordinary_deploy_rollout_or_scale_is_no_problem() {
    assert_eq!(judged(0, []), STARTING);
    assert_eq!(judged(0, [pod("up", 300, waiting("ContainerCreating"))]), STARTING);
    assert_eq!(judged(1, [pod("up", 300, running(100))]), "");
    assert_eq!(judged(0, [pod("up", 5, waiting("ErrImagePull"))]), STARTING);
    assert_eq!(judged(0, [terminating("up", -20), unschedulable()]), STARTING);
    assert_eq!(judged(1, [pod("up", 9, running(8)), unschedulable()]), "");
}

#[test]
fn a_failure_that_lasts_is_reported_for_the_workload() {
    for failing in [
        pod("up", 20, waiting("ImagePullBackOff")),
        pod("up", -99_999, waiting("ImagePullBackOff")),
        pod("up", 700, waiting("ContainerCreating")),
        pod("up", 20, running(500)),
        unschedulable(),
    ] {
        assert_eq!(judged(0, [failing.clone()]), "WorkloadDown web", "{failing}");
        assert_eq!(judged(2, [failing]), "WorkloadDegraded web");
    }
    assert_eq!(judged(0, [pod("up", 20, waiting("RestoreHookError"))]), "RestoreHookFailing web");
    assert_eq!(judged(2, [terminating("up", 200)]), "PodStuckTerminating web");
}

#[test]
fn the_image_probe_of_an_interrupted_deploy_is_no_workload() {
    let mut probe = pod("up", 700, waiting("ProbeAnswered"));
    probe["metadata"]["ownerReferences"] = json!([]);
    assert!(judged(2, [probe.clone()]).contains("WorkloadDown"));
    probe["metadata"]["labels"] = json!({"compose.quorate.dev/image-probe": "shop"});
    assert_eq!(judged(2, [probe]), "");
}

#[test]
fn a_crash_loop_is_one_finding_in_each_of_its_phases() {
    let ready = |ran: i64, runs: i64| {
        let mut pod = restarted("up", ran, running(runs));
        pod["status"]["conditions"][0]["status"] = json!("True");
        judged(2, [pod])
    };
    let backing_off = judged(0, [restarted("up", 1, waiting("CrashLoopBackOff"))]);
    assert_eq!([backing_off, ready(1, 2), ready(100, 150)], ["ContainerCrashing web"; 3]);
    assert_eq!([ready(1, 30), ready(100, 200)], ["", ""], "it has recovered");
    assert_eq!(ready(9000, 1), "", "a reboot is no crash loop");
}

#[test]
fn restarts_with_the_machine_are_no_crash_loop() {
    for (reason, code, is_init, crashes) in [
        ("Interrupted", 143, false, false),
        ("Error", 143, false, true),
        ("Completed", 0, true, false),
        ("Error", 1, true, true),
    ] {
        let mut pod = restarted("up", 100, running(5));
        let status = &mut pod["status"]["containerStatuses"][0];
        status["name"] = json!("a");
        status["lastState"]["terminated"]["reason"] = json!(reason);
        status["lastState"]["terminated"]["exitCode"] = json!(code);
        if is_init {
            pod["spec"]["initContainers"] = json!([{"name": "a"}]);
        }
        assert_eq!(judged(2, [pod]) == "ContainerCrashing web", crashes, "{reason} {code}");
    }
}

#[test]
fn a_dead_node_explains_its_pods_and_their_blocked_replacements() {
    let lost = || restarted("down", 1, waiting("CrashLoopBackOff"));
    assert_eq!(judged(1, [lost()]), "WorkloadDegraded web down");
    assert_eq!(judged(0, [terminating("down", 500), unschedulable()]), "WorkloadDown web down");
    assert_eq!(judged(2, [terminating("down", 500)]), "", "it was replaced");
    assert_eq!(judged(0, [lost(), pod("up", 20, waiting("ErrImagePull"))]), "WorkloadDown web");
}

#[test]
fn the_controller_reports_what_no_pod_shows() {
    for (kind, status, reason, age, wanted) in [
        ("ReplicaFailure", "True", "FailedCreate", 60, "WorkloadDown web"),
        ("ReplicaFailure", "True", "WaitingForPredecessor", 60, STARTING),
        ("Progressing", "False", "ProgressDeadlineExceeded", 1, "WorkloadDown web"),
        ("quorate.dev/RolledBack", "True", "", 60, "RolloutRolledBack web"),
        ("quorate.dev/RolledBack", "True", "", 4000, ""),
    ] {
        let one = json!({"type": kind, "status": status, "reason": reason, "lastTransitionTime": ago(age)});
        let ready = if kind.ends_with("RolledBack") { 2 } else { 0 };
        let status = json!({"conditions": [one], "readyReplicas": ready});
        assert_eq!(with_status(status, []), wanted, "{kind} {reason}");
    }
}

#[test]
fn a_failed_pod_counts_only_if_nothing_replaces_it() {
    let mut failed = pod("up", 60, json!({"terminated": {"exitCode": 1}}));
    failed["status"]["phase"] = json!("Failed");
    assert_eq!(judged(2, [failed.clone()]), "");
    failed["metadata"]["ownerReferences"] = json!([]);
    assert_eq!(judged(2, [failed]), "PodFailed web-up");
}

#[test]
fn a_ready_pod_can_have_impaired_fencing() {
    let mut fenced = pod("up", 60, running(60));
    fenced["status"]["conditions"] = json!([
        {"type": "Ready", "status": "True"},
        {"type": "quorate.dev/Fencing", "status": "True", "reason": "Degraded"},
    ]);
    assert_eq!(judged(2, [fenced]), "FencingImpaired web");
}

#[test]
fn a_terminated_container_crashes_only_if_it_restarts() {
    for (policy, code, age, crashes) in [
        ("Always", 0, 1, true),
        ("OnFailure", 1, 1, true),
        ("OnFailure", 0, 1, false),
        ("Never", 1, 60, false),
    ] {
        let exit = json!({"exitCode": code, "startedAt": ago(age + 1), "finishedAt": ago(age)});
        let mut pod = restarted("up", 1, json!({"terminated": exit}));
        pod["spec"]["restartPolicy"] = json!(policy);
        assert_eq!(judged(0, [pod]) == "ContainerCrashing web", crashes, "{policy} {code}");
    }
}

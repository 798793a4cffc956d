use jiff::Timestamp;
use serde_json::{Value, json};

use super::*;
use crate::fake::typed;

const CREATED: i64 = 1000;

fn at(second: i64) -> String {
    Timestamp::from_second(second).unwrap().to_string()
}

fn judge(now: i64) -> Judge {
    Judge { now, stable_since: 0, exceeded_deadline: None }
}

fn pod(phase: &str, restarts: i32, state: Value, last: Value) -> Pod {
    let container = json!({"name": "c", "image": "", "imageID": "", "ready": false,
        "restartCount": restarts, "state": state, "lastState": last});
    typed(json!({
        "metadata": {"name": "p", "creationTimestamp": at(CREATED)},
        "spec": {"nodeName": "n1", "containers": []},
        "status": {"phase": phase, "containerStatuses": [container]},
    }))
}

fn crashed(restarts: i32, when: i64) -> Pod {
    let last = json!({"terminated": {"exitCode": 7, "finishedAt": at(when)}});
    pod("Running", restarts, json!({"waiting": {"reason": "CrashLoopBackOff"}}), last)
}

fn waiting(reason: &str) -> Pod {
    pod("Pending", 0, json!({"waiting": {"reason": reason, "message": "why"}}), json!({}))
}

#[test]
fn third_restart_is_a_failure() {
    assert_eq!(judge(1010).failure(&crashed(2, 1005)), None);
    let found = judge(1010).failure(&crashed(3, 1008)).unwrap();
    assert_eq!(found, "pod p: container c exited with code 7 after 3 restarts");
}

#[test]
fn crashes_during_an_outage_do_not_count() {
    let recovered = Judge { stable_since: 2000, ..judge(2100) };
    assert_eq!(recovered.failure(&crashed(9, 2020)), None);
    assert!(recovered.failure(&crashed(10, 2090)).is_some());
}

#[test]
fn pull_errors_may_pass() {
    assert_eq!(judge(1029).failure(&waiting("ErrImagePull")), None);
    assert!(judge(1030).failure(&waiting("ErrImagePull")).unwrap().contains("cannot start"));
}

#[test]
fn slow_pull_outlasts_a_short_deadline() {
    let late = |now| Judge { exceeded_deadline: Some(20), ..judge(now) };
    assert_eq!(late(1599).failure(&waiting("ContainerCreating")), None);
    assert!(late(1600).failure(&waiting("ContainerCreating")).is_some());
    let started = pod("Running", 0, json!({"running": {"startedAt": at(1500)}}), json!({}));
    assert_eq!(late(1519).failure(&started), None);
    assert_eq!(late(1520).failure(&started).unwrap(), "pod p: not ready after 20 s");
    assert_eq!(judge(9000).failure(&started), None, "the rollout still makes progress");
    assert_eq!(Judge { stable_since: 8990, ..late(9000) }.failure(&started), None);
}

#[test]
fn refused_pods_fail_after_a_minute() {
    let set: ReplicaSet = typed(json!({
        "spec": {"selector": {}},
        "status": {"replicas": 0, "conditions": [{"type": "ReplicaFailure", "status": "True",
            "reason": "FailedCreate", "message": "quota", "lastTransitionTime": at(CREATED)}]},
    }));
    assert_eq!(judge(1059).refusal(&set), None);
    assert_eq!(judge(1060).refusal(&set).unwrap(), "its pods are refused: quota");
}

use serde_json::{Value, json};

use super::*;

/// `state` is "running", "Completed", or the reason for waiting.
fn container(name: &str, state: &str, restarts: i32) -> Value {
    let running = state == "running";
    let state = match state {
        "running" => json!({"running": {}}),
        "Completed" => json!({"terminated": {"exitCode": 0, "reason": state}}),
        reason => json!({"waiting": {"reason": reason}}),
    };
    json!({"name": name, "image": "", "imageID": "", "state": state, "restartCount": restarts,
        "started": running, "ready": running})
}

/// A pod whose init container, sidecar and two containers have 1, 10, 100 and 0 restarts.
fn pod_in(states: [&str; 4], initialized: bool) -> Pod {
    let status = if initialized { "True" } else { "False" };
    serde_json::from_value(json!({
        "spec": {
            "initContainers": [{"name": "init"}, {"name": "side", "restartPolicy": "Always"}],
            "containers": [{"name": "a"}, {"name": "b"}],
            "readinessGates": [{"conditionType": "Initialized"}, {"conditionType": "other"}],
        },
        "status": {
            "phase": if initialized { "Running" } else { "Pending" },
            "conditions": [{"type": "Initialized", "status": status}],
            "initContainerStatuses":
                [container("init", states[0], 1), container("side", states[1], 10)],
            "containerStatuses": [container("a", states[2], 100), container("b", states[3], 0)],
        },
    }))
    .unwrap()
}

fn row(pod: &Pod) -> String {
    let Summary { ready, status, restarts } = Summary::of(pod, Timestamp::UNIX_EPOCH);
    format!("{ready} {status} {restarts}")
}

#[test]
fn init_containers_and_sidecars_are_counted() {
    let (run, done, wait, crash) = ("running", "Completed", "PodInitializing", "CrashLoopBackOff");
    for (states, initialized, expected) in [
        ([run, wait, wait, wait], false, "0/3 Init:0/2 1"),
        ([crash, wait, wait, wait], false, "0/3 Init:CrashLoopBackOff 1"),
        ([done, wait, wait, wait], false, "0/3 Init:1/2 11"),
        ([done, run, run, run], true, "3/3 Running 110"),
        ([done, crash, run, run], true, "2/3 Init:CrashLoopBackOff 110"),
        ([done, run, run, crash], true, "2/3 CrashLoopBackOff 110"),
        ([done, run, done, run], true, "2/3 NotReady 110"),
        ([done, done, done, done], true, "0/3 Completed 110"),
    ] {
        assert_eq!(row(&pod_in(states, initialized)), expected);
    }
}

#[test]
fn an_ended_pod_is_not_terminating() {
    let mut pod = pod_in(["Completed"; 4], true);
    pod.metadata.deletion_timestamp = Some(time::now());
    assert_eq!(row(&pod), "0/3 Terminating 110");
    pod.status.as_mut().unwrap().phase = Some("Succeeded".into());
    assert_eq!(row(&pod), "0/3 Completed 110");
    assert_eq!(readiness_gates(&pod).as_deref(), Some("1/2"));
}

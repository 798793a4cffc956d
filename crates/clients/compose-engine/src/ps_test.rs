use super::*;
use crate::testing::of_web;

fn summary(phase: &str, container: Value) -> (&'static str, String) {
    let body = json!({
        "spec": {"containers": [{"readinessProbe": {}}]},
        "status": {"phase": phase, "containerStatuses": [container]}});
    let status =
        status(&of_web("Pod", "web-1", None, body), "2026-01-01T00:00:30Z".parse().unwrap());
    (status.state, status.summary)
}

#[test]
fn pods_are_described_as_docker_describes_containers() {
    let running = json!({"running": {"startedAt": "2026-01-01T00:00:00Z"}});
    let exit = json!({"terminated": {"exitCode": 3}});
    let waiting = json!({"waiting": {"reason": "ErrImagePull"}});
    let cases = [
        ("Running", json!({"state": running, "ready": true}), "running", "Up 30s (healthy)"),
        ("Running", json!({"state": running, "started": true}), "running", "Up 30s (unhealthy)"),
        ("Running", json!({"state": running}), "running", "Up 30s (starting)"),
        ("Running", json!({"lastState": exit}), "restarting", "Restarting (3)"),
        ("Failed", json!({"state": exit}), "exited", "Exited (3)"),
        ("Pending", json!({"state": waiting}), "created", "Created (ErrImagePull)"),
        ("Pending", Value::Null, "created", "Created (Pending)"),
    ];
    for (phase, container, state, text) in cases {
        assert_eq!(summary(phase, container), (state, text.to_owned()));
    }
}

#[test]
fn a_pod_on_an_unreachable_node_is_not_up() {
    let running = json!({"running": {"startedAt": "2026-01-01T00:00:00Z"}});
    let body = json!({"status": {
        "phase": "Running",
        "conditions": [{"type": "Ready", "status": "False", "reason": "NodeLost"}],
        "containerStatuses": [{"state": running, "ready": true}]}});
    assert_eq!(status(&of_web("Pod", "web-1", None, body), time::timestamp()).state, "unknown");
}

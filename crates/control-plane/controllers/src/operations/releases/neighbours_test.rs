use super::*;

fn pod(project: &str, path: &str) -> Value {
    json!({"kind": "Pod",
        "metadata": {"namespace": project, "name": "db",
            "labels": {PROJECT_LABEL: project, "compose.quorate.dev/service": "db"}},
        "spec": {"volumes": [{"name": "v", "hostPath": {"path": path}}],
            "containers": [{"volumeMounts": [{"name": "v", "mountPath": "/d"}]}]}})
}

fn deployment(project: &str, replicas: u32) -> Value {
    let pod = pod(project, "/one/d");
    json!({"kind": "Deployment", "metadata": pod["metadata"], "spec": {"replicas": replicas, "template": pod}})
}

fn service() -> Service {
    Service { workload: deployment("shop", 1), ..Service::default() }
}

fn verdict(objects: &[Value]) -> StepResult {
    let stored = json!({"metadata": {"namespace": "shop"}, "spec": {"project": "shop"}});
    check_service(&serde_json::from_value(stored).unwrap(), &service(), objects)
}

#[test]
fn a_present_or_planned_writer_stops_a_release() {
    for other in [pod("staging", "/one/d"), deployment("staging", 1)] {
        assert!(matches!(verdict(&[other, deployment("shop", 0)]), Err(StepError::Failed(_))));
    }
    assert!(verdict(&[pod("staging", "/two/d"), deployment("staging", 0)]).is_ok());
}

#[test]
fn a_terminating_writer_is_waited_for() {
    let mut pods = [pod("staging", "/one/d")];
    pods[0]["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
    assert!(matches!(verdict(&pods), Err(StepError::Retry(_))));
    pods[0]["status"]["phase"] = json!("Succeeded");
    assert!(verdict(&pods).is_ok());
}

#[test]
fn deliberate_sharing_goes_on() {
    assert!(verdict(&[pod("staging", "/one/d"), pod("shop", "/one/d")]).is_ok());
    assert!(is_sole_writer(&service()));
    assert!(!is_sole_writer(&Service { shares_data: true, ..service() }));
}

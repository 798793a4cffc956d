use super::*;

#[test]
fn hpa_round_trips_through_v1() {
    let cpu = json!({
        "type": "Resource",
        "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 60}},
    });
    let memory = json!({
        "type": "Resource",
        "resource": {"name": "memory", "target": {"type": "Utilization", "averageUtilization": 70}},
    });
    let stored = json!({
        "apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler",
        "metadata": {"name": "web", "annotations": {"a": "b"}},
        "spec": {"maxReplicas": 5, "metrics": [cpu, memory], "behavior": {"scaleUp": {}}},
        "status": {
            "currentReplicas": 2, "desiredReplicas": 3,
            "conditions": [{"type": "AbleToScale", "status": "True"}],
            "currentMetrics": [{"type": "Resource", "resource":
                {"name": "cpu", "current": {"averageUtilization": 90, "averageValue": "90m"}}}],
        },
    });
    let version = Version::find("autoscaling", "v1", "horizontalpodautoscalers").unwrap();
    let mut value = stored.clone();
    version.serve(&mut value);
    assert_eq!(value["apiVersion"], "autoscaling/v1");
    assert_eq!(value["spec"], json!({"maxReplicas": 5, "targetCPUUtilizationPercentage": 60}));
    assert_eq!(
        value["status"],
        json!({"currentReplicas": 2, "desiredReplicas": 3, "currentCPUUtilizationPercentage": 90})
    );
    version.store(&mut value);
    assert_eq!(value, stored);
}

#[test]
fn hpa_v1_status_has_its_required_fields() {
    let version = Version::find("autoscaling", "v1", "horizontalpodautoscalers").unwrap();
    for status in [Value::Null, json!({"desiredReplicas": 0})] {
        let mut value =
            json!({"metadata": {"name": "web"}, "spec": {"maxReplicas": 5}, "status": status});
        version.serve(&mut value);
        assert_eq!(value["status"], json!({"currentReplicas": 0, "desiredReplicas": 0}));
    }
}

#[test]
fn converts_kubectl_autoscale_hpa_to_v2() {
    let mut value = json!({
        "apiVersion": "autoscaling/v1", "kind": "HorizontalPodAutoscaler",
        "metadata": {"name": "web"},
        "spec": {"maxReplicas": 5, "targetCPUUtilizationPercentage": 80},
    });
    let version = Version::find("autoscaling", "v1", "horizontalpodautoscalers").unwrap();
    version.store(&mut value);
    assert_eq!(value["spec"]["metrics"][0]["resource"]["target"]["averageUtilization"], 80);
    quorate_objects::decode(value, &kinds::HORIZONTAL_POD_AUTOSCALER).unwrap();
}

#[test]
fn events_v1_fields_map_to_core_names() {
    let version = Version::find("events.k8s.io", "v1", "events").unwrap();
    let event = json!({
        "apiVersion": "events.k8s.io/v1", "kind": "Event",
        "metadata": {"name": "e", "namespace": "default"},
        "eventTime": "2026-01-01T00:00:00.000005Z", "action": "Wait", "reason": "Late",
        "reportingController": "c", "reportingInstance": "c-1", "type": "Warning", "note": "text",
        "regarding": {"kind": "Pod", "name": "p", "namespace": "default"},
        "series": {"count": 2, "lastObservedTime": "2026-01-01T00:00:01.000000Z"},
        "deprecatedCount": 3, "deprecatedSource": {"component": "c"},
        "deprecatedFirstTimestamp": "2026-01-01T00:00:00Z",
        "deprecatedLastTimestamp": "2026-01-01T00:00:01Z",
    });
    let mut value = event.clone();
    version.store(&mut value);
    // Every field is valid in the storage version.
    quorate_objects::decode(value.clone(), version.kind).unwrap();
    assert_eq!((&value["message"], &value["count"]), (&json!("text"), &json!(3)));
    version.serve(&mut value);
    assert_eq!(value, event);
    assert_eq!(
        version.field_selector("regarding.name=note, reportingController!=x,type=Warning"),
        "involvedObject.name=note,reportingComponent!=x,type=Warning"
    );
}

use k8s_openapi::api::core::v1::ContainerStatus;
use serde_json::json;

use super::*;

fn without_memory() -> HostInfo {
    HostInfo { missing_controllers: vec!["memory"], ..HostInfo::default() }
}

#[test]
fn warns_only_about_unenforced_limits() {
    let limited = Resources { memory_limit: Some(1), ..Resources::default() };
    assert!(warning(&without_memory(), &limited).unwrap().contains("memory"));
    assert_eq!(warning(&without_memory(), &Resources::default()), None);
    assert_eq!(warning(&HostInfo::default(), &limited), None);
}

#[test]
fn unenforced_limit_is_hidden_and_restored() {
    let spec: ResourceRequirements =
        serde_json::from_value(json!({"limits": {"cpu": "1", "memory": "32Mi"}})).unwrap();
    let container = ContainerStatus { resources: Some(spec.clone()), ..Default::default() };
    let mut status = PodStatus {
        container_statuses: Some(vec![container]),
        resources: Some(spec.clone()),
        ..Default::default()
    };
    hide(&without_memory(), &mut status);
    assert_eq!(status.container_statuses.unwrap()[0].resources, status.resources);
    let shown = status.resources.unwrap();
    assert_eq!(serde_json::to_value(&shown).unwrap(), json!({"limits": {"cpu": "1"}}));
    assert_eq!(restore(&without_memory(), shown, Some(&spec)), spec);
}

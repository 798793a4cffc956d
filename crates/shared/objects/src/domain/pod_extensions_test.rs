use serde_json::{Value, json};

use super::*;
use crate::kinds;

const KEY: &str = "devices.quorate.dev/c";
const GPU: &str = r#"{"requests": [{"count": -1, "capabilities": ["gpu"]}]}"#;

fn manifest(annotations: Value) -> Value {
    let mut pod = json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": "p", "namespace": "default", "uid": "u", "annotations": annotations},
        "spec": {"nodeName": "n1", "containers": [{"name": "c", "image": "i"}], "volumes": [
            {"name": "dev", "hostPath": {"path": "/dev"}},
            {"name": "key", "secret": {"secretName": "key"}},
        ]},
    });
    kinds::POD.default(&mut pod).unwrap();
    pod
}

fn pod(annotations: Value) -> Pod {
    serde_json::from_value(manifest(annotations)).unwrap()
}

#[test]
fn devices_need_a_host_path_volume() {
    let mut pod = pod(json!({KEY: GPU}));
    assert_eq!(devices(&pod, "c").unwrap().requests[0].count, -1);
    assert_eq!(devices(&pod, "other").unwrap(), Devices::default());
    pod.spec.as_mut().unwrap().volumes = None;
    assert!(devices(&pod, "c").unwrap_err().contains("hostPath volume of /dev"));
}

#[test]
fn invalid_values_are_refused() {
    let path = |source: &str, permissions: &str| {
        json!({"paths": [{"source": source, "target": "/x", "permissions": permissions}]})
            .to_string()
    };
    for (key, value, expected) in [
        (KEY, path("/dev/../etc", "r"), "below /dev"),
        (KEY, path("/devices", "r"), "below /dev"),
        (KEY, path("/dev/fuse", "x"), "r, w and m"),
        (KEY, r#"{"requests": [{}]}"#.to_owned(), "either ids or a count"),
        (KEY, r#"{"path": []}"#.to_owned(), "unknown field"),
        ("devices.quorate.dev/d", GPU.to_owned(), "container not found"),
        (HOSTNAME, "$(host)".to_owned(), "$(node)"),
        (HOSTNAME, "a\nb".to_owned(), "letters"),
        (VOLUME_OWNERS, "key=-1:0".to_owned(), "VOLUME=UID:GID"),
        (VOLUME_OWNERS, "dev=1:1".to_owned(), "must name only"),
    ] {
        let error = kinds::POD.validate(&manifest(json!({key: value}))).unwrap_err().to_string();
        assert!(error.contains(expected), "{key}: {error}");
    }
}

#[test]
fn annotations_are_immutable() {
    let (with, without) = (manifest(json!({KEY: GPU})), manifest(json!({})));
    kinds::POD.validate_update(&with, &with).unwrap();
    for (new, old) in [(&with, &without), (&without, &with)] {
        let error = kinds::POD.validate_update(new, old).unwrap_err().to_string();
        assert!(error.contains("may not be added, changed or removed"), "{error}");
    }
}

#[test]
fn hostname_and_owner_are_read() {
    let template = "$(node)-$(slot).$(pod).$(uid)";
    let pod = pod(json!({HOSTNAME: template, SLOT: "3", VOLUME_OWNERS: "key=70:71"}));
    assert_eq!(hostname(&pod).unwrap(), "n1-3.p.u");
    assert_eq!(volume_owner(&pod, "key"), Some(Owner { user: 70, group: 71 }));
    assert_eq!(volume_owner(&pod, "dev"), None);
}

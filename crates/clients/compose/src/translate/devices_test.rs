use super::*;
use crate::translate::testing::*;

fn annotation(keys: &str) -> Value {
    let app = web(keys);
    assert_eq!(app.pod("web")["volumes"][0]["hostPath"]["path"], "/dev");
    assert!(app.container("web")["volumeMounts"].is_null());
    app.assert_warns("a node that lacks the device");
    let annotations = &app.template("web")["metadata"]["annotations"];
    serde_json::from_str(annotations["devices.quorate.dev/web"].as_str().unwrap()).unwrap()
}

#[test]
fn devices_have_short_and_long_forms() {
    let found = annotation(
        "devices: [/dev/dri, '/dev/a:r', '/dev/b:/b:rw', {source: /dev/c, target: /c}, 'v.com/gpu=0:1']",
    );
    let expected = json!({
        "paths": [
            {"source": "/dev/dri", "target": "/dev/dri", "permissions": "rwm"},
            {"source": "/dev/a", "target": "/dev/a", "permissions": "r"},
            {"source": "/dev/b", "target": "/b", "permissions": "rw"},
            {"source": "/dev/c", "target": "/c", "permissions": "rwm"},
        ],
        "requests": [{"driver": "cdi", "ids": ["v.com/gpu=0:1"]}],
    });
    assert_eq!(found, expected);
}

#[test]
fn gpus_and_reservations_become_requests() {
    assert_eq!(
        annotation("gpus: all")["requests"],
        json!([{"count": -1, "capabilities": ["gpu"]}])
    );
    let found = annotation(
        "gpus: [{count: 2}], deploy: {resources: {reservations: {devices: \
         [{driver: nvidia, device_ids: ['0'], capabilities: [compute]}]}}}",
    );
    let expected = json!([
        {"count": 2, "capabilities": ["gpu"]},
        {"driver": "nvidia", "ids": ["0"], "capabilities": ["compute"]},
    ]);
    assert_eq!(found["requests"], expected);
}

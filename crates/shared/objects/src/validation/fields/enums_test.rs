//! No enumerated field accepts an unknown value in silence. The schemas of k8s-openapi do not mark
//! such fields, so they are listed here.

use serde_json::{Value, json};

use super::warnings;
use crate::kinds;
use crate::kinds_test::wrong;

const UNKNOWN: &str = "Bogus";

fn assert_reported(object: &Value) {
    let kind = if object["kind"] == "Pod" { &kinds::POD } else { &kinds::SERVICE };
    let refused = wrong(object.clone()).iter().any(|error| error.contains(UNKNOWN));
    assert!(refused || !warnings(kind, object).is_empty(), "accepted: {object}");
}

fn object(kind: &str, mut spec: Value, fields: &Value) -> Value {
    for (name, value) in fields.as_object().into_iter().flatten() {
        spec[name] = value.clone();
    }
    let metadata = json!({"name": "a", "namespace": "default"});
    json!({"apiVersion": "v1", "kind": kind, "metadata": metadata, "spec": spec})
}

#[test]
fn unknown_values_in_pod_specs() {
    let spread = |field: &str| {
        let mut one =
            json!({"maxSkew": 1, "topologyKey": "a", "whenUnsatisfiable": "DoNotSchedule"});
        one[field] = UNKNOWN.into();
        json!({"topologySpreadConstraints": [one]})
    };
    for fields in [
        json!({"dnsPolicy": UNKNOWN}),
        json!({"restartPolicy": UNKNOWN}),
        json!({"preemptionPolicy": UNKNOWN}),
        json!({"os": {"name": UNKNOWN}}),
        json!({"tolerations": [{"key": "a", "operator": UNKNOWN}]}),
        json!({"tolerations": [{"key": "a", "effect": UNKNOWN}]}),
        json!({"securityContext": {"fsGroupChangePolicy": UNKNOWN}}),
        json!({"securityContext": {"supplementalGroupsPolicy": UNKNOWN}}),
        json!({"securityContext": {"seLinuxChangePolicy": UNKNOWN}}),
        json!({"securityContext": {"seccompProfile": {"type": UNKNOWN}}}),
        json!({"securityContext": {"appArmorProfile": {"type": UNKNOWN}}}),
        json!({"volumes": [{"name": "v", "emptyDir": {"medium": UNKNOWN}}]}),
        json!({"volumes": [{"name": "v", "hostPath": {"path": "/a", "type": UNKNOWN}}]}),
        spread("whenUnsatisfiable"),
        spread("nodeAffinityPolicy"),
        spread("nodeTaintsPolicy"),
    ] {
        let spec = json!({"containers": [{"name": "c", "image": "a:1"}]});
        assert_reported(&object("Pod", spec, &fields));
    }
}

#[test]
fn unknown_values_in_containers() {
    let mount =
        |field: &str| json!({"volumeMounts": [{"name": "v", "mountPath": "/v", field: UNKNOWN}]});
    let rule = |action: &str, operator: &str| {
        let rule = json!({"action": action, "exitCodes": {"operator": operator, "values": [1]}});
        json!({"restartPolicy": "Never", "restartPolicyRules": [rule]})
    };
    for mut container in [
        json!({"imagePullPolicy": UNKNOWN}),
        json!({"restartPolicy": UNKNOWN}),
        json!({"terminationMessagePolicy": UNKNOWN}),
        json!({"ports": [{"containerPort": 1, "protocol": UNKNOWN}]}),
        json!({"resizePolicy": [{"resourceName": "cpu", "restartPolicy": UNKNOWN}]}),
        json!({"resizePolicy": [{"resourceName": UNKNOWN, "restartPolicy": "NotRequired"}]}),
        json!({"securityContext": {"procMount": UNKNOWN}}),
        json!({"livenessProbe": {"grpc": {"port": 1, "mode": UNKNOWN}}}),
        json!({"livenessProbe": {"httpGet": {"port": 1, "protocol": UNKNOWN}}}),
        json!({"livenessProbe": {"httpGet": {"port": 1, "scheme": UNKNOWN}}}),
        mount("mountPropagation"),
        mount("recursiveReadOnly"),
        rule(UNKNOWN, "In"),
        rule("Restart", UNKNOWN),
    ] {
        (container["name"], container["image"]) = ("c".into(), "a:1".into());
        let spec = json!({"volumes": [{"name": "v", "emptyDir": {}}]});
        assert_reported(&object("Pod", spec, &json!({"containers": [container]})));
    }
}

#[test]
fn unknown_values_in_services() {
    for fields in [
        json!({"type": UNKNOWN}),
        json!({"sessionAffinity": UNKNOWN}),
        json!({"internalTrafficPolicy": UNKNOWN}),
        json!({"type": "NodePort", "externalTrafficPolicy": UNKNOWN}),
        json!({"ipFamilyPolicy": UNKNOWN}),
        json!({"ipFamilies": [UNKNOWN]}),
        json!({"trafficDistribution": UNKNOWN}),
        json!({"ports": [{"port": 1, "protocol": UNKNOWN}]}),
    ] {
        assert_reported(&object("Service", json!({"ports": [{"port": 80}]}), &fields));
    }
}

use serde_json::{Value, json};

use crate::kinds_test::{ready, with, wrong, wrong_update};
use crate::{kinds, semantic};

const NONE: [&str; 0] = [];

/// A pod spec with one container; the members of `container` and `pod` are added.
fn spec(container: &Value, pod: &Value) -> Value {
    let mut spec = json!({
        "containers": [{"name": "c", "image": "web:1"}], "volumes": [{"name": "v", "emptyDir": {}}],
    });
    for (field, value) in container.as_object().unwrap() {
        spec["containers"][0][field] = value.clone();
    }
    for (field, value) in pod.as_object().unwrap() {
        spec[field] = value.clone();
    }
    spec
}

fn deployment(spec: Value) -> Value {
    with(crate::kinds_test::deployment(), "/spec/template/spec", spec)
}

fn pod(spec: Value) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web", "namespace": "default"},
        "spec": spec,
    })
}

/// The template has one error, at `path`, and may keep it once it is stored.
fn assert_ratcheted(spec: Value, path: &str) {
    let stored = deployment(spec);
    let errors = wrong(stored.clone());
    let start = format!("spec.template.spec.{path}: ");
    assert!(errors.len() == 1 && errors[0].starts_with(&start), "{path}: {errors:?}");
    let valid = deployment(self::spec(&json!({}), &json!({})));
    assert_eq!(wrong_update(stored.clone(), valid), errors);
    let newer = with(stored.clone(), "/spec/template/spec/containers/0/image", json!("web:2"));
    assert_eq!(wrong_update(newer, stored), NONE);
}

#[test]
fn mistakes_in_containers_are_refused_unless_already_stored() {
    let env = |source: Value| json!({"env": [{"name": "A", "valueFrom": source}]});
    for (container, path) in [
        (
            env(json!({"fieldRef": {"fieldPath": "spec.nodename"}})),
            "env[0].valueFrom.fieldRef.fieldPath",
        ),
        (env(json!({"secretKeyRef": {"name": "s"}})), "env[0].valueFrom.secretKeyRef.key"),
        (json!({"envFrom": [{}]}), "envFrom"),
        (
            json!({"volumeMounts": [{"name": "v", "mountPath": "/v", "subPath": "../x"}]}),
            "volumeMounts.subPath",
        ),
        (json!({"resources": {"limits": {"mem": "1Gi"}}}), "resources.limits[mem]"),
        (json!({"resources": {"requests": {"example.com/gpu": "1"}}}), "resources.limits"),
        (
            json!({"readinessProbe": {"httpGet": {"port": 80, "scheme": "https"}}}),
            "readinessProbe.httpGet.scheme",
        ),
        (json!({"lifecycle": {"preStop": {}}}), "lifecycle.preStop"),
        (json!({"resources": {"claims": [{"name": "gpu"}]}}), "resources.claims[0]"),
        (json!({"volumeDevices": [{"name": "x", "devicePath": "/x"}]}), "volumeDevices[0].name"),
        (
            json!({"securityContext": {"seccompProfile": {"type": "x"}}}),
            "securityContext.seccompProfile.type",
        ),
    ] {
        assert_ratcheted(spec(&container, &json!({})), &format!("containers[0].{path}"));
    }
}

#[test]
fn mistakes_in_pod_fields_are_refused_unless_already_stored() {
    let required = "requiredDuringSchedulingIgnoredDuringExecution";
    let claim = json!({"resources": {"requests": {"storage": "1Gi"}}});
    let topology_key = format!("affinity.podAntiAffinity.{required}[0].topologyKey");
    for (fields, path) in [
        (
            json!({"volumes": [{"name": "v", "configMap": {"name": "c", "defaultMode": 644}}]}),
            "volumes[0].configMap.defaultMode",
        ),
        (
            json!({"volumes": [{"name": "v", "emptyDir": {}, "configMap": {"name": "c"}}]}),
            "volumes[0].configMap",
        ),
        (
            json!({"affinity": {"podAntiAffinity": {required: [{"labelSelector": {}}]}}}),
            topology_key.as_str(),
        ),
        (json!({"tolerations": [{"key": "a", "tolerationSeconds": 1}]}), "tolerations[0].effect"),
        (json!({"dnsPolicy": "None"}), "dnsConfig"),
        (json!({"resourceClaims": [{"name": "gpu"}]}), "resourceClaims[0]"),
        (json!({"os": {"name": "windows"}, "hostPID": true}), "hostPID"),
        (json!({"securityContext": {"windowsOptions": {"hostProcess": true}}}), "hostNetwork"),
        (json!({"volumes": [{"name": "v", "rbd": {"image": "a"}}]}), "volumes[0].rbd.monitors"),
        (
            json!({"volumes": [{"name": "v", "ephemeral": {"volumeClaimTemplate": {"spec": claim}}}]}),
            "volumes[0].ephemeral.volumeClaimTemplate.spec.accessModes",
        ),
        (json!({"activeDeadlineSeconds": 5}), "activeDeadlineSeconds"),
    ] {
        assert_ratcheted(spec(&json!({}), &fields), path);
    }
}

#[test]
fn only_derived_objects_are_exempt_and_only_from_ratcheted_rules() {
    let mount = json!({"volumeMounts": [{"name": "v", "mountPath": "/v", "subPath": "../x"}]});
    let owner = json!({
        "apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": "u", "controller": true,
    });
    let owned = with(pod(spec(&mount, &json!({}))), "/metadata/ownerReferences", json!([owner]));
    assert_eq!(wrong(owned.clone()).len(), 1);
    assert_eq!(kinds::POD.validate_derived(&ready(owned.clone())), Ok(()));
    let inherited = kinds::POD.validate(&ready(owned.clone())).unwrap_err().errors;
    assert_eq!(kinds::POD.validate_except(&ready(owned.clone()), &inherited), Ok(()));
    let mutated = with(owned.clone(), "/spec/containers/0/volumeMounts/0/subPath", json!("../y"));
    assert!(kinds::POD.validate_except(&ready(mutated), &inherited).is_err());
    let dangling = with(owned, "/spec/volumes", json!([]));
    assert!(kinds::POD.validate_derived(&ready(dangling)).is_err());
}

#[test]
fn canonical_quantities_do_not_change_a_stored_pod() {
    let divisor = json!({"resourceFieldRef": {"resource": "limits.cpu", "divisor": "1m"}});
    let container = json!({
        "resources": {"limits": {"cpu": "0.5", "example.com/gpu": "0.5"}},
        "env": [{"name": "A", "valueFrom": divisor}],
    });
    let volumes = json!({"volumes": [{"name": "v", "emptyDir": {"sizeLimit": "1024Mi"}}]});
    let canonical = ready(pod(spec(&container, &volumes)));
    let mut stored = canonical.clone();
    for (pointer, now, before) in [
        ("/spec/containers/0/resources/limits/cpu", "500m", "0.5"),
        ("/spec/containers/0/resources/limits/example.com~1gpu", "500m", "0.5"),
        ("/spec/containers/0/env/0/valueFrom/resourceFieldRef/divisor", "1m", "0.001"),
        ("/spec/volumes/0/emptyDir/sizeLimit", "1Gi", "1024Mi"),
    ] {
        assert_eq!(canonical.pointer(pointer), Some(&json!(now)));
        *stored.pointer_mut(pointer).unwrap() = json!(before);
    }
    assert_eq!(ready(stored.clone()), canonical);
    assert!(semantic::same(&stored, &canonical));
    assert_eq!(kinds::POD.validate_update(&canonical, &stored), Ok(()));
}

#[test]
fn pod_level_resources_must_cover_the_containers() {
    let container = json!({"resources": {"requests": {"cpu": "2"}, "limits": {"cpu": "3"}}});
    for (field, cpu) in [("requests", "1"), ("limits", "2")] {
        let fields = json!({"resources": {field: {"cpu": cpu}}});
        assert_ratcheted(spec(&container, &fields), &format!("resources.{field}[cpu]"));
    }
}

#[test]
fn containers_may_have_a_restart_policy_and_rules() {
    let rule = json!({"action": "Restart", "exitCodes": {"operator": "In", "values": [42]}});
    let container = |rules: Value| json!({"restartPolicy": "Never", "restartPolicyRules": rules});
    let init =
        json!({"initContainers": [{"name": "i", "image": "a", "restartPolicy": "OnFailure"}]});
    assert_eq!(wrong(pod(spec(&container(json!([rule])), &init))), NONE);
    let changed = |pointer, value| container(json!([with(rule.clone(), pointer, value)]));
    for (container, path) in [
        (json!({"restartPolicy": "Sometimes"}), "restartPolicy"),
        (json!({"restartPolicyRules": [rule]}), "restartPolicy"),
        (container(json!(vec![rule.clone(); 21])), "restartPolicyRules"),
        (container(json!([{"action": "Restart"}])), "restartPolicyRules[0].exitCodes"),
        (changed("/action", json!("Stop")), "restartPolicyRules[0].action"),
        (changed("/exitCodes/operator", json!("Is")), "restartPolicyRules[0].exitCodes.operator"),
        (
            changed("/exitCodes/values", json!(vec![1; 256])),
            "restartPolicyRules[0].exitCodes.values",
        ),
    ] {
        assert_ratcheted(spec(&container, &json!({})), &format!("containers[0].{path}"));
    }
}

#[test]
fn annotations_and_ephemeral_containers_of_pods_are_checked() {
    let valid = pod(spec(&json!({}), &json!({})));
    let (notes, debug) = ("/metadata/annotations", "/spec/ephemeralContainers");
    for (pointer, value, text) in [
        (notes, json!({"controller.kubernetes.io/pod-deletion-cost": "+1"}), "32-bit"),
        (notes, json!({"container.apparmor.security.beta.kubernetes.io/x": ""}), "not found"),
        (notes, json!({"seccomp.security.alpha.kubernetes.io/pod": "x"}), "runtime/default"),
        (debug, json!([{"name": "c", "image": "a"}]), "[0].name: Duplicate"),
        (debug, json!([{"name": "e"}]), "[0].image: Required"),
        (debug, json!([{"name": "e", "image": "a", "lifecycle": {}}]), "[0].lifecycle: Forbidden"),
        (debug, json!([{"name": "e", "image": "a", "targetContainerName": "x"}]), "Not found"),
    ] {
        let broken = with(valid.clone(), pointer, value);
        let errors = wrong_update(broken.clone(), valid.clone());
        assert!(errors.iter().any(|error| error.contains(text)), "{text}: {errors:?}");
        assert_eq!(wrong_update(broken.clone(), broken), NONE);
    }
}

#[test]
fn newer_defaults_do_not_change_a_stored_template() {
    let container = json!({
        "lifecycle": {"preStop": {"httpGet": {"port": 80}}},
        "livenessProbe": {"grpc": {"port": 80}},
        "resources": {"limits": {"cpu": "0.0001"}},
    });
    let file = json!({"path": "n", "fieldRef": {"fieldPath": "metadata.name"}});
    let sources =
        json!([{"serviceAccountToken": {"path": "t"}}, {"downwardAPI": {"items": [file]}}]);
    let volumes = json!({"volumes": [{"name": "v", "projected": {"sources": sources}}]});
    let current = ready(deployment(spec(&container, &volumes)))["spec"]["template"]["spec"].clone();
    let source = |rest: &str| format!("/volumes/0/projected/{rest}");
    let field = |rest: &str| format!("/containers/0/{rest}");
    for (pointer, now, stored, other) in [
        (field("lifecycle/preStop/httpGet/scheme"), json!("HTTP"), json!(null), json!("HTTPS")),
        (field("lifecycle/preStop/httpGet/path"), json!("/"), json!(""), json!("/a")),
        (field("livenessProbe/periodSeconds"), json!(10), json!(0), json!(1)),
        (field("livenessProbe/grpc/service"), json!(""), json!(null), json!("a")),
        (field("resources/limits/cpu"), json!("1m"), json!("0.0001"), json!("2m")),
        (source("defaultMode"), json!(420), json!(null), json!(0)),
        (
            source("sources/0/serviceAccountToken/expirationSeconds"),
            json!(3600),
            json!(null),
            json!(600),
        ),
        (
            source("sources/1/downwardAPI/items/0/fieldRef/apiVersion"),
            json!("v1"),
            json!(null),
            json!("v2"),
        ),
    ] {
        assert_eq!(current.pointer(&pointer), Some(&now), "{pointer}");
        assert!(semantic::same(&with(current.clone(), &pointer, stored), &current), "{pointer}");
        assert!(!semantic::same(&with(current.clone(), &pointer, other), &current), "{pointer}");
    }
}

#[test]
fn a_stored_pod_on_the_host_network_gets_its_host_ports() {
    let ports = json!({"ports": [{"containerPort": 80}, {"containerPort": 80}]});
    let current = ready(pod(spec(&ports, &json!({"hostNetwork": true}))));
    assert_eq!(current["spec"]["containers"][0]["ports"][0]["hostPort"], 80);
    let stored = with(current.clone(), "/spec/containers/0/ports", ports["ports"].clone());
    assert_eq!(kinds::POD.validate_update(&current, &stored), Ok(()));
}

#[test]
fn only_latest_images_are_always_pulled() {
    let latest = ["web", "web:latest", "host:5000/web", "host:5000/a/web", "Example.com/web"];
    let pinned = ["web:1", "host:5000/web:1", "web@sha256:00", "web:latest@sha256:00", "Bad_Name!"];
    for (images, policy) in [(latest, "Always"), (pinned, "IfNotPresent")] {
        for image in images {
            let value = ready(pod(spec(&json!({"image": image}), &json!({}))));
            assert_eq!(value["spec"]["containers"][0]["imagePullPolicy"], policy, "{image}");
        }
    }
}

#[test]
fn a_gated_pod_starts_with_one_condition() {
    let gated = ready(pod(spec(&json!({}), &json!({"schedulingGates": [{"name": "a"}]}))));
    assert_eq!(gated["status"]["conditions"][0]["reason"], "SchedulingGated");
    assert_eq!(ready(gated.clone()), gated);
}

#[test]
fn either_name_of_the_service_account_field_is_enough_for_a_pod() {
    let named = |field: &str| ready(pod(spec(&json!({}), &json!({field: "runner"}))));
    assert_eq!(named("serviceAccount")["spec"]["serviceAccountName"], "runner");
    assert_eq!(named("serviceAccount"), named("serviceAccountName"));
}

//! Tests of the workload, policy and storage kinds: defaults, validation messages and table
//! columns.

use jiff::Timestamp;
use serde_json::{Value, json};

use crate::kinds_test::{object_of, ready, with, wrong, wrong_update};
use crate::{Kind, kinds};

fn pod_template(policy: &str) -> Value {
    json!({
        "metadata": {"labels": {"app": "web"}},
        "spec": {"restartPolicy": policy, "containers": [{"name": "web", "image": "web:1"}]},
    })
}

fn object(api_version: &str, kind: &str, spec: Value) -> Value {
    json!({"apiVersion": api_version, "kind": kind,
        "metadata": {"name": "web", "namespace": "default", "uid": "u1"}, "spec": spec})
}

fn stateful_set() -> Value {
    let claim = json!({"metadata": {"name": "data"}, "spec": {"accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": "1Gi"}}}});
    let mut template = pod_template("Always");
    let mounts = json!([{"name": "data", "mountPath": "/data"}]);
    template["spec"]["containers"][0]["volumeMounts"] = mounts;
    let spec = json!({"serviceName": "web", "selector": {"matchLabels": {"app": "web"}},
        "template": template, "volumeClaimTemplates": [claim]});
    object("apps/v1", "StatefulSet", spec)
}

fn daemon_set() -> Value {
    let selector = json!({"matchLabels": {"app": "web"}});
    let spec = json!({"selector": selector, "template": pod_template("Always")});
    object("apps/v1", "DaemonSet", spec)
}

fn job() -> Value {
    object("batch/v1", "Job", json!({"template": pod_template("Never")}))
}

fn indexed_job() -> Value {
    with(job(), "/spec/completionMode", json!("Indexed"))
}

fn cron_job() -> Value {
    let spec = json!({"schedule": "*/5 * * * *",
        "jobTemplate": {"spec": {"template": pod_template("OnFailure")}}});
    object("batch/v1", "CronJob", spec)
}

fn autoscaler() -> Value {
    let target = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"});
    let spec = json!({"scaleTargetRef": target, "maxReplicas": 5});
    object("autoscaling/v2", "HorizontalPodAutoscaler", spec)
}

fn claim() -> Value {
    let spec = json!({"accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": "1Gi"}}});
    object("v1", "PersistentVolumeClaim", spec)
}

fn others() -> Vec<Value> {
    let budget = json!({"minAvailable": 1, "selector": {"matchLabels": {"app": "web"}}});
    let volume = json!({"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"],
        "hostPath": {"path": "/data"}});
    let class = json!({"provisioner": "quorate.dev/docker-volume"});
    let limits = json!({"limits": [{"type": "Container", "max": {"cpu": "1"}}]});
    let subset = json!({"addresses": [{"ip": "10.0.0.1"}], "ports": [{"port": 80}]});
    vec![
        object("policy/v1", "PodDisruptionBudget", budget),
        object("v1", "ResourceQuota", json!({"hard": {"pods": "10", "limits.cpu": "4"}})),
        object("v1", "LimitRange", limits),
        object_of(&kinds::PERSISTENT_VOLUME, json!({"spec": volume})),
        object_of(&kinds::STORAGE_CLASS, class),
        object_of(&kinds::PRIORITY_CLASS, json!({"value": 1000})),
        object_of(&kinds::ENDPOINTS, json!({"subsets": [subset]})),
        object_of(&kinds::SERVICE_ACCOUNT, json!({})),
        object_of(&kinds::CONTROLLER_REVISION, json!({"revision": 1, "data": {}})),
    ]
}

#[test]
fn valid_objects_are_valid_and_defaulting_twice_changes_nothing() {
    let first = [stateful_set(), daemon_set(), job(), cron_job(), autoscaler(), claim()];
    for value in first.into_iter().chain(others()) {
        let kind = value["kind"].clone();
        let once = ready(value);
        assert_eq!(ready(once.clone()), once, "{kind}");
        assert_eq!(wrong(once.clone()), Vec::<String>::new(), "{kind}");
        assert_eq!(wrong_update(once.clone(), once), Vec::<String>::new(), "{kind}");
    }
}

#[test]
fn defaults_are_kubernetes() {
    let spec = &ready(stateful_set())["spec"];
    assert_eq!(spec["podManagementPolicy"], "OrderedReady");
    assert_eq!(spec["updateStrategy"]["rollingUpdate"]["partition"], 0);
    assert_eq!(spec["persistentVolumeClaimRetentionPolicy"]["whenScaled"], "Retain");
    assert_eq!(spec["volumeClaimTemplates"][0]["spec"]["volumeMode"], "Filesystem");
    let spec = &ready(daemon_set())["spec"];
    assert_eq!(spec["updateStrategy"]["rollingUpdate"]["maxUnavailable"], 1);
    let value = ready(job());
    let spec = &value["spec"];
    assert_eq!((&spec["completions"], &spec["parallelism"]), (&json!(1), &json!(1)));
    assert_eq!(spec["backoffLimit"], 6);
    let labels = &spec["template"]["metadata"]["labels"];
    assert_eq!(labels["batch.kubernetes.io/controller-uid"], "u1");
    assert_eq!(labels["job-name"], "web");
    let selected = &spec["selector"]["matchLabels"];
    assert_eq!(selected["batch.kubernetes.io/controller-uid"], "u1");
    let parallel = ready(with(job(), "/spec/parallelism", json!(3)));
    assert!(parallel["spec"].get("completions").is_none(), "a work queue");
    let spec = &ready(cron_job())["spec"];
    assert_eq!(spec["concurrencyPolicy"], "Allow");
    assert_eq!(spec["successfulJobsHistoryLimit"], 3);
    assert!(spec["jobTemplate"]["spec"].get("selector").is_none(), "each job makes its own");
    let spec = &ready(autoscaler())["spec"];
    assert_eq!(spec["minReplicas"], 1);
    assert_eq!(spec["metrics"][0]["resource"]["target"]["averageUtilization"], 80);
    let item = &ready(others().remove(2))["spec"]["limits"][0];
    assert_eq!(item["defaultRequest"]["cpu"], "1", "from the maximum");
}

#[test]
fn rules_speak_kubernetes() {
    let policy = |action: &str| json!({"rules": [{"action": action, "onExitCodes": {"operator": "In", "values": [0]}}]});
    let zero = json!({"maxSurge": 0, "maxUnavailable": 0});
    let both = json!({"minAvailable": 1, "maxUnavailable": 1});
    let low = json!([{"type": "Container", "min": {"cpu": "2"}, "max": {"cpu": "1"}}]);
    for (value, want) in [
        (
            with(stateful_set(), "/spec/podManagementPolicy", json!("Random")),
            "spec.podManagementPolicy: Unsupported value: \"Random\": supported values: \
             \"OrderedReady\", \"Parallel\"",
        ),
        (
            with(stateful_set(), "/spec/template/spec/restartPolicy", json!("Never")),
            "spec.template.spec.restartPolicy: Unsupported value: \"Never\": supported values: \
             \"Always\"",
        ),
        (
            with(daemon_set(), "/spec/updateStrategy", json!({"rollingUpdate": zero})),
            "spec.updateStrategy.rollingUpdate.maxUnavailable: Invalid value: 0: cannot be 0 \
             when `maxSurge` is 0",
        ),
        (
            with(job(), "/spec/template", pod_template("Always")),
            "spec.template.spec.restartPolicy: Unsupported value: \"Always\": supported values: \
             \"OnFailure\", \"Never\"",
        ),
        (
            with(indexed_job(), "/spec/parallelism", json!(2)),
            "spec.completions: Required value: when completion mode is Indexed",
        ),
        (
            with(job(), "/spec/podFailurePolicy", policy("FailJob")),
            "spec.podFailurePolicy.rules[0].onExitCodes.values: Invalid value: 0: must not be 0 \
             for the In operator",
        ),
        (
            with(job(), "/spec/selector", json!({"matchLabels": {"app": "web"}})),
            "spec.selector: Invalid value: {\"matchLabels\":{\"app\":\"web\"}}: `selector` not \
             auto-generated",
        ),
        (
            with(cron_job(), "/spec/timeZone", json!("Mars/Base")),
            "spec.timeZone: Invalid value: \"Mars/Base\": unknown time zone Mars/Base",
        ),
        (
            with(autoscaler(), "/spec/minReplicas", json!(9)),
            "spec.maxReplicas: Invalid value: 5: must be greater than or equal to `minReplicas`",
        ),
        (
            with(others().remove(0), "/spec", both),
            "spec: Invalid value: \"\": minAvailable and maxUnavailable cannot be both set",
        ),
        (
            with(others().remove(2), "/spec/limits", low),
            "spec.limits[0].min[cpu]: Invalid value: \"2\": min value 2 is greater than max \
             value 1",
        ),
        (with(claim(), "/spec/resources", json!({})), "spec.resources[storage]: Required value"),
        (
            with(others().remove(1), "/spec/hard/pods", json!("-1")),
            "spec.hard[pods]: Invalid value: \"-1\": must be greater than or equal to 0",
        ),
    ] {
        let errors = wrong(value);
        assert!(errors.iter().any(|error| error == want), "{want}\n{errors:?}");
    }
}

#[test]
fn success_policies() {
    let succeeds = |policy: Value| {
        with(with(indexed_job(), "/spec/completions", json!(3)), "/spec/successPolicy", policy)
    };
    let fine = json!({"rules": [{"succeededIndexes": "0-1", "succeededCount": 2}]});
    assert_eq!(wrong(ready(succeeds(fine))), Vec::<String>::new());
    for (value, want) in [
        (
            with(job(), "/spec/successPolicy", json!({"rules": [{"succeededCount": 1}]})),
            "spec.successPolicy: Invalid value: {\"rules\":[{\"succeededCount\":1}]}: requires \
             indexed completion mode",
        ),
        (
            succeeds(json!({"rules": []})),
            "spec.successPolicy.rules: Required value: at least one rules must be specified when \
             the successPolicy is specified",
        ),
        (
            succeeds(json!({"rules": [{}]})),
            "spec.successPolicy.rules[0]: Required value: at least one of succeededCount or \
             succeededIndexes must be specified",
        ),
        (
            succeeds(json!({"rules": [{"succeededIndexes": "0,3"}]})),
            "spec.successPolicy.rules[0].succeededIndexes: Invalid value: \"0,3\": error parsing \
             succeededIndexes: too large index: \"3\"",
        ),
        (
            succeeds(json!({"rules": [{"succeededIndexes": "0-1", "succeededCount": 3}]})),
            "spec.successPolicy.rules[0].succeededCount: Invalid value: 3: must be less than or \
             equal to 2 (the number of indexes in the specified succeededIndexes field)",
        ),
    ] {
        let errors = wrong(value);
        assert!(errors.iter().any(|error| error == want), "{want}\n{errors:?}");
    }
}

#[test]
fn what_updates_may_change() {
    let scaled = with(ready(stateful_set()), "/spec/replicas", json!(4));
    assert_eq!(wrong_update(scaled, ready(stateful_set())), Vec::<String>::new());
    let renamed = with(ready(stateful_set()), "/spec/serviceName", json!("other"));
    let errors = wrong_update(renamed, ready(stateful_set()));
    assert!(errors[0].starts_with("spec: Forbidden: updates to statefulset spec"), "{errors:?}");
    let more = with(ready(job()), "/spec/parallelism", json!(4));
    assert_eq!(wrong_update(more, ready(job())), Vec::<String>::new());
    let other = with(ready(job()), "/spec/completions", json!(4));
    let errors = wrong_update(other, ready(job()));
    assert_eq!(errors, ["spec.completions: Invalid value: 4: field is immutable"]);
    let bound = with(ready(claim()), "/spec/volumeName", json!("pv1"));
    assert_eq!(wrong_update(bound.clone(), ready(claim())), Vec::<String>::new());
    let moved = with(bound.clone(), "/spec/volumeName", json!("pv2"));
    assert!(wrong_update(moved, bound)[0].starts_with("spec: Forbidden: spec is immutable"));
}

/// Clients in Go send back what they have read in words of their own.
#[test]
fn other_words_are_no_change() {
    let sized = |claim: Value, place: &str, size: &str| {
        with(claim, &format!("{place}/spec/resources/requests/storage"), json!(size))
    };
    let container = |mut value: Value, place: &str, cpu: &str, variable: &Value| {
        let container = &mut value.pointer_mut(place).unwrap()["containers"][0];
        container["resources"] = json!({"requests": {"cpu": cpu}});
        container["env"] = json!([variable]);
        value
    };
    let bare = object("v1", "Pod", pod_template("Always")["spec"].clone());
    let (ours, theirs) = (json!({"name": "A", "value": ""}), json!({"name": "A"}));
    for (new, old, other) in [
        (sized(claim(), "", "1Gi"), sized(claim(), "", "1024Mi"), sized(claim(), "", "1025Mi")),
        (
            sized(stateful_set(), "/spec/volumeClaimTemplates/0", "1Gi"),
            sized(stateful_set(), "/spec/volumeClaimTemplates/0", "1024Mi"),
            sized(stateful_set(), "/spec/volumeClaimTemplates/0", "1025Mi"),
        ),
        (
            container(job(), "/spec/template/spec", "500m", &theirs),
            container(job(), "/spec/template/spec", "0.5", &ours),
            container(job(), "/spec/template/spec", "0.6", &ours),
        ),
        (
            container(bare.clone(), "/spec", "500m", &theirs),
            container(bare.clone(), "/spec", "0.5", &ours),
            container(bare, "/spec", "0.6", &ours),
        ),
    ] {
        assert_eq!(wrong_update(new, old.clone()), Vec::<String>::new(), "{old}");
        assert_eq!(wrong_update(other, old.clone()).len(), 1, "{old}");
    }
}

#[test]
fn columns() {
    let now: Timestamp = "2026-01-01T00:10:00Z".parse().unwrap();
    let row = |kind: &Kind, value: &Value| kind.row(value, now);
    let mut value = ready(job());
    value["status"] = json!({"succeeded": 1, "startTime": "2026-01-01T00:05:00Z",
        "completionTime": "2026-01-01T00:06:05Z",
        "conditions": [{"type": "Complete", "status": "True"}]});
    assert_eq!(row(&kinds::JOB, &value)[..4], ["web", "Complete", "1/1", "65s"]);
    let mut value = ready(autoscaler());
    value["status"] = json!({"desiredReplicas": 2, "currentReplicas": 2, "currentMetrics": [
        {"type": "Resource", "resource": {"name": "cpu", "current": {"averageUtilization": 40}}}]});
    let cells = row(&kinds::HORIZONTAL_POD_AUTOSCALER, &value);
    assert_eq!(cells[..6], ["web", "Deployment/web", "cpu: 40%/80%", "1", "5", "2"]);
    let mut value = ready(stateful_set());
    value["status"] = json!({"replicas": 1, "readyReplicas": 1});
    assert_eq!(row(&kinds::STATEFUL_SET, &value)[..2], ["web", "1/1"]);
    let value = ready(others().remove(1));
    assert_eq!(row(&kinds::RESOURCE_QUOTA, &value)[1..3], ["pods: 0/10", "limits.cpu: 0/4"]);
}

#[test]
fn replica_counts_are_limited_but_stored_ones_can_be_edited() {
    const MAX: i32 = crate::MAX_REPLICAS;
    let spec =
        json!({"selector": {"matchLabels": {"app": "web"}}, "template": pod_template("Always")});
    let controller =
        object("v1", "ReplicationController", json!({"template": pod_template("Always")}));
    for (value, pointer) in [
        (object("apps/v1", "Deployment", spec.clone()), "/spec/replicas"),
        (object("apps/v1", "ReplicaSet", spec), "/spec/replicas"),
        (controller, "/spec/replicas"),
        (stateful_set(), "/spec/replicas"),
        (job(), "/spec/parallelism"),
        (cron_job(), "/spec/jobTemplate/spec/parallelism"),
        (with(autoscaler(), "/spec/maxReplicas", json!(i32::MAX)), "/spec/minReplicas"),
    ] {
        let sized = |count: i32| with(value.clone(), pointer, json!(count));
        let refusal = [format!(
            "{}: Invalid value: 100001: must be less than or equal to 100000; split a larger \
             workload into several",
            pointer[1..].replace('/', ".")
        )];
        assert_eq!(wrong(sized(MAX)), [""; 0]);
        assert_eq!(wrong(sized(MAX + 1)), refusal);
        assert_eq!(wrong_update(sized(MAX + 1), sized(1)), refusal);
        for count in [2 * MAX, MAX + 1, 1] {
            assert_eq!(wrong_update(sized(count), sized(2 * MAX)), [""; 0]);
        }
        assert_eq!(wrong_update(sized(3 * MAX), sized(2 * MAX)).len(), 1);
    }
    let unbounded = with(job(), "/spec/parallelism", json!(i32::MAX));
    assert_eq!(wrong(with(unbounded, "/spec/completions", json!(5))), [""; 0]);
}

#[test]
fn newer_workload_rules_are_ratcheted() {
    let codes = json!({"operator": "In", "values": [2, 1]});
    let unsorted = json!({"rules": [{"action": "Ignore", "onExitCodes": codes}]});
    let rolling = json!({"rollingUpdate": {"maxUnavailable": "101%"}});
    for (valid, pointer, value) in [
        (stateful_set(), "/spec/serviceName", json!("a.b")),
        (daemon_set(), "/spec/updateStrategy", rolling),
        (job(), "/spec/managedBy", json!("me")),
        (job(), "/spec/podFailurePolicy", unsorted),
        (cron_job(), "/spec/timeZone", json!("")),
        (cron_job(), "/spec/jobTemplate/spec/selector", json!({})),
        (autoscaler(), "/spec/scaleTargetRef/apiVersion", json!("a/b/v1")),
    ] {
        let broken = with(valid, pointer, value);
        let errors = wrong(broken.clone());
        let path = pointer[1..].replace('/', ".");
        assert!(errors.len() == 1 && errors[0].starts_with(&path), "{path}: {errors:?}");
        assert_eq!(wrong_update(broken.clone(), broken), [""; 0]);
    }
    assert_eq!(wrong(with(cron_job(), "/spec/schedule", json!("5/10 ? 1,3 JAN-mar sun"))), [""; 0]);
}

#[test]
fn released_extensions_stay_valid_although_kubernetes_refuses_them() {
    for schedule in ["0 0 * * 7", "0 0 L * *", "0 0 * * 1#2"] {
        assert_eq!(wrong(with(cron_job(), "/spec/schedule", json!(schedule))), [""; 0]);
    }
    assert_eq!(wrong(with(autoscaler(), "/spec/scaleTargetRef/apiVersion", json!(""))), [""; 0]);
}

#[test]
fn only_the_placement_of_a_suspended_job_may_change() {
    let old = with(job(), "/spec/suspend", json!(true));
    let placed = with(old.clone(), "/spec/template/spec/nodeSelector", json!({"zone": "a"}));
    assert_eq!(wrong_update(placed, old.clone()), [""; 0]);
    let renamed = with(old.clone(), "/spec/template/spec/hostname", json!("other"));
    assert_eq!(wrong_update(renamed, old).len(), 1);
}

#[test]
fn condition_needs_no_time() {
    let absent = json!({"type": "Checked", "status": "True", "reason": "Test", "message": ""});
    let mut unset = absent.clone();
    unset["lastTransitionTime"] = Value::Null;
    for kind in [
        &kinds::POD_DISRUPTION_BUDGET,
        &kinds::SERVICE,
        &kinds::SERVICE_CIDR,
        &kinds::VALIDATING_ADMISSION_POLICY,
    ] {
        let mut value = object(&kind.api_version(), kind.kind, json!({}));
        value["status"] = json!({"conditions": [absent, unset]});
        let decoded = crate::decode(value, kind).unwrap();
        for index in 0..2 {
            let time = &decoded["status"]["conditions"][index]["lastTransitionTime"];
            assert_eq!(*time, "0001-01-01T00:00:00Z", "{}", kind.kind);
        }
    }
}

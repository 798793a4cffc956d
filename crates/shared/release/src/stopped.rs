//! The merge patches that stop, start and restart a stored workload. They leave the last-applied
//! annotation alone, so `up` neither takes them for changes nor has to know them.

use jiff::Timestamp;
use serde_json::{Value, json};

use crate::object::{annotation, condition, int, kind};

/// On a Deployment, an annotation with the number of replicas to return to. On a DaemonSet, a node
/// selector that no node matches.
const STOPPED: &str = "compose.quorate.dev/stopped";
const RESTARTED_AT: &str = "kubectl.kubernetes.io/restartedAt";
/// The annotation of a workload that holds the reference that `compose pull` found, until `up`.
pub const PULLED_ANNOTATION: &str = "compose.quorate.dev/pulled";

#[must_use]
pub fn is_stopped(workload: &Value) -> bool {
    match kind(workload) {
        "Deployment" => {
            annotation(workload, STOPPED).is_some() && int(workload, "/spec/replicas") == 0
        }
        "DaemonSet" => workload["spec"]["template"]["spec"]["nodeSelector"].get(STOPPED).is_some(),
        "Job" => workload["spec"]["suspend"] == true && !is_finished(workload),
        _ => false,
    }
}

#[must_use]
pub fn is_finished(workload: &Value) -> bool {
    kind(workload) == "Job" && ["Complete", "Failed"].iter().any(|c| condition(workload, c))
}

fn deployment(stopped: Option<String>, replicas: i64) -> Value {
    json!({"metadata": {"annotations": {STOPPED: stopped}}, "spec": {"replicas": replicas}})
}

fn daemon_set(stopped: Option<&str>) -> Value {
    json!({"spec": {"template": {"spec": {"nodeSelector": {STOPPED: stopped}}}}})
}

/// None if nothing runs.
#[must_use]
pub fn stop(workload: &Value) -> Option<Value> {
    let replicas = int(workload, "/spec/replicas");
    match kind(workload) {
        _ if is_stopped(workload) || is_finished(workload) => None,
        "Deployment" => (replicas > 0).then(|| deployment(Some(replicas.to_string()), 0)),
        "DaemonSet" => Some(daemon_set(Some("true"))),
        _ => Some(json!({"spec": {"suspend": true}})),
    }
}

/// None if it is not stopped.
#[must_use]
pub fn resume(workload: &Value) -> Option<Value> {
    let replicas = annotation(workload, STOPPED).and_then(|count| count.parse().ok());
    is_stopped(workload).then(|| match kind(workload) {
        "Deployment" => deployment(None, replicas.unwrap_or(1)),
        "DaemonSet" => daemon_set(None),
        _ => json!({"spec": {"suspend": false}}),
    })
}

/// Replaces the pods by the workload's update strategy. None for a Job, whose template is immutable.
#[must_use]
pub fn restart(workload: &Value, time: Timestamp) -> Option<Value> {
    // With fractions of a second, so that a second restart differs from the first.
    let annotations = json!({RESTARTED_AT: time.to_string()});
    (kind(workload) != "Job")
        .then(|| json!({"spec": {"template": {"metadata": {"annotations": annotations}}}}))
}

/// Removes what `stop` and `pull` have left on a workload that has just been applied. The apply
/// itself has restored a Deployment's replicas.
#[must_use]
pub fn reset(workload: &Value) -> Option<Value> {
    let mut patch = resume(workload).filter(|_| kind(workload) != "Deployment");
    for key in [STOPPED, PULLED_ANNOTATION] {
        if annotation(workload, key).is_some() {
            patch.get_or_insert_default()["metadata"]["annotations"][key] = Value::Null;
        }
    }
    patch
}

/// A stored pod template without what these patches add.
pub(crate) fn unmarked(template: &Value) -> Value {
    let mut template = template.clone();
    for (pointer, key) in [("/metadata/annotations", RESTARTED_AT), ("/spec/nodeSelector", STOPPED)]
    {
        if let Some(map) = template.pointer_mut(pointer).and_then(Value::as_object_mut) {
            map.remove(key);
        }
    }
    template
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::of_web;

    #[test]
    fn a_deployment_returns_to_its_replicas() {
        let running = of_web("Deployment", "web", None, json!({"spec": {"replicas": 3}}));
        assert_eq!((resume(&running), reset(&running)), (None, None));
        let mut stopped = of_web("Deployment", "web", None, stop(&running).unwrap());
        assert_eq!(stop(&stopped), None);
        assert_eq!(resume(&stopped).unwrap()["spec"]["replicas"], 3);
        assert_eq!(reset(&stopped), Some(json!({"metadata": {"annotations": {STOPPED: null}}})));
        // `quorate scale` has started it.
        stopped["spec"]["replicas"] = json!(1);
        assert_eq!(resume(&stopped), None);
    }

    #[test]
    fn up_resumes_daemon_sets_and_jobs() {
        for kind in ["DaemonSet", "Job"] {
            let stopped =
                of_web(kind, "web", None, stop(&of_web(kind, "web", None, json!({}))).unwrap());
            assert!(is_stopped(&stopped) && reset(&stopped) == resume(&stopped), "{kind}");
        }
        let done = json!({"status": {"conditions": [{"type": "Complete", "status": "True"}]}});
        assert_eq!(stop(&of_web("Job", "web", None, done)), None);
    }
}

use quorate_objects::job::{FAILURE_TARGET, SUCCESS_CRITERIA_MET};
use serde_json::{Value, json};

use super::*;
use crate::fake::{merged, typed};

fn job(spec: &Value, status: &Value) -> Job {
    let defaults = json!({"template": {"spec": {"restartPolicy": "Never", "containers": []}},
        "parallelism": 1, "backoffLimit": 6});
    let metadata = json!({"name": "sum", "namespace": "default", "uid": "u"});
    typed(json!({"metadata": metadata, "spec": merged(defaults, spec), "status": status}))
}

/// A pod with the tracking finalizer. `change` edits its JSON.
fn pod(uid: &str, phase: &str, change: impl FnOnce(&mut Value)) -> Arc<Pod> {
    let mut value = json!({
        "metadata": {"name": uid, "uid": uid, "finalizers": [TRACKING], "annotations": {},
            "creationTimestamp": "2026-01-01T00:00:00Z"},
        "status": {"phase": phase},
    });
    change(&mut value);
    Arc::new(serde_json::from_value(value).unwrap())
}

fn index(index: i32) -> impl Fn(&mut Value) {
    move |value| value["metadata"]["annotations"][COMPLETION_INDEX] = json!(index.to_string())
}

/// A pod of an index that has failed `failures` times before.
fn retry(number: i32, failures: i32) -> impl Fn(&mut Value) {
    move |value| {
        index(number)(value);
        value["metadata"]["annotations"][FAILURES] = json!(failures.to_string());
    }
}

fn exited(code: i32) -> Value {
    json!([{"name": "c", "image": "", "imageID": "", "ready": false, "restartCount": 0,
        "state": {"terminated": {"exitCode": code, "finishedAt": "2026-01-01T00:00:00Z"}}}])
}

fn planned(job: &Job, pods: &[Arc<Pod>]) -> Plan {
    planned_after(3600, job, pods)
}

/// The plan `seconds` after the pods were created and ended.
fn planned_after(seconds: i64, job: &Job, pods: &[Arc<Pod>]) -> Plan {
    let spec = job.spec.as_ref().unwrap();
    let now = Timestamp::from_second(1_767_225_600 + seconds).unwrap();
    plan(&State { job, spec, pods, now, back_off: Duration::from_secs(10) })
}

fn created(plan: &Plan) -> Vec<Option<i32>> {
    plan.create.iter().map(|new| new.index).collect()
}

fn reason(plan: &Plan, condition: &str) -> Option<String> {
    let conditions = plan.status.conditions.iter().flatten();
    let found = conditions.into_iter().find(|one| one.type_ == condition && one.status == "True");
    found.and_then(|one| one.reason.clone())
}

#[test]
fn counts_pod_once_despite_interruptions() {
    let spec = json!({"completions": 2});
    // 1. The pod has terminated: its UID is recorded, and its finalizer can be removed.
    let plan = planned(&job(&spec, &json!({})), &[pod("a", "Succeeded", |_| {})]);
    let status = serde_json::to_value(&plan.status).unwrap();
    assert_eq!(status["uncountedTerminatedPods"]["succeeded"], json!(["a"]));
    assert_eq!((status["succeeded"].clone(), plan.untrack.len()), (json!(0), 1));
    assert_eq!(created(&plan), [None], "one success is one less to go");
    // 2. Interrupted before the finalizer was removed: the plan is the same.
    let again = planned(&job(&spec, &status), &[pod("a", "Succeeded", |_| {})]);
    assert_eq!(again.status.uncounted_terminated_pods, plan.status.uncounted_terminated_pods);
    assert_eq!(again.untrack.len(), 1);
    // 3. The finalizer or the pod is gone: the UID becomes a counter increment.
    let free = pod("a", "Succeeded", |value| value["metadata"]["finalizers"] = json!([]));
    for pods in [vec![free], vec![]] {
        let done = planned(&job(&spec, &status), &pods);
        assert_eq!(done.status.succeeded, Some(1));
        assert_eq!(done.status.uncounted_terminated_pods, None);
        assert!(done.untrack.is_empty());
    }
}

#[test]
fn respects_completions_and_parallelism() {
    let running = |uid: &str| pod(uid, "Running", |_| {});
    let many = job(&json!({"completions": 5, "parallelism": 3}), &json!({"succeeded": 3}));
    assert_eq!(planned(&many, &[]).create.len(), 2, "no more than are missing");
    assert_eq!(planned(&many, &[running("a")]).create.len(), 1);
    let fewer = job(&json!({"completions": 5, "parallelism": 1}), &json!({}));
    assert_eq!(planned(&fewer, &[running("a"), running("b")]).delete.len(), 1);
    // A work queue Job completes when one pod has succeeded and none is active.
    let queue = |status| job(&json!({"parallelism": 2}), &status);
    assert_eq!(planned(&queue(json!({})), &[]).create.len(), 2);
    let one = planned(&queue(json!({"succeeded": 1})), &[running("a")]);
    assert!(one.create.is_empty() && reason(&one, COMPLETE).is_none());
    let done = planned(&queue(json!({"succeeded": 1})), &[]);
    assert_eq!(reason(&done, COMPLETE).as_deref(), Some("CompletionsReached"));
    assert!(done.status.completion_time.is_some());
}

#[test]
fn planned_creates_are_capped() {
    const MAX: i32 = i32::MAX;
    for spec in [
        json!({"parallelism": MAX}),
        json!({"parallelism": MAX, "completions": MAX}),
        json!({"parallelism": MAX, "completions": 100_000, "completionMode": "Indexed"}),
    ] {
        let plan = planned(&job(&spec, &json!({})), &[]);
        assert_eq!(plan.create.len(), MAX_PLANNED_CREATES, "{spec}");
    }
}

/// Users can write arbitrary values to the status and to the template's annotations.
#[test]
fn huge_counts_do_not_overflow() {
    const MAX: i32 = i32::MAX;
    let figures = json!({"succeeded": MAX, "failed": MAX, "startTime": "2026-01-01T02:00:00Z",
        "uncountedTerminatedPods": {"succeeded": ["a"], "failed": ["b"]}});
    let spec = json!({"completions": 1, "backoffLimit": MAX, "activeDeadlineSeconds": i64::MAX});
    let status = planned(&job(&spec, &figures), &[]).status;
    assert_eq!((status.succeeded, status.failed), (Some(MAX), Some(MAX)));
    let failed = pod("a", "Failed", retry(0, MAX));
    let spec = json!({"completions": 2, "completionMode": "Indexed"});
    let again = planned(&job(&spec, &json!({})), &[failed]);
    assert_eq!(again.create, [NewPod { index: Some(0), failures: MAX }]);
}

#[test]
fn each_index_succeeds_once() {
    let spec = json!({"completions": 4, "parallelism": 2, "completionMode": "Indexed"});
    let empty = job(&spec, &json!({}));
    assert_eq!(created(&planned(&empty, &[])), [Some(0), Some(1)]);
    let pods = [pod("a", "Succeeded", index(0)), pod("b", "Running", index(1))];
    let plan = planned(&empty, &pods);
    assert_eq!(created(&plan), [Some(2)]);
    assert_eq!(plan.status.completed_indexes.as_deref(), Some("0"));
    assert_eq!(plan.status.succeeded, Some(1));
    // A duplicate pod of an index, or a pod of a completed index, is deleted.
    let pods = [pod("b", "Running", index(1)), pod("c", "Running", index(1))];
    assert_eq!(planned(&empty, &pods).delete[0].metadata.name.as_deref(), Some("c"));
    let late = job(&spec, &json!({"completedIndexes": "0-2"}));
    let plan = planned(&late, &[pod("c", "Running", index(1)), pod("d", "Succeeded", index(3))]);
    assert_eq!(plan.delete.len(), 1);
    assert_eq!(reason(&plan, SUCCESS_CRITERIA_MET).as_deref(), Some("CompletionsReached"));
}

#[test]
fn failures_back_off_until_backoff_limit() {
    let failed = |uid: &str| pod(uid, "Failed", |_| {});
    let limited = job(&json!({"completions": 1, "backoffLimit": 1}), &json!({}));
    let once = planned(&limited, &[failed("a")]);
    assert_eq!(once.create.len(), 1, "the pause is long over");
    assert_eq!(reason(&once, FAILED), None);
    let twice = planned(&limited, &[failed("a"), failed("b"), pod("c", "Running", |_| {})]);
    assert_eq!(reason(&twice, FAILURE_TARGET).as_deref(), Some("BackoffLimitExceeded"));
    assert_eq!(twice.delete.len(), 1, "what runs is stopped");
    // After two consecutive failures, the third pod waits 20 s.
    let state = |seconds: i64| {
        let job = job(&json!({"completions": 1}), &json!({}));
        let plan = planned_after(seconds, &job, &[failed("a"), failed("b")]);
        (plan.create.len(), plan.wait)
    };
    assert_eq!(state(5), (0, Some(Duration::from_secs(15))));
    assert_eq!(state(21).0, 1);
}

#[test]
fn pods_that_are_deleted_count_as_failed() {
    let going = |value: &mut Value| {
        value["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
        value["metadata"]["deletionGracePeriodSeconds"] = json!(30);
    };
    let spec = json!({"completions": 1});
    let plan = planned(&job(&spec, &json!({})), &[pod("a", "Running", going)]);
    assert_eq!((plan.untrack.len(), plan.create.len()), (1, 1), "replaced at once");
    let patient = json!({"completions": 1, "podReplacementPolicy": "Failed"});
    let plan = planned(&job(&patient, &json!({})), &[pod("a", "Running", going)]);
    assert_eq!((plan.untrack.len(), plan.create.len()), (0, 0), "not before it has ended");
    assert_eq!(plan.status.terminating, Some(1));
}

#[test]
fn applies_pod_failure_policy() {
    let rule = |action: &str, condition: Value| {
        let rule = merged(json!({"action": action}), &condition);
        json!({"completions": 1, "backoffLimit": 0, "podFailurePolicy": {"rules": [rule]}})
    };
    let codes = json!({"onExitCodes": {"operator": "In", "values": [42]}});
    let with_code = |code| pod("a", "Failed", |v| v["status"]["containerStatuses"] = exited(code));
    let fatal = job(&rule("FailJob", codes.clone()), &json!({}));
    for (code, expected) in [(42, "PodFailurePolicy"), (1, "BackoffLimitExceeded")] {
        let plan = planned(&fatal, &[with_code(code)]);
        assert_eq!(reason(&plan, FAILURE_TARGET).as_deref(), Some(expected));
    }
    let ignored = planned(&job(&rule("Ignore", codes), &json!({})), &[with_code(42)]);
    assert_eq!((ignored.status.failed, ignored.create.len()), (Some(0), 1));
    assert_eq!((ignored.status.uncounted_terminated_pods, ignored.untrack.len()), (None, 1));
    let disrupted = json!({"onPodConditions": [{"type": "DisruptionTarget", "status": "True"}]});
    let evicted = pod("a", "Failed", |value| {
        value["status"]["conditions"] = json!([{"type": "DisruptionTarget", "status": "True"}]);
    });
    let plan = planned(&job(&rule("Ignore", disrupted), &json!({})), &[evicted]);
    assert_eq!(plan.create.len(), 1);
}

#[test]
fn applies_success_policy() {
    let with = |rules: Value| {
        json!({"completions": 4, "parallelism": 4, "completionMode": "Indexed",
            "successPolicy": {"rules": rules}})
    };
    let pods = |done: i32| {
        let phase = |number: i32| if number < done { "Succeeded" } else { "Running" };
        (0..4).map(|n| pod(&format!("p{n}"), phase(n), index(n))).collect::<Vec<_>>()
    };
    for (rules, enough, rule) in [
        (json!([{"succeededCount": 2}]), 2, 0),
        (json!([{"succeededIndexes": "0-2"}]), 3, 0),
        (json!([{"succeededIndexes": "0-2", "succeededCount": 1}]), 1, 0),
        (json!([{"succeededIndexes": "3"}, {"succeededIndexes": "1"}]), 2, 1),
    ] {
        let spec = with(rules);
        let fewer = planned(&job(&spec, &json!({})), &pods(enough - 1));
        assert_eq!(reason(&fewer, SUCCESS_CRITERIA_MET), None, "{spec}");
        let met = planned(&job(&spec, &json!({})), &pods(enough));
        assert_eq!(reason(&met, SUCCESS_CRITERIA_MET).as_deref(), Some("SuccessPolicy"), "{spec}");
        let message = met.status.conditions.iter().flatten().find_map(|c| c.message.clone());
        assert_eq!(message, Some(format!("Matched rules at index {rule}")));
        assert_eq!(i32::try_from(met.delete.len()).unwrap(), 4 - enough, "the others are stopped");
    }
}

#[test]
fn terminal_condition_waits_for_running_pods() {
    let going = |value: &mut Value| {
        index(1)(value);
        value["metadata"]["finalizers"] = json!([]);
        value["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
    };
    let spec = json!({"completions": 2, "parallelism": 2, "completionMode": "Indexed",
        "backoffLimit": 0, "successPolicy": {"rules": [{"succeededCount": 1}]}});
    let pods = [pod("a", "Succeeded", index(0)), pod("b", "Running", index(1))];
    let met = planned(&job(&spec, &json!({})), &pods);
    assert_eq!((met.delete.len(), reason(&met, COMPLETE)), (1, None));
    assert!(met.status.completion_time.is_none());
    let status = serde_json::to_value(&met.status).unwrap();
    // The outcome stands, whatever happens to the terminating pod.
    let stopping = planned(&job(&spec, &status), &[pods[0].clone(), pod("b", "Running", going)]);
    assert_eq!((stopping.create.len(), reason(&stopping, COMPLETE)), (0, None));
    assert_eq!(stopping.status.conditions, met.status.conditions, "nothing new is written");
    let failed = pod("b", "Failed", going);
    for pods in [vec![pods[0].clone()], vec![pods[0].clone(), failed]] {
        let end = planned(&job(&spec, &status), &pods);
        assert_eq!(reason(&end, COMPLETE).as_deref(), Some("SuccessPolicy"));
        assert_eq!(reason(&end, FAILED), None);
        assert!(end.status.completion_time.is_some() && end.create.is_empty());
    }
    // A late success does not undo FailureTarget.
    let target = json!({"conditions": [{"type": FAILURE_TARGET, "status": "True",
        "reason": "DeadlineExceeded", "message": "m"}]});
    let late = planned(&job(&spec, &target), &[pod("a", "Succeeded", index(0))]);
    assert_eq!(reason(&late, FAILED).as_deref(), Some("DeadlineExceeded"));
    assert_eq!(reason(&late, COMPLETE), None);
}

#[test]
fn complete_waits_for_counted_successes() {
    let spec = json!({"completions": 2, "parallelism": 2});
    let pods = [pod("b", "Succeeded", |_| {})];
    let last = planned(&job(&spec, &json!({"succeeded": 1})), &pods);
    assert_eq!((last.status.succeeded, reason(&last, COMPLETE)), (Some(1), None));
    assert!(reason(&last, SUCCESS_CRITERIA_MET).is_some() && last.untrack.len() == 1);
    let status = serde_json::to_value(&last.status).unwrap();
    let free = pod("b", "Succeeded", |value| value["metadata"]["finalizers"] = json!([]));
    let counted = planned(&job(&spec, &status), &[free]);
    assert_eq!(counted.status.succeeded, Some(2));
    assert_eq!(reason(&counted, COMPLETE).as_deref(), Some("CompletionsReached"));
}

#[test]
fn failed_waits_for_counted_failures() {
    let spec = json!({"completions": 1, "backoffLimit": 0});
    let first = planned(&job(&spec, &json!({})), &[pod("a", "Failed", |_| {})]);
    assert_eq!((first.status.failed, reason(&first, FAILED)), (Some(0), None));
    let free = pod("a", "Failed", |value| value["metadata"]["finalizers"] = json!([]));
    let counted = planned(&job(&spec, &json!(first.status)), &[free]);
    assert_eq!(counted.status.failed, Some(1));
    assert_eq!(reason(&counted, FAILED).as_deref(), Some("BackoffLimitExceeded"));
}

#[test]
fn deleting_a_failed_pod_keeps_the_count_of_its_index() {
    let spec = json!({"completions": 1, "completionMode": "Indexed", "backoffLimitPerIndex": 3});
    let deleted = pod("a", "Failed", |value| {
        retry(0, 2)(value);
        value["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
        value["metadata"]["deletionGracePeriodSeconds"] = json!(0);
    });
    let plan = planned(&job(&spec, &json!({})), &[deleted]);
    assert!(plan.untrack.is_empty());
    assert_eq!(plan.create, [NewPod { index: Some(0), failures: 3 }]);
}

#[test]
fn applies_backoff_limit_per_index() {
    let spec = json!({"completions": 3, "parallelism": 3, "completionMode": "Indexed",
        "backoffLimitPerIndex": 1, "backoffLimit": 100, "maxFailedIndexes": 1});
    let failed =
        |uid: &str, number: i32, failures: i32| pod(uid, "Failed", retry(number, failures));
    let once = planned(&job(&spec, &json!({})), &[failed("a", 0, 0)]);
    assert_eq!(once.create[0], NewPod { index: Some(0), failures: 1 });
    let twice = planned(&job(&spec, &json!({})), &[failed("a", 0, 1)]);
    assert_eq!(twice.status.failed_indexes.as_deref(), Some("0"));
    assert_eq!(created(&twice), [Some(1), Some(2)]);
    let status = json!({"failedIndexes": "0", "completedIndexes": "1,2", "succeeded": 2});
    let end = planned(&job(&spec, &status), &[]);
    assert_eq!(reason(&end, FAILED).as_deref(), Some("FailedIndexes"));
    let many = planned(&job(&spec, &json!({"failedIndexes": "0"})), &[failed("a", 1, 1)]);
    assert_eq!(reason(&many, FAILURE_TARGET).as_deref(), Some("MaxFailedIndexesExceeded"));
}

#[test]
fn failed_pod_is_kept_until_its_index_has_a_replacement() {
    let mut spec =
        json!({"completions": 1, "completionMode": "Indexed", "backoffLimitPerIndex": 3});
    let attempt = |uid: &str, phase: &str, failures: i32| {
        pod(uid, phase, |value| {
            retry(0, failures)(value);
            if phase == "Failed" {
                value["status"]["containerStatuses"] = exited(7);
            }
        })
    };
    let pods = [attempt("a", "Failed", 1), attempt("b", "Pending", 2)];
    let alone = planned(&job(&spec, &json!({})), &pods[..1]);
    assert!(alone.untrack.is_empty());
    assert_eq!(alone.create, [NewPod { index: Some(0), failures: 2 }]);
    assert_eq!(planned(&job(&spec, &json!({})), &pods).untrack, pods[..1]);

    // The kept pod counts towards `backoffLimit`, and is released once the Job has failed.
    let over = planned(&job(&spec, &json!({"failed": 6})), &pods[..1]);
    assert_eq!(reason(&over, FAILURE_TARGET).as_deref(), Some("BackoffLimitExceeded"));
    assert_eq!(planned(&job(&spec, &json!(over.status)), &pods[..1]).untrack, pods[..1]);

    // An ignored failure passes the count on unchanged.
    spec["podFailurePolicy"] =
        json!({"rules": [{"action": "Ignore", "onExitCodes": {"operator": "In", "values": [7]}}]});
    let ignored = planned(&job(&spec, &json!({})), &pods[..1]);
    assert!(ignored.untrack.is_empty());
    assert_eq!(ignored.create, [NewPod { index: Some(0), failures: 1 }]);
}

#[test]
fn handles_suspend_resume_and_deadline() {
    let spec = json!({"completions": 1, "suspend": true});
    let plan = planned(&job(&spec, &json!({})), &[pod("a", "Running", |_| {})]);
    assert_eq!((plan.delete.len(), plan.create.len()), (1, 0));
    assert_eq!(reason(&plan, SUSPENDED).as_deref(), Some("JobSuspended"));
    assert_eq!(plan.status.start_time, None);
    let status = serde_json::to_value(&plan.status).unwrap();
    let resumed = planned(&job(&json!({"completions": 1}), &status), &[]);
    assert!(reason(&resumed, SUSPENDED).is_none() && resumed.create.len() == 1);
    assert!(resumed.status.start_time.is_some());
    let deadline = json!({"completions": 1, "activeDeadlineSeconds": 60});
    let started = json!({"startTime": "2026-01-01T00:58:00Z"});
    let late = planned(&job(&deadline, &started), &[]);
    assert_eq!(reason(&late, FAILED).as_deref(), Some("DeadlineExceeded"));
    let started = json!({"startTime": "2026-01-01T00:59:30Z"});
    let in_time = planned(&job(&deadline, &started), &[]);
    assert_eq!(in_time.wait, Some(Duration::from_secs(30)));
}

#[test]
fn ttl_counts_from_job_finish() {
    let ended = json!({"conditions": [{"type": "Complete", "status": "True",
        "lastTransitionTime": "2026-01-01T00:00:00Z"}]});
    let left = |spec: Value, status: &Value| {
        until_removal(&job(&spec, status), "2026-01-01T00:00:40Z".parse().unwrap())
    };
    let ttl = json!({"ttlSecondsAfterFinished": 60});
    assert_eq!(left(ttl.clone(), &ended), Some(Duration::from_secs(20)));
    assert_eq!(left(json!({"ttlSecondsAfterFinished": 0}), &ended), Some(Duration::ZERO));
    assert_eq!(left(json!({}), &ended), None);
    assert_eq!(left(ttl, &json!({})), None);
}

#[test]
fn a_stopped_compose_service_has_not_completed() {
    for is_deleted in [false, true] {
        let ended = pod("a", "Succeeded", |value| {
            value["metadata"]["annotations"][RERUN_IF_DELETED] = json!("true");
            if is_deleted {
                value["metadata"]["deletionTimestamp"] = json!("2020-01-01T00:00:00Z");
            }
        });
        let plan = planned(&job(&json!({"completions": 1}), &json!({})), &[ended]);
        let uncounted = plan.status.uncounted_terminated_pods.unwrap();
        assert_eq!(uncounted.succeeded.unwrap_or_default().is_empty(), is_deleted);
    }
}

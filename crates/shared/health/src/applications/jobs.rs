//! Jobs that have failed, or get no pods.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::batch::v1::Job;
use quorate_objects::{job, pod};

use super::{FAILING_SECONDS, about, codes, has_lasted, items};
use crate::model::{Finding, Observations, Subject};

/// The Job's CronJob, or else the Job.
pub(super) fn subject(object: &Job) -> Subject {
    let own = Subject::of(object);
    match pod::controller_of(&object.metadata).filter(|owner| owner.kind == "CronJob") {
        Some(owner) => Subject::new(&owner.kind, &own.namespace, &owner.name),
        None => own,
    }
}

pub(super) fn findings(observed: &Observations) -> Vec<Finding> {
    let mut all: Vec<&Job> =
        items(&observed.jobs).filter(|one| one.metadata.deletion_timestamp.is_none()).collect();
    all.sort_by_key(|one| one.metadata.creation_timestamp.as_ref().map(|time| time.0));
    let (mut last_finished, mut found) = (BTreeMap::new(), Vec::new());
    for object in all {
        if job::is_finished(object) {
            last_finished.insert(subject(object), object);
        } else if gets_no_pods(object, observed.now) {
            let text = "is down: its pods are not created; see its events";
            found.push(about(&codes::WORKLOAD_DOWN, &subject(object), text));
        }
    }
    found.extend(last_finished.into_iter().filter_map(|(subject, last)| failure(subject, last)));
    found
}

fn gets_no_pods(object: &Job, now: Timestamp) -> bool {
    let (Some(spec), Some(status)) = (&object.spec, &object.status) else { return false };
    let counts = [status.active, status.succeeded, status.failed, status.terminating];
    let uncounted = status.uncounted_terminated_pods.iter();
    let mut uncounted = uncounted.flat_map(|it| it.succeeded.iter().chain(&it.failed));
    spec.suspend != Some(true)
        && spec.parallelism != Some(0)
        && counts.iter().all(|count| count.unwrap_or(0) == 0)
        && uncounted.all(Vec::is_empty)
        && status.start_time.as_ref().is_some_and(|at| has_lasted(Some(at), FAILING_SECONDS, now))
}

fn failure(subject: Subject, object: &Job) -> Option<Finding> {
    let conditions = object.status.as_ref()?.conditions.as_ref()?;
    let failed = conditions.iter().find(|it| it.type_ == job::FAILED && it.status == "True")?;
    let text = format!("has failed: {}", failed.message.as_deref().unwrap_or_default());
    Some(Finding { subject, ..about(&codes::JOB_FAILED, &Subject::of(object), &text) })
}

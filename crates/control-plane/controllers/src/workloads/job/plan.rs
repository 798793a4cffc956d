//! Job planner: computes the pods to create and delete, and the status. Does no I/O.
//!
//! Invariant: every terminated pod is counted exactly once. First its UID is written to
//! `status.uncountedTerminatedPods`, then its finalizer is removed, and only when that removal is
//! observed is the UID replaced by a counter increment. The leader may fail between any two steps.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::batch::v1::{Job, JobCondition, JobSpec, JobStatus, UncountedTerminatedPods};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use quorate_net_util::Backoff;
use quorate_objects::job::{self, COMPLETE, COMPLETION_INDEX, FAILED, SUSPENDED};
use quorate_objects::pod;
use quorate_registry::EventType;
use quorate_registry::succession::RERUN_IF_DELETED;

use super::indexes::Indexes;
use super::outcome::{Outcome, end, finish};
use super::policy::{self, Action};
use crate::workloads::pod_control::{MAX_PLANNED_CREATES, count, ended_at};

/// The finalizer that keeps a pod until it is counted.
pub(super) const TRACKING: &str = "batch.kubernetes.io/job-tracking";
/// The pod annotation with the number of earlier failures of its index.
pub(super) const FAILURES: &str = "batch.kubernetes.io/job-index-failure-count";
/// Maximum UIDs in `uncountedTerminatedPods`. Further pods wait for a later reconcile.
const UNCOUNTED_MAX: usize = 500;
/// Maximum backoff after pod failures.
const BACK_OFF_MAX: Duration = Duration::from_secs(360);

/// A Job with its pods.
pub(super) struct State<'a> {
    pub job: &'a Job,
    pub spec: &'a JobSpec,
    pub pods: &'a [Arc<Pod>],
    pub now: Timestamp,
    /// The backoff after the first failure. It doubles with each further failure.
    pub back_off: Duration,
}

/// A pod to be created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct NewPod {
    pub index: Option<i32>,
    /// The number of earlier failures of this index.
    pub failures: i32,
}

/// The writes to make, in field order.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub status: JobStatus,
    /// Pods that are recorded in the status, so their finalizer can be removed.
    pub untrack: Vec<Arc<Pod>>,
    /// Pods to delete without counting them as failed.
    pub delete: Vec<Arc<Pod>>,
    /// No more than [`MAX_PLANNED_CREATES`].
    pub create: Vec<NewPod>,
    pub wait: Option<Duration>,
    pub events: Vec<(EventType, String, String)>,
}

pub(super) fn is_tracked(meta: &ObjectMeta) -> bool {
    meta.finalizers.iter().flatten().any(|finalizer| finalizer == TRACKING)
}

pub(super) fn index_of(object: &Pod) -> Option<i32> {
    object.metadata.annotations.as_ref()?.get(COMPLETION_INDEX)?.parse().ok()
}

fn failures_of(object: &Pod) -> i32 {
    let annotations = object.metadata.annotations.as_ref();
    annotations.and_then(|a| a.get(FAILURES)).and_then(|n| n.parse().ok()).unwrap_or_default()
}

fn uid(object: &Pod) -> &str {
    object.metadata.uid.as_deref().unwrap_or_default()
}

impl State<'_> {
    fn is_indexed(&self) -> bool {
        self.spec.completion_mode.as_deref() == Some("Indexed")
    }

    fn completions(&self) -> i32 {
        self.spec.completions.unwrap_or_default().max(0)
    }

    fn waits_for_the_end(&self) -> bool {
        self.spec.pod_replacement_policy.as_deref() == Some("Failed")
    }

    /// Whether the pod counts as failed. A terminating pod does so immediately, because its node
    /// may never report, unless `podReplacementPolicy` is `Failed`.
    fn has_failed(&self, object: &Pod) -> bool {
        match pod::phase(object) {
            "Failed" => true,
            "Succeeded" => {
                let annotations = object.metadata.annotations.as_ref();
                pod::is_deleting(object)
                    && annotations.is_some_and(|all| all.contains_key(RERUN_IF_DELETED))
            }
            _ => {
                let gone = object.metadata.deletion_grace_period_seconds == Some(0);
                pod::is_deleting(object) && (gone || !self.waits_for_the_end())
            }
        }
    }

    pub fn active(&self) -> Vec<Arc<Pod>> {
        self.pods.iter().filter(|pod| pod::is_active(pod)).cloned().collect()
    }

    /// The failure count that the replacement of a failed pod starts with.
    fn failures_after(&self, object: &Pod) -> i32 {
        let counts = policy::action(self.spec, object) != Action::Ignore;
        failures_of(object).saturating_add(i32::from(counts))
    }

    fn back_off_after(&self, failures: u32) -> Duration {
        Backoff::new(self.back_off, BACK_OFF_MAX).delay(failures.saturating_sub(1))
    }

    /// The remaining backoff, based on how many of `pods` have failed since the last success.
    fn pause<'p>(&self, pods: impl Iterator<Item = &'p Arc<Pod>>) -> Duration {
        let mut ends: Vec<(Timestamp, bool)> = pods
            .filter(|pod| pod::is_terminal(pod))
            .filter_map(|pod| Some((ended_at(pod)?, pod::phase(pod) == "Failed")))
            .collect();
        ends.sort_unstable();
        let failures = ends.iter().rev().take_while(|(_, failed)| *failed).count();
        let Some((last, true)) = ends.last() else { return Duration::ZERO };
        let pause = self.back_off_after(u32::try_from(failures).unwrap_or(u32::MAX));
        let passed = self.now.as_millisecond() - last.as_millisecond();
        pause.saturating_sub(Duration::from_millis(u64::try_from(passed).unwrap_or_default()))
    }
}

/// A Job's counters while the status is being computed.
#[derive(Default)]
pub(super) struct Tally {
    succeeded: i32,
    failed: i32,
    uncounted: UncountedTerminatedPods,
    /// Failures that are not in the status yet, because their pods await a replacement.
    deferred: i32,
    pub completed: Indexes,
    pub failed_indexes: Indexes,
    /// The message of a matching `FailJob` rule of the pod failure policy.
    pub verdict: Option<String>,
    untrack: Vec<Arc<Pod>>,
}

impl Tally {
    /// Loads the counters from the status, and counts the uncounted pods whose finalizer is gone.
    fn settled(state: &State<'_>) -> Self {
        let old = state.job.status.clone().unwrap_or_default();
        let held: HashSet<&str> =
            state.pods.iter().filter(|pod| is_tracked(&pod.metadata)).map(|pod| uid(pod)).collect();
        let mut tally = Self {
            succeeded: old.succeeded.unwrap_or_default(),
            failed: old.failed.unwrap_or_default(),
            completed: Indexes::parse(old.completed_indexes.as_deref(), state.completions()),
            failed_indexes: Indexes::parse(old.failed_indexes.as_deref(), state.completions()),
            ..Self::default()
        };
        let before = old.uncounted_terminated_pods.unwrap_or_default();
        for one in before.succeeded.into_iter().flatten() {
            if held.contains(one.as_str()) {
                tally.uncounted.succeeded.get_or_insert_default().push(one);
            } else {
                tally.succeeded = tally.succeeded.saturating_add(1);
            }
        }
        for one in before.failed.into_iter().flatten() {
            if held.contains(one.as_str()) {
                tally.uncounted.failed.get_or_insert_default().push(one);
            } else {
                tally.failed = tally.failed.saturating_add(1);
            }
        }
        tally
    }

    /// Whether any terminated pods are not in `status.succeeded` or `status.failed` yet.
    pub(super) fn has_uncounted(&self) -> bool {
        self.uncounted() != (0, 0) || self.deferred > 0
    }

    fn uncounted(&self) -> (usize, usize) {
        let len = |list: &Option<Vec<String>>| list.as_ref().map_or(0, Vec::len);
        (len(&self.uncounted.succeeded), len(&self.uncounted.failed))
    }

    /// The UIDs of the failed pods that await a replacement under `backoffLimitPerIndex`. They keep
    /// their finalizer until it exists, because only they hold the failure count of their index.
    fn awaiting_replacement<'a>(&self, state: &State<'a>) -> HashSet<&'a str> {
        let Some(limit) = state.spec.backoff_limit_per_index else { return HashSet::new() };
        if job::is_finished(state.job) || Outcome::decided(state.job).is_some() {
            return HashSet::new();
        }
        let open = |index: &i32| {
            (0..state.completions()).contains(index)
                && !self.completed.contains(*index)
                && !self.failed_indexes.contains(*index)
        };
        let rank = |object: &Pod| (!state.has_failed(object), state.failures_after(object));
        let mut latest: HashMap<i32, &'a Pod> = HashMap::new();
        for object in state.pods.iter().filter(|pod| is_tracked(&pod.metadata)) {
            let Some(index) = index_of(object).filter(open) else { continue };
            if latest.get(&index).is_none_or(|other| rank(object) > rank(other)) {
                latest.insert(index, object);
            }
        }
        let retried = |object: &Pod| match policy::action(state.spec, object) {
            Action::Ignore => true,
            Action::Count => failures_of(object) < limit,
            Action::FailIndex | Action::FailJob(_) => false,
        };
        latest.into_values().filter(|pod| state.has_failed(pod) && retried(pod)).map(uid).collect()
    }

    /// Records the terminated pods that still have the tracking finalizer.
    fn take_up(&mut self, state: &State<'_>) {
        let lists = [self.uncounted.succeeded.clone(), self.uncounted.failed.clone()];
        let known: HashSet<String> = lists.into_iter().flatten().flatten().collect();
        let awaiting = self.awaiting_replacement(state);
        for object in state.pods.iter().filter(|pod| is_tracked(&pod.metadata)) {
            let failed = state.has_failed(object);
            if !failed && pod::phase(object) != "Succeeded" {
                continue;
            }
            let (a, b) = self.uncounted();
            if !known.contains(uid(object)) {
                if awaiting.contains(uid(object)) {
                    self.deferred +=
                        i32::from(policy::action(state.spec, object) != Action::Ignore);
                    continue;
                }
                if a + b >= UNCOUNTED_MAX {
                    continue;
                }
                if failed {
                    self.take_up_failure(state, object);
                } else {
                    self.take_up_success(state, object);
                }
            }
            self.untrack.push(Arc::clone(object));
        }
        if state.is_indexed() {
            self.succeeded = count(self.completed.0.len());
        }
    }

    fn take_up_success(&mut self, state: &State<'_>, object: &Pod) {
        if !state.is_indexed() {
            self.uncounted.succeeded.get_or_insert_default().push(uid(object).to_owned());
        } else if let Some(index) =
            index_of(object).filter(|n| (0..state.completions()).contains(n))
        {
            self.completed.0.insert(index);
        }
    }

    fn take_up_failure(&mut self, state: &State<'_>, object: &Pod) {
        let action = policy::action(state.spec, object);
        if action == Action::Ignore {
            return;
        }
        self.uncounted.failed.get_or_insert_default().push(uid(object).to_owned());
        if let Some(limit) = state.spec.backoff_limit_per_index
            && (action == Action::FailIndex || failures_of(object) >= limit)
        {
            let index = index_of(object).filter(|index| !self.completed.contains(*index));
            self.failed_indexes.0.extend(index);
        }
        if let Action::FailJob(message) = action {
            self.verdict.get_or_insert(message);
        }
    }

    pub fn all(&self) -> (i32, i32) {
        let (succeeded, failed) = self.uncounted();
        let failed = self.failed.saturating_add(count(failed)).saturating_add(self.deferred);
        (self.succeeded.saturating_add(count(succeeded)), failed)
    }
}

/// Plans the next step of an unfinished Job.
pub(super) fn plan(state: &State<'_>) -> Plan {
    let mut tally = Tally::settled(state);
    tally.take_up(state);
    let mut plan = Plan { status: state.job.status.clone().unwrap_or_default(), ..Plan::default() };
    start(state, &mut plan);
    let suspended = state.spec.suspend == Some(true);
    let end = Outcome::decided(state.job).or_else(|| end(state, &tally, &mut plan));
    if let Some(end) = &end {
        plan.delete = state.active();
        finish(state, &tally, &mut plan, end);
    } else if suspended {
        plan.delete = state.active();
    } else {
        run(state, &tally, &mut plan);
    }
    fill(state, tally, &mut plan);
    plan
}

/// Updates `startTime` and the Suspended condition.
fn start(state: &State<'_>, plan: &mut Plan) {
    let was = job::has_condition(state.job, SUSPENDED);
    match (state.spec.suspend == Some(true), was) {
        (true, false) => {
            let text = "Job suspended";
            set(&mut plan.status, SUSPENDED, "True", "JobSuspended", text, state.now);
            plan.status.start_time = None;
            plan.events.push((EventType::Normal, "Suspended".into(), text.into()));
        }
        (false, true) => {
            let text = "Job resumed";
            set(&mut plan.status, SUSPENDED, "False", "JobResumed", text, state.now);
            plan.status.start_time = Some(Time(state.now));
            plan.events.push((EventType::Normal, "Resumed".into(), text.into()));
        }
        (false, false) => {
            plan.status.start_time.get_or_insert(Time(state.now));
        }
        (true, true) => {}
    }
}

/// Plans the pods to create, or the excess pods to delete.
fn run(state: &State<'_>, tally: &Tally, plan: &mut Plan) {
    let (succeeded, _) = tally.all();
    let parallelism = state.spec.parallelism.unwrap_or(1).max(0);
    let mut active = state.active();
    if state.is_indexed() {
        return run_indexed(state, tally, active, plan);
    }
    let working = count(active.len());
    let wanted = match state.spec.completions {
        Some(completions) => parallelism.min(completions.saturating_sub(succeeded).max(0)),
        // In a work queue Job, no new pod starts once one has succeeded.
        None if succeeded > 0 => working.min(parallelism),
        None => parallelism,
    };
    if working > wanted {
        active.sort_by_key(|pod| (pod::node_name(pod).is_some(), pod::is_ready(pod)));
        active.truncate(usize::try_from(working - wanted).unwrap_or_default());
        plan.delete = active;
        return;
    }
    let missing = wanted - working - going(state);
    if missing <= 0 {
        return;
    }
    let pause = state.pause(state.pods.iter());
    if pause.is_zero() {
        let new = NewPod { index: None, failures: 0 };
        plan.create =
            vec![new; usize::try_from(missing).unwrap_or_default().min(MAX_PLANNED_CREATES)];
    } else {
        sooner(plan, pause);
    }
}

/// The number of terminating pods that may not be replaced yet, under `podReplacementPolicy:
/// Failed`.
fn going(state: &State<'_>) -> i32 {
    if !state.waits_for_the_end() {
        return 0;
    }
    let going = |pod: &&Arc<Pod>| pod::is_deleting(pod) && !state.has_failed(pod);
    count(state.pods.iter().filter(going).count())
}

fn run_indexed(state: &State<'_>, tally: &Tally, active: Vec<Arc<Pod>>, plan: &mut Plan) {
    let done = |index: i32| tally.completed.contains(index) || tally.failed_indexes.contains(index);
    let mut at_work: BTreeMap<i32, Arc<Pod>> = BTreeMap::new();
    for object in active {
        let index = index_of(&object).filter(|n| (0..state.completions()).contains(n) && !done(*n));
        match index {
            Some(index) if !at_work.contains_key(&index) => {
                at_work.insert(index, object);
            }
            // A duplicate, or a pod whose index is finished or invalid.
            _ => plan.delete.push(object),
        }
    }
    let parallelism = usize::try_from(state.spec.parallelism.unwrap_or(1)).unwrap_or_default();
    while at_work.len() > parallelism {
        plan.delete.extend(at_work.pop_last().map(|(_, object)| object));
    }
    let mut room = parallelism.saturating_sub(at_work.len());
    room = room
        .saturating_sub(usize::try_from(going(state)).unwrap_or_default())
        .min(MAX_PLANNED_CREATES);
    let per_index = state.spec.backoff_limit_per_index.is_some();
    let common = state.pause(state.pods.iter());
    let mut by_index: HashMap<i32, Vec<&Arc<Pod>>> = HashMap::new();
    for object in state.pods {
        if let Some(index) = index_of(object) {
            by_index.entry(index).or_default().push(object);
        }
    }
    for index in (0..state.completions()).filter(|index| !done(*index)) {
        if room == 0 {
            break;
        }
        if at_work.contains_key(&index) {
            continue;
        }
        let own = || by_index.get(&index).into_iter().flatten().copied();
        if state.waits_for_the_end() && own().any(|p| pod::is_deleting(p) && !state.has_failed(p)) {
            continue;
        }
        let pause = if per_index { state.pause(own()) } else { common };
        if !pause.is_zero() {
            sooner(plan, pause);
            continue;
        }
        let failed = own().filter(|pod| state.has_failed(pod));
        let failures = failed.map(|pod| state.failures_after(pod)).max().unwrap_or_default();
        plan.create.push(NewPod { index: Some(index), failures });
        room -= 1;
    }
}

/// Writes the counters to the status, and plans to release the pods that they cover.
fn fill(state: &State<'_>, tally: Tally, plan: &mut Plan) {
    let active: Vec<_> = state.pods.iter().filter(|pod| pod::is_active(pod)).collect();
    let leaving = plan.delete.len();
    let going = |pod: &&Arc<Pod>| pod::is_deleting(pod) && !pod::is_terminal(pod);
    let status = &mut plan.status;
    let ended = status
        .conditions
        .iter()
        .flatten()
        .any(|c| matches!(c.type_.as_str(), COMPLETE | FAILED) && c.status == "True");
    status.active = Some(count(active.len().saturating_sub(leaving)));
    let ready = active.iter().filter(|pod| pod::is_ready(pod)).count();
    status.ready = Some(if ended { 0 } else { count(ready) });
    status.terminating = Some(count(state.pods.iter().filter(going).count()));
    status.succeeded = Some(tally.succeeded);
    status.failed = Some(tally.failed);
    let (a, b) = tally.uncounted();
    status.uncounted_terminated_pods = (a + b > 0).then_some(tally.uncounted);
    plan.untrack = tally.untrack;
    if state.is_indexed() {
        status.completed_indexes = Some(tally.completed.to_string()).filter(|t| !t.is_empty());
        if state.spec.backoff_limit_per_index.is_some() {
            status.failed_indexes = Some(tally.failed_indexes.to_string());
        }
    }
}

/// Plans the cleanup of a finished Job: counts the remaining pods and deletes the active ones.
pub(super) fn after_end(state: &State<'_>) -> Plan {
    let mut tally = Tally::settled(state);
    tally.take_up(state);
    let mut plan = Plan { status: state.job.status.clone().unwrap_or_default(), ..Plan::default() };
    plan.delete = state.active();
    fill(state, tally, &mut plan);
    plan
}

/// Time until `ttlSecondsAfterFinished` expires. `None` if the Job has no TTL or is not finished.
pub(super) fn until_removal(job: &Job, now: Timestamp) -> Option<Duration> {
    let ttl = job.spec.as_ref()?.ttl_seconds_after_finished?;
    let conditions = job.status.as_ref()?.conditions.as_ref()?;
    let ended = conditions
        .iter()
        .find(|c| matches!(c.type_.as_str(), COMPLETE | FAILED) && c.status == "True")?;
    let since = ended.last_transition_time.as_ref()?.0;
    let left = i64::from(ttl) - (now.as_second() - since.as_second());
    Some(Duration::from_secs(u64::try_from(left).unwrap_or_default()))
}

pub(super) fn sooner(plan: &mut Plan, wait: Duration) {
    plan.wait = Some(plan.wait.map_or(wait, |other| other.min(wait)));
}

pub(super) fn set(
    status: &mut JobStatus,
    condition: &str,
    value: &str,
    reason: &str,
    message: &str,
    now: Timestamp,
) {
    let conditions = status.conditions.get_or_insert_default();
    conditions.retain(|one| one.type_ != condition);
    conditions.push(JobCondition {
        type_: condition.to_owned(),
        status: value.to_owned(),
        reason: Some(reason.to_owned()),
        message: Some(message.to_owned()),
        last_probe_time: Some(Time(now)),
        last_transition_time: Some(Time(now)),
    });
}

#[cfg(test)]
#[path = "plan_test.rs"]
mod tests;

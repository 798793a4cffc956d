//! CronJob controller: creates a Job at each scheduled time.
//!
//! Invariant: a Job is named after its scheduled time, so no run is started twice, even across
//! leader changes. Only the latest missed run is started, so a clock jump or a period without a
//! leader causes no burst of Jobs.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::batch::v1::{CronJob, CronJobStatus, Job};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use quorate_objects::schedule::Schedule;
use quorate_objects::{job, kinds, pod, time};
use quorate_registry::{EventType, ObjectEvent};

use crate::framework::context::reference_to;
use crate::framework::{
    Context, Controller, ControllerError, Key, Requeue, controller_key, key_of,
};

/// The annotation that holds a Job's scheduled time.
const SCHEDULED_AT: &str = "batch.kubernetes.io/cronjob-scheduled-timestamp";
/// A last schedule time further in the future than this was written with a wrong clock.
const MAX_CLOCK_SKEW: SignedDuration = SignedDuration::from_secs(60);
/// Added to every wait, because timers may fire slightly early.
const TIMER_SLACK: Duration = Duration::from_millis(20);

pub struct CronJobs {
    pub context: Arc<Context>,
}

/// The result of evaluating a schedule.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Due {
    /// The scheduled time for which to create a Job now.
    pub run: Option<Timestamp>,
    /// A scheduled time that was missed by more than `startingDeadlineSeconds`.
    pub missed: Option<Timestamp>,
    /// The next scheduled time.
    pub next: Option<Timestamp>,
    /// The last run is in the future, so the schedule restarts from the current time.
    pub reset: bool,
}

/// Evaluates the schedule at `now`. `last` is the CronJob's `lastScheduleTime`.
pub(crate) fn due(
    schedule: &Schedule,
    created: Timestamp,
    last: Option<Timestamp>,
    deadline_seconds: Option<i64>,
    now: Timestamp,
) -> Due {
    let since = last.unwrap_or(created);
    let next = schedule.next_after(since, now);
    if since.duration_since(now) > MAX_CLOCK_SKEW {
        return Due { reset: true, next, ..Due::default() };
    }
    let Some(latest) = schedule.last_before(since, now).filter(|latest| *latest > since) else {
        return Due { next, ..Due::default() };
    };
    let late =
        deadline_seconds.is_some_and(|seconds| now.as_second() - latest.as_second() > seconds);
    if late {
        return Due { missed: Some(latest), next, ..Due::default() };
    }
    Due { run: Some(latest), next, ..Due::default() }
}

fn job_name(owner: &CronJob, at: Timestamp) -> String {
    let name = owner.metadata.name.as_deref().unwrap_or_default();
    format!("{name}-{}", at.as_second() / 60)
}

/// Builds the Job for a scheduled time.
fn new_job(owner: &CronJob, at: Timestamp) -> Job {
    let template = &owner.spec.job_template;
    let meta = template.metadata.clone().unwrap_or_default();
    let mut annotations = meta.annotations.unwrap_or_default();
    annotations.insert(SCHEDULED_AT.to_owned(), time::format(at));
    Job {
        metadata: ObjectMeta {
            name: Some(job_name(owner, at)),
            namespace: owner.metadata.namespace.clone(),
            labels: meta.labels,
            annotations: Some(annotations),
            owner_references: Some(vec![pod::controller_reference(owner)]),
            ..ObjectMeta::default()
        },
        spec: template.spec.clone(),
        status: None,
    }
}

/// The names in `status.active` whose Jobs no longer exist.
fn missing_jobs<'a>(owner: &'a CronJob, jobs: &[Arc<Job>]) -> Vec<&'a str> {
    let listed = owner.status.iter().flat_map(|status| status.active.iter().flatten());
    let missing = listed.filter(|listed| jobs.iter().all(|one| one.metadata.uid != listed.uid));
    missing.filter_map(|listed| listed.name.as_deref()).collect()
}

impl CronJobs {
    fn jobs(&self, owner: &CronJob) -> Vec<Arc<Job>> {
        let mut jobs = self.context.controlled::<Job>(&owner.metadata);
        jobs.sort_by_key(|one| {
            let created = one.metadata.creation_timestamp.as_ref().map(|t| t.0);
            (created, one.metadata.name.clone())
        });
        jobs
    }

    async fn delete(&self, owner: &CronJob, one: &Job) -> Result<(), ControllerError> {
        self.context.remove(&kinds::JOB, &one.metadata).await?;
        let name = one.metadata.name.as_deref().unwrap_or_default();
        let text = format!("Deleted job {name}");
        self.context.event(owner, EventType::Normal, "SuccessfulDelete", &text);
        Ok(())
    }

    /// Deletes finished Jobs beyond the history limits.
    async fn clean_up(&self, owner: &CronJob, jobs: &[Arc<Job>]) -> Result<(), ControllerError> {
        let spec = &owner.spec;
        for (condition, limit) in [
            (job::COMPLETE, spec.successful_jobs_history_limit.unwrap_or(3)),
            (job::FAILED, spec.failed_jobs_history_limit.unwrap_or(1)),
        ] {
            let ended: Vec<_> = jobs
                .iter()
                .filter(|one| one.metadata.deletion_timestamp.is_none())
                .filter(|one| job::has_condition(one, condition))
                .collect();
            let limit = usize::try_from(limit).unwrap_or_default();
            let excess = ended.len().saturating_sub(limit);
            for one in &ended[..excess] {
                self.delete(owner, one).await?;
            }
        }
        Ok(())
    }

    /// Creates the Job for a scheduled time, following the concurrency policy. Returns false if
    /// `Forbid` blocks it.
    async fn run(
        &self,
        owner: &CronJob,
        active: &[Arc<Job>],
        at: Timestamp,
    ) -> Result<bool, ControllerError> {
        let policy = owner.spec.concurrency_policy.as_deref();
        let name = job_name(owner, at);
        let others: Vec<_> =
            active.iter().filter(|one| one.metadata.name.as_ref() != Some(&name)).collect();
        if policy == Some("Forbid") && !others.is_empty() {
            let text = "Not starting job because prior execution is running and concurrency \
                        policy is Forbid";
            self.context.event(owner, EventType::Normal, "JobAlreadyActive", text);
            return Ok(false);
        }
        if policy == Some("Replace") {
            for one in others {
                self.delete(owner, one).await?;
            }
        }
        match self.context.create(&new_job(owner, at)).await {
            Ok(_) => {
                let text = format!("Created job {name}");
                self.context.event(owner, EventType::Normal, "SuccessfulCreate", &text);
                Ok(true)
            }
            // This or a previous leader created the Job but did not record `lastScheduleTime`.
            Err(ControllerError::AlreadyExists(_)) => Ok(true),
            Err(error) => {
                let text = format!("Error creating job: {error}");
                self.context.event(owner, EventType::Warning, "FailedCreate", &text);
                Err(error)
            }
        }
    }

    /// Starts the run that is due, if any, and records it in the status. Returns the time until the
    /// next run.
    async fn advance(
        &self,
        owner: &CronJob,
        active: &[Arc<Job>],
        status: &mut CronJobStatus,
        now: Timestamp,
    ) -> Result<Option<Duration>, ControllerError> {
        let spec = &owner.spec;
        let schedule = match Schedule::parse(&spec.schedule, spec.time_zone.as_deref()) {
            Ok(_) if spec.suspend == Some(true) => return Ok(None),
            Ok(schedule) => schedule,
            Err(error) => {
                let text = format!("unparseable schedule {:?}: {error}", spec.schedule);
                self.context.event(owner, EventType::Warning, "UnparseableSchedule", &text);
                return Ok(None);
            }
        };
        let created = owner.metadata.creation_timestamp.as_ref().map_or(now, |time| time.0);
        let last = status.last_schedule_time.as_ref().map(|time| time.0);
        let due = due(&schedule, created, last, spec.starting_deadline_seconds, now);
        if due.reset && last.is_some() {
            let text = "lastScheduleTime is in the future, so the clock moved backwards; \
                        resuming from the current time";
            self.context.event(owner, EventType::Warning, "ClockSkew", text);
            status.last_schedule_time = Some(Time(now));
        }
        if let Some(at) = due.missed {
            let text = format!("Missed scheduled time to start a job: {}", time::format(at));
            self.context.event(owner, EventType::Warning, "MissSchedule", &text);
            status.last_schedule_time = Some(Time(at));
        }
        if let Some(at) = due.run
            && self.run(owner, active, at).await?
        {
            status.last_schedule_time = Some(Time(at));
            if spec.concurrency_policy.as_deref() == Some("Replace") {
                // The replaced Jobs must not count as missing. The next pass lists the new one.
                status.active = None;
            }
        }
        let wait = due.next.map(|next| next.duration_since(now).unsigned_abs() + TIMER_SLACK);
        Ok(wait)
    }
}

#[async_trait]
impl Controller for CronJobs {
    fn name(&self) -> &'static str {
        "cronjob"
    }

    fn keys_for_event(&self, event: &ObjectEvent) -> Vec<Key> {
        let Some(object) = &event.object else { return Vec::new() };
        if *object.kind == kinds::CRON_JOB {
            return vec![key_of(object)];
        }
        let owned = *object.kind == kinds::JOB;
        let owner = controller_key(&kinds::CRON_JOB, &object.meta).filter(|_| owned);
        owner.into_iter().collect()
    }

    fn all_keys(&self) -> Vec<Key> {
        self.context.keys(&kinds::CRON_JOB)
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, ControllerError> {
        let Some(owner) = self.context.live::<CronJob>(key) else { return Ok(Requeue::Done) };
        let jobs = self.jobs(&owner);
        self.clean_up(&owner, &jobs).await?;
        let active: Vec<Arc<Job>> =
            jobs.iter().filter(|one| !job::is_finished(one)).cloned().collect();
        let mut status = owner.status.clone().unwrap_or_default();
        let references: Vec<_> = active.iter().map(|one| reference_to(&**one)).collect();
        status.active = Some(references).filter(|list| !list.is_empty());
        let done = jobs.iter().filter(|one| job::has_condition(one, job::COMPLETE));
        let done = done.filter_map(|one| one.status.as_ref()?.completion_time.clone()).max();
        status.last_successful_time = done.max(status.last_successful_time);
        let outcome = self.advance(&owner, &active, &mut status, time::timestamp()).await;
        if owner.status.as_ref() != Some(&status) {
            let mut updated = CronJob::clone(&owner);
            updated.status = Some(status);
            self.context.update_status(&updated).await?;
            for name in missing_jobs(&owner, &jobs) {
                let text = format!("Active job went missing: {name}");
                self.context.event(&*owner, EventType::Normal, "MissingJob", &text);
            }
        }
        Ok(outcome?.map_or(Requeue::Done, Requeue::After))
    }
}

#[cfg(test)]
#[path = "cron_job_test.rs"]
mod tests;

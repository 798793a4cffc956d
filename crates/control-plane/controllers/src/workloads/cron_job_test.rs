use quorate_objects::Typed as _;
use serde_json::json;

use super::*;
use crate::fake::{self, Cluster};

fn at(text: &str) -> Timestamp {
    format!("2026-01-01T{text}Z").parse().unwrap()
}

fn hourly(last: Option<&str>, deadline: Option<i64>, now: &str) -> Due {
    let schedule = Schedule::parse("0 * * * *", None).unwrap();
    due(&schedule, at("00:30:00"), last.map(at), deadline, at(now))
}

#[test]
fn starts_only_latest_missed_run() {
    let first = hourly(None, None, "00:59:59");
    assert_eq!((first.run, first.next), (None, Some(at("01:00:00"))));
    assert_eq!(hourly(None, None, "01:00:00").run, Some(at("01:00:00")));
    assert_eq!(hourly(Some("01:00:00"), None, "01:30:00").run, None, "it was served");
    // Ten hours without a leader, or a forward clock jump, cause one run instead of ten.
    let late = hourly(Some("01:00:00"), None, "11:30:00");
    assert_eq!((late.run, late.next), (Some(at("11:00:00")), Some(at("12:00:00"))));
}

#[test]
fn skips_run_past_starting_deadline() {
    assert_eq!(hourly(None, Some(60), "01:00:59").run, Some(at("01:00:00")));
    let late = hourly(None, Some(60), "01:02:00");
    assert_eq!((late.run, late.missed), (None, Some(at("01:00:00"))));
}

#[test]
fn tolerates_clock_moving_backwards() {
    // After a small jump, the run that already started is not repeated.
    let small = hourly(Some("02:00:00"), None, "01:59:30");
    assert_eq!((small.run, small.reset), (None, false));
    // After a large jump, the schedule resets instead of stalling until the clock catches up.
    assert!(hourly(Some("09:00:00"), None, "02:30:00").reset);
}

#[test]
fn job_is_named_after_scheduled_time() {
    let mut owner: CronJob = serde_json::from_value(json!({
        "metadata": {"name": "backup", "namespace": "default", "uid": "u"},
        "spec": {"schedule": "0 * * * *", "jobTemplate": {"metadata": {"labels": {"a": "b"}},
            "spec": {"template": {"spec": {"containers": []}}}}},
    }))
    .unwrap();
    owner.set_defaults();
    let job = new_job(&owner, at("01:00:00"));
    assert_eq!(job.metadata.name.as_deref(), Some("backup-29453820"));
    assert_eq!(job.metadata.labels.unwrap()["a"], "b");
    assert_eq!(job.metadata.annotations.unwrap()[SCHEDULED_AT], "2026-01-01T01:00:00Z");
    assert_eq!(job.metadata.owner_references.unwrap()[0].uid, "u");
}

#[test]
fn interval_starts_at_creation_or_last_run() {
    let schedule = Schedule::parse("@every 1h30m", None).unwrap();
    let times = |last: Option<&str>, now: &str| {
        let found = due(&schedule, at("00:10:00"), last.map(at), None, at(now));
        (found.run, found.next)
    };
    assert_eq!(times(None, "01:39:59"), (None, Some(at("01:40:00"))));
    assert_eq!(times(None, "01:40:00"), (Some(at("01:40:00")), Some(at("03:10:00"))));
    assert_eq!(times(Some("02:00:00"), "05:05:00"), (Some(at("05:00:00")), Some(at("06:30:00"))));
}

/// Lets two runs of a CronJob with `settings` come due while no Job finishes. Returns the names of
/// its Jobs after each run, and checks that `status.active` lists exactly those.
async fn two_runs(settings: serde_json::Value) -> [Vec<String>; 2] {
    let cluster = Cluster::new(0).await;
    let context = cluster.context();
    let controller = CronJobs { context: Arc::clone(&context) };
    let mut owner = json!({"spec": settings});
    owner["spec"]["schedule"] = json!("@every 1h");
    owner["spec"]["jobTemplate"] = json!({"spec": fake::job("backup", "runs", &json!({}))["spec"]});
    cluster.add(&kinds::CRON_JOB, "backup", owner).await;
    let mut runs = [Vec::new(), Vec::new()];
    // Backdating the last run makes the next one due: 30 minutes ago, then 10 minutes ago.
    for (minutes, names) in [90, 70].into_iter().zip(&mut runs) {
        let last = time::timestamp() - SignedDuration::from_mins(minutes);
        cluster.set_status(&kinds::CRON_JOB, "backup", "lastScheduleTime", json!(Time(last))).await;
        // The first pass starts the run, and the second lists its Job as active.
        for _ in 0..2 {
            let owner = context.get::<CronJob>("default", "backup").unwrap();
            assert!(missing_jobs(&owner, &controller.jobs(&owner)).is_empty());
            cluster.resync(&controller).await;
        }
        let owner = context.get::<CronJob>("default", "backup").unwrap();
        names.extend(controller.jobs(&owner).iter().filter_map(|one| one.metadata.name.clone()));
        let active = owner.status.clone().unwrap().active.unwrap_or_default();
        let active: Vec<String> = active.into_iter().filter_map(|one| one.name).collect();
        assert_eq!(active, *names);
        assert_eq!(missing_jobs(&owner, &[]), *names, "deleted Jobs count as missing");
    }
    runs
}

#[tokio::test]
async fn suspended_cron_job_starts_nothing() {
    let runs = two_runs(json!({"suspend": true})).await;
    assert!(runs.iter().all(Vec::is_empty), "{runs:?}");
}

#[tokio::test]
async fn overlapping_runs_follow_concurrency_policy() {
    // The number of Jobs after the second run, and whether the first is among them.
    for (policy, count, kept) in [("Allow", 2, true), ("Forbid", 1, true), ("Replace", 1, false)] {
        let [first, second] = two_runs(json!({"concurrencyPolicy": policy})).await;
        assert_eq!(first.len(), 1, "{policy}");
        assert_eq!((second.len(), second.contains(&first[0])), (count, kept), "{policy}");
    }
}

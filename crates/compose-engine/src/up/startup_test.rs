use super::*;
use crate::testing::project;
use crate::up::health::Problem;

const FILE: &str = "
services:
  db: {image: a, healthcheck: {test: [CMD, ok], interval: 1s, retries: 3}}
  extra: {image: a}
  web:
    image: a
    depends_on:
      db: {condition: service_healthy}
      extra: {condition: service_started, required: false}
";

/// `db` and `extra` are applied, and `web` waits.
fn services(workloads: &[Workload], goal: Goal) -> Services<'_> {
    let mut all: Vec<_> = workloads.iter().map(Service::new).collect();
    all.sort_by_key(|one| one.workload.service.clone());
    for service in &mut all[..2] {
        service.phase = Phase::Applied(Change::Created);
    }
    Services { all, goal }
}

fn troubled(severity: Severity) -> Health<'static> {
    Health {
        problems: vec![Problem { severity, text: String::new(), pod: None }],
        ..Health::default()
    }
}

#[test]
fn a_service_starts_when_its_conditions_hold() {
    let workloads = project(FILE, &[]).1.workloads;
    let mut run = services(&workloads, Goal::Applied);
    (run.all[0].started, run.all[1].started) = (true, true);
    assert_eq!(run.may_start(&run.all[2]), None);
    assert!(run.is_awaited(&run.all[0]) && !run.is_awaited(&run.all[1]));
    run.all[0].healthy = true;
    assert_eq!(run.may_start(&run.all[2]), Some(true));
}

#[test]
fn only_a_required_dependency_stops_its_dependents() {
    let workloads = project(FILE, &[]).1.workloads;
    let mut run = services(&workloads, Goal::Healthy);
    run.all[0].healthy = true;
    run.all[1].phase = Phase::Failed;
    assert_eq!(run.may_start(&run.all[2]), Some(true));
    assert_eq!(
        run.all.iter().map(|one| run.is_optional(one)).collect::<Vec<_>>(),
        [false, true, false]
    );
    run.all[0].phase = Phase::Failed;
    assert_eq!(run.may_start(&run.all[2]), Some(false));
}

#[test]
fn without_a_healthcheck_a_container_must_keep_running() {
    let workloads = project(FILE, &[]).1.workloads;
    let mut run = services(&workloads, Goal::Healthy);
    let (start, ready) =
        (Instant::now(), |restarts| Health { ready: true, restarts, ..Health::default() });
    run.all[0].observe(&ready(0), start);
    assert!(run.all[0].healthy);
    let extra = &mut run.all[1];
    extra.observe(&ready(0), start);
    extra.observe(&ready(1), start + SETTLE_TIME);
    assert!(!extra.healthy);
    extra.observe(&ready(1), start + 2 * SETTLE_TIME);
    assert!(extra.healthy);
}

#[test]
fn problems_become_failures_when_they_last() {
    let workloads = project(FILE, &[]).1.workloads;
    let mut run = services(&workloads, Goal::Healthy);
    let (db, start) = (&mut run.all[0], Instant::now());
    let unhealthy = db.workload.unhealthy_after.unwrap() + HEALTHCHECK_SLACK;
    for (severity, limit) in [(Severity::Stuck, STUCK_TIMEOUT), (Severity::NotHealthy, unhealthy)] {
        db.observe(&troubled(severity), start);
        db.observe(&troubled(severity), start + limit / 2);
        assert!(!db.is_hopeless(start + limit / 2) && db.is_hopeless(start + limit));
    }
    db.observe(&troubled(Severity::Pending), start);
    assert!(!db.is_hopeless(start + 100 * STUCK_TIMEOUT));
    db.observe(&troubled(Severity::Fatal), start);
    assert!(db.is_hopeless(start));
}

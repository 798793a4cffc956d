use super::*;
use crate::Outcome;
use crate::health::Problem;
use crate::testing::{Memory, spec};

fn file(db: &str, extra: &str) -> String {
    "
services:
  db: {image: DB, healthcheck: {test: [CMD, ok], interval: 1s, retries: 3}}
  extra: {image: EXTRA}
  web:
    image: a
    depends_on:
      db: {condition: service_healthy}
      extra: {condition: service_started, required: false}
"
    .replace("DB", db)
    .replace("EXTRA", extra)
}

fn service(name: &str) -> Service {
    find(&spec(&file("a", "a")).services, name).unwrap().clone()
}

#[test]
fn only_a_required_dependency_stops_its_dependents() {
    assert_eq!(Memory::with(&file("a", "absent")).images(), "db:a extra:absent web:a");
    let cluster = Memory::default();
    let mut run = cluster.begin(&file("slow", "a"));
    (run.spec.goal, run.spec.timeout_seconds) = (Goal::Applied, Some(10));
    let report = run.ends(Outcome::Left);
    assert!(report.contains("service db is being created (timed out after 10s"), "{report}");
    assert!(report.contains("service web was not started"), "{report}");
    assert_eq!(cluster.images(), "db:slow extra:a");
}

#[test]
fn a_cycle_ends_at_the_deadline() {
    let cluster = Memory::default();
    let mut run = cluster.begin(&file("a", "a"));
    run.spec.services[0].dependencies = service("web").dependencies;
    assert!(run.ends(Outcome::Left).contains("service db was not started"));
}

#[test]
fn without_a_healthcheck_a_container_must_keep_running() {
    let ready = |restarts| Health { ready: true, restarts, ..Health::default() };
    let mut state = State { is_fresh: true, ..State::default() };
    state.observe(&service("db"), &ready(0), 0);
    assert!(state.healthy);
    state.observe(&service("extra"), &ready(1), 2000);
    assert!(!state.healthy);
    state.observe(&service("extra"), &ready(1), 4000);
    assert!(state.healthy);
}

#[test]
fn problems_become_failures_when_they_last() {
    let (db, mut state) = (service("db"), State::default());
    let unhealthy = i64::from(db.unhealthy_after_seconds.unwrap()) + 10;
    for (severity, limit) in [
        (Severity::Stuck, Some(20)),
        (Severity::NotHealthy, Some(unhealthy)),
        (Severity::Pending, None),
        (Severity::Fatal, Some(0)),
    ] {
        let problems = vec![Problem { severity, text: String::new(), pod: None }];
        let health = Health { problems, ..Health::default() };
        let failed_at = (0..1000_i64).find(|second| {
            state.observe(&db, &health, second * 1000);
            state.is_hopeless(&db, &health, second * 1000)
        });
        assert_eq!(failed_at, limit, "{severity:?}");
    }
}

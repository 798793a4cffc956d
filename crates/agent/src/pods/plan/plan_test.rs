use jiff::{SignedDuration, ToSpan as _};
use serde_json::json;

use super::*;
use crate::pods::fake::{exited, now, parse, pod, record, sidecar, with_inits};
use crate::pods::probe_results::ProbeState;

fn step(pod: &Pod, records: &[ContainerInfo]) -> Step {
    plan(pod, records, &WorkerState::default(), now()).step
}

fn sandbox() -> ContainerInfo {
    record("p", Role::Sandbox, "", 0)
}

fn ended(name: &str, attempt: u32, code: i32) -> ContainerInfo {
    let (started_at, finished_at) = (Some(now() - 5.seconds()), Some(now()));
    ContainerInfo { started_at, finished_at, ..exited(Role::App, name, attempt, code) }
}

#[test]
fn starts_sandbox_before_containers() {
    let pod = pod("p", "Always", &["a", "b"]);
    assert_eq!(step(&pod, &[]), Step::StartSandbox { attempt: 0 });
    let Step::Start { name, attempt: 0, .. } = step(&pod, &[sandbox()]) else { panic!() };
    assert_eq!(name, "a");
    let records = [sandbox(), record("p", Role::App, "a", 0)];
    let Step::Start { name, sandbox: joined, .. } = step(&pod, &records) else { panic!() };
    assert_eq!((name.as_str(), joined), ("b", records[0].id.clone()));
}

#[test]
fn running_pod_needs_no_step() {
    let pod = pod("p", "Always", &["a"]);
    let records = [sandbox(), record("p", Role::App, "a", 3)];
    let plan = plan(&pod, &records, &WorkerState::default(), now());
    assert_eq!(plan, Plan { step: Step::Idle, wake: None });
}

#[test]
fn failed_container_restarts_after_backoff() {
    let pod = pod("p", "Always", &["a"]);
    let records = [sandbox(), ContainerInfo { failures: 2, ..ended("a", 2, 1) }];
    let waiting = plan(&pod, &records, &WorkerState::default(), now());
    assert_eq!(waiting, Plan { step: Step::Idle, wake: Some(now() + 4.seconds()) });
    let due = plan(&pod, &records, &WorkerState::default(), now() + 4.seconds());
    assert!(matches!(due.step, Step::Start { attempt: 3, failures: 3, .. }), "{due:?}");
}

#[test]
fn long_run_resets_backoff() {
    let mut good = ended("a", 9, 1);
    good.failures = 9;
    good.started_at = Some(now() - 11.minutes());
    assert_eq!(restart_delay(&good), (SignedDuration::from_secs(1), 1));
}

#[test]
fn backoff_expires_when_clock_jumps_back() {
    let pod = pod("p", "Always", &["a"]);
    let records = [sandbox(), ended("a", 2, 1)];
    let before = plan(&pod, &records, &WorkerState::default(), now() - 1.hours());
    assert!(matches!(before.step, Step::Start { attempt: 3, .. }), "{before:?}");
    let failure =
        StepFailure { reason: "ErrImagePull", message: String::new(), at: now(), before: 0 };
    assert_eq!(failure.retry_at(now()), now() + 2.seconds());
    assert_eq!(failure.retry_at(now() - 1.hours()), now() - 1.hours());
}

#[test]
fn restart_policy_decides_restart_and_outcome() {
    for (policy, code, restart) in [
        ("Always", 0, true),
        ("Always", 1, true),
        ("OnFailure", 0, false),
        ("OnFailure", 1, true),
        ("Never", 1, false),
    ] {
        let pod = pod("p", policy, &["a"]);
        let record = ended("a", 0, code);
        assert_eq!(restarts(&pod, &record, &WorkerState::default()), restart, "{policy} {code}");
        let outcome = outcome(&pod, &[sandbox(), record], &WorkerState::default());
        assert_eq!(outcome, (!restart).then_some(code == 0), "{policy} {code}");
    }
}

#[test]
fn finished_pod_keeps_containers_and_never_restarts() {
    let mut pod = pod("p", "Never", &["a"]);
    let records = [sandbox(), ended("a", 0, 0)];
    assert_eq!(step(&pod, &records), Step::Stop(vec![records[0].id.clone()]));
    assert_eq!(step(&pod, &records[1..]), Step::Idle);
    // The pod does not restart even if its containers were removed.
    pod.status = parse(serde_json::json!({"phase": "Succeeded"}));
    assert_eq!(step(&pod, &[]), Step::Idle);
}

#[test]
fn dead_sandbox_restarts_all_containers() {
    let pod = pod("p", "Always", &["a"]);
    let dead = exited(Role::Sandbox, "", 0, 0);
    let running = record("p", Role::App, "a", 0);
    assert_eq!(step(&pod, &[dead.clone(), running.clone()]), Step::Stop(vec![running.id]));
    let stopped = ended("a", 0, 137);
    assert_eq!(step(&pod, &[dead.clone(), stopped.clone()]), Step::Remove(vec![dead.id]));
    assert_eq!(step(&pod, std::slice::from_ref(&stopped)), Step::StartSandbox { attempt: 1 });
    // No backoff, because the container itself did not fail.
    let next = step(&pod, &[next_sandbox(), stopped]);
    assert!(matches!(next, Step::Start { attempt: 1, failures: 0, .. }), "{next:?}");
}

#[test]
fn init_containers_run_first_in_order() {
    let inits = json!([{"name": "i", "image": "img:1"}, {"name": "j", "image": "img:1"}]);
    let pod = with_inits("Always", inits);
    let next = step(&pod, &[sandbox()]);
    assert!(matches!(&next, Step::Start { role: Role::Init, name, .. } if name == "i"));
    let mut first = record("p", Role::Init, "i", 0);
    assert_eq!(step(&pod, &[sandbox(), first.clone()]), Step::Idle);
    first.state = RunState::Exited;
    first.finished_at = Some(now());
    let next = step(&pod, &[sandbox(), first.clone()]);
    assert!(matches!(&next, Step::Start { role: Role::Init, name, .. } if name == "j"));
    let second = ContainerInfo { container: "j".into(), ..first.clone() };
    let next = step(&pod, &[sandbox(), first, second]);
    assert!(matches!(&next, Step::Start { role: Role::App, name, .. } if name == "a"));
}

#[test]
fn image_change_replaces_running_container() {
    for (policy, code) in [("Always", 143), ("OnFailure", 0), ("Never", 0), ("Never", 143)] {
        let mut pod = pod("p", policy, &["a"]);
        pod.spec.as_mut().unwrap().containers[0].image = Some("img:2".into());
        let mut memory = WorkerState::default();
        let records = [sandbox(), record("p", Role::App, "a", 0)];
        mark_changed_images(&pod, &records, &mut memory);
        let stop = Step::Stop(vec![records[1].id.clone()]);
        assert_eq!(plan(&pod, &records, &memory, now()).step, stop);
        let next = plan(&pod, &[sandbox(), ended("a", 0, code)], &memory, now()).step;
        assert!(matches!(next, Step::Start { attempt: 1, .. }), "{policy} {code}: {next:?}");
    }
}

#[test]
fn image_change_restarts_exited_container_only_by_policy() {
    for (policy, restart) in [("Always", true), ("Never", false)] {
        let mut pod = pod("p", policy, &["a", "b"]);
        pod.spec.as_mut().unwrap().containers[0].image = Some("img:2".into());
        let mut memory = WorkerState::default();
        let records = [sandbox(), ended("a", 0, 1), record("p", Role::App, "b", 0)];
        mark_changed_images(&pod, &records, &mut memory);
        let next = plan(&pod, &records, &memory, now()).step;
        assert_eq!(matches!(next, Step::Start { .. }), restart, "{policy}: {next:?}");
    }
}

#[test]
fn failed_step_wakes_for_status_then_retry() {
    let pod = pod("p", "Always", &["a"]);
    let mut memory = WorkerState::default();
    let failure =
        StepFailure { reason: "ErrImagePull", message: "no".into(), at: now(), before: 0 };
    memory.containers.insert("a".into(), failure);
    let first = plan(&pod, &[sandbox()], &memory, now());
    assert_eq!(first, Plan { step: Step::Idle, wake: Some(now() + 1.seconds()) });
    let second = plan(&pod, &[sandbox()], &memory, now() + 1.seconds());
    assert_eq!(second, Plan { step: Step::Idle, wake: Some(now() + 2.seconds()) });
    let third = plan(&pod, &[sandbox()], &memory, now() + 2.seconds());
    assert!(matches!(third.step, Step::Start { .. }));
}

#[test]
fn keeps_last_two_containers_per_name() {
    let pod = pod("p", "Always", &["a"]);
    let records = [sandbox(), ended("a", 0, 1), ended("a", 1, 1), record("p", Role::App, "a", 2)];
    assert_eq!(step(&pod, &records), Step::Remove(vec![records[1].id.clone()]));
    assert_eq!(previous(&records, Role::App, "a").unwrap().attempt, 1);
}

#[test]
fn teardown_removes_containers_before_sandbox() {
    let (network, running) = (sandbox(), record("p", Role::App, "a", 0));
    assert_eq!(plan_end(&[network.clone(), running.clone()]), Step::Stop(vec![running.id]));
    let done = ended("a", 0, 143);
    assert_eq!(plan_end(&[network.clone(), done.clone()]), Step::Remove(vec![done.id]));
    assert_eq!(plan_end(std::slice::from_ref(&network)), Step::Remove(vec![network.id.clone()]));
    assert_eq!(plan_end(&[]), Step::Gone);
}

/// The pod's second sandbox.
fn next_sandbox() -> ContainerInfo {
    ContainerInfo { id: "next".into(), ..record("p", Role::Sandbox, "", 1) }
}

#[test]
fn new_sandbox_skips_completed_containers() {
    for (policy, code) in [("OnFailure", 0), ("Never", 0), ("Never", 1)] {
        let pod = pod("p", policy, &["a", "b"]);
        let next = step(&pod, &[next_sandbox(), ended("a", 0, code)]);
        assert!(matches!(&next, Step::Start { name, .. } if name == "b"), "{policy}: {next:?}");
        let other = ContainerInfo { sandbox: next_sandbox().id, ..record("p", Role::App, "b", 0) };
        assert_eq!(step(&pod, &[next_sandbox(), ended("a", 0, code), other]), Step::Idle);
        // If all containers have completed, no new sandbox is created.
        let done = [ended("a", 0, code), ended("b", 0, 0)];
        assert_eq!(step(&pod, &done), Step::Idle, "{policy}");
    }
    let pod = pod("p", "OnFailure", &["a", "b"]);
    let next = step(&pod, &[next_sandbox(), ended("a", 0, 0), ended("b", 0, 137)]);
    assert!(matches!(&next, Step::Start { name, attempt: 1, .. } if name == "b"), "{next:?}");
}

#[test]
fn new_sandbox_reruns_init_containers() {
    let pod = with_inits("Always", json!([{"name": "i", "image": "img:1"}, sidecar()]));
    let over = |role, name: &str| ContainerInfo { role, container: name.into(), ..ended("", 0, 0) };
    let lost = [over(Role::Init, "i"), over(Role::Init, "s"), ended("a", 0, 137)];
    let with = |more: &[ContainerInfo]| [&[next_sandbox()][..], &lost, more].concat();
    let starts = |records: &[ContainerInfo], expected: &str| {
        let next = step(&pod, records);
        let Step::Start { name, attempt: 1, .. } = &next else { panic!("{expected}: {next:?}") };
        assert_eq!(name, expected);
    };
    starts(&with(&[]), "i");
    let fresh = |role, name: &str, state| ContainerInfo {
        state,
        sandbox: next_sandbox().id,
        ..record("p", role, name, 1)
    };
    assert_eq!(step(&pod, &with(&[fresh(Role::Init, "i", RunState::Running)])), Step::Idle);
    let prepared = fresh(Role::Init, "i", RunState::Exited);
    starts(&with(std::slice::from_ref(&prepared)), "s");
    let beside = fresh(Role::Init, "s", RunState::Running);
    starts(&with(&[prepared, beside]), "a");
}

#[test]
fn sidecar_starts_first_and_stops_last() {
    let pod = with_inits("Never", json!([sidecar()]));
    assert!(matches!(step(&pod, &[sandbox()]), Step::Start { role: Role::Init, .. }));
    let side = record("p", Role::Init, "s", 0);
    let next = step(&pod, &[sandbox(), side.clone()]);
    assert!(matches!(next, Step::Start { role: Role::App, .. }), "{next:?}");
    // A crashed sidecar restarts regardless of the pod's restart policy, and the app container
    // keeps running.
    let mut crashed = side.clone();
    (crashed.state, crashed.exit_code, crashed.finished_at) = (RunState::Exited, 1, Some(now()));
    let working = record("p", Role::App, "a", 0);
    let records = [sandbox(), crashed, working];
    assert_eq!(outcome(&pod, &records, &WorkerState::default()), None);
    let later = plan(&pod, &records, &WorkerState::default(), now() + 1.seconds());
    assert!(matches!(later.step, Step::Start { role: Role::Init, attempt: 1, .. }), "{later:?}");
    // After the app container completes, the sidecar is stopped, then the sandbox.
    let done = ended("a", 0, 0);
    let records = [sandbox(), side.clone(), done.clone()];
    assert_eq!(outcome(&pod, &records, &WorkerState::default()), Some(true));
    assert_eq!(step(&pod, &records), Step::Stop(vec![side.id.clone()]));
    let over = exited(Role::Init, "s", 0, 0);
    assert_eq!(step(&pod, &[sandbox(), over, done]), Step::Stop(vec![sandbox().id]));
}

#[test]
fn sidecar_startup_probe_blocks_app_containers() {
    let mut probed = sidecar();
    probed["startupProbe"] = json!({"exec": {"command": ["x"]}});
    let pod = with_inits("Never", json!([probed]));
    let side = record("p", Role::Init, "s", 0);
    let records = [sandbox(), side.clone()];
    assert_eq!(step(&pod, &records), Step::Idle);
    let mut memory = WorkerState::default();
    memory.probes.insert(side.id, ProbeState { started: true, ..ProbeState::default() });
    let next = plan(&pod, &records, &memory, now()).step;
    assert!(matches!(next, Step::Start { role: Role::App, .. }), "{next:?}");
}

#[test]
fn ephemeral_container_starts_once() {
    let mut pod = pod("p", "Always", &["a"]);
    pod.spec.as_mut().unwrap().ephemeral_containers =
        parse(json!([{"name": "debug", "image": "img:1"}]));
    let working = record("p", Role::App, "a", 0);
    let next = step(&pod, &[sandbox(), working.clone()]);
    assert!(matches!(&next, Step::Start { role: Role::Ephemeral, name, .. } if name == "debug"));
    let mut debug = record("p", Role::Ephemeral, "debug", 0);
    assert_eq!(step(&pod, &[sandbox(), working.clone(), debug.clone()]), Step::Idle);
    (debug.state, debug.exit_code) = (RunState::Exited, 1);
    assert_eq!(step(&pod, &[sandbox(), working, debug]), Step::Idle);
}

#[test]
fn stops_container_after_failed_probe() {
    let pod = pod("p", "Always", &["a"]);
    let running = record("p", Role::App, "a", 0);
    let mut memory = WorkerState::default();
    memory.kills.insert(running.id.clone(), Kill::Unhealthy);
    let next = plan(&pod, &[sandbox(), running.clone()], &memory, now()).step;
    assert_eq!(next, Step::Stop(vec![running.id]));
}

#[test]
fn active_deadline_stops_pod() {
    let mut pod = pod("p", "Always", &["a"]);
    pod.spec.as_mut().unwrap().active_deadline_seconds = Some(5);
    let mut memory = WorkerState { started_at: Some(now()), ..WorkerState::default() };
    let records = [sandbox(), record("p", Role::App, "a", 0)];
    let early = plan(&pod, &records, &memory, now());
    assert_eq!(early, Plan { step: Step::Idle, wake: Some(now() + 5.seconds()) });
    memory.termination = Some(Termination::DeadlineExceeded);
    let late = plan(&pod, &records, &memory, now() + 5.seconds());
    assert_eq!(late.step, Step::Stop(vec![records[1].id.clone()]));
}

#[test]
fn liveness_kill_fails_despite_exit_zero() {
    let killed = ended("a", 0, 0);
    let mut memory = WorkerState::default();
    memory.kills.insert(killed.id.clone(), Kill::Unhealthy);
    assert!(restarts(&pod("p", "OnFailure", &["a"]), &killed, &memory));
    assert!(!restarts(&pod("p", "Never", &["a"]), &killed, &memory));
}

#[test]
fn container_restart_rules_override_pod_policy() {
    for (of_pod, own, operator, code, restart) in [
        ("Always", "Never", "In", 1, false),
        ("Always", "Never", "In", 42, true),
        ("Never", "Never", "NotIn", 42, false),
        ("Never", "Never", "NotIn", 1, true),
        ("Never", "OnFailure", "In", 1, true),
        ("Never", "Always", "In", 0, true),
    ] {
        let mut pod = pod("p", of_pod, &["a"]);
        let container = &mut pod.spec.as_mut().unwrap().containers[0];
        container.restart_policy = Some(own.into());
        let rule =
            json!({"action": "Restart", "exitCodes": {"operator": operator, "values": [42]}});
        container.restart_policy_rules = parse(json!([rule]));
        let found = restarts(&pod, &ended("a", 0, code), &WorkerState::default());
        assert_eq!(found, restart, "{of_pod} {own} {operator} {code}");
    }
}

#[test]
fn image_change_resets_backoff() {
    let mut pod = pod("p", "Always", &["a"]);
    pod.spec.as_mut().unwrap().containers[0].image = Some("img:2".into());
    let next = step(&pod, &[sandbox(), ContainerInfo { failures: 7, ..ended("a", 7, 1) }]);
    assert!(matches!(next, Step::Start { attempt: 8, failures: 0, .. }), "{next:?}");
}

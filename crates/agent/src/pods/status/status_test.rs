use k8s_openapi::api::core::v1::PodCondition;
use quorate_runtime::RunState;
use serde_json::json;

use super::*;
use crate::pods::fake::{exited, now, parse, pod, record, sidecar, with_inits};
use crate::pods::plan::{Step, plan};
use crate::pods::probe_results::ProbeState;

fn status(pod: &Pod, records: &[ContainerInfo], memory: &WorkerState, now: Timestamp) -> PodStatus {
    compute(&Input { now, ..input(pod, records, memory, &PodStatus::default()) })
}

fn input<'a>(
    pod: &'a Pod,
    records: &'a [ContainerInfo],
    memory: &'a WorkerState,
    previous: &'a PodStatus,
) -> Input<'a> {
    Input { pod, records, memory, previous, host_ip: [127, 0, 1, 1].into(), now: now() }
}

fn reason(state: Option<&ContainerState>) -> String {
    let state = state.unwrap();
    let waiting = state.waiting.as_ref().and_then(|w| w.reason.clone());
    waiting.or(state.terminated.as_ref().and_then(|t| t.reason.clone())).unwrap_or_default()
}

fn condition(status: &PodStatus, kind: &str) -> PodCondition {
    status.conditions.iter().flatten().find(|c| c.type_ == kind).unwrap().clone()
}

#[test]
fn exit_reasons_match_kubernetes() {
    let object = pod("p", "Never", &["a"]);
    for (code, oom, word, phase) in [
        (0, false, "Completed", "Succeeded"),
        (3, false, "Error", "Failed"),
        (137, true, "OOMKilled", "Failed"),
    ] {
        let mut ended = exited(Role::App, "a", 0, code);
        (ended.oom_killed, ended.finished_at) = (oom, Some(now()));
        let status = status(&object, &[ended], &WorkerState::default(), now());
        assert_eq!(status.phase.as_deref(), Some(phase));
        let not_ready = if code == 0 { "PodCompleted" } else { "PodFailed" };
        assert_eq!(condition(&status, "Ready").reason.as_deref(), Some(not_ready));
        let container = &status.container_statuses.unwrap()[0];
        assert_eq!(reason(container.state.as_ref()), word);
        assert!(!container.ready);
    }
}

#[test]
fn start_failure_shows_error_then_backoff() {
    let object = pod("p", "Always", &["a"]);
    let mut failed = record("p", Role::App, "a", 0);
    (failed.state, failed.started_at) = (RunState::Created, None);
    failed.error = "exec: no such file".into();
    let first = status(&object, &[failed.clone()], &WorkerState::default(), now());
    let container = &first.container_statuses.unwrap()[0];
    assert_eq!(reason(container.state.as_ref()), "RunContainerError");
    failed.failures = 2;
    let later = status(&object, &[failed], &WorkerState::default(), now());
    let container = &later.container_statuses.unwrap()[0];
    assert_eq!(reason(container.state.as_ref()), "CrashLoopBackOff");
    let last = container.last_state.as_ref().unwrap().terminated.as_ref().unwrap();
    assert_eq!(last.exit_code, 128);
}

#[test]
fn failed_pull_becomes_image_pull_backoff() {
    let object = pod("p", "Always", &["a"]);
    let mut memory = WorkerState::default();
    let failure =
        StepFailure { reason: "ErrImagePull", message: "no".into(), at: now(), before: 0 };
    memory.containers.insert("a".into(), failure);
    for (after, word) in [(0, "ErrImagePull"), (1, "ImagePullBackOff")] {
        let status = status(&object, &[], &memory, now() + SignedDuration::from_secs(after));
        assert_eq!(status.phase.as_deref(), Some("Pending"));
        assert_eq!(reason(status.container_statuses.unwrap()[0].state.as_ref()), word);
    }
}

#[test]
fn unchanged_conditions_keep_transition_time() {
    let object = pod("p", "Always", &["a"]);
    let running = [record("p", Role::Sandbox, "", 0), record("p", Role::App, "a", 0)];
    let first = status(&object, &running, &WorkerState::default(), now());
    assert_eq!(condition(&first, "Ready").status, "True");
    let later = now() + SignedDuration::from_secs(60);
    let memory = WorkerState::default();
    let again = compute(&Input { now: later, ..input(&object, &running, &memory, &first) });
    assert_eq!(again, first, "nothing changed, so nothing is told");
    let json = serde_json::to_value(&first).unwrap();
    assert_eq!(parse::<PodStatus>(json), first, "as it comes back");
}

fn probed(started: bool, ready: bool) -> WorkerState {
    let mut memory = WorkerState::default();
    let id = record("p", Role::App, "a", 0).id;
    memory.probes.insert(id, ProbeState { started, ready, failed: None });
    memory
}

#[test]
fn probes_determine_started_and_ready() {
    let container = json!({"name": "a", "image": "img:1",
        "startupProbe": {"exec": {"command": ["x"]}},
        "readinessProbe": {"exec": {"command": ["x"]}}});
    let mut object = pod("p", "Always", &[]);
    object.spec.as_mut().unwrap().containers.push(parse(container));
    let running = [record("p", Role::Sandbox, "", 0), record("p", Role::App, "a", 0)];
    for (started, ready, says) in
        [(false, false, (false, false)), (true, false, (true, false)), (true, true, (true, true))]
    {
        let status = status(&object, &running, &probed(started, ready), now());
        let container = &status.container_statuses.as_ref().unwrap()[0];
        assert_eq!((container.started, container.ready), (Some(says.0), says.1));
        assert_eq!(status.phase.as_deref(), Some("Running"));
        let condition = condition(&status, "Ready");
        assert_eq!(condition.status, if says.1 { "True" } else { "False" });
        let reason = (!says.1).then_some("ContainersNotReady");
        assert_eq!(condition.reason.as_deref(), reason);
    }
    let unknown = status(&object, &running, &WorkerState::default(), now());
    assert!(!unknown.container_statuses.unwrap()[0].ready, "not probed yet");
}

#[test]
fn readiness_gate_blocks_ready_condition() {
    let mut object = pod("p", "Always", &["a"]);
    object.spec.as_mut().unwrap().readiness_gates =
        parse(json!([{"conditionType": "example.org/open"}]));
    let running = [record("p", Role::Sandbox, "", 0), record("p", Role::App, "a", 0)];
    let closed = status(&object, &running, &WorkerState::default(), now());
    let ready = condition(&closed, "Ready");
    assert_eq!(ready.status, "False");
    assert_eq!(ready.reason.as_deref(), Some("ReadinessGatesNotReady"));
    assert_eq!(condition(&closed, "ContainersReady").status, "True");
    object.status = parse(json!({"conditions": [{"type": "example.org/open", "status": "True"}]}));
    let open = status(&object, &running, &WorkerState::default(), now());
    assert_eq!(condition(&open, "Ready").status, "True");
    // A restarted agent starts from the assigned status, but does not report the gate's condition
    // as its own.
    let assigned = object.status.clone().unwrap();
    let told = |pod: &Pod| compute(&input(pod, &running, &WorkerState::default(), &assigned));
    let conditions = told(&object).conditions.unwrap();
    assert!(conditions.iter().all(|one| one.type_ != "example.org/open"), "{conditions:?}");
    object.status = None;
    assert_eq!(condition(&told(&object), "Ready").status, "False", "it was closed since");
}

#[test]
fn terminated_pod_fails_only_after_containers_stop() {
    let evicted = Termination::Evicted { message: "no memory".into(), node_pressure: true };
    for (termination, word) in
        [(Termination::DeadlineExceeded, "DeadlineExceeded"), (evicted, "Evicted")]
    {
        for policy in ["Always", "Never"] {
            let object = pod("p", policy, &["a"]);
            let memory =
                WorkerState { termination: Some(termination.clone()), ..WorkerState::default() };
            let mut records = [record("p", Role::Sandbox, "", 0), record("p", Role::App, "a", 0)];
            let stopping = status(&object, &records, &memory, now());
            assert_eq!(stopping.phase.as_deref(), Some("Running"));
            assert_eq!(condition(&stopping, "Ready").status, "False");
            let marked =
                stopping.conditions.iter().flatten().any(|c| c.type_ == "DisruptionTarget");
            assert_eq!(marked, word == "Evicted");
            // The container exits with 0 on the stop signal.
            records[1].state = RunState::Exited;
            let stopped = status(&object, &records, &memory, now());
            assert_eq!(stopped.phase.as_deref(), Some("Failed"));
            assert_eq!(stopped.reason.as_deref(), Some(word));
            assert_eq!(condition(&stopped, "Ready").status, "False");
            assert_eq!(reason(stopped.container_statuses.unwrap()[0].state.as_ref()), "Completed");
        }
    }
}

#[test]
fn sidecar_crash_leaves_pod_running_but_unready() {
    let object = with_inits("Always", json!([sidecar()]));
    let records = [exited(Role::Init, "s", 0, 1), record("p", Role::App, "a", 0)];
    let told = status(&object, &records, &WorkerState::default(), now());
    assert_eq!(told.phase.as_deref(), Some("Running"));
    assert_eq!(condition(&told, "Initialized").status, "True");
    assert_eq!(condition(&told, "Ready").status, "False");
}

#[test]
fn container_messages_share_pod_size_limit() {
    let names: Vec<String> = (0..90).map(|number| format!("c{number}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let object = pod("p", "Never", &names);
    let mut memory = WorkerState::default();
    let ended = names.iter().map(|name| {
        let ended = exited(Role::App, name, 0, 0);
        // Each control character takes six bytes in JSON. The final multi-byte character must not
        // be split.
        memory.messages.insert(ended.id.clone(), "\u{1}".repeat(4000) + "ä");
        ended
    });
    let records: Vec<ContainerInfo> = ended.collect();
    let told = status(&object, &records, &memory, now());
    assert!(serde_json::to_vec(&told).unwrap().len() < 200_000);
    let one = status(&pod("p", "Never", &["c0"]), &records[..1], &memory, now());
    let ended = one.container_statuses.unwrap().remove(0).state.unwrap().terminated.unwrap();
    assert_eq!(ended.message.unwrap().len(), 4002, "one has room enough");
    let mut failure =
        StepFailure { reason: "X", message: "ä".repeat(100_000), at: now(), before: 0 };
    failure.message.insert(0, 'x');
    memory.containers.insert("c0".into(), failure);
    let failed = status(&pod("p", "Never", &["c0"]), &[], &memory, now());
    let waiting = failed.container_statuses.unwrap().remove(0).state.unwrap().waiting.unwrap();
    assert_eq!(waiting.message.unwrap().len(), MAX_POD_MESSAGE_BYTES - 1, "an engine may say much");
}

#[test]
fn waiting_init_containers_are_reported_as_by_kubelet() {
    let inits = json!([{"name": "i", "image": "img:1"}, {"name": "j", "image": "img:1"}]);
    let object = with_inits("Never", inits);
    let mut memory = WorkerState::default();
    let failure =
        StepFailure { reason: CONTAINER_CREATING, message: "why".into(), at: now(), before: 0 };
    memory.containers.insert("i".into(), failure);
    let waiting = status(&object, &[], &memory, now());
    for init in waiting.init_container_statuses.iter().flatten() {
        assert_eq!(reason(init.state.as_ref()), "PodInitializing");
    }
    let message = |status: &PodStatus| condition(status, "Initialized").message.unwrap();
    assert_eq!(message(&waiting), "containers with incomplete status: [i j]");
    let done = ContainerInfo { finished_at: Some(now()), ..exited(Role::Init, "i", 0, 0) };
    let later = status(&object, &[done], &WorkerState::default(), now());
    assert_eq!(message(&later), "containers with incomplete status: [j]");
}

#[test]
fn reports_observed_generation_and_host_ips() {
    let mut object = pod("p", "Always", &["a"]);
    object.metadata.generation = Some(3);
    let status = status(&object, &[], &WorkerState::default(), now());
    assert_eq!(status.observed_generation, Some(3));
    assert_eq!(condition(&status, "Ready").observed_generation, Some(3));
    assert_eq!(status.host_ips, Some(vec![HostIP { ip: "127.0.1.1".to_owned() }]));
}

#[test]
fn crash_shows_exit_then_backoff() {
    let object = pod("p", "Always", &["a"]);
    let crashed = |attempt, exit_code| ContainerInfo {
        failures: attempt,
        started_at: Some(now()),
        finished_at: Some(now()),
        ..exited(Role::App, "a", attempt, exit_code)
    };
    let records = [record("p", Role::Sandbox, "", 0), crashed(2, 0), crashed(3, 7)];
    let at = |seconds| now() + SignedDuration::from_secs(seconds);
    let mut previous = PodStatus::default();
    // The exit is seen 2 s late, and again by a restarted agent at 6 s.
    for (seen, time, state, last, wake) in [
        (2, 2, "Error", "Completed", 5),
        (2, 4, "Error", "Completed", 5),
        (2, 5, CRASH_LOOP, "Error", 8),
        (6, 6, CRASH_LOOP, "Error", 8),
    ] {
        let exits = [(records[2].id.clone(), at(seen))].into();
        let memory = WorkerState { exits, ..WorkerState::default() };
        previous =
            compute(&Input { now: at(time), ..input(&object, &records, &memory, &previous) });
        assert_eq!(previous.phase.as_deref(), Some("Running"));
        let container = &previous.container_statuses.as_ref().unwrap()[0];
        assert_eq!(reason(container.state.as_ref()), state);
        assert_eq!(reason(container.last_state.as_ref()), last);
        assert!(!container.ready);
        let next = plan(&object, &records, &memory, at(time));
        assert_eq!((next.step, next.wake), (Step::Idle, Some(at(wake))));
    }
}

#[test]
fn ready_to_start_follows_sandbox() {
    let object = pod("p", "Never", &["a"]);
    let value = |records: &[ContainerInfo]| {
        let status = status(&object, records, &WorkerState::default(), now());
        condition(&status, "PodReadyToStartContainers").status
    };
    let mut records = [record("p", Role::Sandbox, "", 0), record("p", Role::App, "a", 0)];
    assert_eq!([value(&[]), value(&records[..1]), value(&records)], ["False", "True", "True"]);
    records[1].state = RunState::Exited;
    assert_eq!(value(&records), "False", "the pod has ended");
    records[0].state = RunState::Exited;
    assert_eq!(value(&records[..1]), "False", "the sandbox is lost");
}

#[test]
fn an_exit_with_the_node_is_interrupted() {
    for (code, kill, sandbox, word) in [
        (143, Some(Kill::Shutdown), "live", INTERRUPTED),
        (0, Some(Kill::Shutdown), "lost", INTERRUPTED),
        (255, None, "lost", INTERRUPTED),
        (255, None, "live", "Error"),
        (1, None, "lost", "Error"),
        (143, Some(Kill::Unhealthy), "lost", "Error"),
    ] {
        let live = ContainerInfo { id: "live".into(), ..record("p", Role::Sandbox, "", 1) };
        let ended = ContainerInfo { sandbox: sandbox.into(), ..exited(Role::App, "a", 0, code) };
        let mut memory = WorkerState::default();
        memory.kills.extend(kill.map(|kill| (ended.id.clone(), kill)));
        let records = [live, ended, record("p", Role::App, "a", 1)];
        let status = status(&pod("p", "Always", &["a"]), &records, &memory, now());
        let container = &status.container_statuses.unwrap()[0];
        assert_eq!(reason(container.last_state.as_ref()), word, "{code} {kill:?} {sandbox}");
    }
}

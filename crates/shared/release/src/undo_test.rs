use quorate_objects::compose::PAUSE_ANNOTATION;
use quorate_objects::own::release::{Goal, Spec};
use quorate_objects::rollback;
use serde_json::json;

use crate::testing::{Memory, Run, spec};
use crate::{Error, Outcome, rollback_spec, stopped};

fn pair(web: &str, worker: &str) -> String {
    format!(
        "services: {{web: {{image: {web}}}, worker: {{image: {worker}}}}}\nvolumes: {{v: {{}}}}"
    )
}

fn migrating(migrate: &str, web: &str) -> String {
    let needs = "depends_on: {worker: {condition: service_completed_successfully}}";
    pair(&format!("{web}, {needs}"), migrate)
}

#[test]
fn one_failure_takes_every_service_back() {
    let cluster = Memory::with(&pair("a", "a"));
    let report = cluster.begin(&pair("crash", "b")).ends(Outcome::Undone);
    assert!(report.contains("web exited with code 1") && report.contains("last words"), "{report}");
    assert_eq!(cluster.images(), "web:a worker:a");
}

#[test]
fn a_controllers_rollback_takes_the_others_back_too() {
    let cluster = Memory::with(&pair("a", "a"));
    let mut run = cluster.begin(&pair("slow", "b"));
    assert!((0..5).all(|_| run.round()));
    {
        let mut world = cluster.world();
        let metadata = &mut world.get("Deployment", "web").unwrap()["metadata"];
        let record = json!({"generation": 2, "message": "Too slow."}).to_string();
        metadata["annotations"][rollback::RECORD_ANNOTATION] = json!(record);
        metadata["generation"] = json!(3);
    }
    assert!(run.ends(Outcome::Undone).contains("service web failed. Too slow."));
    assert_eq!(cluster.images(), "web:a worker:a");
}

#[test]
fn a_failed_deploy_stays_while_nothing_has_served() {
    let cluster = Memory::default();
    cluster.begin(&pair("crash", "absent")).ends(Outcome::Left);
    assert!(cluster.begin(&pair("crash", "a")).ends(Outcome::Left).contains("stays"));
    // Going back does not wait for what was failing before.
    cluster.begin(&pair("absent", "b")).ends(Outcome::Undone);
    assert_eq!(cluster.images(), "web:crash worker:a");
}

#[test]
fn a_service_that_may_have_written_to_data_is_held() {
    let asks = "volumes: ['v:/v'], deploy: {update_config: {failure_action: rollback}}";
    for (settings, image, expected) in [
        ("volumes: ['v:/v']", "b", "b"),
        ("volumes: ['v:/v']", "crash", "crash"),
        ("volumes: ['v:/v']", "slow", "slow"),
        ("volumes: ['/srv/data:/v']", "b", "b"),
        ("volumes: ['v:/v']", "absent", "a"),
        ("volumes: ['v:/v']", "a", "a"),
        ("volumes: ['v:/v:ro']", "b", "a"),
        (asks, "b", "a"),
    ] {
        let cluster = Memory::with(&pair("a", &format!("a, {settings}")));
        let is_held = expected != "a";
        let mut run = cluster.begin(&pair("crash", &format!("{image}, {settings}")));
        let report = run.ends(if is_held { Outcome::PartlyUndone } else { Outcome::Undone });
        assert_eq!(report.contains("Service worker keeps its new version"), is_held);
        assert_eq!(cluster.images(), format!("web:a worker:{expected}"), "{settings}");
    }
}

/// A database with a volume, and its client, whose healthcheck may fail for 3 × (10 + 10) seconds.
fn site(db: &str, web: &str, password: &str) -> String {
    let environment = format!("environment: {{PASSWORD: {password}}}");
    let check = "healthcheck: {test: [CMD, ok], interval: 10s, timeout: 10s, retries: 3}";
    let web = format!("{web}, {environment}, {check}, depends_on: [worker]");
    pair(&web, &format!("{db}, {environment}, volumes: ['v:/v']"))
}

/// Deploys until the release turns back. Then these services are unhealthy for so many seconds.
fn turn_back<'a>(cluster: &'a Memory, file: &str, unhealthy: &[(&'static str, i64)]) -> Run<'a> {
    let mut run = cluster.begin(file);
    while !run.progress.is_undoing() {
        assert!(run.round());
    }
    let mut world = cluster.world();
    world.seconds = 1000;
    world.unhealthy_until = unhealthy.iter().map(|(name, time)| (*name, 1000 + time)).collect();
    run
}

#[test]
fn a_changed_password_goes_back_everywhere_unless_the_service_pauses() {
    let cluster = Memory::with(&site("a", "a", "old"));
    let before = cluster.running();
    cluster.begin(&site("a", "crash", "new")).ends(Outcome::Undone);
    assert_eq!(cluster.running(), before);
    let pauses = "a, deploy: {update_config: {failure_action: pause}}";
    // That setting alone replaces no pod, so there is nothing to keep.
    cluster.begin(&site(pauses, "crash", "old")).ends(Outcome::Undone);
    let mut run = cluster.begin(&site(pauses, "crash", "new"));
    run.ends(Outcome::PartlyUndone);
    assert_eq!(run.progress.held, ["worker"]);
}

/// The release as the CLI of 0.4 writes it.
fn of_older_cli(mut spec: Spec) -> Spec {
    for service in &mut spec.services {
        let annotations = service.workload.pointer_mut("/metadata/annotations");
        if let Some(annotations) = annotations.and_then(|all| all.as_object_mut()) {
            annotations.remove(PAUSE_ANNOTATION);
        }
    }
    spec
}

#[test]
fn a_release_of_an_older_cli_pauses() {
    let cluster = Memory::with(&site("a", "a", "old"));
    let mut run = cluster.begin(&site("a", "crash", "new"));
    run.spec = of_older_cli(run.spec.clone());
    run.ends(Outcome::PartlyUndone);
    assert_eq!(run.progress.held, ["worker"]);
}

#[test]
fn a_newer_cli_changes_nothing_that_an_older_one_deployed() {
    for action in ["", ", deploy: {update_config: {failure_action: pause}}"] {
        let file = |web| pair(web, &format!("a, volumes: ['v:/v']{action}"));
        let cluster = Memory::default();
        let mut old = spec(&file("a"));
        for service in &mut old.services {
            service.workload = crate::diff::applicable(&service.workload);
            assert!(!service.workload.to_string().contains(PAUSE_ANNOTATION));
        }
        cluster.submit(old).ends(Outcome::Succeeded);
        cluster.begin(&file("a")).ends(Outcome::Succeeded);
        assert_eq!(cluster.world().writes, 0);
        let mut run = cluster.begin(&file("crash"));
        run.ends(Outcome::Undone);
        assert!(run.progress.log.iter().all(|line| !line.text.contains("worker rolled back")));
    }
}

#[test]
fn a_held_service_is_reported_at_once_and_ends_the_wait_early() {
    let cluster = Memory::with(&site("a", "a", "old"));
    let mut run = turn_back(&cluster, &site("b", "crash", "new"), &[("web", 999)]);
    run.round();
    assert!(run.progress.log.iter().any(|line| line.text.starts_with("worker keeps its new")));
    let report = run.ends(Outcome::PartlyUndone);
    let expected = "web has not passed its healthcheck (after 30s beside the new worker)";
    assert!(report.contains(expected), "{report}");
    assert_eq!(cluster.images(), "web:a worker:b");
}

#[test]
fn the_way_back_is_not_judged_by_the_failed_releases_start_period() {
    let patient = site("a", "a", "old").replace("retries: 3", "retries: 3, start_period: 3m");
    let cluster = Memory::with(&patient);
    turn_back(&cluster, &site("a", "crash", "new"), &[("web", 150)]).ends(Outcome::Undone);
}

#[test]
fn a_renamed_service_never_runs_beside_its_orphan_on_their_data() {
    let file = |image: &str| pair("a", &format!("{image}, volumes: ['v:/v']"));
    let cluster = Memory::with(&file("a"));
    cluster.begin(&file("absent").replace("worker", "db")).ends(Outcome::Undone);
    cluster.assert_order(&["gone worker", "start db:absent", "gone db", "start worker:a"]);
    cluster.begin(&file("crash").replace("worker", "db")).ends(Outcome::PartlyUndone);
    assert_eq!(cluster.images(), "db:crash web:a");
}

#[test]
fn a_detached_deploy_keeps_the_orphan_of_a_failing_successor() {
    let cluster = Memory::with(&pair("a", "a"));
    let mut run = cluster.begin(&pair("a", "crash").replace("worker", "jobs"));
    run.spec.goal = Goal::Started;
    run.ends(Outcome::Undone);
    assert_eq!(cluster.images(), "web:a worker:a");
    assert_eq!(cluster.starts(), "jobs:crash");
}

#[test]
fn a_one_off_is_neither_undone_nor_left_to_run_later() {
    let cluster = Memory::with(&migrating("a", "a"));
    assert!(!cluster.begin(&migrating("a", "crash")).ends(Outcome::Undone).contains("one-off"));
    let report = cluster.begin(&migrating("b", "crash")).ends(Outcome::Undone);
    assert!(report.contains("The one-off service worker is not undone."), "{report}");
    assert_eq!(cluster.images(), "web:a worker:b");
    assert!(!cluster.begin(&migrating("absent", "b")).ends(Outcome::Undone).contains("one-off"));
    assert_eq!(cluster.starts(), "worker:absent");
    assert_eq!(cluster.world().get("Job", "worker").unwrap()["spec"]["suspend"], true);
}

#[test]
fn a_refusal_on_the_way_back_does_not_stop_the_rest() {
    let cluster = Memory::with(&pair("a", "a"));
    cluster.world().fault = Some((3, Error::Refused("denied".into())));
    let report = cluster.begin(&pair("crash", "b")).ends(Outcome::PartlyUndone);
    assert!(report.contains("while rolling back: failed to apply deployment.apps/web"), "{report}");
    assert_eq!(cluster.images(), "web:crash worker:a");
}

#[test]
fn it_returns_to_what_ran_and_not_to_what_was_applied() {
    let cluster = Memory::with(&pair("a", "a"));
    cluster.world().get("Deployment", "web").unwrap()["spec"]["template"]["spec"]["containers"]
        [0]["image"] = json!("hotfix");
    cluster.begin(&pair("crash", "a")).ends(Outcome::Undone);
    assert_eq!(cluster.images(), "web:hotfix worker:a");
}

#[test]
fn a_rollback_reruns_no_one_off_and_creates_no_volume() {
    let file = |image: &str| migrating(image, &format!("{image}, volumes: ['v:/v']"));
    let cluster = Memory::with(&file("a"));
    let target = crate::contents(&spec(&file("a")), &cluster.running());
    cluster.begin(&file("b")).ends(Outcome::Succeeded);
    let (spec, not_undone) = rollback_spec("app", &target, &cluster.running());
    assert_eq!(not_undone, ["worker"]);
    cluster.submit(spec.clone()).ends(Outcome::Succeeded);
    assert_eq!(cluster.starts(), "web:a");
    cluster.world().objects.retain(|one| one["kind"] != "PersistentVolumeClaim");
    let report = cluster.submit(spec).ends(Outcome::Undone);
    assert!(report.contains("needs the PersistentVolumeClaim app-v"), "{report}");
}

#[test]
fn an_unchanged_service_that_was_failing_takes_nothing_back() {
    let cluster = Memory::default();
    cluster.begin(&pair("a", "absent")).ends(Outcome::Left);
    let report = cluster.begin(&pair("b", "absent")).ends(Outcome::Left);
    assert!(report.contains("error: service worker"), "{report}");
    cluster.begin(&pair("b, depends_on: [worker]", "absent")).ends(Outcome::Left);
    cluster.begin(&pair("c, depends_on: [worker]", "absent")).ends(Outcome::Undone);
    cluster.begin(&pair("crash", "absent")).ends(Outcome::Undone);
    assert_eq!(cluster.images(), "web:b worker:absent");
}

#[test]
fn a_stopped_service_is_stopped_again() {
    for image in ["a", "b"] {
        let cluster = Memory::with(&pair("a", "a"));
        let patch = stopped::stop(cluster.world().get("Deployment", "worker").unwrap()).unwrap();
        json_patch::merge(cluster.world().get("Deployment", "worker").unwrap(), &patch);
        cluster.begin(&pair("crash", image)).ends(Outcome::Undone);
        assert_eq!(cluster.images(), "web:a worker:a");
        assert!(stopped::is_stopped(cluster.world().get("Deployment", "worker").unwrap()));
    }
}

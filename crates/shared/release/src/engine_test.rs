use quorate_objects::own::release::{Action, Goal};
use serde_json::json;

use super::*;
use crate::testing::{Memory, spec};

const FIRST: &str = "
services:
  db: {image: a, volumes: ['data:/data']}
  migrate: {image: a, depends_on: [db]}
  web:
    image: a
    configs: [site]
    networks: [front]
    depends_on: {migrate: {condition: service_completed_successfully}}
  admin: {image: a, x-quorate: {host: admin.example.com}}
  edge: {image: a, ports: ['8080:80']}
configs: {site: {content: first}}
volumes: {data: {}}
networks: {front: {}}
";
const STARTS: &str = "gate:a migrate:b panel:a web:b";

/// New images, a new config, another network, and two renamed services, one with a port.
fn second(web: &str) -> String {
    FIRST
        .replace("migrate: {image: a", "migrate: {image: b")
        .replace("    image: a", &format!("    image: {web}"))
        .replace("first", "second")
        .replace("front", "public")
        .replace("admin:", "panel:")
        .replace("edge:", "gate:")
}

/// What a failed release must leave as it was.
fn lasting(cluster: &Memory) -> Contents {
    let mut running = cluster.running();
    running.services.retain(|one| one.name != "migrate");
    running.shared.retain(|one| crate::object::owner(one) != "migrate");
    running
}

/// The cluster after an undisturbed release, and the numbers of its rounds and writes.
fn undisturbed(base: &Memory, file: &str) -> (Memory, usize, usize) {
    let (cluster, mut rounds) = (base.copy(), 1);
    let mut run = cluster.begin(file);
    while run.round() {
        rounds += 1;
    }
    let writes = cluster.world().writes;
    assert!(rounds > 10 && writes > 10);
    (cluster.copy(), rounds, writes)
}

#[test]
fn services_start_in_order_and_a_repeat_writes_nothing() {
    let cluster = Memory::with(FIRST);
    cluster.assert_order(&["apply service/web", "start db:a", "start migrate:a", "start web:a"]);
    let mut run = cluster.begin(FIRST);
    run.spec.goal = Goal::Applied;
    run.ends(Outcome::Succeeded);
    assert!(run.progress.log.iter().any(|line| line.text == "deployment.apps/web unchanged"));
    assert_eq!(cluster.world().writes, 0);
}

#[test]
fn an_orphan_outlasts_its_successors_start_unless_they_share_a_port() {
    let cluster = Memory::with(FIRST);
    cluster.begin(&second("b")).ends(Outcome::Succeeded);
    assert_eq!(cluster.starts(), STARTS);
    cluster.assert_order(&["delete deployment.apps/edge", "start gate:a"]);
    cluster.assert_order(&[
        "start panel:a",
        "apply ingress.networking.k8s.io/panel",
        "delete ingress.networking.k8s.io/admin",
        "gone admin",
    ]);
}

#[test]
fn each_refused_write_leaves_the_previous_release() {
    let (base, file) = (Memory::with(FIRST), second("b"));
    for write in 1..=undisturbed(&base, &file).2 {
        let cluster = base.copy();
        cluster.world().fault = Some((write, Error::Refused("denied".into())));
        assert!(cluster.begin(&file).ends(Outcome::Undone).contains(": denied"));
        assert_eq!(lasting(&cluster), lasting(&base), "write {write}");
        assert!(!cluster.starts().contains("migrate:a") && !cluster.starts().contains("db:"));
    }
}

#[test]
fn cancelling_before_each_round_leaves_the_previous_release() {
    let (base, file) = (Memory::with(FIRST), second("b"));
    for round in 0..undisturbed(&base, &file).1 {
        let cluster = base.copy();
        let mut run = cluster.begin(&file);
        assert!((0..round).all(|_| run.round()));
        // The leader has run one more round than it could store.
        run.lose_round();
        run.progress.cancel("cancelled");
        run.ends(Outcome::Undone);
        assert_eq!(lasting(&cluster), lasting(&base), "round {round}");
    }
}

#[test]
fn a_lost_round_or_response_changes_nothing_in_either_direction() {
    let base = Memory::with(FIRST);
    for (file, outcome) in [(second("b"), Outcome::Succeeded), (second("crash"), Outcome::Undone)] {
        let (expected, rounds, writes) = undisturbed(&base, &file);
        for case in 0..rounds + writes {
            let cluster = base.copy();
            let mut run = cluster.begin(&file);
            if case < rounds {
                assert!((0..case).all(|_| run.round()));
                run.lose_round();
            } else {
                cluster.world().fault = Some((case - rounds + 1, Error::Temporary("lost".into())));
            }
            run.ends(outcome);
            assert_eq!(cluster.running(), expected.running(), "case {case}");
            assert_eq!(cluster.starts(), expected.starts(), "case {case}");
        }
    }
}

#[test]
fn recreating_happens_once_even_if_every_round_is_repeated() {
    let cluster = Memory::with(FIRST);
    let mut run = cluster.begin(FIRST);
    run.spec.services.iter_mut().for_each(|one| one.action = Action::Recreate);
    while run.round() {
        run.lose_round();
    }
    assert_eq!(cluster.starts(), "admin:a db:a edge:a migrate:a web:a");
    cluster.begin(FIRST).ends(Outcome::Succeeded);
    assert_eq!(cluster.starts(), "");
}

#[test]
fn a_missing_file_or_a_foreign_object_stops_it_before_any_write() {
    let cluster = Memory::with(FIRST);
    cluster.submit(spec(&second("b"))).is_refused("service web needs the ConfigMap");
    let foreign = json!({"kind": "Service", "metadata": {"name": "panel"}});
    cluster.world().objects.push(foreign);
    cluster.begin(&second("b")).is_refused("service/panel exists and is not part of project app");
}

#[test]
fn it_ends_if_the_cluster_stays_unreadable() {
    for error in [Error::Temporary("no leader".into()), Error::Refused("revoked".into())] {
        let cluster = Memory::with("services: {web: {image: a}}");
        let mut run = cluster.begin("services: {web: {image: b}}");
        assert!((0..4).all(|_| run.round()));
        cluster.world().list_error = Some(error);
        assert!(run.ends(Outcome::PartlyUndone).contains("could not be rolled back completely"));
    }
}

#[test]
fn a_queued_release_meets_the_data_as_it_is_at_its_turn() {
    let file = "services: {db: {image: a, volumes: ['/one/d:/d', 'v:/v']}}\nvolumes: {v: {}}";
    let cluster = Memory::with(file);
    let refuses = |yaml: &str, why: &str| {
        cluster.submit(Spec { remove_orphans: false, ..spec(yaml) }).is_refused(why);
    };
    refuses(&file.replace("/one", "/two"), "another data directory");
    refuses(&file.replace("db", "pg"), "db has started on the data of pg");
    let deletion =
        json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}, "goneAt": 999});
    json_patch::merge(cluster.world().get(VOLUME, "app-v").unwrap(), &deletion);
    refuses(file, "the PVC app-v was deleted");
}

#[test]
fn a_preview_names_the_changed_file() {
    let found = crate::diff(&spec(&FIRST.replace("first", "second")), &Memory::with(FIRST).live());
    let web = found.iter().find(|one| one.service.as_deref() == Some("web")).unwrap();
    assert_eq!(web.fields, ["mount /site"]);
}

#[test]
fn a_queued_release_neither_recreates_a_claim_nor_overtakes_its_restore() {
    let cluster = Memory::with(FIRST);
    let (mut queued, claim) =
        (spec(FIRST), cluster.world().get(VOLUME, "app-data").unwrap().clone());
    crate::expect_claims(&mut queued, &[&claim]);
    cluster.submit(queued.clone()).ends(Outcome::Succeeded);
    assert_eq!(cluster.world().writes, 0);
    let refuses = |why: &str| cluster.submit(queued.clone()).is_refused(why);
    cluster.world().get(VOLUME, "app-data").unwrap()["metadata"]["annotations"][RESTORE] =
        json!("{}");
    refuses("a restore of the PVC app-data has begun");
    cluster.world().get(VOLUME, "app-data").unwrap()["metadata"]["uid"] = json!("another");
    refuses("app-data was deleted or replaced");
    cluster.world().objects.retain(|one| kind(one) != VOLUME);
    refuses("app-data was deleted or replaced");
}

#[test]
fn a_new_annotation_is_written_but_is_no_update() {
    let file = "services: {web: {image: a}}";
    let cluster = Memory::with(file);
    let mut run = cluster.begin(file);
    run.spec.services[0].workload["metadata"]["annotations"]["note"] = json!("learned");
    run.ends(Outcome::Succeeded);
    assert_eq!(cluster.world().writes, 1);
    assert!(run.progress.log.iter().all(|line| line.text != "web updated"));
}

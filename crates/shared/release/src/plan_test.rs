use quorate_objects::own::release::Release;
use serde_json::json;

use super::*;
use crate::testing::{Memory, spec, translated};
use crate::{Change, Outcome, diff};

const BEFORE: &str = "
services:
  web: {image: a, ports: ['80:80'], configs: [site], volumes: ['data:/data'], networks: [old]}
  worker: {image: a, networks: [old], x-quorate: {host: a.example.com}}
configs: {site: {content: hunter2}}
volumes: {data: {}}
networks: {old: {}}
";
const PLAIN: &str = "services: {web: {image: b}, worker: {image: b}}";

#[test]
fn what_the_file_drops_is_pruned_except_volumes() {
    let before = Memory::with(BEFORE).running();
    assert!(stale(&spec(BEFORE), &before).is_empty());
    let kinds: BTreeSet<&str> = stale(&spec(PLAIN), &before).into_iter().map(kind).collect();
    assert_eq!(Vec::from_iter(kinds), ["Ingress", "NetworkPolicy", "Service"]);
}

#[test]
fn orphans_go_only_on_request() {
    let before = Memory::with(BEFORE).running();
    let mut release = spec("services: {web: {image: a}}");
    assert!(kept_orphans(&release, &before).is_empty());
    assert_eq!(contents(&release, &before).services.len(), 1);
    release.remove_orphans = false;
    assert_eq!(kept_orphans(&release, &before), ["worker"]);
    assert!(stale(&release, &before).iter().all(|one| owner(one) == "web"));
}

#[test]
fn services_that_are_not_selected_or_not_enabled_are_carried_over() {
    let before = Memory::with(BEFORE).running();
    let disabled = spec("services: {web: {image: b, profiles: [x]}, worker: {image: b}}");
    for release in [translated(PLAIN, &["worker"]).0, disabled] {
        assert!(stale(&release, &before).iter().all(|one| owner(one) == "worker"));
        let whole = contents(&release, &before);
        assert_eq!(Vec::from_iter(whole.services.iter().map(Service::image)), ["b", "a"]);
        assert_eq!(whole.shared, before.shared);
    }
}

#[test]
fn a_release_names_its_files_without_their_content() {
    let cluster = Memory::with(BEFORE);
    let (release, web) = (spec(BEFORE), cluster.running().services.remove(0));
    assert!(!json!(release).to_string().contains("hunter2"));
    assert!(web.files.len() == 1 && web.files == release.services[0].files);
}

#[test]
fn a_diff_tells_restarts_from_other_changes() {
    let live =
        Memory::with("services: {a: {image: a}, b: {image: a}, c: {image: a}, d: {image: a}}")
            .live();
    let file =
        "services: {a: {image: a}, b: {image: b}, c: {image: a, depends_on: [a]}, e: {image: a}}";
    let mut found = diff(&spec(file), &live);
    found.retain(|one| one.service.is_some());
    found.sort_by_key(|one| one.service.clone());
    let expected = [
        (Change::Unchanged, false),
        (Change::Configured, true),
        (Change::Configured, false),
        (Change::Pruned, false),
        (Change::Created, false),
    ];
    assert_eq!(Vec::from_iter(found.iter().map(|one| (one.change, one.restarts))), expected);
    assert_eq!(found[1].fields, ["spec.template.spec.containers[0].image"]);
}

#[test]
fn a_stored_release_is_applied_like_the_submitted_one() {
    fn variables(workload: &mut Value) -> &mut Value {
        &mut workload["spec"]["template"]["spec"]["containers"][0]["env"]
    }
    let source = json!({"secretKeyRef": {"name": "web-env", "key": "A"}});
    let mut submitted = Release { spec: spec("services: {web: {image: a}}"), ..Release::default() };
    *variables(&mut submitted.spec.services[0].workload) =
        json!([{"name": "A", "value": null, "valueFrom": source}]);
    let mut stored: Release = serde_json::from_value(json!(submitted)).unwrap();
    let cluster = Memory::default();
    cluster.submit(stored.spec.clone()).ends(Outcome::Succeeded);
    let found = diff(&submitted.spec, &cluster.live());
    assert!(found.iter().all(|one| one.change == Change::Unchanged), "{found:?}");
    let wanted = variables(&mut stored.spec.services[0].workload).clone();
    assert_eq!(*variables(&mut cluster.running().services[0].workload), wanted);

    // As after `rollout undo`.
    *variables(cluster.world().get("Deployment", "web").unwrap()) =
        json!([{"name": "A", "value": "b"}]);
    cluster.submit(stored.spec).ends(Outcome::Succeeded);
    assert_eq!(*variables(cluster.world().get("Deployment", "web").unwrap()), wanted);
}

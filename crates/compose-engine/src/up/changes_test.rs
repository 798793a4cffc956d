use serde_json::json;

use super::*;
use crate::deployed::KINDS;
use crate::testing::{deployed, of_web, project, uids};

const BEFORE: &str = "
services:
  web: {image: a, ports: ['80:80'], configs: [site], volumes: ['data:/data'], networks: [old]}
  worker: {image: a, networks: [old]}
configs: {site: {content: one}}
volumes: {data: {}}
networks: {old: {}}
";

fn find<'a>(yaml: &str, services: &[&str], existing: &'a [Object], orphans: bool) -> Stale<'a> {
    let (project, application) = project(yaml, services);
    let workloads = application.workloads.iter();
    let selected: Vec<_> =
        workloads.filter(|one| project.selected.contains(&one.service)).collect();
    Stale::find(&project, &application, &selected, existing, orphans)
}

fn all<'a>(stale: &Stale<'a>) -> Vec<&'a Object> {
    [&stale.first[..], &stale.policies, &stale.last].concat()
}

#[test]
fn an_unchanged_file_leaves_nothing_stale() {
    let existing = deployed(BEFORE);
    assert!(all(&find(BEFORE, &[], &existing, true)).is_empty());
}

#[test]
fn ports_are_freed_first_configs_last_and_volumes_never() {
    let existing = deployed(BEFORE);
    let stale = find("services: {web: {image: a}, worker: {image: a}}", &[], &existing, true);
    assert!(stale.first.iter().any(|object| object.value["spec"]["type"] == "LoadBalancer"));
    assert!(stale.last.iter().any(|object| object.kind == "ConfigMap"));
    assert!(all(&stale).iter().all(|object| object.kind != VOLUME && !is_workload(object)));
}

#[test]
fn orphans_go_only_on_request() {
    let existing = deployed(BEFORE);
    let file = "services: {web: {image: a}}";
    let stale = find(file, &[], &existing, false);
    assert_eq!(Vec::from_iter(stale.kept_orphans.iter().copied()), ["worker"]);
    assert!(all(&stale).iter().all(|object| service_of(object) == Some("web")));

    let stale = find(file, &[], &existing, true);
    assert!(uids(&stale.first).contains(&"Deployment/worker") && stale.kept_orphans.is_empty());
}

#[test]
fn services_that_are_not_selected_or_not_enabled_are_left_alone() {
    let existing = deployed(BEFORE);
    let unselected =
        find("services: {web: {image: a}, worker: {image: a}}", &["worker"], &existing, true);
    let disabled = find(
        "services: {web: {image: a, profiles: [x]}, worker: {image: a}}",
        &[],
        &existing,
        true,
    );
    for stale in [unselected, disabled] {
        assert!(all(&stale).iter().all(|object| service_of(object) == Some("worker")), "{stale:?}");
        assert!(stale.kept_orphans.is_empty());
    }
}

#[test]
fn a_config_is_in_use_only_by_the_pods_that_mount_it() {
    let existing = deployed(BEFORE);
    let config = existing.iter().find(|object| object.kind == "ConfigMap").unwrap();
    let users: Vec<&Object> =
        existing.iter().filter(|object| uses(&object.value["spec"], config)).collect();
    assert_eq!(uids(&users), ["Deployment/web"]);
}

#[test]
fn the_target_of_a_rollback_keeps_its_configs() {
    let annotations = json!({"metadata": {"annotations": {rollback::TARGET_ANNOTATION: "old"}}});
    let objects = [
        of_web("Deployment", "web", None, annotations),
        of_web("ReplicaSet", "old", None, json!({})),
        of_web("ReplicaSet", "older", None, json!({})),
    ];
    assert_eq!(uids(&users(&objects)), ["ReplicaSet/old"]);
}

#[test]
fn an_ingress_is_pruned() {
    let existing = deployed("services: {web: {image: a, x-quorate: {host: a.example.com}}}");
    let stale = find("services: {web: {image: a}}", &[], &existing, false);
    assert!(uids(&stale.first).contains(&"Ingress/web"));
    assert!(existing.iter().all(|object| KINDS.contains(&object.kind.as_str())));
}

use quorate_objects::compose::{PROJECT_LABEL, SERVICE_LABEL};
use quorate_objects::own::release::WaitFor;
use serde_json::json;

use super::testing::*;
use super::*;
use crate::MemoryFiles;

#[test]
fn a_plain_service_is_a_headless_service_and_a_deployment() {
    let app = web("");
    assert_eq!(app.warnings, []);
    let kinds: Vec<_> = app.objects().map(|object| object["kind"].as_str().unwrap()).collect();
    assert_eq!(kinds, ["Service", "Deployment"]);
    for object in app.objects() {
        assert_eq!(object["metadata"]["namespace"], "app");
        assert_eq!(
            object["metadata"]["labels"],
            json!({PROJECT_LABEL: "app", SERVICE_LABEL: "web"})
        );
    }
    let expected = json!({
        "automountServiceAccountToken": false,
        "enableServiceLinks": false,
        "terminationGracePeriodSeconds": 10,
        "containers": [{"name": "web", "image": "app", "imagePullPolicy": "IfNotPresent"}],
    });
    assert_eq!(app.pod("web"), &expected);
}

#[test]
fn services_follow_their_dependencies() {
    let app = application(
        "services:
  a: {image: i, depends_on: {b: {condition: service_healthy}, c: {condition: service_healthy}}}
  b: {image: i, depends_on: [c], healthcheck: {test: 'true'}}
  c: {image: i}",
    );
    let order: Vec<_> = app.workloads.iter().map(|workload| workload.service.as_str()).collect();
    assert_eq!(order, ["c", "b", "a"]);
    let waits: Vec<_> = app.workload("a").dependencies.iter().map(|one| one.wait_for).collect();
    assert_eq!(waits, [WaitFor::Healthy, WaitFor::Started]);
    app.assert_warns("c has no healthcheck.test");
}

#[test]
fn only_a_dependency_with_restart_replaces_its_dependents() {
    let [old, new] = ["1", "2"].map(|tag| {
        application(&format!(
            "services:
  db: {{image: 'db:{tag}'}}
  plain: {{image: i, depends_on: [db]}}
  bound: {{image: i, depends_on: {{db: {{condition: service_started, restart: true}}}}}}"
        ))
    });
    assert_eq!(old.template("plain"), new.template("plain"));
    assert_ne!(old.template("bound"), new.template("bound"));
}

#[test]
fn labels_that_kubernetes_refuses_become_annotations_or_warnings() {
    let app =
        web("labels: {tier: front, rule: 'Host(`a`)', 'a b': c, compose.quorate.dev/service: db}");
    let metadata = &app.template("web")["metadata"];
    assert_eq!(metadata["labels"]["tier"], "front");
    assert_eq!(metadata["annotations"]["rule"], "Host(`a`)");
    assert_eq!(metadata["labels"][SERVICE_LABEL], "web");
    app.assert_warns("\"a b\" is not a valid Kubernetes key");
    app.assert_warns("is reserved");
}

#[test]
fn names_that_collide_after_conversion_are_refused() {
    let found = errors("services:\n  my-db: {image: i}\n  my_db: {image: i}");
    assert!(found.contains("compose.yaml:3: services.my_db: this and services.my-db"), "{found}");
    let found = errors("services:\n  a: {image: i, ports: ['80:80']}\n  a-published: {image: i}");
    assert!(found.contains("both need the Service \"a-published\""), "{found}");
}

#[test]
fn an_invalid_namespace_is_refused() {
    let options = TranslateOptions { namespace: Some("A_b".into()), ..Default::default() };
    let found = try_with(&web_file(""), MemoryFiles::default(), &options).unwrap_err().to_string();
    assert!(found.starts_with("error: --namespace: "), "{found}");
}

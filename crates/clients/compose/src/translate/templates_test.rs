use serde_json::Value;

use super::*;
use crate::translate::testing::*;

fn variable(text: &str) -> Value {
    let app = web(&format!("environment: {{A: '{text}'}}, deploy: {{labels: {{tier: gold}}}}"));
    app.container("web")["env"].as_array().unwrap().last().unwrap()["value"].clone()
}

#[test]
fn placeholders_are_replaced_in_variables() {
    for (text, expected) in [
        ("tasks.{{.Service.Name}}", "tasks.app_web"),
        (r#"{{ index .Service.Labels "tier" }}"#, "gold"),
        ("{{ .Node.Hostname }}:{{.Task.Slot}}", "$(QUORATE_NODE_NAME):$(QUORATE_SLOT)"),
        ("$${{.Task.ID}}$$(B)", "$$$(QUORATE_POD_UID)$$(B)"),
        (r#"{{"{{"}}.Task.ID}}"#, "{{.Task.ID}}"),
    ] {
        assert_eq!(variable(text), expected, "{text}");
    }
    let app = web("environment: {A: '{{.Node.ID}}'}");
    assert_eq!(
        app.container("web")["env"][0]["valueFrom"]["fieldRef"]["fieldPath"],
        "spec.nodeName"
    );
}

#[test]
fn other_templates_stay() {
    for text in ["{{range .}}{{.Name}}{{end}}", "{{", "é{{é}}}}", "{{.Task.Number}}"] {
        assert_eq!(variable(text), text);
    }
    assert!(web("environment: {A: '{{.Name}}'}").warnings.is_empty());
    web("environment: {A: '{{.Task.Number}}'}").assert_warns("{{.Task.Number}} is not replaced");
}

#[test]
fn host_names_are_filled_in_by_the_agent() {
    let app = web("hostname: 'zk{{.Task.Slot}}-{{.Node.Hostname}}'");
    let annotations = &app.template("web")["metadata"]["annotations"];
    assert_eq!(annotations[HOSTNAME], "zk$(slot)-$(node)");
    assert_eq!(annotations[SLOT], "1");
    assert!(app.warnings.is_empty() && app.pod("web")["hostnameOverride"].is_null());
    let global = web("hostname: '{{.Task.Slot}}', deploy: {mode: global}");
    assert_eq!(global.template("web")["metadata"]["annotations"][HOSTNAME], "$(node)");
    assert_refused("hostname: 'a b{{.Task.ID}}'", "does not give a valid host name");
}

#[test]
fn slots_are_never_silently_equal() {
    let slot = "environment: {A: '{{.Task.Slot}}'}";
    assert_refused(&format!("{slot}, deploy: {{mode: replicated-job, replicas: 2}}"), "no slots");
}

#[test]
fn mount_sources_are_not_filled_in() {
    web("volumes: ['/srv/{{.Task.Slot}}:/data']").assert_warns("all replicas share that data");
}

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{PodSpec, ServiceSpec};
use schemars::SchemaGenerator;
use serde_json::{Map, Value, json};

use super::check::{Node, resolve, spec_of};
use super::{Rule, TABLE, Verdict, When, is_covered, warnings};
use crate::kinds_test::ready;
use crate::{Kind, kinds};

/// Collects `Type.field` for all that is reachable, except inside fields with a final verdict.
fn reachable(schema: &Value, definitions: &Map<String, Value>, found: &mut BTreeSet<String>) {
    let Some((name, properties)) = resolve(schema, definitions) else { return };
    let rules = TABLE.iter().filter(|entry| entry.name == name).flat_map(|entry| entry.rules);
    let settled: Vec<&str> = rules
        .filter(|rule| rule.is_final())
        .flat_map(|rule| rule.fields.split_whitespace())
        .collect();
    for (field, property) in properties {
        if found.insert(format!("{name}.{field}")) && !settled.contains(&field.as_str()) {
            reachable(property, definitions, found);
        }
    }
}

#[test]
fn the_table_has_exactly_the_fields_of_k8s_openapi() {
    let mut generator = SchemaGenerator::default();
    let roots = [generator.subschema_for::<PodSpec>(), generator.subschema_for::<ServiceSpec>()];
    let mut expected = BTreeSet::new();
    for root in &roots {
        reachable(root.as_value(), generator.definitions(), &mut expected);
    }
    let mut listed = BTreeSet::new();
    for entry in TABLE {
        let ruled: BTreeSet<_> =
            entry.rules.iter().flat_map(|rule| rule.fields.split_whitespace()).collect();
        for field in entry.honoured.split_whitespace().chain(ruled) {
            let field = format!("{}.{field}", entry.name);
            assert!(listed.insert(field.clone()), "{field} is listed twice");
        }
    }
    let missing: Vec<_> = expected.difference(&listed).collect();
    assert!(missing.is_empty(), "fields without a verdict: {missing:?}");
    let stale: Vec<_> = listed.difference(&expected).collect();
    assert!(stale.is_empty(), "fields that k8s-openapi does not have: {stale:?}");
}

#[test]
fn every_kind_with_a_pod_spec_is_covered() {
    for kind in kinds::builtin() {
        let mut generator = SchemaGenerator::default();
        let _root = kind.schema(&mut generator);
        let has = |name: &str| generator.definitions().keys().any(|key| key.ends_with(name));
        let annotated = matches!(kind.kind, "Namespace" | "PersistentVolumeClaim");
        assert_eq!(is_covered(kind), has(".PodSpec") || has(".ServiceSpec") || annotated, "{kind}");
    }
}

/// An object in which `rule` holds for `field`.
fn example(field: &str, rule: &Rule) -> Value {
    let value = match (field, rule.when) {
        ("ipFamilies", When::Is(text)) => json!([text]),
        (_, When::Is(text)) => text.parse::<bool>().map_or_else(|_| json!(text), Value::from),
        ("protocol", _) if rule.verdict == Verdict::Refused => {
            return json!({"protocol": "SCTP", "hostPort": 9});
        }
        ("clusterIP" | "loadBalancerIP", _) if rule.verdict == Verdict::Refused => json!("fd00::1"),
        ("clusterIPs" | "externalIPs", _) if rule.verdict == Verdict::Refused => json!(["fd00::1"]),
        ("externalIPs", _) => return json!({"type": "ExternalName", "externalIPs": ["192.0.2.1"]}),
        ("sessionAffinity", _) => {
            return json!({"clusterIP": "None", "sessionAffinity": "ClientIP"});
        }
        ("resources", _) => json!({"limits": {"cpu": "1"}}),
        ("ports" | "resizePolicy" | "restartPolicyRules", _) => json!([{}]),
        ("restartPolicy", _) => json!("Always"),
        ("generateName" | "name" | "namespace", _) => json!("a"),
        (_, When::IsNot(_)) => json!("Other"),
        _ => json!({}),
    };
    json!({field: value})
}

/// Fields on the way to a rule that are lists.
const LISTS: &str = "containers initContainers ephemeralContainers env ports volumeMounts volumes \
                     items sources restartPolicyRules";

/// Calls `check` for every rule and every place where it applies, with the steps to that place.
fn each_rule<'a>(
    node: &'a Node,
    steps: &mut Vec<&'a str>,
    check: &mut impl FnMut(&[&str], &str, &Rule),
) {
    for &(field, rule) in &node.rules {
        check(steps, field, rule);
    }
    for (field, child) in &node.children {
        steps.push(field);
        each_rule(child, steps, check);
        steps.pop();
    }
}

/// Nests `value` in the fields `steps`, and returns its path too.
fn nest(steps: &[&str], mut value: Value) -> (Value, String) {
    let mut path = String::new();
    for &step in steps.iter().rev() {
        let list = LISTS.split_whitespace().any(|name| name == step);
        value = if list { json!({step: [value]}) } else { json!({step: value}) };
        path = format!("{step}{}.{path}", if list { "[0]" } else { "" });
    }
    (value, path)
}

/// The errors of the object that mention `note`.
fn refusals(kind: &Kind, object: &Value, note: &str) -> Vec<String> {
    let errors = kind.validate(object).err().into_iter().flat_map(|invalid| invalid.errors);
    errors.map(|error| error.to_string()).filter(|text| text.contains(note)).collect()
}

#[test]
fn every_refusal_and_warning_reaches_the_client_in_every_kind() {
    let mut seen = BTreeSet::new();
    for kind in kinds::builtin() {
        let Some((node, root)) = spec_of(kind) else { continue };
        each_rule(node, &mut root.split('.').collect(), &mut |steps, field, rule| {
            let (mut object, parent) = nest(steps, example(field, rule));
            object["apiVersion"] = kind.api_version().into();
            object["kind"] = kind.kind.into();
            object["metadata"] = json!({"name": "a", "namespace": "default"});
            let path = format!("{parent}{field}");
            let found = if rule.verdict == Verdict::Refused {
                refusals(kind, &object, rule.note)
            } else {
                warnings(kind, &object)
            };
            let blocked = rule.verdict == Verdict::Blocked;
            assert!(
                found.len() == 1
                    && found[0].starts_with(&path)
                    && found[0].contains(rule.note)
                    && found[0].contains("keeps the pod from starting") == blocked,
                "{kind} {path}: {found:?}"
            );
            seen.insert(rule.note);
        });
    }
    for rule in TABLE.iter().flat_map(|entry| entry.rules) {
        let silent = matches!(rule.verdict, Verdict::Honoured | Verdict::Conditional);
        assert_eq!(seen.contains(rule.note), !silent, "{rule:?}");
    }
}

#[test]
fn honoured_values_and_defaults_cause_no_warning() {
    let probe = json!({"httpGet": {"port": 80}});
    let pod = json!({
        "hostUsers": true, "os": {"name": "linux"}, "resourceClaims": [],
        "securityContext": {
            "supplementalGroupsPolicy": "Merge", "seccompProfile": {"type": "RuntimeDefault"},
        },
        "containers": [{"name": "c", "image": "web:1", "readinessProbe": probe}],
        "volumes": [{"name": "v", "emptyDir": {"medium": "Memory"}}, {"name": "w"}],
    });
    let service = json!({"ports": [{"port": 80}], "clusterIP": "None"});
    for (kind, spec) in [(&kinds::POD, pod), (&kinds::SERVICE, service)] {
        let object =
            json!({"apiVersion": "v1", "kind": kind.kind, "metadata": {"name": "a"}, "spec": spec});
        assert_eq!(warnings(kind, &ready(object)), [""; 0]);
    }
}

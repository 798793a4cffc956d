use quorate_resources::Amounts;
use serde_json::json;

use super::*;
use crate::pods::fake::{lookup, parse};

fn objects() -> SharedLookup {
    let service = |namespace: &str, name: &str| {
        json!({"kind": "Service", "metadata": {"name": name, "namespace": namespace},
            "spec": {"clusterIP": "10.9.0.7", "ports": [{"name": "sql", "port": 5432}]}})
    };
    let config = json!({"kind": "ConfigMap", "metadata": {"name": "cm", "namespace": "d"},
        "data": {"K": "v"}});
    let withheld = json!({"kind": "Secret", "metadata": {"name": "withheld", "namespace": "d",
        "annotations": {withheld::ANNOTATION: "too large"}}});
    lookup(&[service("default", "kubernetes"), service("d", "my-db"), config, withheld])
}

fn resolve(container: serde_json::Value) -> Result<BTreeMap<String, String>, EnvError> {
    let pod = parse(json!({"metadata": {"name": "p", "namespace": "d", "labels": {"app": "x"}}}));
    let node = NodeValues { pod_ip: "10.1.0.2".into(), ..Default::default() };
    variables(&pod, &parse(container), &objects(), &node)
}

#[test]
fn resolves_service_config_map_and_field_variables() {
    let all = resolve(json!({
        "name": "c",
        "envFrom": [{"prefix": "P_", "configMapRef": {"name": "cm"}}],
        "env": [
            {"name": "A", "value": "$(P_K)-$(NO)-$$(A)"},
            {"name": "IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}},
            {"name": "L", "valueFrom": {"fieldRef": {"fieldPath": "metadata.labels['app']"}}},
            {"name": "C", "value": "", "valueFrom": {"configMapKeyRef": {"name": "cm", "key": "K"}}},
            {"name": "O", "valueFrom": {
                "secretKeyRef": {"name": "none", "key": "K", "optional": true}}},
        ],
    }))
    .unwrap();
    for (name, value) in [
        ("MY_DB_SERVICE_HOST", "10.9.0.7"),
        ("MY_DB_SERVICE_PORT", "5432"),
        ("MY_DB_SERVICE_PORT_SQL", "5432"),
        ("MY_DB_PORT", "tcp://10.9.0.7:5432"),
        ("MY_DB_PORT_5432_TCP", "tcp://10.9.0.7:5432"),
        ("MY_DB_PORT_5432_TCP_PROTO", "tcp"),
        ("MY_DB_PORT_5432_TCP_PORT", "5432"),
        ("MY_DB_PORT_5432_TCP_ADDR", "10.9.0.7"),
        ("P_K", "v"),
        ("A", "v-$(NO)-$(A)"),
        ("IP", "10.1.0.2"),
        ("L", "x"),
        ("C", "v"),
    ] {
        assert_eq!(all.get(name).map(String::as_str), Some(value), "{name}");
    }
    assert!(!all.contains_key("O"));
}

#[test]
fn error_names_missing_reference() {
    let error = resolve(json!({"name": "c", "envFrom": [{"configMapRef": {"name": "no"}}]}));
    assert_eq!(error.unwrap_err().to_string(), "configmap \"no\" not found");
    let key = json!({"configMapKeyRef": {"name": "cm", "key": "no"}});
    let error = resolve(json!({"name": "c", "env": [{"name": "A", "valueFrom": key}]}));
    assert_eq!(error.unwrap_err().to_string(), "no key \"no\" in configmap \"cm\"");
}

#[test]
fn rejects_file_key_ref() {
    let file = json!({"fileKeyRef": {"volumeName": "v", "path": "p", "key": "K"}});
    let error = resolve(json!({"name": "c", "env": [{"name": "A", "valueFrom": file}]}));
    assert!(error.unwrap_err().to_string().contains("fileKeyRef is not supported"));
}

#[test]
fn api_server_variables_ignore_enable_service_links() {
    let mut all = BTreeMap::new();
    service_variables(&mut all, "d", false, &objects());
    assert_eq!(all["KUBERNETES_PORT"], "tcp://10.9.0.7:5432");
    assert!(all.keys().all(|name| name.starts_with("KUBERNETES_")), "{all:?}");
}

#[test]
fn resource_field_ref_rounds_up_and_defaults_limits() {
    let pod: Pod = parse(json!({"spec": {
        "resources": {"limits": {"memory": "1Gi"}},
        "initContainers": [{"name": "bare", "resources": {"limits": {"cpu": "0"}}}],
        "containers": [{"name": "c", "resources": {
            "requests": {"cpu": "250m"}, "limits": {"cpu": "1500m", "memory": "64M"},
        }}],
    }}));
    let allocatable =
        Amounts { cpu_millis: 3900, memory_bytes: 8 << 30, ephemeral_bytes: 10 << 30 };
    let resources = NodeResources { allocatable, ..NodeResources::default() };
    let node = NodeValues { resources, ..NodeValues::default() };
    let value = |container: &str, resource: &str, divisor: &str| {
        let selector =
            json!({"containerName": container, "resource": resource, "divisor": divisor});
        resource_field(&parse(selector), &pod, Some("c"), &node)
    };
    for (container, resource, divisor, expected) in [
        ("", "limits.cpu", "0", "2"),
        ("", "requests.cpu", "1m", "250"),
        ("", "limits.memory", "1", "64000000"),
        ("", "limits.memory", "1Mi", "62"),
        ("", "requests.memory", "1", "0"),
        ("", "limits.hugepages-2Mi", "1", "0"),
        ("bare", "limits.memory", "1Mi", "1024"),
        ("bare", "limits.cpu", "1", "4"),
        ("bare", "limits.ephemeral-storage", "1Gi", "10"),
    ] {
        assert_eq!(value(container, resource, divisor).unwrap(), expected, "{resource}");
    }
    assert!(value("other", "limits.cpu", "1").unwrap_err().to_string().contains("no container"));
    assert!(value("", "limits.pods", "1").unwrap_err().to_string().contains("unknown resource"));
}

#[test]
fn exponential_expansion_hits_size_budget() {
    let doubled =
        |n: u32| json!({"name": format!("V{n}"), "value": format!("$(V{0})$(V{0})", n - 1)});
    let env = |count: u32| {
        let first = json!({"name": "V0", "value": "x"});
        let all: Vec<_> = std::iter::once(first).chain((1..=count).map(doubled)).collect();
        json!({"name": "c", "env": all})
    };
    assert_eq!(resolve(env(20)).unwrap()["V20"].len(), 1 << 20);
    assert!(resolve(env(60)).unwrap_err().to_string().contains("8 MiB"));

    let source = json!({"prefix": "P".repeat(1 << 20), "configMapRef": {"name": "cm"}});
    assert!(resolve(json!({"name": "c", "envFrom": vec![source; 9]})).is_err());
}

#[test]
fn unclosed_references_are_not_expanded() {
    let variables = BTreeMap::from([("A".to_owned(), "1".to_owned())]);
    let expand = |text: &str| expand(text, &variables, &Budget::environment()).unwrap();
    assert_eq!(expand("$(A)$()$$(A)$(A"), "1$()$(A)$(A");
    let many = "$(".repeat(700_000);
    assert!(expand(&many) == many);
}

#[test]
fn withheld_secret_fails_even_optional_reference() {
    let from = json!([{"secretRef": {"name": "withheld", "optional": true}}]);
    let error = resolve(json!({"name": "c", "envFrom": from})).unwrap_err().to_string();
    assert!(error.contains("secret \"withheld\" is not available: too large"), "{error}");
}

#[test]
fn env_from_keeps_keys_that_are_not_identifiers() {
    let source = |kind: &str, data: serde_json::Value| json!({"kind": kind, "metadata": {"name": "s", "namespace": "d"}, "data": data});
    let config = source("ConfigMap", json!({"data-1": "v", "1.a": "v"}));
    let sources = lookup(&[config, source("Secret", json!({"data-2": "dg=="}))]);
    let pod = parse(json!({"metadata": {"name": "p", "namespace": "d"}}));
    let container = parse(json!({"name": "c", "envFrom": [
        {"configMapRef": {"name": "s"}},
        {"prefix": "p-", "secretRef": {"name": "s"}},
    ]}));
    let all = variables(&pod, &container, &sources, &NodeValues::default()).unwrap();
    for name in ["data-1", "1.a", "p-data-2"] {
        assert_eq!(all.get(name).map(String::as_str), Some("v"), "{name}");
    }
}

#[test]
fn inherited_variables_equal_fresh_ones_at_a_new_ip() {
    let container = parse(json!({"name": "c", "envFrom": [{"secretRef": {"name": "s"}}], "env": [
        {"name": "EARLY", "value": "$(IP)"},
        {"name": "IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}},
        {"name": "KEY", "valueFrom": {"secretKeyRef": {"name": "s", "key": "P"}}},
        {"name": "URL", "value": "$(KEY)@$(IP)"},
        {"name": "P", "value": "$(P)+$$(IP)"},
    ]}));
    let pod = parse(json!({"metadata": {"namespace": "d"}}));
    // The value is "$(IP)".
    let secret = json!({"kind": "Secret", "metadata": {"name": "s", "namespace": "d"},
        "data": {"P": "JChJUCk="}});
    let at = |ip: &str| NodeValues { pod_ip: ip.into(), ..Default::default() };
    let fresh = |ip| variables(&pod, &container, &lookup(std::slice::from_ref(&secret)), &at(ip));
    let inherited = inherit(&fresh("1").unwrap(), &pod, &container, &lookup(&[]), &at("2"));
    assert_eq!(inherited, fresh("2"));
    assert_eq!(inherited.unwrap()["URL"], "$(IP)@2");
}

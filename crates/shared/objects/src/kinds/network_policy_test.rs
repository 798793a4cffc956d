use jiff::Timestamp;
use serde_json::{Value, json};

use super::KIND;
use crate::kinds_test::{ready, with, wrong};

fn policy() -> Value {
    json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
        "metadata": {"name": "db", "namespace": "default"},
        "spec": {
            "podSelector": {"matchLabels": {"app": "db"}},
            "ingress": [{
                "from": [{"ipBlock": {"cidr": "10.0.0.0/8", "except": ["10.1.0.0/16"]}}],
                "ports": [{"port": 5432}],
            }],
        },
    })
}

#[test]
fn defaults() {
    let value = ready(policy());
    assert_eq!(value["spec"]["policyTypes"], json!(["Ingress"]));
    assert_eq!(value["spec"]["ingress"][0]["ports"][0]["protocol"], "TCP");
    let both = ready(with(policy(), "/spec/egress", json!([{}])));
    assert_eq!(both["spec"]["policyTypes"], json!(["Ingress", "Egress"]));
    assert_eq!(KIND.row(&value, Timestamp::UNIX_EPOCH)[1], "app=db");
}

#[test]
fn rules() {
    assert_eq!(wrong(policy()), Vec::<String>::new());
    for (pointer, value, want) in [
        (
            "/spec/policyTypes",
            json!(["Sideways"]),
            "spec.policyTypes[0]: Unsupported value: \"Sideways\": supported values: \"Egress\", \
             \"Ingress\"",
        ),
        (
            "/spec/ingress/0/from",
            json!([{}]),
            "spec.ingress[0].from[0]: Required value: must specify a peer",
        ),
        (
            "/spec/ingress/0/from/0/ipBlock/cidr",
            json!("10.0.0.0/64"),
            "spec.ingress[0].from[0].ipBlock.cidr: Invalid value: \"10.0.0.0/64\": must be a \
             valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)",
        ),
        (
            "/spec/ingress/0/ports/0/endPort",
            json!(80),
            "spec.ingress[0].ports[0].endPort: Invalid value: 80: must be greater than or equal \
             to `port`",
        ),
    ] {
        assert_eq!(wrong(with(policy(), pointer, value)), [want]);
    }
}

#[test]
fn rules_and_selectors_are_limited() {
    let selector = json!({"podSelector": {}});
    for (rule, limit) in [
        (json!({"ports": [{"port": 80}]}), 500),
        (json!({"from": [selector]}), 200),
        (json!({"ports": [{"port": "web"}]}), 200),
        (json!({"from": vec![&selector; 1000]}), 2),
    ] {
        let of = |count| with(policy(), "/spec/ingress", json!(vec![&rule; count]));
        assert_eq!(wrong(of(limit)), Vec::<String>::new());
        crate::kinds_test::assert_ratcheted(of(limit + 1), "spec");
    }
}

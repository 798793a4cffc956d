use super::*;
use crate::translate::Application;
use crate::translate::testing::*;

fn selects(selector: &Value, app: &Application, service: &str) -> bool {
    let labels = &app.template(service)["metadata"]["labels"];
    let mut wanted = selector["podSelector"]["matchLabels"].as_object().into_iter().flatten();
    selector.get("namespaceSelector").is_none() && wanted.all(|(key, value)| labels[key] == *value)
}

/// Whether the policies of `pod` allow all ports for `peer` in one direction.
fn allows(app: &Application, pod: &str, peer: &str, [kind, rules, side]: [&str; 3]) -> bool {
    let specs = app.of_kind("NetworkPolicy").into_iter().map(|policy| &policy["spec"]);
    let specs: Vec<_> = specs
        .filter(|spec| selects(spec, app, pod))
        .filter(|spec| spec["policyTypes"].as_array().unwrap().contains(&json!(kind)))
        .collect();
    let rules = specs.iter().flat_map(|spec| spec[rules].as_array().into_iter().flatten());
    let mut peers = rules.flat_map(|rule| rule[side].as_array().into_iter().flatten());
    specs.is_empty() || peers.any(|selector| selects(selector, app, peer))
}

fn connects(app: &Application, from: &str, to: &str) -> bool {
    allows(app, from, to, ["Egress", "egress", "to"])
        && allows(app, to, from, ["Ingress", "ingress", "from"])
}

#[test]
fn services_connect_exactly_if_they_share_a_network() {
    let app = application(
        "services:
  proxy: {image: i, networks: [front]}
  web: {image: i, networks: [front, back]}
  db: {image: i, networks: [back]}
  other: {image: i}
  alone: {image: i, network_mode: none}
networks: {front: {}, back: {internal: true}}",
    );
    let all = ["proxy", "web", "db", "other", "alone"];
    let linked = [("proxy", "web"), ("web", "db")];
    for (from, to) in all.iter().flat_map(|a| all.map(|b| (*a, b))).filter(|(a, b)| a != b) {
        let expected = linked.contains(&(from, to)) || linked.contains(&(to, from));
        assert_eq!(connects(&app, from, to), expected, "{from} to {to}");
    }
    let internal = &app.find("NetworkPolicy", "db-internal")["spec"];
    assert_eq!(internal["egress"][1]["ports"][0]["port"], 53);
    assert_eq!(app.workload("web").supporting.len(), 1, "web may reach the outside");
}

#[test]
fn an_external_network_has_the_label_that_its_owner_gives_it() {
    let owner =
        application("name: one\nservices: {a: {image: i, networks: [n]}}\nnetworks: {n: {}}");
    let user = application(
        "services: {b: {image: i, networks: [x]}}\nnetworks: {x: {external: true, name: one_n}}",
    );
    assert!(selects(&owner.shared[0]["spec"]["ingress"][0]["from"][0], &user, "b"));
    assert!(!selects(&owner.shared[0]["spec"], &user, "b"));
    user.assert_warns("same namespace");
}

#[test]
fn the_hosts_network_keeps_cluster_names() {
    let app = web("network_mode: host");
    assert_eq!(app.pod("web")["hostNetwork"], true);
    assert_eq!(app.pod("web")["dnsPolicy"], "ClusterFirstWithHostNet");
    let found = errors("services:\n  a: {image: i}\n  b: {image: i, network_mode: 'service:a'}");
    assert!(found.contains("compose.yaml:3: services.b.network_mode"), "{found}");
}

use serde_json::{Value, json};

use super::*;

/// The table of a node with one policy and a pod at each of `hosts`.
fn table(spec: Value, hosts: &[u8]) -> Table {
    table_with(spec, hosts, true)
}

fn table_with(spec: Value, hosts: &[u8], included: bool) -> Table {
    let policy = Policy {
        namespace: "default".into(),
        spec: serde_json::from_value(spec).unwrap(),
        ingress_groups: Vec::new(),
        egress_groups: Vec::new(),
    };
    let policies =
        Policies { by_name: [("default/p".into(), policy)].into(), ..Default::default() };
    let sandbox = |host: &u8| {
        let pod = serde_json::json!({"metadata": {"name": "uid", "namespace": "default", "uid": "uid"},
            "spec": {"containers": [{"name": "a"}]}});
        let pod = Arc::new(serde_json::from_value(pod).unwrap());
        let isolation = isolation(&policies, &pod);
        Sandbox { ip: Ipv4Addr::new(10, 1, 0, *host), pod: Some(pod), isolation }
    };
    let sandboxes: Vec<Sandbox> = hosts.iter().map(sandbox).collect();
    let network = PodNetwork { bridge: "qr0", cidr: "10.1.0.0/24".parse().unwrap() };
    build(network, &policies, |_| included, &sandboxes)
}

#[test]
fn range_merge_and_subtract_handle_bounds() {
    let max = u32::MAX;
    assert_eq!(merge(vec![(5, 9), (0, 4), (7, 8), (11, max), (max, max)]), [(0, 9), (11, max)]);
    assert_eq!(subtract((0, max), &[(0, 3), (9, 9), (20, max)]), [(4, 8), (10, 19)]);
    assert_eq!(subtract((5, 9), &[(0, 1), (12, 13)]), [(5, 9)]);
    assert!(subtract((5, 9), &[(0, 20)]).is_empty());
}

#[test]
fn no_table_without_selected_pods() {
    assert!(table(json!({"podSelector": {"matchLabels": {"app": "other"}}}), &[2]).is_empty());
}

#[test]
fn pod_change_updates_only_set_elements() {
    let update = table(json!({}), &[3]).update("t", &table(json!({}), &[2])).unwrap();
    assert!(update.contains("delete element inet t isolated-ingress { 10.1.0.2 }"), "{update}");
    assert!(update.contains("add element inet t isolated-ingress { 10.1.0.3 }"), "{update}");
    assert!(!update.contains("egress"), "{update}");
}

#[test]
fn rule_without_matching_peers_allows_nothing() {
    for peer in [json!({"ipBlock": {"cidr": "::/0"}}), json!({"podSelector": {}})] {
        let script = table(json!({"ingress": [{"from": [peer]}]}), &[2]).create("t");
        assert!(!script.contains("add rule inet t ingress-0 "), "{script}");
    }
}

#[test]
fn ports_match_by_protocol_and_number() {
    let ports = json!([
        {"port": 80, "endPort": 90}, {"port": 85}, {"protocol": "SCTP"},
        {"port": "dns", "protocol": "UDP"},
    ]);
    let script = table(json!({"egress": [{"ports": ports}]}), &[2]).create("t");
    for part in
        ["l4proto 6 th dport { 80-90 }", "l4proto 132 th dport { 0-65535 }", "17 ct original"]
    {
        assert!(script.contains(part), "{part}: {script}");
    }
    assert!(!script.contains("dns") && !script.contains("6 ct original"), "{script}");
}

#[test]
fn quarantined_policy_fails_closed() {
    let script = table_with(json!({"ingress": [{}]}), &[2], false).create("t");
    assert!(script.contains("isolated-ingress { 10.1.0.2 }"), "{script}");
    assert!(script.contains("filter-ingress drop") && !script.contains("ingress-0"), "{script}");
}

#[tokio::test]
async fn nft_accepts_all_policy_rules() {
    let block = json!({"ipBlock": {"cidr": "10.0.0.0/8", "except": ["10.2.0.0/16"]}});
    let ports = json!([
        {"port": 80, "endPort": 90}, {"protocol": "SCTP"}, {"port": "http"},
        {"port": 53, "protocol": "UDP"}, {"port": "dns-tcp"},
    ]);
    let rules = |peers: &str| json!([{}, {"ports": ports}, {peers: [block], "ports": ports}]);
    let spec = json!({"ingress": rules("from"), "egress": rules("to")});
    let (old, new) = (table(spec.clone(), &[2]), table(spec, &[3]));
    let script = old.create("t") + &new.update("t", &old).unwrap();
    assert_eq!(crate::command::nft_rejection(&script).await, None);
}

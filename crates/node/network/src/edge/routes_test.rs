use quorate_assignments::policies::Policy;
use serde_json::{Value, from_value, json};

use super::*;

const TRUST: &str = "--entryPoints.web.proxyProtocol.trustedIPs=192.0.2.0/24,127.0.0.6/32";

/// The result for port 80, which has an endpoint on this node and one on another.
fn build_with(trust: &str, ranges: &[&str], ingress: Option<Value>) -> (Routes, String) {
    let container = json!({
        "name": "traefik", "args": ["--entryPoints.web.address=:8000", trust],
        "ports": [{"name": "http", "containerPort": 8000}],
    });
    let pod = json!({"metadata": {"namespace": ADDON}, "spec": {"containers": [container]}});
    let pod = LocalPod { pod: Arc::new(from_value(pod).unwrap()), pid: 7 };
    let service = json!({"metadata": {}, "spec": {"loadBalancerSourceRanges": ranges}});
    let policy = ingress.map(|rules| Policy {
        namespace: ADDON.to_owned(),
        spec: from_value(json!({"podSelector": {}, "ingress": rules})).unwrap(),
        ingress_groups: Vec::new(),
        egress_groups: Vec::new(),
    });
    let by_name = policy.into_iter().map(|one| ("traefik/p".to_owned(), one)).collect();
    let addresses: [SocketAddrV4; 2] =
        ["10.1.0.2:8000", "10.1.1.2:8000"].map(|text| text.parse().unwrap());
    let (routes, problems) = build(
        &from_value(service).unwrap(),
        &Endpoints::from([(80, BTreeSet::from(addresses))]),
        &BTreeMap::from([(Ipv4Addr::new(10, 1, 0, 2), pod)]),
        &Policies { by_name, ..Policies::default() },
    );
    (routes, problems.concat())
}

fn admits(routes: &Routes, visitor: &str) -> bool {
    assert_eq!(routes[&80].len(), 1);
    routes[&80][0].admits(visitor.parse().unwrap())
}

#[test]
fn port_opens_only_if_traefik_trusts_the_relay() {
    assert!(admits(&build_with(TRUST, &[], None).0, "2001:db8::1"));
    let (routes, problem) = build_with("--ping=true", &[], None);
    assert!(routes.is_empty());
    assert!(problem.contains("add --entryPoints.web.proxyProtocol.trustedIPs=127.0.0.6/32"));
}

#[test]
fn ipv4_restrictions_admit_no_ipv6_visitor() {
    let (routes, problem) = build_with(TRUST, &["0.0.0.0/0"], None);
    assert!(routes.is_empty() && problem.contains("loadBalancerSourceRanges"), "{problem}");
    for rules in [
        json!([]),
        json!([{"from": [{"ipBlock": {"cidr": "0.0.0.0/0"}}, {"namespaceSelector": {}}]}]),
        json!([{"ports": [{"port": 8443}, {"port": 8000, "protocol": "UDP"}, {"port": "https"}]}]),
    ] {
        let (routes, problem) = build_with(TRUST, &[], Some(rules));
        assert!(routes.is_empty() && problem.contains("NetworkPolicies"), "{problem}");
    }
}

#[test]
fn visitor_must_pass_ranges_and_policies() {
    let block = json!({"cidr": "2001:db8::/32", "except": ["2001:db8:0:bad::/64"]});
    let rules = json!([{"from": [{"ipBlock": block}], "ports": [{"port": "http"}]}]);
    let (routes, _) = build_with(TRUST, &["2001:db8::/48", "fd00::/8"], Some(rules));
    assert!(admits(&routes, "2001:db8::1"));
    for refused in ["2001:db8:0:bad::1", "2001:db8:1::1", "fd00::1"] {
        assert!(!admits(&routes, refused), "{refused}");
    }
    let open = json!([{"ports": [{"port": 7000, "endPort": 9000}]}]);
    assert!(admits(&build_with(TRUST, &[], Some(open)).0, "fd00::1"));
}

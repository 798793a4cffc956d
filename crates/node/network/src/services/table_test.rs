use serde_json::{Value, json};

use super::*;

const NODE: LocalNode<'static> =
    LocalNode { name: "n1", address: IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)) };

fn service(spec: Value, ingress: Value) -> Arc<Service> {
    let service = json!({
        "metadata": {"name": "web", "namespace": "d"}, "spec": spec,
        "status": {"loadBalancer": {"ingress": ingress}},
    });
    Arc::new(serde_json::from_value(service).unwrap())
}

/// On n1 one endpoint is terminating and one is not ready; on n2 two are ready.
fn slice() -> Arc<EndpointSlice> {
    let terminating = json!({"ready": false, "serving": true, "terminating": true});
    let slice = json!({
        "addressType": "IPv4",
        "metadata": {"name": "web-1", "namespace": "d",
            "labels": {"kubernetes.io/service-name": "web"}},
        "ports": [{"name": "http", "port": 8080}, {"name": "dns", "port": 5353, "protocol": "UDP"}],
        "endpoints": [
            {"addresses": ["10.1.2.3"], "nodeName": "n2", "conditions": {"ready": true}},
            {"addresses": ["10.1.2.2"], "nodeName": "n2"},
            {"addresses": ["10.1.1.4"], "nodeName": "n1", "conditions": {"ready": false}},
            {"addresses": ["10.1.1.5"], "nodeName": "n1", "conditions": terminating},
        ],
    });
    Arc::new(serde_json::from_value(slice).unwrap())
}

fn table(spec: Value) -> Table {
    build(&[service(spec, json!([]))], &[slice()], NODE).table
}

/// The table of one Service, `name`, at 10.9.0.1:443.
fn table_of(name: &str) -> Table {
    let mut table =
        table(json!({"clusterIP": "10.9.0.1", "ports": [{"name": "http", "port": 443}]}));
    table.get_mut(&tcp("10.9.0.1:443")).unwrap().service = name.into();
    table
}

fn set(addresses: &[&str]) -> BTreeSet<SocketAddrV4> {
    addresses.iter().map(|address| address.parse().unwrap()).collect()
}

fn tcp(address: &str) -> Key {
    (address.parse().unwrap(), Protocol::Tcp)
}

#[test]
fn cluster_ip_and_node_port_use_ready_endpoints() {
    let table = table(json!({
        "type": "NodePort", "clusterIP": "10.9.0.1", "sessionAffinity": "ClientIP",
        "ports": [
            {"name": "http", "port": 80, "nodePort": 30080},
            {"name": "dns", "port": 80, "protocol": "UDP"},
        ],
    }));
    let (cluster, node) = (&table[&tcp("10.9.0.1:80")], &table[&tcp("192.0.2.1:30080")]);
    assert_eq!(cluster.backends, set(&["10.1.2.2:8080", "10.1.2.3:8080"]));
    assert_eq!((cluster.exposure, cluster.affinity_seconds), (Exposure::ClusterIp, Some(10_800)));
    assert_eq!((node.exposure, &node.backends), (Exposure::NodePort, &cluster.backends));
    let udp = &table[&("10.9.0.1:80".parse().unwrap(), Protocol::Udp)];
    assert_eq!(udp.backends, set(&["10.1.2.2:5353", "10.1.2.3:5353"]));
    assert_eq!(table.len(), 3);
}

#[test]
fn skips_headless_and_external_name_services() {
    assert!(table(json!({"clusterIP": "None", "ports": [{"port": 80}]})).is_empty());
    assert!(table(json!({"type": "ExternalName", "ports": [{"port": 80}]})).is_empty());
}

#[test]
fn skips_services_of_other_proxies() {
    let spec = json!({"clusterIP": "10.9.0.1", "ports": [{"port": 80, "nodePort": 30080}]});
    for (label, served) in [("service-proxy-name", 0), ("headless", 0), ("other", 2)] {
        let mut labelled = service(spec.clone(), json!([]));
        let labels = [(format!("service.kubernetes.io/{label}"), String::new())];
        Arc::make_mut(&mut labelled).metadata.labels = Some(labels.into());
        let plan = build(&[labelled], &[slice()], NODE);
        assert_eq!((plan.table.len(), plan.problems.len()), (served, 0), "{label}");
    }
}

#[test]
fn mismatched_port_name_has_no_endpoints() {
    let table = table(json!({"clusterIP": "10.9.0.1", "ports": [{"name": "x", "port": 80}]}));
    assert!(table[&tcp("10.9.0.1:80")].backends.is_empty());
}

#[test]
fn local_policy_falls_back_to_terminating_endpoints() {
    let table = table(json!({
        "clusterIP": "10.9.0.1", "internalTrafficPolicy": "Local", "externalTrafficPolicy": "Local",
        "ports": [{"name": "http", "port": 80, "nodePort": 30080}],
    }));
    assert_eq!(table[&tcp("10.9.0.1:80")].backends, set(&["10.1.1.5:8080"]));
    let node = &table[&tcp("192.0.2.1:30080")];
    assert_eq!((node.backends.len(), &node.local_backends), (2, &Some(set(&["10.1.1.5:8080"]))));
}

#[test]
fn serves_own_and_virtual_load_balancer_ips() {
    let spec = json!({
        "type": "LoadBalancer", "externalIPs": ["198.51.100.7", "127.0.0.1", "169.254.0.1", "x"],
        "loadBalancerSourceRanges": [" 203.0.113.0/24", "nonsense"], "ports": [{"port": 80}],
    });
    let ingress = json!([
        {"ip": "192.0.2.1", "ipMode": "Proxy"}, {"ip": "192.0.2.2", "ipMode": "Proxy"},
        {"ip": "192.0.2.99"},
    ]);
    let table = build(&[service(spec, ingress)], &[], NODE).table;
    let keys: Vec<Key> = table.keys().copied().collect();
    assert_eq!(keys, ["192.0.2.1:80", "192.0.2.99:80", "198.51.100.7:80"].map(tcp));
    assert_eq!(table[&keys[0]].source_ranges, Some(vec!["203.0.113.0/24".parse().unwrap()]));
    assert_eq!(table[&keys[2]].source_ranges, None);
}

#[test]
fn external_ip_cannot_hijack_cluster_ip() {
    let owner = service(json!({"clusterIP": "10.9.0.1", "ports": [{"port": 80}]}), json!([]));
    let thief = service(json!({"externalIPs": ["10.9.0.1"], "ports": [{"port": 80}]}), json!([]));
    for services in [[owner.clone(), thief.clone()], [thief, owner]] {
        let table = build(&services, &[], NODE).table;
        assert_eq!(table[&tcp("10.9.0.1:80")].exposure, Exposure::ClusterIp);
    }
}

#[test]
fn external_ip_cannot_hijack_floating_address() {
    let spec = json!({"type": "LoadBalancer", "ports": [{"port": 80}]});
    let mut owner = service(spec, json!([{"ip": "192.0.2.99", "ipMode": "VIP"}]));
    let announced = json!([{
        "type": load_balancer::ANNOUNCED, "status": "True", "reason": "AnnouncedByNode",
        "message": "n2", "lastTransitionTime": "2025-01-01T00:00:00Z",
    }]);
    Arc::make_mut(&mut owner).status.as_mut().unwrap().conditions =
        serde_json::from_value(announced).unwrap();
    let thief = service(json!({"externalIPs": ["192.0.2.99"], "ports": [{"port": 80}]}), json!([]));
    let table = build(&[thief, owner], &[], NODE).table;
    assert_eq!(table[&tcp("192.0.2.99:80")].exposure, Exposure::Floating);
}

#[test]
fn api_service_prefers_connected_masters() {
    let (mut table, key) = (table_of("default/kubernetes"), tcp("10.9.0.1:443"));
    prefer_connected_masters(&mut table, &set(&[]));
    assert_eq!(table[&key].backends.len(), 2);
    prefer_connected_masters(&mut table, &set(&["10.1.2.3:8080"]));
    assert_eq!(table[&key].backends, set(&["10.1.2.3:8080"]));
}

#[test]
fn only_the_api_service_abandons_masters_and_never_its_last() {
    let (one, two, disconnected) = ("10.1.2.2:8080", "10.1.2.3:8080", "10.1.2.4:8080");
    let after = |service: &str, lost: &[&str]| {
        let (mut table, key) = (table_of(service), tcp("10.9.0.1:443"));
        abandon_masters(&mut table, &set(lost));
        let frontend = table.remove(&key).unwrap();
        (frontend.backends, frontend.lost)
    };
    assert_eq!(after(API_SERVICE, &[one]), (set(&[two]), set(&[one])));
    assert_eq!(after(API_SERVICE, &[disconnected]), (set(&[one, two]), set(&[disconnected])));
    assert_eq!(after(API_SERVICE, &[one, two]), (set(&[one, two]), set(&[])));
    assert_eq!(after("d/web", &[one]), (set(&[one, two]), set(&[])));
}

#[test]
fn outranked_master_is_the_last_resort() {
    let (small, large, key) = ("10.1.2.2:8080", "10.1.2.3:8080", tcp("10.9.0.1:443"));
    for (lost, expected) in [(set(&[]), large), (set(&[large]), small)] {
        let mut table = table_of(API_SERVICE);
        abandon_masters(&mut table, &lost);
        spare_masters(&mut table, &set(&[small]));
        assert_eq!(table[&key].backends, set(&[expected]));
    }
}

#[test]
fn the_api_address_abandons_a_master_only_after_the_move() {
    let (old, new, key) = ("192.0.2.1:7001", "192.0.2.2:7001", tcp("192.0.2.10:7001"));
    for (holder, lost) in [(old, set(&[])), (new, set(&[old]))] {
        let frontend = Frontend {
            service: format!("{}/{}", api_address::NAMESPACE, api_address::NAME),
            exposure: Exposure::Floating,
            backends: set(&[holder]),
            lost: BTreeSet::new(),
            local_backends: None,
            source_ranges: None,
            affinity_seconds: None,
        };
        let mut table = Table::from([(key, frontend.clone())]);
        abandon_masters(&mut table, &set(&[old]));
        assert_eq!(table[&key], Frontend { lost, ..frontend });
    }
}

#[test]
fn all_ports_service_prefers_serving_endpoints() {
    let mut web = Service::clone(&service(json!({"clusterIP": "10.9.0.1"}), json!([])));
    let annotations = [ALL_PORTS_ANNOTATION, "quorate.dev/dns-prefer-ready"];
    web.metadata.annotations = Some(annotations.map(|key| (key.into(), "true".into())).into());
    let starting =
        json!({"addresses": ["10.1.0.2"], "conditions": {"ready": true, "serving": false}});
    let healthy =
        json!({"addresses": ["10.1.0.3"], "conditions": {"ready": true, "serving": true}});
    for (endpoints, expected) in [
        (json!([starting, healthy]), &["10.1.0.3:0"][..]),
        (json!([starting]), &["10.1.0.2:0"]),
        (json!([]), &[]),
    ] {
        let endpoints = serde_json::from_value(endpoints).unwrap();
        let slice = EndpointSlice { endpoints, ..EndpointSlice::clone(&slice()) };
        let table = build(&[Arc::new(web.clone())], &[Arc::new(slice)], NODE).table;
        assert_eq!(table[&any_port(Ipv4Addr::new(10, 9, 0, 1))].backends, set(expected));
    }
}

#[test]
fn api_address_is_reserved_on_all_ports() {
    let owner = json!({
        "metadata": {"name": api_address::NAME, "namespace": api_address::NAMESPACE},
        "spec": {"type": "LoadBalancer", "loadBalancerClass": api_address::CLASS, "ports": [{"port": 7001}]},
        "status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.99"}]}, "conditions": [{
            "type": load_balancer::ANNOUNCED, "status": "True", "reason": "AnnouncedByNode",
            "message": "n2", "lastTransitionTime": "2025-01-01T00:00:00Z",
        }]},
    });
    let other = json!({"externalIPs": ["192.0.2.99"], "ports": [{"port": 443}, {"port": 7001}]});
    let services = [service(other, json!([])), Arc::new(serde_json::from_value(owner).unwrap())];
    let table = build(&services, &[], NODE).table;
    assert_eq!(table.len(), 1);
    assert_eq!(table[&tcp("192.0.2.99:7001")].service, "kube-system/quorate-api");
}

#[test]
fn source_ranges_merge_and_field_overrides_annotation() {
    let ranges = |listed: Value| {
        let spec = json!({"type": "LoadBalancer", "ports": [{"port": 80}], "loadBalancerSourceRanges": listed});
        let mut service = Arc::unwrap_or_clone(service(spec, json!([{"ip": "192.0.2.99"}])));
        let annotation = "10.1.2.0/24, 10.0.0.0/8,10.0.0.0/16, 203.0.113.0/24".to_owned();
        service.metadata.annotations =
            Some([(load_balancer::SOURCE_RANGES.into(), annotation)].into());
        let table = build(&[Arc::new(service)], &[], NODE).table;
        let ranges = table[&tcp("192.0.2.99:80")].source_ranges.iter().flatten();
        ranges.map(Ipv4Net::to_string).collect::<Vec<_>>()
    };
    assert_eq!(ranges(json!([])), ["10.0.0.0/8", "203.0.113.0/24"]);
    assert_eq!(ranges(json!(["198.51.100.0/24"])), ["198.51.100.0/24"]);
}

#[test]
fn skips_only_over_budget_service() {
    let ports: Vec<_> = (1..=10_000).map(|port| json!({"port": port})).collect();
    let ips: Vec<_> = (0..10_000).map(|n| Ipv4Addr::from_bits(0x6440_0000 + n)).collect();
    let huge = service(json!({"ports": ports, "externalIPs": ips}), json!([]));
    let mut small = service(json!({"clusterIP": "10.9.0.1", "ports": [{"port": 80}]}), json!([]));
    Arc::make_mut(&mut small).metadata.name = Some("small".into());
    let plan = build(&[huge, small], &[], NODE);
    assert_eq!(Vec::from_iter(plan.table.into_keys()), [tcp("10.9.0.1:80")]);
    assert!(plan.problems.len() == 1 && plan.problems[0].service == "d/web", "{:?}", plan.problems);
}

#[test]
fn never_captures_master_or_overlay_ports() {
    let (master, node, other) = ("192.0.2.10", "192.0.2.20", "192.0.2.30");
    let ports =
        json!([{"port": 80}, {"port": 6443}, {"port": 7101}, {"port": 7201, "protocol": "UDP"}]);
    let spec = json!({"externalIPs": [master, node, other], "ports": ports});
    let mut plan = build(&[service(spec, json!([]))], &[], NODE);
    plan.exempt_cluster_ports(&[node.parse().unwrap()].into(), &[tcp("192.0.2.10:6443").0]);
    let ports_of = |ip: &str| {
        let keys = plan.table.keys().filter(|key| key.0.ip().to_string() == ip);
        keys.map(|key| key.0.port()).collect::<Vec<_>>()
    };
    assert_eq!(
        [master, node, other].map(ports_of),
        [vec![80], vec![80, 6443], vec![80, 6443, 7101, 7201]]
    );
    assert_eq!(plan.problems.len(), 5);
}

#[test]
fn over_budget_namespace_drops_largest_services() {
    let large = MAX_SERVICE_COST;
    let costs = [("a", "x", large), ("a", "y", large), ("a", "z", large), ("a", "small", 65)];
    let costs = costs.into_iter().chain([("b", "z", large)]);
    let excess = over_budget(costs.map(|(space, name, cost)| ((space, name), cost)).collect());
    assert_eq!(Vec::from_iter(excess.into_keys()), [("a", "z")]);
}

#[test]
fn external_ip_cannot_hijack_load_balancer_port() {
    let ingress = json!([{"ip": "192.0.2.1", "ipMode": "Proxy"}]);
    let balancer = service(json!({"type": "LoadBalancer", "ports": [{"port": 80}]}), ingress);
    let spec = json!({"externalIPs": ["192.0.2.2"], "ports": [{"port": 80}, {"port": 81}]});
    let mut other = service(spec, json!([]));
    Arc::make_mut(&mut other).metadata.name = Some("other".into());
    let mut plan = build(&[other, balancer], &[], NODE);
    plan.exempt_cluster_ports(&[1, 2].map(|last| Ipv4Addr::new(192, 0, 2, last)).into(), &[]);
    assert_eq!(Vec::from_iter(plan.table.into_keys()), [tcp("192.0.2.1:80"), tcp("192.0.2.2:81")]);
    assert!(matches!(&plan.problems[..], [problem] if problem.service == "d/other"));
}

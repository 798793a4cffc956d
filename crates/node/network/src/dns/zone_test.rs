use std::sync::Arc;

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use serde_json::{Value, json};

use super::*;
use crate::dns::records::{build, names_endpoints};

fn service(name: &str, spec: Value) -> Arc<Service> {
    let object = json!({"metadata": {"name": name, "namespace": "default"}, "spec": spec});
    Arc::new(serde_json::from_value(object).unwrap())
}

fn slice(service: &str, ports: &Value, endpoints: Value) -> Arc<EndpointSlice> {
    let object = json!({
        "metadata": {"name": service, "namespace": "default",
            "labels": {"kubernetes.io/service-name": service}},
        "addressType": "IPv4", "endpoints": endpoints, "ports": ports,
    });
    Arc::new(serde_json::from_value(object).unwrap())
}

pub(crate) fn sample() -> Records {
    let http = json!([{"name": "http", "port": 80, "targetPort": 8080}]);
    let target = json!([{"name": "http", "port": 8080, "protocol": "TCP"}]);
    let alias = |name: &str| json!({"type": "ExternalName", "externalName": name});
    let unready = json!([{"addresses": ["10.2.0.9"], "conditions": {"ready": false}}]);
    let db = json!([
        {"addresses": ["10.2.0.1"], "hostname": "db-0", "conditions": {"ready": true}},
        {"addresses": ["10.2.0.2"], "conditions": {"ready": true}},
        {"addresses": ["10.2.0.3"], "hostname": "db-2", "conditions": {"ready": false}},
    ]);
    let many: Vec<Value> =
        (0..200).map(|n| json!({"addresses": [format!("10.3.0.{n}")]})).collect();
    build(
        &[
            service("web", json!({"clusterIP": "10.1.0.5", "ports": http})),
            service("db", json!({"clusterIP": "None", "ports": http})),
            service("none", json!({"clusterIP": "None"})),
            service("early", json!({"clusterIP": "None", "publishNotReadyAddresses": true})),
            service("many", json!({"clusterIP": "None"})),
            service("rogue", json!({"clusterIP": "None"})),
            service("out", alias("example.org")),
            service("in", alias("web.default.svc.cluster.local")),
            service("round", alias("round.default.svc.cluster.local")),
        ],
        &[
            slice("db", &target, db),
            // An endpoint can be in two slices.
            slice("db", &target, json!([{"addresses": ["10.2.0.2"]}])),
            slice("none", &target, unready.clone()),
            slice("early", &json!([]), unready),
            slice("many", &target, Value::Array(many)),
            slice("rogue", &target, json!([{"addresses": ["10.1.0.5"]}])),
        ],
        BTreeSet::from(["10.2.0.0/24".to_owned()]),
    )
}

fn look_up(name: &str) -> Answer {
    Zone::new(sample()).look_up(name, RecordType::A)
}

fn in_default(name: &str) -> String {
    format!("{name}.default.svc.cluster.local")
}

#[test]
fn services_and_ready_endpoints_have_addresses() {
    for (name, expected) in [
        ("Web", answer(&["10.1.0.5"])),
        ("db", answer(&["10.2.0.1", "10.2.0.2"])),
        ("db-0.db", answer(&["10.2.0.1"])),
        ("10-2-0-2.db", answer(&["10.2.0.2"])),
        ("early", answer(&["10.2.0.9"])),
    ] {
        assert_eq!(look_up(&in_default(name)), expected, "{name}");
    }
    let pod = look_up("10-9-8-7.default.pod.cluster.local");
    assert_eq!(pod, answer(&["10.9.8.7"]));
    assert_eq!(look_up(&in_default("out")), Answer::Alias("example.org".into()));
}

#[test]
fn resolves_srv_by_port_and_service_name() {
    let record = |name: &str, port: u16, ip: [u8; 4]| Srv {
        port,
        target: in_default(name),
        addresses: [ip.into()].into(),
    };
    let ports = |name: &str| Zone::new(sample()).look_up(&in_default(name), RecordType::SRV);
    assert_eq!(ports("_http._tcp.web"), Answer::Ports(vec![record("web", 80, [10, 1, 0, 5])]));
    let db =
        vec![record("10-2-0-2.db", 8080, [10, 2, 0, 2]), record("db-0.db", 8080, [10, 2, 0, 1])];
    assert_eq!(ports("_http._tcp.db"), Answer::Ports(db.clone()));
    assert_eq!(ports("db"), Answer::Ports(db));
    assert_eq!(ports("early"), Answer::Ports(vec![record("10-2-0-9.early", 0, [10, 2, 0, 9])]));
}

#[test]
fn resolves_ptr_records() {
    let pointer = |name: &str| Answer::Pointers(BTreeSet::from([in_default(name)]));
    assert_eq!(look_up("5.0.1.10.in-addr.arpa"), pointer("web"));
    assert_eq!(look_up("1.0.2.10.IN-ADDR.arpa"), pointer("db-0.db"));
    assert_eq!(look_up("3.0.2.10.in-addr.arpa"), Answer::NxDomain, "in a pod CIDR");
    assert_eq!(look_up("1.2.0.192.in-addr.arpa"), Answer::OutOfZone);
}

#[test]
fn distinguishes_nxdomain_from_empty_non_terminals() {
    for name in ["x", "none", "db-2.db", "db-0.web", "_udp.web", "_http._udp.web", "_._tcp.web"] {
        assert_eq!(look_up(&in_default(name)), Answer::NxDomain, "{name}");
    }
    for name in ["web.other.svc", "other.svc", "a", "x.default.pod"] {
        assert_eq!(look_up(&format!("{name}.cluster.local")), Answer::NxDomain, "{name}");
    }
    for name in ["svc", "default.svc", "default.pod", "_tcp.web.default.svc"] {
        assert_eq!(look_up(&format!("{name}.cluster.local")), Answer::NoData, "{name}");
    }
    for name in ["example.org", "mycluster.local", "web"] {
        assert_eq!(look_up(name), Answer::OutOfZone, "{name}");
    }
}

fn annotated(name: &str, spec: Value, key: &str, value: &str) -> Arc<Service> {
    let mut service = Arc::unwrap_or_clone(service(name, spec));
    service.metadata.annotations = Some([(format!("quorate.dev/{key}"), value.to_owned())].into());
    Arc::new(service)
}

fn answer(list: &[&str]) -> Answer {
    Answer::Addresses(list.iter().map(|ip| ip.parse().unwrap()).collect())
}

#[test]
fn aliases_are_namespaced_and_never_shadow_services() {
    let aliases = "My_DB, db.local,both,idle,web";
    let services = [
        annotated("db", json!({"clusterIP": "None"}), "dns-aliases", aliases),
        annotated("web", json!({"clusterIP": "10.1.0.5"}), "dns-aliases", "both,api.other,a.b.c"),
        service("idle", json!({"clusterIP": "None"})),
    ];
    let slices = [slice("db", &json!([]), json!([{"addresses": ["10.2.0.1"]}]))];
    let zone = Zone::new(build(&services, &slices, BTreeSet::new()));
    let find = |name: &str| zone.look_up(name, RecordType::A);
    assert_eq!(find(&in_default("my_db")), answer(&["10.2.0.1"]));
    assert_eq!(find(&in_default("db.local")), answer(&["10.2.0.1"]));
    assert_eq!(find(&in_default("both")), answer(&["10.1.0.5", "10.2.0.1"]));
    assert_eq!(find(&in_default("web")), answer(&["10.1.0.5"]));
    assert_eq!(find(&in_default("a.b.c")), Answer::NxDomain);
    assert_eq!(find(&in_default("idle")), Answer::NxDomain);
    assert_eq!(find("my_db.other.svc.cluster.local"), Answer::NxDomain);
    assert_eq!(find("api.other.svc.cluster.local"), Answer::NxDomain);
    assert_eq!(find("db.local"), Answer::OutOfZone);
}

#[test]
fn prefer_ready_falls_back_to_unready_endpoints() {
    let endpoint = |ip: &str, serving: bool, terminating: bool| {
        json!({"addresses": [ip],
            "conditions": {"ready": true, "serving": serving, "terminating": terminating}})
    };
    let all = [
        endpoint("10.2.0.1", true, false),
        endpoint("10.2.0.2", false, false),
        endpoint("10.2.0.3", true, true),
    ];
    let find = |prefer: &str, endpoints: &[Value]| {
        let spec = json!({"clusterIP": "None", "publishNotReadyAddresses": true});
        let services = [annotated("db", spec, "dns-prefer-ready", prefer)];
        let slices = [slice("db", &json!([]), json!(endpoints))];
        let zone = Zone::new(build(&services, &slices, BTreeSet::new()));
        zone.look_up(&in_default("db"), RecordType::A)
    };
    assert_eq!(find("true", &all), answer(&["10.2.0.1"]));
    assert_eq!(find("true", &all[1..]), answer(&["10.2.0.2"]));
    assert_eq!(find("true", &all[2..]), answer(&["10.2.0.3"]));
    assert_eq!(find("false", &all), answer(&["10.2.0.1", "10.2.0.2", "10.2.0.3"]));
}

#[test]
fn reads_zone_file_of_older_release() {
    let file =
        json!({"services": {"web.default": {"ClusterIp": ["10.1.0.5", []]}}, "pod_cidrs": []});
    let zone = Zone::new(serde_json::from_value(file).unwrap());
    assert_eq!(zone.look_up(&in_default("web"), RecordType::A), answer(&["10.1.0.5"]));
}

#[test]
fn bare_names_resolve_only_in_client_namespace() {
    let [own, foreign, unlisted] = [2, 3, 4].map(|n| Ipv4Addr::new(10, 2, 0, n));
    let bare_name_clients = [(own, "default".into()), (foreign, "other".into())].into();
    let zone = Zone::new(Records { bare_name_clients, ..sample() });
    let web = Answer::Addresses([Ipv4Addr::new(10, 1, 0, 5)].into());
    assert_eq!(zone.look_up_for(own, "web", RecordType::A), web);
    for (client, name) in [(foreign, "web"), (unlisted, "web"), (own, "example.org"), (own, "")] {
        assert_eq!(zone.look_up_for(client, name, RecordType::A), Answer::OutOfZone, "{name}");
    }
}

#[test]
fn server_has_usual_name_unless_a_service_has_it() {
    let find = |services: &[Arc<Service>]| {
        let mut records = build(services, &[], BTreeSet::new());
        records.name_server(services, Ipv4Addr::new(10, 2, 0, 1));
        Zone::new(records).look_up("kube-dns.kube-system.svc.cluster.local", RecordType::A)
    };
    let own = |ip: &str| {
        let mut own = Service::clone(&service("kube-dns", json!({"clusterIP": ip})));
        own.metadata.namespace = Some("kube-system".into());
        [Arc::new(own)]
    };
    assert_eq!(find(&[]), answer(&["10.2.0.1"]));
    assert_eq!(find(&own("10.1.0.10")), answer(&["10.1.0.10"]));
    assert_eq!(find(&own("None")), Answer::NxDomain);
}

#[test]
fn compose_services_have_swarm_names() {
    let mut db = Service::clone(&service("my-db", json!({"clusterIP": "10.1.0.7"})));
    let labels =
        json!({"compose.quorate.dev/project": "my_shop", "compose.quorate.dev/service": "my-db"});
    let annotations =
        json!({"quorate.dev/dns-aliases": "my_db", "quorate.dev/dns-prefer-ready": "true"});
    db.metadata.labels = serde_json::from_value(labels).unwrap();
    db.metadata.annotations = serde_json::from_value(annotations).unwrap();
    let endpoints = json!([
        {"addresses": ["10.2.0.1"]},
        {"addresses": ["10.2.0.2"]},
        {"addresses": ["10.2.0.3"], "conditions": {"serving": false}},
    ]);
    let slices = [slice("my-db", &json!([]), endpoints)];
    assert!(names_endpoints(&db));
    let zone = Zone::new(build(&[Arc::new(db)], &slices, BTreeSet::new()));
    let find = |name: &str| zone.look_up(&in_default(name), RecordType::A);
    for name in ["tasks.my-db", "tasks.my_db", "tasks.my_shop_my_db"] {
        assert_eq!(find(name), answer(&["10.2.0.1", "10.2.0.2"]), "{name}");
    }
    assert_eq!(find("my_shop_my_db"), answer(&["10.1.0.7"]));
    assert_eq!(find("tasks.other_my_db"), Answer::NxDomain);
    assert_eq!(look_up(&in_default("tasks.web")), Answer::NxDomain, "not a Compose service");
}

#[test]
fn names_endpoints_is_true_when_slices_change_the_records() {
    let slices = [slice("s", &json!([]), json!([{"addresses": ["10.2.0.1"]}]))];
    let external = json!({"type": "ExternalName", "externalName": "example.org"});
    for spec in [json!({"clusterIP": "10.1.0.5"}), json!({"clusterIP": "None"}), external] {
        let services = [service("s", spec)];
        let file =
            |slices| serde_json::to_value(build(&services, slices, BTreeSet::new())).unwrap();
        assert_eq!(names_endpoints(&services[0]), file(&slices[..]) != file(&[]), "{services:?}");
    }
}

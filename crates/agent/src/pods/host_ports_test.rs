use serde_json::{Value, json};

use super::*;
use crate::pods::fake::parse;

fn pod(uid: &str, revision: u64, port: Value) -> Pod {
    parse(json!({
        "metadata": {"uid": uid, "resourceVersion": revision.to_string()},
        "spec": {"containers": [{"name": "c", "ports": [port]}]},
    }))
}

fn web() -> Value {
    json!({"containerPort": 80, "hostPort": 80})
}

fn assign(ports: &HostPorts, pods: &[&Pod]) {
    let pods: Vec<_> = pods.iter().map(|pod| Arc::new(Pod::clone(pod))).collect();
    ports.assign(&pods, IpAddr::from([192, 0, 2, 1]));
}

#[test]
fn older_new_pod_wins_whichever_asks_first() {
    for first in ["old", "new"] {
        let ports = HostPorts::default();
        assign(&ports, &[&pod("new", 10, web()), &pod("old", 9, web())]);
        assert_eq!(ports.admit(first), Admission::Undecided);
        assert_ne!(ports.admit("new"), Admission::Granted);
        assert_eq!(ports.admit("old"), Admission::Granted);
        assert_eq!(ports.admit("new"), Admission::Taken);
    }
}

#[test]
fn only_a_live_pod_blocks() {
    let (mut holder, next) = (pod("holder", 2, web()), pod("next", 1, web()));
    for deleted in [false, true] {
        let ports = HostPorts::default();
        assign(&ports, &[&holder, &next]);
        assert_eq!(ports.admit("next"), Admission::Undecided);
        ports.set_live("holder", true);
        assert_eq!(ports.admit("next"), Admission::Taken);
        if deleted {
            holder.metadata.deletion_timestamp = Some(quorate_objects::time::now());
            assign(&ports, &[&holder, &next]);
        } else {
            ports.set_live("holder", false);
        }
        assert_eq!(ports.admit("next"), Admission::Granted);
    }
}

#[test]
fn ports_clash_by_number_protocol_and_address() {
    for (field, value, expected) in [
        ("hostPort", json!(81), Admission::Granted),
        ("protocol", json!("UDP"), Admission::Granted),
        ("hostIP", json!("192.0.2.2"), Admission::Granted),
        ("hostIP", json!("192.0.2.1"), Admission::Taken),
        ("hostIP", json!("0.0.0.0"), Admission::Taken),
    ] {
        let (ports, mut port) = (HostPorts::default(), web());
        port[field] = value;
        assign(&ports, &[&pod("holder", 1, web()), &pod("next", 2, port)]);
        ports.set_live("holder", true);
        assert_eq!(ports.admit("next"), expected, "{field}");
    }
}

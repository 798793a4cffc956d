//! Fuzz target for the agent's DNS query handling. This module stands in for its parent.

#[path = "../../../crates/node/network/src/dns/query.rs"]
mod query;
#[allow(dead_code)]
#[path = "../../../crates/node/network/src/dns/records.rs"]
mod records;
#[allow(dead_code)]
#[path = "../../../crates/node/network/src/dns/swarm.rs"]
mod swarm;
mod upstream;
#[allow(dead_code)]
#[path = "../../../crates/node/network/src/dns/zone.rs"]
mod zone;

use std::net::Ipv4Addr;
use std::sync::LazyLock;

use futures::FutureExt as _;
use hickory_proto::op::Message;
use serde_json::json;

use self::query::PendingQuery;
use self::upstream::Upstream;
use self::zone::Zone;

const DOMAIN: &str = "cluster.local";
const PORT: u16 = 53;
const MAX_MESSAGE_BYTES: usize = 65_535;
/// Separates the query from the upstream server's response in an input.
const SEPARATOR: &[u8] = b"UPSTREAM";
const CLIENT: Ipv4Addr = Ipv4Addr::new(10, 2, 0, 1);

#[derive(Clone, Copy)]
enum Transport {
    Udp,
    Tcp,
}

static ZONE: LazyLock<Zone> = LazyLock::new(|| {
    let ports = json!([["http", "tcp", 80]]);
    let many: Vec<_> = (0..200).map(|n| (format!("h{n}"), format!("10.3.0.{n}"))).collect();
    let records = json!({
        "services": {
            "web.default": {"ClusterIp": ["10.1.0.5", ports]},
            "many.default": {"Headless": [{"ports": ports, "endpoints": many}]},
            "out.default": {"ExternalName": ["example.org", ports]},
            "loop.default": {"ExternalName": ["loop.default.svc.cluster.local", []]},
        },
        "aliases": {"www.default": ["web.default"]},
        "tasks": {"web.default": {"project": "my_shop", "addresses": ["10.2.0.7", "10.2.0.8"]}},
        "pod_cidrs": ["10.2.0.0/24"],
        "bare_name_clients": {CLIENT.to_string(): "default"},
    });
    Zone::new(serde_json::from_value(records).expect("valid records"))
});

/// An answer from the zone is a valid message that has the query's ID and fits its transport.
pub fn packet(input: &[u8]) {
    let (query, response) = match input.windows(SEPARATOR.len()).position(|at| at == SEPARATOR) {
        Some(at) => (&input[..at], Some(input[at + SEPARATOR.len()..].to_vec())),
        None => (input, None),
    };
    let upstream = Upstream(response);
    for (transport, limit) in [(Transport::Udp, 1232), (Transport::Tcp, MAX_MESSAGE_BYTES)] {
        let Some(pending) = PendingQuery::read(query, CLIENT, &ZONE) else { return };
        if pending.is_foreign() {
            pending.forward(&upstream, transport).now_or_never().expect("never blocks");
        } else if let Some(answer) = pending.encode(transport) {
            assert!(answer.len() <= limit && answer[..2] == query[..2]);
            Message::from_vec(&answer).expect("a valid response");
        }
    }
}

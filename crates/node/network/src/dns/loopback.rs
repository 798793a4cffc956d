//! Detects answers that give a loopback address for the node's own name. A local resolver such as
//! systemd-resolved takes them from `/etc/hosts`; in a pod they would lead to the pod itself.

use std::net::Ipv4Addr;

use hickory_proto::op::Message;
use hickory_proto::rr::{RData, Record};

/// The address that Debian and Ubuntu give the machine's names in `/etc/hosts`.
const DEBIAN_HOST: Ipv4Addr = Ipv4Addr::new(127, 0, 1, 1);

/// Removes answers that map the node's name to loopback; returns `None` if there are none. Other
/// loopback answers are kept, because `localhost` and DNS blocklists depend on them.
pub fn without_node(response: &[u8], hostname: impl Fn() -> String) -> Option<Vec<u8>> {
    let mut message = Message::from_vec(response).ok()?;
    let before = message.answers.len();
    message.answers.retain(|record| !is_node(record, &hostname));
    if message.answers.len() == before { None } else { message.to_vec().ok() }
}

fn is_node(record: &Record, hostname: &impl Fn() -> String) -> bool {
    match &record.data {
        RData::A(address) if address.0 == DEBIAN_HOST => return true,
        RData::A(address) if address.0.is_loopback() => {}
        RData::AAAA(address) if address.0.is_loopback() => {}
        _ => return false,
    }
    let label = |name: &str| name.trim().split('.').next().unwrap_or_default().to_ascii_lowercase();
    let first = label(&record.name.to_ascii());
    first != "localhost" && first == label(&hostname())
}

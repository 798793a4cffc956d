//! Which machine a master is on, and whether the cluster can do without it.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Node;
use quorate_objects::node;
use quorate_proto::v1;

/// A follower does not count if the leader has not heard from it for this long, or it lags this far.
const CONTACT_TIMEOUT_MS: u64 = 1_000;
const MAX_LAG: u64 = 1_000;

pub fn name_of(node: &Node) -> &str {
    node.metadata.name.as_deref().unwrap_or_default()
}

/// Whether the node's machine runs the master.
pub fn hosts(node: &Node, master: &v1::Member) -> bool {
    !is_local(node)
        && (name_of(node) == master.name
            || node::is_on_master(node, std::slice::from_ref(&master.client_url)))
}

/// Whether the node belongs to a cluster whose processes all share one machine.
fn is_local(node: &Node) -> bool {
    let address = node::address(node, "InternalIP");
    address
        .and_then(|text| text.parse::<std::net::IpAddr>().ok())
        .is_some_and(|ip| ip.is_loopback())
}

/// The node whose agent can reach the master's process.
pub fn agent_of<'a>(master: &v1::Member, nodes: &'a [Arc<Node>]) -> Option<&'a Arc<Node>> {
    let any_local = || nodes.iter().find(|it| is_local(it) && node::is_ready(it));
    nodes.iter().find(|node| hosts(node, master)).or_else(any_local)
}

/// Fails unless a quorum works without the `victims`. `members` is the leader's view, and
/// `unreachable` that of this master.
pub fn check_quorum(
    members: &[v1::Member],
    unreachable: &[String],
    victims: &[&str],
) -> Result<(), String> {
    let works = |master: &&v1::Member| {
        let follows = master.last_contact_ms.is_some_and(|ms| ms <= CONTACT_TIMEOUT_MS)
            && master.lag.is_some_and(|lag| lag <= MAX_LAG);
        (master.leader || follows) && !unreachable.contains(&master.name)
    };
    let voters = members.iter().filter(|master| !master.learner);
    let others = voters.clone().filter(|master| !victims.contains(&master.name.as_str()));
    let (working, failing): (Vec<_>, Vec<_>) = others.partition(works);
    let (total, names) = (voters.count(), victims.join(" and "));
    if working.len() > total / 2 {
        return Ok(());
    }
    let failing: Vec<&str> = failing.iter().map(|master| master.name.as_str()).collect();
    Err(match failing.join(" and ").as_str() {
        "" => format!("the cluster has no quorum without {names}; this fault needs three masters"),
        failing => format!(
            "the cluster has no quorum without {names} while {failing} is down or behind; see \
             `quorate status`"
        ),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn masters(count: usize) -> Vec<v1::Member> {
        let member = |n| v1::Member {
            name: format!("m{n}"),
            leader: n == 1,
            lag: Some(0),
            last_contact_ms: Some(50),
            ..v1::Member::default()
        };
        (1..=count).map(member).collect()
    }

    #[test]
    fn a_quorum_must_work_without_the_victim() {
        assert_eq!(check_quorum(&masters(3), &[], &["m1"]), Ok(()));
        assert!(check_quorum(&masters(2), &[], &["m2"]).unwrap_err().contains("three masters"));
        assert!(
            check_quorum(&masters(3), &["m3".into()], &["m1"]).unwrap_err().contains("m3 is down")
        );
        assert_eq!(check_quorum(&masters(5), &["m3".into()], &["m1"]), Ok(()));
        let spoilers: [fn(&mut v1::Member); 3] =
            [|it| it.lag = Some(5_000), |it| it.last_contact_ms = None, |it| it.learner = true];
        for spoil in spoilers {
            let mut members = masters(3);
            spoil(&mut members[2]);
            assert!(check_quorum(&members, &[], &["m2"]).is_err(), "{members:?}");
        }
    }
}

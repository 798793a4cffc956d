use quorate_objects::pod_network::{ENCRYPTED, HEALTHY};
use serde_json::json;

use super::*;

/// A Ready node with more conditions, each as type, status, reason and message.
pub fn ready_node(name: &str, more: &[[&str; 4]]) -> Node {
    let mut conditions = vec![json!({"type": "Ready", "status": "True"})];
    for [kind, status, reason, message] in more {
        conditions
            .push(json!({"type": kind, "status": status, "reason": reason, "message": message}));
    }
    let status = json!({"conditions": conditions});
    let value =
        json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}, "status": status});
    serde_json::from_value(value).unwrap()
}

fn severities(conditions: &[[&str; 4]]) -> Vec<Severity> {
    notices(&[ready_node("n1", conditions)]).iter().map(|notice| notice.severity).collect()
}

#[test]
fn conditions_are_problems_warnings_or_nothing() {
    use Severity::{Problem, Warning};
    let unchecked = [HEALTHY, "Unknown", "NotChecked", "not root"];
    let dns = [SERVICES_SERVED, "False", "", "failed to start the DNS server: no memory"];
    for (condition, wanted) in [
        ([HEALTHY, "True", "", ""], None),
        ([HEALTHY, "Unknown", "Checking", ""], None),
        ([HEALTHY, "False", "DNSUnreachable", "fix it"], Some(Problem)),
        (unchecked, Some(Warning)),
        ([ENCRYPTED, "False", "WireGuardFailed", "install wg"], Some(Problem)),
        ([ENCRYPTED, "False", "Prepared", ""], Some(Warning)),
        (["NetworkUnavailable", "True", "", "no bridge"], Some(Problem)),
        ([SERVICES_SERVED, "False", "", "Service a/b is not served: too large"], Some(Warning)),
        (dns, Some(Problem)),
        ([LIMITS_ENFORCED, "False", "", "no memory controller"], Some(Warning)),
    ] {
        assert_eq!(severities(&[condition]), Vec::from_iter(wanted), "{condition:?}");
    }
    assert_eq!(severities(&[unchecked, dns]), [Warning, Warning]);
}

#[test]
fn an_isolated_node_hides_the_reports_of_its_peers() {
    let peer = ready_node("n1", &[[HEALTHY, "False", "NodesUnreachable", "n2 does not answer"]]);
    assert_eq!(notices(std::slice::from_ref(&peer)).len(), 1);
    let isolated = ready_node("n2", &[[HEALTHY, "False", "Isolated", "open the port"]]);
    assert_eq!(
        lines(&notices(&[peer, isolated]), Severity::Problem),
        ["node n2: the network check failed (Isolated): open the port"]
    );
}

#[test]
fn a_large_cluster_gets_few_lines() {
    let shown = |messages: usize| {
        let failing = |n: usize| {
            let message = (n % messages).to_string();
            ready_node(&format!("n{n}"), &[[HEALTHY, "False", "DNSUnreachable", message.as_str()]])
        };
        lines(&notices(&(0..500).map(failing).collect::<Vec<_>>()), Severity::Problem)
    };
    assert!(shown(1)[0].starts_with("nodes n0, n1, n2, n3, n4 and 495 more: "));
    assert_eq!(shown(500).len(), MAX_LINES + 1);
}

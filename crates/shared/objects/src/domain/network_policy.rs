//! Size limits of a NetworkPolicy. The leader tracks the matching pods for each rule with selectors,
//! and every node turns each rule into nftables rules, so a policy costs much more than its bytes.

use k8s_openapi::api::networking::v1::NetworkPolicySpec;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

const MAX_RULES: usize = 500;
const MAX_POD_RULES: usize = 200;
/// Of selector peers, and of named ports.
const MAX_POD_REFERENCES: usize = 2000;

/// Says which limit the policy exceeds, if any.
#[must_use]
pub fn excess(spec: &NetworkPolicySpec) -> Option<String> {
    let ingress = spec.ingress.iter().flatten().map(|rule| (&rule.from, &rule.ports));
    let egress = spec.egress.iter().flatten().map(|rule| (&rule.to, &rule.ports));
    let (mut rules, mut pod_rules, mut references) = (0, 0, 0);
    for (peers, ports) in ingress.chain(egress) {
        let selectors = peers.iter().flatten().filter(|peer| peer.ip_block.is_none());
        let ports = ports.iter().flatten();
        let named = ports.filter(|port| matches!(port.port, Some(IntOrString::String(_))));
        let count = selectors.count() + named.count();
        rules += 1;
        pod_rules += usize::from(count > 0);
        references += count;
    }
    let counts = [
        (rules, MAX_RULES, "rules"),
        (pod_rules, MAX_POD_RULES, "rules with selectors or named ports"),
        (references, MAX_POD_REFERENCES, "selectors and named ports"),
    ];
    let (count, limit, what) = counts.into_iter().find(|(count, limit, _)| count > limit)?;
    Some(format!("has {count} {what}, and the limit is {limit}; merge rules or split the policy"))
}

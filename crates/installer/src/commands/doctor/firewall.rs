//! Finds nftables chains that drop pod traffic. The agent cannot overrule a drop in another table.

use std::time::Duration;

use serde_json::Value;

use super::finding::Finding;
use super::system::output;

const CHECK: &str = "firewall";
const NFT_TIMEOUT: Duration = Duration::from_millis(700);

/// A base chain that sees pod traffic and whose policy is `drop`.
#[derive(Debug, PartialEq, Eq)]
struct DroppingChain {
    family: String,
    table: String,
    name: String,
}

/// Parses the output of `nft --json list chains`.
fn dropping_chains(listing: &str) -> Vec<DroppingChain> {
    let listing: Value = serde_json::from_str(listing).unwrap_or_default();
    let chain = |entry: &Value| {
        let field = |name: &str| entry["chain"][name].as_str();
        let (family, table, name) = (field("family")?, field("table")?, field("name")?);
        // The agent adds its own rules to iptables' chains, which ufw and Docker use too.
        let is_iptables =
            (family, table) == ("ip", "filter") && ["INPUT", "FORWARD"].contains(&name);
        let drops = field("policy")? == "drop"
            && ["ip", "inet"].contains(&family)
            && ["input", "forward"].contains(&field("hook")?);
        (drops && !is_iptables).then(|| DroppingChain {
            family: family.to_owned(),
            table: table.to_owned(),
            name: name.to_owned(),
        })
    };
    listing["nftables"].as_array().into_iter().flatten().filter_map(chain).collect()
}

/// Whether a chain's text matches the pod devices, or leaves the decision to another chain.
fn may_admit_pods(rules: &str) -> bool {
    ["\"qr", "jump ", "goto "].iter().any(|word| rules.contains(word))
}

/// Warns about each chain that drops by default and has no rule for pods.
pub async fn check() -> Vec<Finding> {
    let Some(listing) = output("nft", &["--json", "list", "chains"], NFT_TIMEOUT).await else {
        return vec![Finding::skipped(CHECK, "failed to list the nftables chains; it needs root")];
    };
    let mut findings = Vec::new();
    for DroppingChain { family, table, name } in dropping_chains(&listing) {
        let rules = output("nft", &["list", "chain", &family, &table, &name], NFT_TIMEOUT).await;
        if !rules.is_some_and(|rules| may_admit_pods(&rules)) {
            findings.push(Finding::warning(
                CHECK,
                format!(
                    "the nftables chain `{family} {table} {name}` drops by default, and has no \
                     rule for the pods' devices"
                ),
                "add the rules under \"nftables\" in docs/reference/hosts.md",
            ));
        }
    }
    if findings.is_empty() {
        findings.push(Finding::ok(CHECK, "no nftables chain drops pod traffic by default"));
    }
    findings
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_foreign_chains_with_a_drop_policy_are_found() {
        let chain = |family, name, hook, policy| {
            json!({"chain":
                {"family": family, "table": "filter", "name": name, "hook": hook, "policy": policy}})
        };
        let listing = json!({"nftables": [
            {"metainfo": {}},
            chain("ip", "FORWARD", "forward", "drop"),
            chain("ip6", "input", "input", "drop"),
            chain("inet", "input", "input", "accept"),
            chain("inet", "output", "output", "drop"),
            chain("inet", "forward", "forward", "drop"),
            {"chain": {"family": "inet", "table": "filter", "name": "regular"}},
        ]});
        let expected =
            DroppingChain { family: "inet".into(), table: "filter".into(), name: "forward".into() };
        assert_eq!(dropping_chains(&listing.to_string()), [expected]);
        assert_eq!(dropping_chains("not JSON"), []);
    }

    #[test]
    fn the_documented_rule_admits_pods() {
        assert!(may_admit_pods("policy drop;\n iifname \"qr*\" accept"));
        assert!(!may_admit_pods("policy drop;\n tcp dport 22 accept"));
    }
}

//! iptables rules that allow pod traffic through Docker's firewall and ufw. A drop in their tables
//! cannot be overridden from a separate table.
//!
//! `qr+` matches the pod bridges and the overlay devices. The rules are the same for every agent on
//! a machine, and stay when the agents exit.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_runtime::Runtime;
use tokio::time::timeout;
use tracing::info;

use super::FirewallError;
use crate::command::{CommandError, run};

/// Bit of the connection mark that the nftables rules set on connections to a Service.
pub const SERVICE_MARK: &str = "0x4000";

const FIRST: &str = "-I";
const LAST: &str = "-A";

/// Table, position, and chain and rule as `iptables-save` prints them.
const RULES: [(&str, &str, &str); 12] = [
    ("filter", FIRST, "DOCKER-USER -m connmark --mark 0x4000/0x4000 -j ACCEPT"),
    ("filter", FIRST, "DOCKER-USER -i qr+ -o qr+ -j ACCEPT"),
    ("nat", FIRST, "POSTROUTING -o qr+ -j ACCEPT"),
    // Needed since Docker 28.
    ("raw", FIRST, "PREROUTING -i qr+ -j ACCEPT"),
    // Allow pods to reach cluster DNS and a master on this machine.
    ("filter", FIRST, "INPUT -i qr+ -p udp -m udp --dport 53 -j ACCEPT"),
    ("filter", FIRST, "INPUT -i qr+ -p tcp -m multiport --dports 53,7001 -j ACCEPT"),
    // The remaining rules substitute for Docker's, which it does not restore after a firewall
    // reload.
    ("filter", FIRST, "FORWARD -j DOCKER-USER"),
    ("filter", LAST, "FORWARD -i qr+ -j ACCEPT"),
    ("filter", LAST, "FORWARD -o qr+ -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT"),
    ("filter", LAST, "FORWARD -o qr+ -m conntrack --ctstate DNAT -j ACCEPT"),
    ("nat", LAST, "PREROUTING -m addrtype --dst-type LOCAL -j DOCKER"),
    ("nat", LAST, "OUTPUT ! -d 127.0.0.0/8 -m addrtype --dst-type LOCAL -j DOCKER"),
];

/// Chains that exist in every Docker version. Docker cannot publish ports without them.
const DOCKER_CHAINS: [(&str, &str); 3] =
    [("filter", "DOCKER-USER"), ("filter", "DOCKER"), ("nat", "DOCKER")];

/// The chain that Docker leaves to others.
const USER_CHAIN: &str = "DOCKER-USER";
/// How long a Docker that does not answer may delay the repair of the other rules.
const DOCKER_TIMEOUT: Duration = Duration::from_secs(2);

/// Pairs of a table and a chain or rule.
type Entries = BTreeSet<(String, String)>;

/// Restores the rules when they go missing.
pub struct Iptables {
    /// Docker's chains. They differ by version, so every chain seen so far is remembered.
    chains: Entries,
}

impl Default for Iptables {
    fn default() -> Self {
        Self { chains: DOCKER_CHAINS.map(|(table, chain)| (table.into(), chain.into())).into() }
    }
}

impl Iptables {
    /// Adds missing chains and rules, continuing past any that fail.
    pub async fn repair(&mut self, docker: &dyn Runtime) -> Result<(), FirewallError> {
        let (chains, rules) = parse(&run("iptables-save", &[]).await?);
        self.chains.extend(chains.iter().filter(|(_, chain)| chain.starts_with("DOCKER")).cloned());
        // A starting Docker deletes its chains, and exits if another program creates one before it
        // does. It answers only after that.
        let may_be_starting = !self.chains.is_subset(&chains)
            && !matches!(timeout(DOCKER_TIMEOUT, docker.info()).await, Ok(Ok(_)));
        for (table, chain) in self.chains.difference(&chains) {
            if chain == USER_CHAIN || !may_be_starting {
                // Docker or another agent may just have created it. Otherwise its rules fail below.
                let _ = iptables(table, "-N", chain).await;
            }
        }
        let mut result = Ok(());
        for (table, position, rule) in RULES {
            if may_be_starting && rule.ends_with(" -j DOCKER") {
                continue;
            }
            // Fall back to `-C`, because other iptables versions may print the rule differently.
            if rules.contains(&(table.into(), rule.into()))
                || iptables(table, "-C", rule).await.is_ok()
            {
                continue;
            }
            match iptables(table, position, rule).await {
                Ok(()) => info!(table, rule, "added iptables rule"),
                Err(error) => {
                    result = Err(FirewallError::AddRule { table, position, rule, source: error })
                }
            }
        }
        result
    }
}

async fn iptables(table: &str, command: &str, rest: &str) -> Result<(), CommandError> {
    let arguments = ["-w", "5", "-t", table, command].into_iter().chain(rest.split(' '));
    run("iptables", &Vec::from_iter(arguments)).await.map(drop)
}

/// The chains and the rules in the output of `iptables-save`.
fn parse(saved: &str) -> (Entries, Entries) {
    let (mut chains, mut rules, mut table) = (Entries::new(), Entries::new(), "");
    for line in saved.lines() {
        if let Some(name) = line.strip_prefix('*') {
            table = name;
        } else if let Some((chain, _)) = line.strip_prefix(':').and_then(|l| l.split_once(' ')) {
            chains.insert((table.into(), chain.into()));
        } else if let Some(rule) = line.strip_prefix("-A ") {
            rules.insert((table.into(), rule.into()));
        }
    }
    (chains, rules)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_chains_and_rules_per_table() {
        let saved = "# v1.8\n*nat\n:DOCKER - [0:0]\nCOMMIT\n*filter\n-A FORWARD -j DOCKER-USER\n";
        let (chains, rules) = parse(saved);
        assert_eq!(chains, [("nat".into(), "DOCKER".into())].into());
        assert_eq!(rules, [("filter".into(), "FORWARD -j DOCKER-USER".into())].into());
    }
}

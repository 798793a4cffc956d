//! iptables rules that allow pod traffic through Docker's firewall and ufw. A drop in their tables
//! cannot be overridden from a separate table.
//!
//! `qr+` matches the pod bridges and the overlay devices. The rules are the same for every agent on
//! a machine, and stay when the agents exit.

mod saved;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use quorate_runtime::Runtime;
use tokio::time::timeout;
use tracing::info;

use self::saved::Position::{First, Last};
use self::saved::{Position, Saved, USER_CHAIN};
use super::{FirewallError, firewalld};
use crate::command::{CommandError, run, run_with};

/// Bit of the connection mark that the nftables rules set on connections to a Service.
pub const SERVICE_MARK: &str = "0x4000";

/// Table, chain, position, and the rule as `iptables-save` prints it.
const RULES: [(&str, &str, Position, &str); 14] = [
    ("filter", USER_CHAIN, First, "-i qr+ -o qr+ -j ACCEPT"),
    ("filter", USER_CHAIN, Last, "-m connmark --mark 0x4000/0x4000 -j ACCEPT"),
    ("nat", "POSTROUTING", First, "-o qr+ -j ACCEPT"),
    // Needed since Docker 28.
    ("raw", "PREROUTING", First, "-i qr+ -j ACCEPT"),
    // Allow pods to reach cluster DNS and a master on this machine.
    ("filter", "INPUT", First, "-i qr+ -p udp -m udp --dport 53 -j ACCEPT"),
    ("filter", "INPUT", First, "-i qr+ -p tcp -m multiport --dports 53,7001 -j ACCEPT"),
    // For packets that leave DOCKER-USER early because their connection is established.
    ("filter", "FORWARD", Last, "-m connmark --mark 0x4000/0x4000 -j ACCEPT"),
    // Docker drops the rest, and does not know the network check's host port.
    ("filter", "DOCKER", First, "-o qr+ -m conntrack --ctstate DNAT -j ACCEPT"),
    // The remaining rules substitute for Docker's, which it does not restore after a firewall
    // reload.
    ("filter", "FORWARD", First, "-j DOCKER-USER"),
    ("filter", "FORWARD", Last, "-i qr+ -j ACCEPT"),
    ("filter", "FORWARD", Last, "-o qr+ -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT"),
    ("filter", "FORWARD", Last, "-o qr+ -m conntrack --ctstate DNAT -j ACCEPT"),
    ("nat", "PREROUTING", Last, "-m addrtype --dst-type LOCAL -j DOCKER"),
    ("nat", "OUTPUT", Last, "! -d 127.0.0.0/8 -m addrtype --dst-type LOCAL -j DOCKER"),
];

/// Chains that exist in every Docker version. Docker cannot publish ports without them.
const DOCKER_CHAINS: [(&str, &str); 3] =
    [("filter", USER_CHAIN), ("filter", "DOCKER"), ("nat", "DOCKER")];

/// How long a Docker that does not answer may delay the repair of the other rules.
const DOCKER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long Docker gets to restore its chains after a reload of firewalld.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(30);

/// Restores the rules when they go missing, or when the host's own rules come in their way.
pub struct Iptables {
    /// Docker's chains, with their tables. They differ by version, so all that were seen are
    /// remembered.
    chains: BTreeSet<(String, String)>,
    /// Since when one of them has been missing.
    missing_since: Option<Instant>,
}

impl Default for Iptables {
    fn default() -> Self {
        let chains = DOCKER_CHAINS.map(|(table, chain)| (table.into(), chain.into())).into();
        Self { chains, missing_since: None }
    }
}

impl Iptables {
    /// Adds missing chains and rules, continuing past any that fail.
    pub async fn repair(&mut self, docker: &dyn Runtime) -> Result<(), FirewallError> {
        let mut saved = Saved::parse(&run("iptables-save", &[]).await?);
        let chains = saved.chains();
        self.chains.extend(chains.iter().filter(|(_, chain)| chain.starts_with("DOCKER")).cloned());
        let is_missing = !self.chains.is_subset(&chains);
        self.missing_since = is_missing.then(|| self.missing_since.unwrap_or_else(Instant::now));
        // Docker creates its chains when it starts, and when firewalld reloads. It gives up if another
        // program creates one first. A starting Docker answers only afterwards.
        let may_be_restoring = firewalld::may_be_running()
            && self.missing_since.is_some_and(|since| since.elapsed() < RESTORE_TIMEOUT);
        let leave_to_docker = may_be_restoring
            || (is_missing && !matches!(timeout(DOCKER_TIMEOUT, docker.info()).await, Ok(Ok(_))));
        for (table, chain) in self.chains.difference(&chains) {
            if chain == USER_CHAIN || !leave_to_docker {
                // Docker or another agent may just have created it. Otherwise its rules fail below.
                let _ = iptables(&format!("-t {table} -N {chain}")).await;
            }
        }
        let mut result = Ok(());
        for (table, chain, position, rule) in RULES {
            if leave_to_docker && (chain == "DOCKER" || rule.ends_with("-j DOCKER")) {
                continue;
            }
            // Other iptables versions may print the rule differently.
            if !saved.has(table, chain, rule)
                && iptables(&format!("-t {table} -C {chain} {rule}")).await.is_ok()
            {
                continue;
            }
            let Some(script) = saved.place(table, chain, position, rule) else { continue };
            match run_with("iptables-restore", &["-w", "5", "--noflush"], &script).await {
                Ok(_) => info!(table, chain, rule, "placed iptables rule"),
                Err(source) => result = Err(FirewallError::AddRule { table, chain, rule, source }),
            }
        }
        result
    }
}

async fn iptables(arguments: &str) -> Result<(), CommandError> {
    let arguments = ["-w", "5"].into_iter().chain(arguments.split(' '));
    run("iptables", &Vec::from_iter(arguments)).await.map(drop)
}

//! Firewall check: whether the machines and this workstation reach the masters' TCP ports.

use std::io::ErrorKind;
use std::net::Ipv4Addr;
use std::time::Duration;

use futures::future::join_all;
use quorate_cli::error::{CliError, Result};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::plan::{Step, gather};
use super::ssh::Ssh;
use super::status::Status;

const CLIENT_PORT: u16 = 7001;
const PEER_PORT: u16 = 7101;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Fails if a machine is blocked. Returns a warning if this workstation is: the set-up needs only SSH.
pub async fn check(steps: &[Step], hosts: &[Ssh], status: &Status) -> Result<Option<String>> {
    let named = steps.iter().filter(|step| step.master).map(|step| step.machine.advertised);
    let running = status.masters.iter().filter(|master| master.reachable).filter_map(|master| {
        master.url.strip_prefix("https://")?.split_once(':')?.0.parse::<Ipv4Addr>().ok()
    });
    let mut masters = Vec::from_iter(named.chain(running));
    masters.sort_unstable();
    masters.dedup();
    let checks = steps.iter().zip(hosts).map(|(step, ssh)| check_machine(step, ssh, &masters));
    gather(join_all(checks).await)?;
    let answers = join_all(masters.iter().map(|ip| answers(*ip))).await;
    Ok(answers.contains(&false).then(|| {
        format!(
            "warning: this workstation does not reach port {CLIENT_PORT} of all of {masters:?}, which \
             other commands use: open it, use a VPN, or choose other addresses with HOST=IP"
        )
    }))
}

async fn check_machine(step: &Step, ssh: &Ssh, masters: &[Ipv4Addr]) -> Result<()> {
    let mut targets = Vec::new();
    for ip in masters {
        targets.push(format!("{ip}:{CLIENT_PORT}"));
        targets.extend(step.master.then(|| format!("{ip}:{PEER_PORT}")));
    }
    let call = Vec::from_iter(["blocked"].into_iter().chain(targets.iter().map(String::as_str)));
    let blocked = ssh.query("check the masters' ports", &call).await?;
    if blocked.is_empty() {
        return Ok(());
    }
    Err(CliError::local(format!(
        "{}: cannot reach {}: open the ports (\"Firewalls\" in docs/reference/hosts.md), or choose \
         other addresses with HOST=IP",
        ssh.destination,
        blocked.trim().replace('\n', ", ")
    )))
}

/// Nothing listens yet on a new machine, so a refusal counts as an answer.
async fn answers(ip: Ipv4Addr) -> bool {
    let result = timeout(CONNECT_TIMEOUT, TcpStream::connect((ip, CLIENT_PORT))).await;
    result.is_ok_and(|it| it.err().is_none_or(|error| error.kind() == ErrorKind::ConnectionRefused))
}

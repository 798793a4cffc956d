//! Turning traffic encryption on and off. Both pass through `preparing`, in which nodes accept
//! VXLAN and WireGuard, so that traffic never stops.

use std::time::Duration;

use quorate_client::Client;
use quorate_objects::k8s_openapi::api::core::v1::Node;
use quorate_objects::node;
use quorate_objects::pod_network::{ENCRYPTED, Encryption, FAILED, PREPARED, WIREGUARD_PORT};
use tokio::time::{Instant, sleep};

use super::diagnosis::{self, Notice, Severity, message, reason};
use super::{POLL_INTERVAL, list_nodes, setting};
use crate::error::{CliError, Result};
use crate::output::print;

/// A WireGuard failure may date from an earlier attempt, so agents get this long to try again.
const FAILURE_GRACE: Duration = Duration::from_secs(10);
/// How often a wait names the nodes that it is waiting for.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(15);

/// The state that all nodes must reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Goal {
    Prepared,
    Encrypted,
    Unencrypted,
}

pub async fn encrypt(client: &Client, timeout: Duration) -> Result<()> {
    check_tunnels(&list_nodes(client).await?)?;
    let earlier = setting::read(client).await?;
    if earlier == Encryption::WireGuard {
        // Going back to `preparing` would send plaintext.
        let outcome = wait(client, Goal::Encrypted, timeout).await;
        let state = "Encryption stays on; `quorate network decrypt` turns it off.";
        outcome.map_err(|error| failure(&error, state))?;
        return print::line("pod traffic between nodes is already encrypted");
    }
    let mut switched = false;
    let steps = async {
        setting::write(client, Encryption::Preparing).await?;
        eprintln!("waiting for all nodes to reach each other through WireGuard");
        wait(client, Goal::Prepared, timeout).await?;
        switched = true;
        setting::write(client, Encryption::WireGuard).await?;
        eprintln!("waiting for all nodes to move their traffic to WireGuard");
        wait(client, Goal::Encrypted, timeout).await
    };
    let outcome: Result<()> = Box::pin(steps).await;
    let Err(error) = outcome else {
        return print::line("pod traffic between nodes is encrypted");
    };
    let restored = if switched {
        step_back(client, earlier, timeout).await
    } else {
        setting::write(client, earlier).await
    };
    let state = match restored {
        Ok(()) => format!("The setting is {:?} again: traffic is not encrypted.", earlier.as_str()),
        Err(error) => format!(
            "Failed to restore the earlier setting: {}\nRun `quorate network decrypt`.",
            error.message()
        ),
    };
    Err(failure(&error, &state))
}

pub async fn decrypt(client: &Client, timeout: Duration) -> Result<()> {
    if setting::read(client).await? == Encryption::Off {
        return print::line("traffic encryption is already off");
    }
    step_back(client, Encryption::Off, timeout).await.map_err(|error| {
        CliError::local(format!(
            "failed to turn off traffic encryption: {}\nCheck `quorate status`, then run `quorate \
             network decrypt` again.",
            error.message()
        ))
    })?;
    print::line("traffic encryption is off")
}

/// Moves traffic back to VXLAN, then stores `target`.
async fn step_back(client: &Client, target: Encryption, timeout: Duration) -> Result<()> {
    setting::write(client, Encryption::Preparing).await?;
    eprintln!("waiting for all nodes to move their traffic to VXLAN");
    wait(client, Goal::Unencrypted, timeout).await?;
    setting::write(client, target).await
}

fn failure(error: &CliError, state: &str) -> CliError {
    CliError::local(format!(
        "failed to encrypt pod traffic: {}\nEvery node needs an agent of release 0.3 or later, the \
         package wireguard-tools, wireguard-go if its kernel lacks WireGuard, and port \
         {WIREGUARD_PORT}/UDP open to the other nodes.\n{state}",
        error.message()
    ))
}

fn is_hollow(object: &Node) -> bool {
    let info = object.status.as_ref().and_then(|status| status.node_info.as_ref());
    info.is_some_and(|info| info.container_runtime_version.starts_with("hollow:"))
}

/// Refuses a cluster whose nodes have no tunnel, and so would never report on it.
fn check_tunnels(nodes: &[Node]) -> Result<()> {
    let only_hollow = nodes.iter().all(is_hollow);
    let mut relevant = nodes.iter().filter(|object| only_hollow || !is_hollow(object));
    match relevant.find(|object| diagnosis::is_local(object)) {
        Some(local) => Err(CliError::local(format!(
            "node {} has a loopback address, so there is no tunnel to encrypt: use a cluster of \
             `quorate init` and `quorate join`, on the machines' network addresses",
            diagnosis::name(local)
        ))),
        None => Ok(()),
    }
}

/// Polls the nodes until all have reached `goal`. The error names those that have not.
async fn wait(client: &Client, goal: Goal, timeout: Duration) -> Result<()> {
    let start = Instant::now();
    let mut reported = start;
    loop {
        let (lines, failed) = match list_nodes(client).await {
            Ok(nodes) => (pending(&nodes, goal), nodes.iter().any(has_failed)),
            Err(error) => (vec![format!("cannot list the nodes: {}", error.message())], false),
        };
        if lines.is_empty() {
            return Ok(());
        }
        let details = lines.join("\n  ");
        if failed && goal != Goal::Unencrypted && start.elapsed() >= FAILURE_GRACE {
            return Err(CliError::local(format!("WireGuard cannot be set up:\n  {details}")));
        }
        if start.elapsed() >= timeout {
            return Err(CliError::local(format!("--timeout {timeout:?} expired:\n  {details}")));
        }
        if reported.elapsed() >= PROGRESS_INTERVAL {
            eprintln!("still waiting for:\n  {details}");
            reported = Instant::now();
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn has_failed(object: &Node) -> bool {
    node::is_ready(object)
        && node::condition(object, ENCRYPTED).is_some_and(|one| reason(one) == FAILED)
}

/// Describes the nodes that have not reached `goal`. Failed ones keep the others from completing
/// their handshakes, so only they are named if there are any.
fn pending(nodes: &[Node], goal: Goal) -> Vec<String> {
    let only_failed = goal != Goal::Unencrypted && nodes.iter().any(has_failed);
    let notice = |object: &Node| {
        let text = obstacle(object, goal)?;
        Some(Notice { node: diagnosis::name(object).to_owned(), severity: Severity::Problem, text })
    };
    let relevant =
        nodes.iter().filter(|object| !is_hollow(object) && (!only_failed || has_failed(object)));
    diagnosis::lines(&relevant.filter_map(notice).collect::<Vec<_>>(), Severity::Problem)
}

/// Why the node has not reached `goal`, if it has not.
fn obstacle(object: &Node, goal: Goal) -> Option<String> {
    let (ready, condition) = (node::is_ready(object), node::condition(object, ENCRYPTED));
    let encrypted = condition.is_some_and(|one| one.status == "True");
    if goal == Goal::Unencrypted {
        return (ready && encrypted).then(|| "still using WireGuard".to_owned());
    }
    match condition {
        _ if !ready => Some("not Ready: repair it, or remove it with `quorate delete node`".into()),
        _ if encrypted => None,
        Some(one) if goal == Goal::Prepared && reason(one) == PREPARED => None,
        Some(one) => Some(format!("{}: {}", reason(one), message(one))),
        None => {
            Some("no report on WireGuard: check the agent's release in `quorate status`".into())
        }
    }
}

#[cfg(test)]
#[path = "switch_test.rs"]
mod tests;

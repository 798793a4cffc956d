//! Turning traffic encryption on and off. Both pass through `preparing`, in which nodes accept
//! VXLAN and WireGuard, so that traffic never stops.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{ConfigMap, Node};
use quorate_objects::node;
use quorate_objects::pod_network::{
    ENCRYPTED, ENCRYPTION_KEY, Encryption, FAILED, PREPARED, SETTINGS_NAME, SETTINGS_NAMESPACE,
    WIREGUARD_PORT,
};
use tokio::time::{Instant, sleep};

use super::runner::{Run, Step, StepError, StepResult};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const DEFAULT_TIMEOUT_SECONDS: u32 = 60;
const MAX_NAMED_NODES: usize = 4;
/// A WireGuard failure may date from an earlier attempt, so agents get this long to try again.
const FAILURE_GRACE: Duration = Duration::from_secs(10);

/// The state that all nodes must reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Goal {
    Prepared,
    Encrypted,
    Unencrypted,
}

pub(super) fn encrypt() -> Vec<Step> {
    vec![
        Step::new("Check", check_encrypt),
        Step::new("Prepare", prepare).undo(restore_setting),
        Step::new("UseWireGuard", use_wireguard).undo(use_vxlan),
        Step::new("Finish", |run| {
            finish(run, Encryption::WireGuard, "pod traffic between nodes is encrypted")
        })
        .commits(),
    ]
}

pub(super) fn decrypt() -> Vec<Step> {
    vec![
        Step::new("Check", check_decrypt),
        Step::new("UseVXLAN", use_vxlan).undo(restore_setting),
        Step::new("Finish", |run| finish(run, Encryption::Off, "traffic encryption is off"))
            .commits(),
    ]
}

/// Reads the setting, and remembers it for the undo.
fn remember(run: &Run) -> Encryption {
    let setting = Encryption::of(run.context().get(SETTINGS_NAMESPACE, SETTINGS_NAME).as_deref());
    run.set(|status| status.previous = Some(setting.as_str().to_owned()));
    setting
}

async fn write(run: &Run, setting: &str) -> StepResult {
    let stored = run.context().get::<ConfigMap>(SETTINGS_NAMESPACE, SETTINGS_NAME);
    let mut map = stored.as_deref().cloned().unwrap_or_default();
    map.metadata.namespace = Some(SETTINGS_NAMESPACE.to_owned());
    map.metadata.name = Some(SETTINGS_NAME.to_owned());
    map.data.get_or_insert_default().insert(ENCRYPTION_KEY.to_owned(), setting.to_owned());
    match stored {
        Some(_) => run.context().update(&map).await?,
        None => run.context().create(&map).await?,
    };
    Ok(())
}

async fn check_encrypt(run: Run) -> StepResult {
    check_tunnels(&run.context().list(None))?;
    if remember(&run) != Encryption::WireGuard {
        return Ok(());
    }
    // Going back to `preparing` would send plaintext.
    wait(&run, Goal::Encrypted).await?;
    run.report("pod traffic between nodes is already encrypted");
    Err(StepError::NothingToDo)
}

async fn check_decrypt(run: Run) -> StepResult {
    if remember(&run) != Encryption::Off {
        return Ok(());
    }
    run.report("traffic encryption is already off");
    Err(StepError::NothingToDo)
}

async fn prepare(run: Run) -> StepResult {
    write(&run, Encryption::Preparing.as_str()).await?;
    run.note("waiting for all nodes to reach each other through WireGuard");
    wait(&run, Goal::Prepared).await
}

async fn use_wireguard(run: Run) -> StepResult {
    write(&run, Encryption::WireGuard.as_str()).await?;
    run.note("waiting for all nodes to move their traffic to WireGuard");
    wait(&run, Goal::Encrypted).await
}

async fn use_vxlan(run: Run) -> StepResult {
    // The nodes may have been encrypting since the snapshot, and must not stop unasked.
    if run.is_inherited() {
        return Ok(());
    }
    write(&run, Encryption::Preparing.as_str()).await?;
    run.note("waiting for all nodes to move their traffic to VXLAN");
    wait(&run, Goal::Unencrypted).await
}

async fn restore_setting(run: Run) -> StepResult {
    match run.status().previous.filter(|_| !run.is_inherited()) {
        Some(previous) => write(&run, &previous).await,
        None => Ok(()),
    }
}

async fn finish(run: Run, setting: Encryption, result: &'static str) -> StepResult {
    write(&run, setting.as_str()).await?;
    run.report(result);
    Ok(())
}

fn name(object: &Node) -> &str {
    object.metadata.name.as_deref().unwrap_or_default()
}

fn is_local(object: &Node) -> bool {
    let address = node::address(object, "InternalIP").and_then(|ip| ip.parse::<IpAddr>().ok());
    address.is_some_and(|ip| ip.is_loopback())
}

fn is_hollow(object: &Node) -> bool {
    let info = object.status.as_ref().and_then(|status| status.node_info.as_ref());
    info.is_some_and(|info| info.container_runtime_version.starts_with("hollow:"))
}

/// Refuses a cluster whose nodes have no tunnel, and so would never report on it.
fn check_tunnels(nodes: &[Arc<Node>]) -> StepResult {
    let only_hollow = nodes.iter().all(|object| is_hollow(object));
    let mut relevant = nodes.iter().filter(|object| only_hollow || !is_hollow(object));
    match relevant.find(|object| is_local(object)) {
        Some(local) => Err(StepError::Failed(format!(
            "node {} has a loopback address, so there is no tunnel to encrypt: use a cluster of \
             `quorate init` and `quorate join`, on the machines' network addresses",
            name(local)
        ))),
        None => Ok(()),
    }
}

/// Polls the nodes until all have reached `goal`. The error names those that have not.
async fn wait(run: &Run, goal: Goal) -> StepResult {
    let seconds = run.work().timeout_seconds().unwrap_or(DEFAULT_TIMEOUT_SECONDS);
    let (start, timeout) = (Instant::now(), Duration::from_secs(seconds.into()));
    let problem = loop {
        let nodes = run.context().list::<Node>(None);
        let details = pending(&nodes, goal).join("\n  ");
        if details.is_empty() {
            return Ok(());
        }
        let failed = goal != Goal::Unencrypted && nodes.iter().any(|object| has_failed(object));
        if failed && start.elapsed() >= FAILURE_GRACE {
            break format!("WireGuard cannot be set up:\n  {details}");
        }
        if start.elapsed() >= timeout {
            break format!("--timeout {timeout:?} expired:\n  {details}");
        }
        run.doing(format!("still waiting for:\n  {details}"));
        sleep(POLL_INTERVAL).await;
    };
    Err(StepError::Failed(match goal {
        Goal::Unencrypted => format!("failed to turn off traffic encryption: {problem}"),
        _ => format!(
            "failed to encrypt pod traffic: {problem}\nEvery node needs an agent of release 0.3 or \
             later, the package wireguard-tools, wireguard-go if its kernel lacks WireGuard, and \
             port {WIREGUARD_PORT}/UDP open to the other nodes."
        ),
    }))
}

fn has_failed(object: &Node) -> bool {
    node::is_ready(object)
        && node::condition(object, ENCRYPTED)
            .is_some_and(|one| one.reason.as_deref() == Some(FAILED))
}

/// Describes the nodes that have not reached `goal`. Failed ones keep the others from completing
/// their handshakes, so only they are named if there are any.
fn pending(nodes: &[Arc<Node>], goal: Goal) -> Vec<String> {
    let only_failed = goal != Goal::Unencrypted && nodes.iter().any(|object| has_failed(object));
    let mut lines: Vec<String> = nodes
        .iter()
        .filter(|object| !is_hollow(object) && (!only_failed || has_failed(object)))
        .filter_map(|object| Some(format!("node {}: {}", name(object), obstacle(object, goal)?)))
        .collect();
    if lines.len() > MAX_NAMED_NODES {
        let more = lines.split_off(MAX_NAMED_NODES).len();
        lines.push(format!("and {more} more: see `quorate network status`"));
    }
    lines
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
        Some(one) if goal == Goal::Prepared && one.reason.as_deref() == Some(PREPARED) => None,
        Some(one) => Some(
            [&one.reason, &one.message].map(|text| text.as_deref().unwrap_or_default()).join(": "),
        ),
        None => {
            Some("no report on WireGuard: check the agent's release in `quorate status`".into())
        }
    }
}

#[cfg(test)]
#[path = "network_test.rs"]
mod tests;

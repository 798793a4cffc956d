//! The last steps of `init` and `join`: encrypting a new cluster's traffic, and reporting the first
//! network check of this machine's node.

use std::time::Duration;

use quorate_cli::commands::cluster::network::setting;
use quorate_cli::context::Context;
use quorate_cli::error::{CliError, Result};
use quorate_client::Client;
use quorate_health::nodes::{check_result, of_conditions};
use quorate_objects::k8s_openapi::api::core::v1::Node;
use quorate_objects::node;
use quorate_objects::pod_network::{CHECKING, ENCRYPTED, Encryption, FAILED};
use tokio::time::{Instant, sleep, timeout};

use crate::machine::{Installed, Machine, Unit};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const CHECK_TIMEOUT: Duration = Duration::from_secs(25);
/// How long a new leader may take to create the system namespaces and roles.
const SETTING_TIMEOUT: Duration = Duration::from_secs(30);

fn installed(machine: &Machine) -> Result<Installed> {
    let found = Installed::load(&machine.config, &machine.data, machine.start)?;
    found.ok_or_else(|| CliError::local("machine.env is missing"))
}

/// The administrator's client for the master that `init` has just started.
pub fn admin_client(context: &Context, machine: &Machine) -> Result<Client> {
    installed(machine)?.client(context, "admin", vec![machine.member().client_url])
}

/// Turns on encryption in a cluster that has only this machine.
pub async fn encrypt_new_cluster(context: &Context, machine: &Machine) -> Result<()> {
    let client = admin_client(context, machine)?;
    let deadline = Instant::now() + SETTING_TIMEOUT;
    loop {
        match setting::write(&client, Encryption::WireGuard).await {
            Err(_) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
            outcome => return outcome,
        }
    }
}

/// Waits for the result of the network check, and prints it to standard error. With `encrypted`,
/// also waits for WireGuard. It never fails: the machine is installed whatever the result.
pub async fn report_first_check(context: &Context, machine: &Machine, encrypted: bool) {
    if !machine.start {
        return;
    }
    let Ok(installed) = installed(machine) else { return };
    if !installed.has(Unit::Agent) {
        return;
    }
    eprintln!("waiting for the node's network check");
    let mut last = None;
    let polling = Box::pin(poll(context, &installed, encrypted, &mut last));
    let outcome = timeout(CHECK_TIMEOUT, polling).await;
    for finding in of_conditions(last.as_slice()) {
        eprintln!("warning: {}", finding.cause);
    }
    let doctor = machine.local_command("doctor");
    match (outcome, last) {
        (Ok(Ok(())), Some(object)) if check_result(&object) == "Passed" && !failed(&object) => {
            eprintln!("the network check passed");
        }
        (Ok(Ok(())), _) => {}
        (Ok(Err(error)), _) => {
            eprintln!(
                "warning: cannot read the network check: {}; run `{doctor}`",
                error.message()
            );
        }
        (Err(_), _) => eprintln!(
            "warning: the network check has no result after {CHECK_TIMEOUT:?}; run `{doctor}` later"
        ),
    }
}

/// Reads the node, with its own certificate, into `last` until it has a result.
async fn poll(
    context: &Context,
    installed: &Installed,
    encrypted: bool,
    last: &mut Option<Node>,
) -> Result<()> {
    let client = installed.client(context, &installed.node_file(), installed.urls())?;
    let name = installed.settings.get("NODE");
    loop {
        // The Node does not exist until its agent has registered.
        if let Ok(object) = Box::pin(client.get_as::<Node>("", &name)).await
            && has_result(last.insert(object), encrypted)
        {
            return Ok(());
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn failed(object: &Node) -> bool {
    node::condition(object, ENCRYPTED).is_some_and(|one| one.reason.as_deref() == Some(FAILED))
}

fn has_result(object: &Node, encrypted: bool) -> bool {
    let checked = !["", CHECKING].contains(&check_result(object));
    let tunnel = !encrypted || node::condition(object, ENCRYPTED).is_some();
    node::is_ready(object) && (failed(object) || (checked && tunnel))
}

#[cfg(test)]
mod tests {
    use quorate_objects::pod_network::HEALTHY;
    use serde_json::json;

    use super::*;

    /// A Ready node with more conditions, each as type, status and reason.
    fn ready_node(more: &[[&str; 3]]) -> Node {
        let all = [["Ready", "True", ""]].iter().chain(more);
        let all =
            all.map(|[kind, status, why]| json!({"type": kind, "status": status, "reason": why}));
        let status = serde_json::from_value(json!({"conditions": Vec::from_iter(all)})).unwrap();
        Node { status, ..Node::default() }
    }

    #[test]
    fn the_wait_ends_with_a_result_or_a_wireguard_failure() {
        let (checking, passed) = ([HEALTHY, "Unknown", CHECKING], [HEALTHY, "True", ""]);
        assert!(!has_result(&ready_node(&[]), false));
        assert!(!has_result(&ready_node(&[checking]), false));
        assert!(has_result(&ready_node(&[passed]), false));
        assert!(!has_result(&ready_node(&[passed]), true));
        assert!(has_result(&ready_node(&[checking, [ENCRYPTED, "False", FAILED]]), false));
    }
}

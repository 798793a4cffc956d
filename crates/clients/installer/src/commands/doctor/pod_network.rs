//! Pod network checks: what this machine's node reports, and what WireGuard needs.

use std::path::Path;

use quorate_cli::commands::cluster::network::list_nodes;
use quorate_cli::commands::cluster::status::lines;
use quorate_cli::context::Context;
use quorate_cli::error::{CliError, Result};
use quorate_health::Verdict;
use quorate_health::nodes::{check_result, of_conditions};
use quorate_objects::k8s_openapi::api::core::v1::Node;
use quorate_objects::node;
use quorate_objects::pod_network::{EGRESS_BLOCKED, HOST_PORTS_BLOCKED};

use super::finding::Finding;
use super::system;
use crate::machine::Installed;

const CHECK: &str = "pod-network";
pub const FIREWALL: &str = "firewall";

/// The problems and warnings that `status` shows for this machine's node.
pub async fn check(context: &Context, installed: &Installed) -> Vec<Finding> {
    let listed = match installed.client(context, &installed.node_file(), installed.urls()) {
        Ok(client) => list_nodes(&client).await,
        Err(error) => Err(error),
    };
    match listed {
        Ok(nodes) => findings(&nodes, &installed.settings.get("NODE")),
        Err(error) => {
            vec![Finding::skipped(CHECK, format!("cannot read the node: {}", error.message()))]
        }
    }
}

fn findings(nodes: &[Node], name: &str) -> Vec<Finding> {
    let own =
        nodes.iter().find(|it| it.metadata.name.as_deref() == Some(name) && node::is_ready(it));
    let Some(own) = own else { return vec![Finding::skipped(CHECK, "the node is not Ready")] };
    let mut found = match check_result(own) {
        "Passed" => vec![
            Finding::ok(CHECK, "the network check passed"),
            Finding::ok(FIREWALL, "it lets the network check's packets through"),
        ],
        EGRESS_BLOCKED | HOST_PORTS_BLOCKED => vec![Finding::warning(
            FIREWALL,
            "it drops the network check's packets",
            "see \"Firewalls\" in docs/reference/hosts.md",
        )],
        _ => vec![Finding::skipped(FIREWALL, "the network check has not passed")],
    };
    let mut reported = of_conditions(nodes);
    reported.retain(|finding| finding.subject.name == name);
    // Merged as in the cluster check, so that `doctor` recognises the duplicates.
    let mut verdict = Verdict::default();
    verdict.extend(reported);
    found.extend(lines(&verdict.findings).into_iter().map(|line| Finding::of_line(CHECK, line)));
    found
}

/// Checks that an agent on this machine can set up WireGuard.
pub(crate) fn check_wireguard() -> Result<()> {
    let missing = if !system::has_program("wg") {
        "`wg` is not installed; install the package wireguard-tools"
    } else if !system::has_wireguard_module(Path::new("/")) && !system::has_program("wireguard-go")
    {
        "the kernel has no WireGuard module; install the package wireguard-go"
    } else {
        return Ok(());
    };
    Err(CliError::local(format!("--encrypt-traffic: {missing}")))
}

//! Pod network checks: what this machine's node reports, and what WireGuard needs.

use std::path::Path;

use quorate_cli::commands::cluster::network::diagnosis::{self, Severity};
use quorate_cli::commands::cluster::network::list_nodes;
use quorate_cli::context::Context;
use quorate_cli::error::{CliError, Result};
use quorate_objects::k8s_openapi::api::core::v1::Node;
use quorate_objects::node;

use super::finding::{Finding, Level};
use super::system;
use crate::machine::Installed;

const CHECK: &str = "pod-network";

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
    let own = nodes.iter().find(|object| diagnosis::name(object) == name && node::is_ready(object));
    let Some(own) = own else { return vec![Finding::skipped(CHECK, "the node is not Ready")] };
    let mut found = match diagnosis::check_result(own) {
        "Passed" => vec![Finding::ok(CHECK, "the network check passed")],
        _ => Vec::new(),
    };
    let mut notices = diagnosis::notices(nodes);
    notices.retain(|notice| notice.node == name);
    for (severity, level) in
        [(Severity::Problem, Level::Failure), (Severity::Warning, Level::Warning)]
    {
        let lines = diagnosis::lines(&notices, severity).into_iter();
        found.extend(lines.map(|line| Finding::new(CHECK, level, line, "")));
    }
    found
}

/// Checks that an agent on this machine can set up WireGuard.
///
/// # Errors
/// Names the missing package.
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

//! Membership checks: whether the cluster still accepts this machine's node and master.

use quorate_cli::commands::cluster::status::{Master, Report};
use quorate_cli::context::Context;
use quorate_client::{ClientError, Code};

use super::finding::Finding;
use crate::machine::{Installed, Machine, REMOVED_MARKER, Unit};

const CHECK: &str = "membership";

/// Asks a master for its status with the node's certificate.
pub async fn node(context: &Context, installed: &Installed) -> Finding {
    let client = match installed.client(context, &installed.node_file(), installed.urls()) {
        Ok(client) => client,
        Err(error) => {
            let remedy = "run as root; if the certificate is missing, run `quorate join` again";
            return Finding::failure(CHECK, error.message(), remedy);
        }
    };
    match client.status().await {
        Ok(status) => Finding::ok(CHECK, format!("{} accepts the node's certificate", status.name)),
        Err(error) => node_failure(&error),
    }
}

fn node_failure(error: &ClientError) -> Finding {
    // The rest of the client's message is advice for administrators.
    let first_line = error.message.lines().next().unwrap_or_default();
    let attempts = error.tried.iter().map(|one| format!("{}: {}", one.endpoint, one.problem));
    let reason = match error.tried.is_empty() {
        true => first_line.to_owned(),
        false => attempts.collect::<Vec<_>>().join("; "),
    };
    if error.code == Code::Unauthenticated || error.is_certificate_rejected() {
        let message = format!("the node cannot authenticate: {reason}");
        return Finding::failure(CHECK, message, "run `quorate join` here with a new token");
    }
    Finding::failure(
        CHECK,
        format!("no master answers this node: {reason}"),
        "check the masters and the network; if their addresses have changed, run `quorate join` \
         here with a new token",
    )
}

/// The failure of a master that was removed from its cluster, and so cannot be started again.
pub fn removed_master(machine: &Machine, report: Option<&Report>) -> Option<Finding> {
    let removed = machine.data_dir(Unit::Master).join(REMOVED_MARKER).exists()
        || report.is_some_and(|report| is_excluded(&machine.name, &report.masters));
    removed.then(|| {
        Finding::failure(
            CHECK,
            format!("master {} was removed from its cluster", machine.name),
            "run `quorate join` here with a token from `quorate token create --role master`",
        )
    })
}

/// A master whose certificates were revoked first writes no marker, and gets no member list.
fn is_excluded(name: &str, masters: &[Master]) -> bool {
    if masters.iter().any(|master| master.reachable) {
        return masters.iter().all(|master| master.name != name);
    }
    masters.iter().any(|master| master.rejects_as_revoked)
}

#[cfg(test)]
#[path = "membership_test.rs"]
mod tests;

//! What only this machine can add to a verdict: its own view of the masters, and the processes of
//! `quorate up`.

use std::path::Path;

use quorate_client::{ClientError, ClusterFile, Code};
use quorate_health::applications::codes::APPLICATIONS_NOT_OBSERVED;
use quorate_health::control_plane::codes::{
    BACKUPS_ONLY_ON_MASTERS, CLUSTER_NOT_OBSERVED, MASTER_DOWN, NO_QUORUM,
};
use quorate_health::nodes::codes::NODE_NOT_READY;
use quorate_health::{Finding, Health, Severity, Subject, Verdict};

use super::masters::MasterResponse;
use super::report::{Master, Node, UNREGISTERED};

/// Adds the failures in this machine's `own` verdict that the masters cannot see, such as a closed
/// client port or a second cluster with their ID.
pub fn combine(mut served: Verdict, own: Verdict) -> Verdict {
    served.tolerance = served.tolerance.min(own.tolerance);
    for ours in own.masters {
        match served.masters.iter_mut().find(|theirs| theirs.name == ours.name) {
            Some(theirs) if !ours.serving => *theirs = ours,
            Some(theirs) if theirs.unreachable_peers.is_empty() => {
                theirs.unreachable_peers = ours.unreachable_peers;
            }
            _ => {}
        }
    }
    let mut failures = own.findings;
    failures.retain(|ours| {
        let is_same = |theirs: &Finding| theirs.code == ours.code && theirs.subject == ours.subject;
        ours.severity == Severity::Critical && !served.findings.iter().any(is_same)
    });
    served.extend(failures);
    served
}

/// A master that fails to authenticate this client is running. If no other master responds, the
/// quorum is unknown rather than lost, and the remedy for a lost one would destroy data.
pub fn account_for_refusals(verdict: &mut Verdict, members: &[MasterResponse]) {
    let refusals: Vec<_> =
        members.iter().filter_map(|one| Some((&one.entry.name, refusal(one)?))).collect();
    let Some((name, error)) = refusals.first() else { return };
    if members.iter().any(|master| master.answer.is_ok()) {
        return;
    }
    verdict.findings.retain(|finding| {
        let has_refused = refusals.iter().any(|(name, _)| **name == finding.subject.name);
        !(finding.is(&NO_QUORUM) || finding.is(&MASTER_DOWN) && has_refused)
    });
    for finding in verdict.findings.iter_mut().filter(|it| it.is(&APPLICATIONS_NOT_OBSERVED)) {
        finding.cause =
            "the state of nodes and applications is unknown: authentication failed".to_owned();
    }
    let why = error.message.lines().next().unwrap_or_default();
    let cause =
        format!("the state of the masters is unknown: authentication with {name} failed ({why})");
    let finding = CLUSTER_NOT_OBSERVED.finding(Subject::cluster(), cause).with_remedy(
        "run `quorate status` on a master, or ask an administrator for new credentials (`quorate \
         user add`)",
    );
    verdict.extend([finding]);
    verdict.health = Health::Unknown;
}

pub fn refusal(master: &MasterResponse) -> Option<&ClientError> {
    let error = master.answer.as_ref().err()?;
    (error.code == Code::Unauthenticated || error.is_certificate_rejected()).then_some(error)
}

/// The agents in the cluster file that have no Node.
pub fn unregistered(nodes: &[Node]) -> impl Iterator<Item = Finding> {
    nodes.iter().filter(|node| node.status == UNREGISTERED).map(|Node { name, .. }| {
        let cause = format!("node {name} is {UNREGISTERED}");
        NODE_NOT_READY.finding(Subject::new("Node", "", name), cause).on_machine(name)
    })
}

/// Fits the remedies to the cluster file in `dir`.
pub fn adapt(findings: &mut Vec<Finding>, dir: &Path, masters: &[Master], nodes: &[Node]) {
    if masters.iter().all(|master| master.ours) {
        findings.retain(|finding| !finding.is(&BACKUPS_ONLY_ON_MASTERS));
    }
    for finding in findings {
        if let Some(remedy) = remedy(finding, dir, masters, nodes) {
            finding.remedy = remedy;
        }
    }
}

fn remedy(finding: &Finding, dir: &Path, masters: &[Master], nodes: &[Node]) -> Option<String> {
    let (name, up) = (&finding.subject.name, format!("`quorate up --dir {}`", dir.display()));
    if finding.is(&MASTER_DOWN) {
        let master = masters.iter().find(|master| master.name == *name)?;
        match master.pid {
            Some(pid) => Some(format!("its process (pid {pid}) is running: see its log")),
            None => master.ours.then(|| format!("it is not running: start it with {up}")),
        }
    } else if finding.is(&NODE_NOT_READY) {
        let node = nodes.iter().find(|node| node.name == *name && !node.shutting_down)?;
        match node.pid {
            Some(_) => Some(format!("see `quorate describe node {name}`")),
            None => node.ours.then(|| format!("its agent is not running: start it with {up}")),
        }
    } else if finding.is(&NO_QUORUM) && masters.iter().all(|master| !master.reachable) {
        Some(match masters.iter().any(|master| master.ours) {
            true => format!("start the cluster with {up}"),
            false => format!(
                "check that they are running, that this machine can connect to them, and that \
                 their URLs in {} are correct",
                dir.join(ClusterFile::FILE_NAME).display()
            ),
        })
    } else {
        None
    }
}

//! How the masters are set up: their number, releases and flags. None of it is a failure.

use std::collections::{BTreeMap, BTreeSet};

use quorate_objects::node;
use quorate_proto::v1::StatusResponse;

use super::codes;
use crate::model::{Finding, MasterObservation, Observations, Subject};

pub(super) fn findings(seen: &Observations, answers: &[&StatusResponse]) -> Vec<Finding> {
    // Only masters know the membership.
    if answers.is_empty() {
        return Vec::new();
    }
    let mut findings = flags(answers);
    findings.extend(upgrade(seen, answers));
    findings.extend(local_backups(seen, answers));
    findings.extend(seen.masters.iter().filter_map(|master| without_agent(seen, master)));
    if seen.masters.iter().filter(|master| !master.learner).count() < 3 {
        let cause = "the cluster cannot tolerate the failure of a master";
        findings.push(codes::NO_TOLERANCE.finding(Subject::cluster(), cause));
    }
    findings
}

fn upgrade(seen: &Observations, answers: &[&StatusResponse]) -> Option<Finding> {
    let releases: BTreeSet<_> = answers.iter().map(|answer| answer.version.as_str()).collect();
    if releases.len() > 1 {
        let releases = Vec::from_iter(releases).join(", ");
        let cause = format!("the masters run different releases ({releases})");
        return Some(codes::RELEASES_DIFFER.finding(Subject::cluster(), cause));
    }
    let current = answers.iter().map(|answer| answer.cluster_version.max(1)).max()?;
    let supported = answers.iter().map(|answer| answer.newest_cluster_version).min()?;
    (answers.len() == seen.masters.len() && supported > current).then(|| {
        let cause = format!("all masters support cluster version {supported}");
        codes::UPGRADE_NOT_FINALIZED.finding(Subject::cluster(), cause)
    })
}

fn flags(answers: &[&StatusResponse]) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut flags: BTreeMap<&str, Vec<(&str, &str)>> = BTreeMap::new();
    for answer in answers {
        let name = answer.name.as_str();
        for text in &answer.ignored_options {
            let cause = format!("{name}: {text}");
            findings.push(codes::FLAG_IGNORED.finding(Subject::master(name), cause));
        }
        for (flag, value) in answer.options.iter().filter_map(|option| option.split_once('=')) {
            flags.entry(flag).or_default().push((name, value));
        }
    }
    for (flag, mut values) in flags {
        // Masters leave out some flags at their defaults.
        for answer in answers.iter().filter(|answer| !answer.options.is_empty()) {
            if values.iter().all(|(name, _)| *name != answer.name) {
                values.push((&answer.name, "default"));
            }
        }
        let is_reported = findings.iter().any(|one| one.cause.contains(&format!("{flag}=")));
        if !is_reported && values.iter().any(|(_, value)| *value != values[0].1) {
            let values: Vec<_> =
                values.iter().map(|(name, value)| format!("{name}: {value:?}")).collect();
            let cause = format!("{flag} differs between masters ({})", values.join(", "));
            let finding = codes::FLAGS_DIFFER.finding(Subject::cluster(), cause);
            findings.push(match flag {
                "--backup-url" => finding.with_remedy(
                    "give all the same URL: no backup is uploaded while a master without one leads",
                ),
                _ => finding,
            });
        }
    }
    findings
}

/// A cluster on loopback addresses, as of `quorate up`, needs no uploads.
fn local_backups(seen: &Observations, answers: &[&StatusResponse]) -> Option<Finding> {
    let is_local = seen.masters.iter().all(|master| master.url.contains("://127."));
    let mut options = answers.iter().flat_map(|answer| &answer.options);
    let uploads = options.any(|option| option.starts_with("--backup-url="));
    (!uploads && !is_local).then(|| {
        let cause = "no backup is kept off the cluster's machines";
        codes::BACKUPS_ONLY_ON_MASTERS.finding(Subject::cluster(), cause)
    })
}

fn without_agent(seen: &Observations, master: &MasterObservation) -> Option<Finding> {
    let nodes = seen.nodes.known().filter(|_| seen.api_address.is_some())?;
    let (name, urls) = (&master.name, std::slice::from_ref(&master.url));
    if nodes.iter().any(|one| node::is_on_master(one, urls)) {
        return None;
    }
    let cause =
        format!("{name} cannot hold the API address, because no agent runs at its IP address");
    Some(codes::MASTER_WITHOUT_AGENT.finding(Subject::master(name), cause))
}

//! Failures of the quorum, of single masters, of the links between them and of the API address.

use quorate_proto::v1::{MasterVerdict, StatusResponse};

use super::codes;
use super::consensus::{Consensus, disabling_alarm, has_alarm};
use super::machine::node_of;
use super::tolerance::votes;
use crate::model::{Code, Finding, MasterObservation, Observations, Seen, Subject};

pub(super) fn findings(seen: &Observations, consensus: &Consensus<'_>) -> Vec<Finding> {
    let mut findings = Vec::from_iter(quorum(consensus));
    for (master, verdict) in seen.masters.iter().zip(&consensus.masters) {
        findings.extend(master.status.known().into_iter().flat_map(alarms));
        findings.extend(failure(seen, master, verdict, consensus));
        findings.extend(broken_links(seen, verdict, consensus));
    }
    if !consensus.rivals.is_empty() {
        let names = consensus.rivals.join(", ");
        let cause = format!("two clusters have this id, and {names} belongs to the other one");
        findings.push(codes::SPLIT_CLUSTER.finding(Subject::cluster(), cause));
    }
    if let Seen::Unknown(error) = &seen.nodes
        && consensus.quorum
    {
        let cause = format!("the state of the nodes is unknown ({error})");
        findings.push(codes::CLUSTER_NOT_OBSERVED.finding(Subject::cluster(), cause));
    }
    if let Some((url, Seen::Unknown(error))) = &seen.api_address {
        let cause = format!("the API address {url} is unreachable ({error})");
        let finding = codes::API_ADDRESS_DOWN.finding(Subject::cluster(), cause);
        findings.push(match consensus.quorum {
            true => finding,
            false => finding.with_remedy("it cannot move without a quorum: use a master's own URL"),
        });
    }
    findings
}

fn machine<'a>(seen: &'a Observations, master: &'a MasterObservation) -> &'a str {
    node_of(seen, master).and_then(|node| node.metadata.name.as_deref()).unwrap_or(&master.name)
}

/// What keeps the masters from deciding anything.
fn quorum(consensus: &Consensus<'_>) -> Option<Finding> {
    if consensus.quorum {
        let cause = "the leader has not started its controllers and scheduler yet";
        let is_idle = consensus.leader.is_some_and(|leader| !leader.leader_work_running);
        return is_idle.then(|| codes::CONTROLLERS_NOT_RUNNING.finding(Subject::cluster(), cause));
    }
    let masters = &consensus.masters;
    let responding = votes(masters, |master| master.reachable);
    let (reachable, total, needed) = (responding.count, responding.total, responding.majority());
    let (cause, remedy) = if masters.iter().all(|master| !master.reachable) {
        let remedy = "check that they are running, and that this machine can connect to them";
        ("no master is reachable".to_owned(), remedy)
    } else if reachable < needed {
        let cause = format!(
            "no quorum: {reachable} of {total} masters reachable, {needed} needed; writes fail, \
             and reads work only with --stale. Running pods are not affected, unless they are fenced"
        );
        (cause, codes::NO_QUORUM.remedy)
    } else if consensus.answers.iter().any(|status| !status.damage.is_empty()) {
        ("no quorum: a master that needs repair does not count".to_owned(), "see its finding")
    } else if let Some(StatusResponse { name, .. }) = consensus.leader {
        let cause = format!("no quorum: the leader {name} cannot reach a majority of the masters");
        (cause, "check the network between them")
    } else {
        let cause = "no leader: an election is in progress or cannot be won";
        return Some(codes::NO_LEADER.finding(Subject::cluster(), cause));
    };
    Some(codes::NO_QUORUM.finding(Subject::cluster(), cause).with_remedy(remedy))
}

/// Whether a master that has not responded is running, and a broken link explains its silence.
fn is_behind_broken_link(master: &MasterVerdict, consensus: &Consensus<'_>) -> bool {
    let misses = |other: &MasterVerdict| other.unreachable_peers.contains(&master.name);
    let is_leader = |other: &MasterVerdict| other.name == consensus.leader_name;
    consensus.is_in_contact(&master.name)
        && consensus.masters.iter().any(misses)
        && !consensus.masters.iter().any(|other| is_leader(other) && misses(other))
}

fn failure(
    seen: &Observations,
    master: &MasterObservation,
    verdict: &MasterVerdict,
    consensus: &Consensus<'_>,
) -> Option<Finding> {
    let is_explained = match master.status.known() {
        None if is_behind_broken_link(verdict, consensus) => true,
        None => {
            let finding = down(verdict, consensus.quorum).on_machine(machine(seen, master));
            return Some(with_witness(finding, seen));
        }
        Some(status) => disabling_alarm(status).is_some(),
    };
    (consensus.quorum && !verdict.serving && !is_explained).then(|| {
        let cause = format!("{} is running but not serving ({})", master.name, verdict.error);
        codes::MASTER_NOT_SERVING.finding(Subject::master(&master.name), cause)
    })
}

fn down(master: &MasterVerdict, quorum: bool) -> Finding {
    let MasterVerdict { name, error, .. } = master;
    if master.standby {
        let cause = format!("the standby {name} is unreachable ({error})");
        let remedy = codes::STANDBY_DOWN.remedy.replace("NAME", name);
        return codes::STANDBY_DOWN.finding(Subject::master(name), cause).with_remedy(remedy);
    }
    let cause = format!("{name} is unreachable ({error})");
    let finding = codes::MASTER_DOWN.finding(Subject::master(name), cause);
    if master.learner {
        finding.with_remedy(
            "it has joined but is not a voter yet: start it with `systemctl start quorate-master`, \
             or the command that `join --no-start` printed",
        )
    } else if quorum {
        finding.with_remedy(format!(
            "on its machine, check its log, that it is running and that its disk is not full; if \
             its data is lost, run `quorate join` there with a new master token; if the machine is \
             gone, run `quorate members remove {name}`"
        ))
    } else {
        // Without a quorum no member can be removed.
        finding
    }
}

/// Replaces the advice for a dead master, if another one is in contact with it in both directions.
fn with_witness(down: Finding, seen: &Observations) -> Finding {
    let name = &down.subject.name;
    let witness = seen.masters.iter().find(|other| {
        other.probe.known().is_some_and(|probe| {
            probe.callers.iter().any(|it| it.name == *name) && !probe.unreachable.contains(name)
        })
    });
    let Some(MasterObservation { name: witness, .. }) = witness else { return down };
    let cause = format!("{}, but it runs, and {witness} reaches it", down.cause);
    Finding { cause, ..down }
        .with_remedy("check the network and firewalls between the masters, and its log")
}

/// The masters whose release does not support the cluster's version. The others refuse them.
fn outdated(seen: &Observations) -> Vec<&str> {
    let answers = seen.masters.iter().filter_map(|it| Some((it.name.as_str(), it.status.known()?)));
    let current = answers.clone().map(|(_, status)| status.cluster_version).max().unwrap_or(0);
    answers
        .filter(|(_, status)| status.newest_cluster_version.max(1) < current)
        .map(|(name, _)| name)
        .collect()
}

fn broken_links(
    seen: &Observations,
    master: &MasterVerdict,
    consensus: &Consensus<'_>,
) -> Vec<Finding> {
    let is_cut_off = |other: &&MasterVerdict| {
        master.unreachable_peers.contains(&other.name)
            && (other.reachable || is_behind_broken_link(other, consensus))
    };
    let finding = |other: &MasterVerdict| {
        let cause = format!("{} cannot reach {} on the peer port", master.name, other.name);
        let finding = codes::MASTER_LINK_DOWN.finding(Subject::master(&master.name), cause);
        match outdated(seen).into_iter().find(|name| *name == master.name || *name == other.name) {
            Some(name) => finding.with_remedy(format!(
                "{name} runs a release that is too old for this cluster: upgrade it"
            )),
            None => finding,
        }
    };
    consensus.masters.iter().filter(is_cut_off).map(finding).collect()
}

fn alarms(status: &StatusResponse) -> Vec<Finding> {
    let mut findings: Vec<_> = status.alarms.iter().map(|name| alarm(status, name)).collect();
    if !status.damage.is_empty() && !has_alarm(status, "CORRUPT") {
        let cause = format!("{}: {}", status.name, status.damage);
        findings.push(codes::DATA_NOT_CONFIRMED.finding(Subject::cluster(), cause).with_remedy(""));
    }
    findings
}

fn alarm(status: &StatusResponse, alarm: &str) -> Finding {
    let StatusResponse { name, damage, .. } = status;
    let finding =
        |code: &Code, text: &str| code.finding(Subject::master(name), format!("{name} {text}"));
    match alarm {
        // It reports no repair of its own.
        "CORRUPT" if damage.is_empty() => {
            let text = "has diverged from the other masters (CORRUPT) and refuses requests";
            finding(&codes::MASTER_DAMAGED, text).with_remedy(
                "stop it, then restart it with `quorate master --rebuild` and its usual flags",
            )
        }
        // `damage` ends with the remedy.
        "CORRUPT" => finding(&codes::MASTER_DAMAGED, &format!("needs repair (CORRUPT): {damage}"))
            .with_remedy(""),
        "NOSPACE" => {
            let text = "is out of space (NOSPACE), so nothing new can be stored";
            let full = finding(&codes::STORE_FULL, text);
            // A larger quota does not help then.
            if has_alarm(status, "DISK_LOW") {
                full.with_remedy("free disk space on its machine")
            } else {
                full
            }
        }
        "DISK_STALLED" => finding(
            &codes::DISK_STALLED,
            "cannot write to its disk (DISK_STALLED), so it is no part of the quorum",
        ),
        "DISK_LOW" => finding(&codes::DISK_NEARLY_FULL, "has a nearly full disk (DISK_LOW)"),
        "CLOCK_SKEW" => finding(
            &codes::CLOCK_SKEW,
            "has a wrong clock (CLOCK_SKEW), and uses the other masters' time meanwhile",
        ),
        other => finding(&codes::MASTER_ALARM, &format!("has raised the alarm {other}")),
    }
}

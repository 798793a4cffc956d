//! Diagnostics for `status`: one message per problem or warning, each with its remedy.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use quorate_client::ClusterFile;
use quorate_client::v1::StatusResponse;

use super::report::{Master, Node};

fn alarm_message(master: &str, alarm: &str, damage: &str) -> String {
    match alarm {
        "CORRUPT" if !damage.is_empty() => format!("{master} needs repair (CORRUPT): {damage}"),
        // Release 0.3 does not repair itself.
        "CORRUPT" => format!(
            "{master} has diverged from the other masters (CORRUPT) and refuses requests: stop \
             it, then restart it with `quorate master --rebuild` and its usual flags"
        ),
        "NOSPACE" => format!(
            "{master} is out of space (NOSPACE), so nothing new can be stored: delete objects and \
             run `quorate compact`, free disk space on it, or raise --size-budget-mb on all \
             masters"
        ),
        "DISK_STALLED" => format!(
            "{master} cannot write to its disk (DISK_STALLED), so it is no part of the quorum: check \
             the disk and `dmesg` on its machine; it recovers by itself once writes return"
        ),
        "CLOCK_SKEW" => format!(
            "{master} has a wrong clock (CLOCK_SKEW), and uses the other masters' time meanwhile: \
             correct it, and check time synchronisation with `timedatectl` on its machine"
        ),
        other => format!("{master} has raised the alarm {other}: see its log"),
    }
}

/// What to do about a master that does not answer.
fn unreachable_remedy(master: &Master, restart: &str, quorum: bool) -> String {
    match master.pid {
        Some(pid) => format!("its process (pid {pid}) is running: see its log"),
        None if master.ours => format!("it is not running: start it with {restart}"),
        None if master.learner => {
            "it has joined but is not a voter yet: start it with `systemctl start quorate-master`, or \
             the command that `join --no-start` printed"
                .into()
        }
        // Without a quorum no member can be removed.
        None if !quorum => "on its machine, check its log and that it is running".into(),
        None => format!(
            "on its machine, check its log, that it is running and that its disk is not full; if \
             its data is lost, run `quorate join` there with a new master token; if the machine is \
             gone, run `quorate members remove {}`",
            master.name
        ),
    }
}

/// What keeps the masters from deciding anything.
fn quorum_problem(
    dir: &Path,
    masters: &[Master],
    restart: &str,
    quorum: bool,
    leader: Option<&StatusResponse>,
) -> Option<String> {
    let voters = masters.iter().filter(|master| !master.learner);
    let (there, away): (Vec<_>, Vec<_>) = voters.partition(|master| master.reachable);
    let (reachable, total) = (there.len(), there.len() + away.len());
    let needed = total / 2 + 1;
    if masters.iter().all(|master| !master.reachable) {
        return Some(match masters.iter().any(|master| master.ours) {
            true => format!("no master is reachable: start the cluster with {restart}"),
            false => format!(
                "no master is reachable: check that they are running, that this machine can \
                 connect to them, and that their URLs in {} are correct",
                dir.join(ClusterFile::FILE_NAME).display()
            ),
        });
    }
    if reachable < needed {
        return Some(format!(
            "no quorum: {reachable} of {total} masters reachable, {needed} needed; writes fail, \
             and reads work only with --stale. Running pods are not affected, unless they are \
             fenced. If the other masters are permanently lost, see `quorate recover --help`"
        ));
    }
    match leader {
        _ if !quorum && there.iter().any(|master| !master.damage.is_empty()) => {
            Some("no quorum: a master that needs repair does not count; see below".into())
        }
        None => Some(
            "no leader: an election is in progress or cannot be won; retry in a second, then \
             check the masters' logs"
                .into(),
        ),
        Some(leader) if !quorum => Some(format!(
            "no quorum: the leader {} cannot reach a majority of the masters; check the network \
             between them",
            leader.name
        )),
        Some(leader) if !leader.leader_work_running => Some(
            "the leader has not started its controllers and scheduler yet: retry shortly".into(),
        ),
        Some(_) => None,
    }
}

pub fn problems(
    dir: &Path,
    masters: &[Master],
    nodes: &[Node],
    quorum: bool,
    leader: Option<&StatusResponse>,
) -> Vec<String> {
    let mut problems = Vec::new();
    let restart = format!("`quorate up --dir {}`", dir.display());
    for master in masters.iter().filter(|master| !master.reachable) {
        let (name, error) = (&master.name, &master.error);
        problems.push(format!(
            "{name} is unreachable ({error}); {}",
            unreachable_remedy(master, &restart, quorum)
        ));
    }
    for Master { name, alarms, damage, .. } in masters {
        problems.extend(alarms.iter().map(|alarm| alarm_message(name, alarm, damage)));
        if !damage.is_empty() && !alarms.iter().any(|alarm| alarm == "CORRUPT") {
            problems.push(format!("{name}: {damage}"));
        }
    }
    if let Some(problem) = quorum_problem(dir, masters, &restart, quorum, leader) {
        problems.insert(if quorum { problems.len() } else { 0 }, problem);
    }
    if !quorum {
        return problems;
    }
    for master in masters.iter().filter(|master| master.reachable) {
        let name = &master.name;
        if !master.serving && !master.has_disabling_alarm() {
            problems
                .push(format!("{name} is running but not serving ({}): see its log", master.error));
        }
        let cut_off =
            masters.iter().filter(|m| m.reachable && master.unreachable_peers.contains(&m.name));
        for other in cut_off {
            problems.push(format!(
                "{name} cannot reach {} on the peer port: if this lasts, check the network and firewalls",
                other.name
            ));
        }
    }
    for node in nodes.iter().filter(|node| !node.ready) {
        let name = &node.name;
        let advice = match node.pid {
            _ if node.shutting_down => {
                "wait for its reboot, or on its machine start Docker or run `quorate shutdown --cancel`"
                    .to_owned()
            }
            Some(_) => format!("see `quorate describe node {name}`"),
            None if node.ours => format!("its agent is not running: start it with {restart}"),
            None => format!(
                "see `quorate describe node {name}`, and check that `quorate agent` is running on \
                 its machine"
            ),
        };
        let why =
            if node.message.is_empty() { String::new() } else { format!(" ({})", node.message) };
        problems.push(format!("node {name} is {}{why}; {advice}", node.status));
    }
    problems
}

/// What an operator should know, though it costs no availability.
pub fn warnings(
    answers: &[&StatusResponse],
    masters: &[Master],
    cluster_version: u32,
) -> Vec<String> {
    let mut warnings = Vec::new();
    let supported = masters.iter().map(|master| master.newest_cluster_version).min();
    let releases: BTreeSet<_> = answers.iter().map(|answer| answer.version.as_str()).collect();
    if releases.len() > 1 {
        let releases = Vec::from_iter(releases).join(", ");
        warnings
            .push(format!("the masters run different releases ({releases}): finish the upgrade"));
    } else if let Some(supported) = supported.filter(|supported| *supported > cluster_version) {
        warnings.push(format!(
            "all masters support cluster version {supported}: run `quorate upgrade finalize` once \
             you no longer need to roll back to the old release"
        ));
    }
    let mut flags: BTreeMap<&str, Vec<(&str, &str)>> = BTreeMap::new();
    for answer in answers {
        let ignored = answer.ignored_options.iter();
        warnings.extend(ignored.map(|text| format!("{}: {text}; correct the flag", answer.name)));
        for (flag, value) in answer.options.iter().filter_map(|option| option.split_once('=')) {
            flags.entry(flag).or_default().push((&answer.name, value));
        }
    }
    for (flag, mut values) in flags {
        // Masters leave out some flags at their defaults. Those of release 0.1 report none at all.
        for answer in answers.iter().filter(|answer| !answer.options.is_empty()) {
            if values.iter().all(|(name, _)| *name != answer.name) {
                values.push((&answer.name, "default"));
            }
        }
        let is_reported = warnings.iter().any(|warning| warning.contains(&format!("{flag}=")));
        if !is_reported && values.iter().any(|(_, value)| *value != values[0].1) {
            let values: Vec<_> =
                values.iter().map(|(name, value)| format!("{name}: {value:?}")).collect();
            warnings.push(format!(
                "{flag} differs between masters ({}): set the same value on all",
                values.join(", ")
            ));
        }
    }
    warnings.extend(reported_warnings(answers));
    warnings
}

/// The masters' own warnings, each once, after the names of the masters that report it.
fn reported_warnings(answers: &[&StatusResponse]) -> Vec<String> {
    let mut reporters: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for answer in answers {
        for warning in &answer.warnings {
            reporters.entry(warning).or_default().insert(&answer.name);
        }
    }
    let lines = reporters.into_iter();
    lines.map(|(text, names)| format!("{}: {text}", Vec::from_iter(names).join(", "))).collect()
}

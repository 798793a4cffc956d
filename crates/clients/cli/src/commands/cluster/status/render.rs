//! Text rendering of the status report.

use quorate_health::Health;
use quorate_objects::time;

use super::backups;
use super::lines::{Heading, lines};
use super::report::{Master, Node, Report};
use crate::commands::cluster::member_columns;
use crate::output::size::bytes;
use crate::output::table;

pub fn render(report: &Report) -> String {
    let mut text = String::new();
    let mut line = |parts: &str| {
        text.push_str(parts);
        text.push('\n');
    };
    let id = if report.cluster_id.is_empty() { "unknown" } else { &report.cluster_id };
    line(&format!("Cluster {id}: {}", report.verdict.health.name()));
    let leader = match report.leader.as_str() {
        "" if report.verdict.health == Health::Unknown => "unknown".to_owned(),
        "" => "none".to_owned(),
        name if report.quorum => format!("{name} (term {})", report.term),
        name => format!("none ({name} was elected in term {}, but has no quorum)", report.term),
    };
    line(&format!("Leader:    {leader}"));
    line(&format!("Masters:   {}", master_count(report)));
    line(&format!("Nodes:     {}", node_count(report)));
    line(&format!("Tolerance: {}", tolerance(report)));
    if let Some(what_if) = &report.what_if {
        let hint = if what_if.critical { "; see `quorate whatif`" } else { "" };
        line(&format!("What if:   {}{hint}", what_if.verdict));
    }
    if let Some(api) = &report.api_address {
        let state = api.master.as_ref().map_or("unreachable".into(), |name| format!("on {name}"));
        line(&format!("API:       {} ({state})", api.url));
    }
    if report.cluster_version > 0 {
        line(&format!("Version:   cluster version {}", report.cluster_version));
    }
    if report.masters.iter().any(|master| master.reachable) {
        let now = time::timestamp().as_second();
        line(&format!("Backup:    {}", backups::cluster_line(report, now)));
        if let Some(volumes) = report.volumes.as_ref().and_then(|it| backups::volume_line(it, now))
        {
            line(&format!("Volumes:   {volumes}"));
        }
        line(&format!("Secrets:   {}", encryption(report)));
        if let Some(expires) = report.certificate_expires {
            line(&format!("TLS:       {}", expiry(expires - now)));
        }
    }
    line("");
    let headings =
        ["MASTER", "ROLE", "URL", "TERM", "LAG", "REVISION", "DISK", "MEMORY", "PID", "VERSION"];
    let mut rows = vec![headings.map(str::to_owned).to_vec()];
    rows.extend(report.masters.iter().map(|one| master(one, report.quorum)));
    let extra = report.masters.iter().map(|one| (one.zone.as_str(), one.leader_priority));
    member_columns::append(&mut rows, &extra.collect::<Vec<_>>());
    text.push_str(&table::render(&rows));
    if !report.nodes.is_empty() {
        let headings = ["NODE", "STATUS", "ADDRESS", "PODS READY", "PID", "VERSION"];
        let rows = report.nodes.iter().map(|one| node(one, report.pods_unknown));
        text.push('\n');
        text.push_str(&table::with_headings(&headings, rows));
    }
    text.push_str(&findings(report));
    if let Some(history) = &report.history {
        text.push_str(&history.render());
    }
    text
}

fn findings(report: &Report) -> String {
    let mut text = String::new();
    for group in lines(&report.verdict.findings).chunk_by(|a, b| a.heading() == b.heading()) {
        text.push_str(match group[0].heading() {
            Heading::Problems => "\nProblems:\n",
            Heading::Warnings => "\nWarnings:\n",
            Heading::Applications => "\nApplications:\n",
        });
        for line in group {
            text.push_str(&format!("  - [{}] {}\n", line.finding.code, line.text));
        }
    }
    if report.omitted_findings > 0 {
        text.push_str(&format!("\n{} more findings are not shown.\n", report.omitted_findings));
    }
    text
}

/// Counts voters, as the quorum does.
fn master_count(report: &Report) -> String {
    if report.masters.iter().all(|master| !master.reachable) {
        // Only masters know the membership; the file may predate later joins.
        let is_refused = report.masters.iter().any(|master| master.is_unauthenticated);
        let state = if is_refused { "authentication failed" } else { "none reachable" };
        return format!("{state} (the cluster file lists {})", report.masters.len());
    }
    let voters = report.masters.iter().filter(|master| !master.learner);
    let total = voters.clone().count();
    let reachable = voters.filter(|master| master.reachable).count();
    let plus = |count: usize, noun: &str| match count {
        0 => String::new(),
        1 => format!(", plus 1 {noun}"),
        count => format!(", plus {count} {noun}s"),
    };
    let standbys = report.masters.iter().filter(|master| master.learner && master.standby).count();
    let learners = plus(report.masters.len() - total - standbys, "learner");
    let down = match report.masters.iter().filter(|it| it.learner && !it.reachable).count() {
        0 => String::new(),
        count => format!(" ({count} unreachable)"),
    };
    format!("{reachable} of {total} reachable{}{learners}{down}", plus(standbys, "standby"))
}

fn node_count(report: &Report) -> String {
    if report.masters.iter().all(|master| !master.reachable) {
        return "unknown".to_owned();
    }
    let stale = if report.quorum { "" } else { " (last known state)" };
    format!("{} of {} ready{stale}", report.nodes_ready, report.nodes_total)
}

fn encryption(report: &Report) -> String {
    match report.encryption_key.as_str() {
        "" => "not encrypted (see `quorate encryption enable`)".to_owned(),
        key => format!("encrypted with key {key}"),
    }
}

fn expiry(seconds_left: i64) -> String {
    if seconds_left < 0 {
        format!("a master certificate expired {} ago", time::duration(-seconds_left))
    } else {
        format!("master certificates are valid for {}", time::duration(seconds_left))
    }
}

fn tolerance(report: &Report) -> String {
    match (report.quorum, report.tolerance) {
        // The masters may be well, and refuse this client's certificate.
        (false, _) if report.masters.iter().all(|master| !master.reachable) => "unknown".into(),
        (false, _) => "none (no quorum)".into(),
        (true, 0) => "no more masters can fail".into(),
        (true, 1) => "1 more master can fail".into(),
        (true, n) => format!("{n} more masters can fail"),
    }
}

fn master(master: &Master, quorum: bool) -> Vec<String> {
    let role = match master.role.as_str() {
        _ if master.is_unauthenticated => "unknown",
        _ if !master.reachable => "unreachable",
        "leader" if !quorum => "no-quorum",
        // A master that is cut off has not learned of a swap.
        "learner" | "follower" | "candidate" if master.standby => "standby",
        role => role,
    };
    let number = |value: u64| if master.reachable { value.to_string() } else { "-".into() };
    let size = |value: u64| if master.reachable { bytes(value) } else { "-".into() };
    vec![
        master.name.clone(),
        role.to_owned(),
        master.url.clone(),
        number(master.term),
        master.lag.map_or_else(|| "-".into(), |lag| lag.to_string()),
        number(master.revision),
        size(master.disk_bytes),
        size(master.resident_bytes),
        pid(master.pid),
        version(&master.version),
    ]
}

fn node(node: &Node, pods_unknown: bool) -> Vec<String> {
    let pods =
        if pods_unknown { "-".to_owned() } else { format!("{}/{}", node.pods_ready, node.pods) };
    let (pid, version) = (pid(node.pid), version(&node.version));
    table::row(&[&node.name, &node.status, &node.address, &pods, &pid, &version])
}

fn version(version: &str) -> String {
    if version.is_empty() { "-" } else { version }.to_owned()
}

fn pid(pid: Option<u32>) -> String {
    pid.map_or_else(|| "-".into(), |pid| pid.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_has_no_leader_without_a_quorum() {
        let elected = Master { reachable: true, role: "leader".into(), ..Master::default() };
        assert_eq!(master(&elected, true)[1], "leader");
        assert_eq!(master(&elected, false)[1], "no-quorum");
    }

    #[test]
    fn only_voters_are_counted_and_only_when_a_master_answers() {
        let master = |reachable, learner| Master { reachable, learner, ..Master::default() };
        let count = |masters| master_count(&Report { masters, ..Report::default() });
        let masters = vec![master(true, false), master(false, false), master(true, true)];
        assert_eq!(count(masters), "1 of 2 reachable, plus 1 learner");
        let masters = vec![master(true, false), Master { standby: true, ..master(true, true) }];
        assert_eq!(count(masters), "1 of 1 reachable, plus 1 standby");
        let masters = vec![master(true, false), Master { standby: true, ..master(false, true) }];
        assert_eq!(count(masters), "1 of 1 reachable, plus 1 standby (1 unreachable)");
        assert_eq!(count(vec![master(false, false)]), "none reachable (the cluster file lists 1)");
        let refusing = Master { is_unauthenticated: true, ..master(false, false) };
        assert_eq!(count(vec![refusing]), "authentication failed (the cluster file lists 1)");
    }
}

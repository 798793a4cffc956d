//! From answers to what is said: who leads, what may still fail, what is wrong, what to do.

use std::path::Path;

use quorate_client::v1::{Member, StatusResponse};
use quorate_client::{ClusterFile, MasterEntry, NodeEntry, Object};
use serde::Serialize;

use crate::json::{self, text};

/// A master, and what it said.
pub struct Asked {
    pub entry: MasterEntry,
    pub pid: Option<u32>,
    /// Has it no vote?
    pub learner: bool,
    pub answer: Result<StatusResponse, String>,
}

impl Asked {
    /// Is it this member? A file that somebody wrote by hand may call it otherwise.
    fn is(&self, member: &Member) -> bool {
        let name = self.answer.as_ref().map_or(&self.entry.name, |status| &status.name);
        *name == member.name
    }
}

/// The members of the cluster as the newest answer has them: the leader's, if there is one.
fn members(asked: &[Asked]) -> &[Member] {
    let answers = asked.iter().filter_map(|master| master.answer.as_ref().ok());
    let newest = answers
        .filter(|answer| !answer.members.is_empty())
        .max_by_key(|answer| (answer.term, answer.role == "leader", answer.applied_index));
    newest.map(|answer| answer.members.as_slice()).unwrap_or_default()
}

fn entry(member: &Member) -> MasterEntry {
    let Member { name, client_url, .. } = member.clone();
    MasterEntry { name, url: client_url, ..MasterEntry::default() }
}

/// Members that `answers` tell of, and that nobody has asked.
pub fn unasked(answers: &[Asked], asked: &[Asked]) -> Vec<MasterEntry> {
    let unknown = members(answers).iter().filter(|member| !asked.iter().any(|one| one.is(member)));
    unknown.map(entry).collect()
}

/// The masters as they are now. Whom the file names counts only while nobody tells the members.
fn current(mut asked: Vec<Asked>) -> Vec<Asked> {
    let members = members(&asked).to_vec();
    if members.is_empty() {
        return asked;
    }
    let of = |member: Member| {
        let found = asked.iter().position(|one| one.is(&member)).map(|at| asked.swap_remove(at));
        let answer = Err("another one answers at its URL".to_owned());
        let mut one =
            found.unwrap_or(Asked { entry: entry(&member), pid: None, learner: false, answer });
        one.learner = member.learner;
        one.entry.name = member.name;
        one
    };
    members.into_iter().map(of).collect()
}

/// The state of a cluster. This is also the JSON of `-o json`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    pub cluster_id: String,
    /// Empty when nobody leads.
    pub leader: String,
    pub term: u64,
    /// Does a majority of masters answer, with a leader among them?
    pub quorum: bool,
    /// "healthy", "degraded" or "unavailable".
    pub health: &'static str,
    /// How many more masters may die. Learners do not count.
    pub tolerance: usize,
    pub masters: Vec<Master>,
    pub nodes_ready: usize,
    pub nodes_total: usize,
    pub nodes: Vec<Node>,
    /// What is wrong and what to do, one sentence each.
    pub problems: Vec<String>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Master {
    pub name: String,
    /// "leader", "follower", "candidate", "learner", or "" when it does not answer.
    pub role: String,
    pub url: String,
    pub learner: bool,
    pub reachable: bool,
    pub error: String,
    pub term: u64,
    /// Log entries behind the leader.
    pub lag: Option<u64>,
    pub revision: u64,
    pub disk_bytes: u64,
    pub resident_bytes: u64,
    /// "NOSPACE", "CORRUPT".
    pub alarms: Vec<String>,
    pub pid: Option<u32>,
    /// Does `quorate up` start it?
    #[serde(skip)]
    pub ours: bool,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Node {
    pub name: String,
    /// As `get nodes` shows it: "Ready", "NotReady,SchedulingDisabled", …
    pub status: String,
    pub message: String,
    pub address: String,
    pub pods: usize,
    pub pods_ready: usize,
    pub pid: Option<u32>,
    /// Does `quorate up` start its agent?
    #[serde(skip)]
    pub ours: bool,
}

pub fn build(
    dir: &Path,
    asked: Vec<Asked>,
    agents: &[(NodeEntry, Option<u32>)],
    nodes: &[Object],
    pods: &[Object],
) -> Report {
    let asked = current(asked);
    let answers: Vec<&StatusResponse> =
        asked.iter().filter_map(|master| master.answer.as_ref().ok()).collect();
    // After a partition two may call themselves leader: the newest term is right.
    let term = answers.iter().map(|answer| answer.term).max().unwrap_or_default();
    let leader = answers.iter().find(|a| a.role == "leader" && a.term == term).copied();
    let voters = || asked.iter().filter(|master| !master.learner);
    let majority = voters().count() / 2 + 1;
    let reachable = voters().filter(|master| master.answer.is_ok()).count();
    let quorum = reachable >= majority && leader.is_some();
    let cluster_id = answers.first().map(|a| a.cluster_id.clone()).unwrap_or_default();
    let leader_name = leader.map(|leader| leader.name.clone()).unwrap_or_default();
    let lag = |status: &StatusResponse| {
        let leader = leader?;
        let member = leader.members.iter().find(|member| member.name == status.name);
        let known = member.and_then(|member| member.lag);
        Some(known.unwrap_or_else(|| leader.last_index.saturating_sub(status.last_index)))
    };
    let master = |master: &Asked| {
        let status = master.answer.as_ref().ok();
        Master {
            name: master.entry.name.clone(),
            role: status.map(|s| s.role.clone()).unwrap_or_default(),
            url: master.entry.url.clone(),
            learner: master.learner,
            reachable: status.is_some(),
            error: master.answer.as_ref().err().cloned().unwrap_or_default(),
            term: status.map_or(0, |s| s.term),
            lag: status.and_then(lag),
            revision: status.map_or(0, |s| s.revision),
            disk_bytes: status.map_or(0, |s| s.disk_bytes),
            resident_bytes: status.map_or(0, |s| s.resident_bytes),
            alarms: status.map(|s| s.alarms.clone()).unwrap_or_default(),
            pid: master.pid,
            ours: !master.entry.data_dir.as_os_str().is_empty(),
        }
    };
    let masters: Vec<Master> = asked.iter().map(master).collect();
    let nodes = node_rows(agents, nodes, pods);
    let ready = nodes.iter().filter(|node| node.status.starts_with("Ready")).count();
    let problems = problems(dir, &masters, &nodes, quorum, leader);
    let health = match (quorum, problems.is_empty()) {
        (false, _) => "unavailable",
        (true, false) => "degraded",
        (true, true) => "healthy",
    };
    Report {
        cluster_id,
        leader: leader_name,
        term,
        quorum,
        health,
        tolerance: if quorum { reachable - majority } else { 0 },
        masters,
        nodes_ready: ready,
        nodes_total: nodes.len(),
        nodes,
        problems,
    }
}

/// Does this process run the agent of the node?
fn runs(process: &NodeEntry, node: &str) -> bool {
    match node.strip_prefix(&process.name) {
        Some(number) if process.hollow > 0 => number.starts_with('-'),
        rest => rest == Some(""),
    }
}

fn node_rows(agents: &[(NodeEntry, Option<u32>)], nodes: &[Object], pods: &[Object]) -> Vec<Node> {
    let agent = |name: &str| agents.iter().find(|(entry, _)| runs(entry, name));
    let row = |object: &Object| {
        let conditions = json::list(&object.value, "/status/conditions");
        let ready = conditions.iter().find(|c| text(c, "/type") == "Ready");
        let is_ready = ready.is_some_and(|c| text(c, "/status") == "True");
        let mut status = if is_ready { "Ready" } else { "NotReady" }.to_owned();
        if object.value["spec"]["unschedulable"].as_bool() == Some(true) {
            status.push_str(",SchedulingDisabled");
        }
        let own = |pod: &&Object| {
            let done = ["Succeeded", "Failed"].contains(&text(&pod.value, "/status/phase"));
            text(&pod.value, "/spec/nodeName") == object.name && !done
        };
        let addresses = json::list(&object.value, "/status/addresses");
        let internal = addresses.iter().find(|a| text(a, "/type") == "InternalIP");
        let message = ready.map(|c| text(c, "/message")).unwrap_or_default();
        Node {
            name: object.name.clone(),
            status,
            message: if is_ready { String::new() } else { message.to_owned() },
            address: internal.map(|a| text(a, "/address").to_owned()).unwrap_or_default(),
            pods: pods.iter().filter(own).count(),
            pods_ready: pods
                .iter()
                .filter(own)
                .filter(|pod| json::condition(&pod.value, "Ready"))
                .count(),
            pid: agent(&object.name).and_then(|(_, pid)| *pid),
            ours: agent(&object.name).is_some(),
        }
    };
    let mut rows: Vec<Node> = nodes.iter().map(row).collect();
    for (entry, pid) in agents {
        if !rows.iter().any(|row| runs(entry, &row.name)) {
            rows.push(Node {
                name: entry.name.clone(),
                status: "Unknown".into(),
                message: String::new(),
                address: entry.address.clone(),
                pods: 0,
                pods_ready: 0,
                pid: *pid,
                ours: true,
            });
        }
    }
    rows.sort_by(|a, b| a.name.cmp(&b.name));
    rows
}

fn alarming(master: &str, alarm: &str) -> String {
    match alarm {
        "CORRUPT" => format!(
            "{master} has other data than the rest (CORRUPT) and serves nobody: stop it, and start \
             it with `quorate master --rebuild` and its other flags"
        ),
        "NOSPACE" => format!(
            "{master} has no space left (NOSPACE), so nothing can be stored: free its disk, delete \
             something, or start all masters with a greater --size-budget-mb"
        ),
        other => format!("{master} has the alarm {other}: see its log"),
    }
}

/// What to do about a master that does not answer.
fn revive(master: &Master, restart: &str) -> String {
    match master.pid {
        Some(pid) => format!("its process {pid} runs: see its log"),
        None if master.ours => format!("it does not run: start it with {restart}"),
        None if master.learner => {
            "when it is new, start it on its machine with `quorate master --join`".into()
        }
        None => format!(
            "see on its machine whether it runs, and what its log says; when its disk is lost, put \
             another one in its place with `quorate members replace {}`",
            master.name
        ),
    }
}

/// What keeps the masters from deciding anything.
fn undecided(
    dir: &Path,
    masters: &[Master],
    restart: &str,
    leader: Option<&StatusResponse>,
) -> Option<String> {
    let voters = masters.iter().filter(|master| !master.learner);
    let (there, away): (Vec<_>, Vec<_>) = voters.partition(|master| master.reachable);
    let (reachable, total) = (there.len(), there.len() + away.len());
    let needed = total / 2 + 1;
    if masters.iter().all(|master| !master.reachable) {
        return Some(match masters.iter().any(|master| master.ours) {
            true => format!("no master answers: start the cluster with {restart}"),
            false => format!(
                "no master answers: see whether they run on their machines, whether this one \
                 reaches them, and whether their URLs in {} are right",
                dir.join(ClusterFile::FILE_NAME).display()
            ),
        });
    }
    if reachable < needed {
        return Some(format!(
            "no majority: {reachable} of {total} masters reachable, {needed} needed; nothing can \
             be changed, and reads work with --stale only. What runs on the nodes runs on. If \
             the others are lost for good, see `quorate recover --help`"
        ));
    }
    match leader {
        None => Some(
            "no leader: an election is going on or cannot be won; look again in a second, then \
             at the masters' logs"
                .into(),
        ),
        Some(leader) if !leader.leader_work_running => {
            Some("the leader has not taken up its work yet: look again in a second".into())
        }
        Some(_) => None,
    }
}

fn problems(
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
        problems.push(format!("{name} does not answer ({error}); {}", revive(master, &restart)));
    }
    for master in masters {
        problems.extend(master.alarms.iter().map(|alarm| alarming(&master.name, alarm)));
    }
    problems.extend(undecided(dir, masters, &restart, leader));
    if !quorum {
        return problems;
    }
    for node in nodes.iter().filter(|node| !node.status.starts_with("Ready")) {
        let name = &node.name;
        let advice = match node.pid {
            Some(_) => format!("see `quorate describe node {name}`"),
            None if node.ours => format!("its agent does not run: start it with {restart}"),
            None => format!(
                "see `quorate describe node {name}`, and on its machine whether `quorate agent` runs"
            ),
        };
        let why =
            if node.message.is_empty() { String::new() } else { format!(" ({})", node.message) };
        problems.push(format!("node {name} is {}{why}; {advice}", node.status));
    }
    problems
}

#[cfg(test)]
#[path = "report_test.rs"]
mod tests;

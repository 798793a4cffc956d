//! Status report: combines the masters' responses into leader, quorum, failure tolerance, node
//! state and problems. It is also the schema of `status -o json`.

use std::collections::HashMap;
use std::path::Path;

use quorate_client::v1::{Member, ProbeResponse, StatusResponse};
use quorate_client::{ClientError, Code, MasterEntry, NodeEntry, Object};
use quorate_objects::{node, pod_network, volume_protection};
use serde::Serialize;

use super::api_address::ApiAddress;
use super::problems::{problems, warnings};
use super::{backups, health};
use crate::commands::cluster::network::diagnosis::{self, Notice, Severity};
use crate::error::is_revoked;
use crate::json::{self, text};

/// A master and its response to the status request.
pub struct MasterResponse {
    pub entry: MasterEntry,
    pub pid: Option<u32>,
    /// Has it no vote?
    pub learner: bool,
    pub answer: Result<StatusResponse, ClientError>,
    /// `None` when it was not probed, or cannot be.
    pub probe: Option<ProbeResponse>,
}

impl MasterResponse {
    /// Is it this member? A file that somebody wrote by hand may call it otherwise.
    fn is(&self, member: &Member) -> bool {
        let name = self.answer.as_ref().map_or(&self.entry.name, |status| &status.name);
        *name == member.name
    }
}

/// The error of a master that did not respond.
pub fn no_response(message: &str) -> ClientError {
    ClientError::new(Code::Unavailable, "Unreachable", message)
}

/// The members of the cluster as the newest answer has them: the leader's, if there is one.
pub fn members(asked: &[MasterResponse]) -> &[Member] {
    newest(asked).map(|answer| answer.members.as_slice()).unwrap_or_default()
}

fn newest(asked: &[MasterResponse]) -> Option<&StatusResponse> {
    let answers = asked.iter().filter_map(|master| master.answer.as_ref().ok());
    answers
        .filter(|answer| !answer.members.is_empty())
        .max_by_key(|answer| (answer.term, answer.role == "leader", answer.applied_index))
}

fn entry(member: &Member) -> MasterEntry {
    let Member { name, client_url, .. } = member.clone();
    MasterEntry { name, url: client_url, ..MasterEntry::default() }
}

/// Members that `answers` tell of, and that nobody has asked.
pub fn unqueried_members(answers: &[MasterResponse], asked: &[MasterResponse]) -> Vec<MasterEntry> {
    // A member that did not answer at the URL in the file may have changed its address.
    let covers = |one: &MasterResponse, member: &Member| {
        (one.is(member) && one.answer.is_ok())
            || (one.entry.name == member.name && one.entry.url == member.client_url)
    };
    let is_unknown = |member: &&Member| !asked.iter().any(|one| covers(one, member));
    members(answers).iter().filter(is_unknown).map(entry).collect()
}

/// The masters as they are now. Whom the file names counts only while nobody tells the members.
fn current(mut asked: Vec<MasterResponse>) -> Vec<MasterResponse> {
    let members = members(&asked).to_vec();
    if members.is_empty() {
        return asked;
    }
    let of = |member: Member| {
        let answered = asked.iter().position(|one| one.is(&member) && one.answer.is_ok());
        let found = answered.or_else(|| asked.iter().position(|one| one.is(&member)));
        let found = found.map(|at| asked.remove(at));
        let answer = Err(no_response("a different master responds at its URL"));
        let mut one = found.unwrap_or(MasterResponse {
            entry: entry(&member),
            pid: None,
            learner: false,
            answer,
            probe: None,
        });
        one.learner = member.learner;
        one.entry.name = member.name;
        one
    };
    members.into_iter().map(of).collect()
}

/// The state of a cluster. This is also the JSON of `-o json`.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    pub cluster_id: String,
    /// 0 when no master answers.
    pub cluster_version: u32,
    /// Empty when nobody leads.
    pub leader: String,
    pub term: u64,
    /// Does a majority of masters answer, with a leader among them that can reach a quorum?
    pub quorum: bool,
    /// "healthy", "degraded" or "unavailable".
    pub health: &'static str,
    /// How many more masters may die. Learners do not count.
    pub tolerance: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub what_if: Option<WhatIf>,
    pub masters: Vec<Master>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub api_address: Option<ApiAddress>,
    /// The newest verified backup of any reachable master, in Unix seconds.
    pub last_backup: Option<i64>,
    /// Where backups are uploaded; `None` if they stay on the masters.
    pub backup_url: Option<String>,
    /// The newest backup that a reachable master has seen there, in Unix seconds.
    pub last_uploaded_backup: Option<i64>,
    /// Absent if the caller may not list PVCs, PVs and namespaces.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub volumes: Option<volume_protection::Summary>,
    /// When the first certificate of a reachable master expires, in Unix seconds.
    pub certificate_expires: Option<i64>,
    /// ID of the key that encrypts Secrets; empty if they are not encrypted.
    pub encryption_key: String,
    pub nodes_ready: usize,
    pub nodes_total: usize,
    pub nodes: Vec<Node>,
    /// What is wrong and what to do, one sentence each.
    pub problems: Vec<String>,
    /// What should be done, though the cluster is no less available for it.
    pub warnings: Vec<String>,
}

/// The verdict of `quorate whatif`.
#[derive(Debug, Serialize)]
pub struct WhatIf {
    pub verdict: String,
    /// Whether the loss of some machine would cause an outage or lose data.
    pub critical: bool,
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Master {
    pub name: String,
    /// "leader", "follower", "candidate", "learner", or "" when it does not answer.
    pub role: String,
    pub url: String,
    pub learner: bool,
    pub reachable: bool,
    /// Is it in contact with the leader, up to date, and able to serve requests?
    pub serving: bool,
    /// Why it is not reachable, or not serving.
    pub error: String,
    /// Whether it refuses the caller's certificate as revoked.
    #[serde(skip)]
    pub rejects_as_revoked: bool,
    /// The masters that do not answer this one.
    pub unreachable_peers: Vec<String>,
    /// Its release; empty when it does not answer.
    pub version: String,
    /// The newest cluster version that it supports; 0 when it does not answer.
    pub newest_cluster_version: u32,
    pub term: u64,
    /// Log entries behind the leader.
    pub lag: Option<u64>,
    pub revision: u64,
    pub disk_bytes: u64,
    pub resident_bytes: u64,
    /// "NOSPACE", "CORRUPT".
    pub alarms: Vec<String>,
    /// What is wrong with its data; shown among the problems.
    #[serde(skip)]
    pub damage: String,
    /// Its newest verified backup, in Unix seconds.
    pub last_backup: Option<i64>,
    /// 0 if it makes no scheduled backups.
    pub backup_interval_seconds: u64,
    /// When its certificate expires, in Unix seconds.
    pub certificate_expires: Option<i64>,
    pub pid: Option<u32>,
    /// Does `quorate up` start it?
    #[serde(skip)]
    pub ours: bool,
}

impl Master {
    fn new(master: &MasterResponse, leader: Option<&StatusResponse>) -> Self {
        let status = master.answer.as_ref().ok();
        let lag = |status: &StatusResponse| {
            let leader = leader?;
            let member = leader.members.iter().find(|member| member.name == status.name);
            let known = member.and_then(|member| member.lag);
            Some(known.unwrap_or_else(|| leader.last_index.saturating_sub(status.last_index)))
        };
        let failed = master.answer.as_ref().err();
        let error = failed.map(ToString::to_string).or_else(|| health::failure(master, leader));
        Self {
            name: master.entry.name.clone(),
            role: status.map(|s| s.role.clone()).unwrap_or_default(),
            url: master.entry.url.clone(),
            learner: master.learner,
            reachable: status.is_some(),
            serving: error.is_none() && leader.is_some(),
            error: error.unwrap_or_default(),
            rejects_as_revoked: failed.is_some_and(is_revoked),
            unreachable_peers: master.probe.iter().flat_map(|p| p.unreachable.clone()).collect(),
            version: status.map(|s| s.version.clone()).unwrap_or_default(),
            newest_cluster_version: status.map_or(0, |s| s.newest_cluster_version.max(1)),
            term: status.map_or(0, |s| s.term),
            lag: status.and_then(lag),
            revision: status.map_or(0, |s| s.revision),
            disk_bytes: status.map_or(0, |s| s.disk_bytes),
            resident_bytes: status.map_or(0, |s| s.resident_bytes),
            alarms: status.map(|s| s.alarms.clone()).unwrap_or_default(),
            damage: status.map(|s| s.damage.clone()).unwrap_or_default(),
            last_backup: status.map(|s| s.last_backup).filter(|time| *time != 0),
            backup_interval_seconds: status.map_or(0, |s| s.backup_interval_seconds),
            certificate_expires: status.map(|s| s.certificate_expires).filter(|time| *time != 0),
            pid: master.pid,
            ours: !master.entry.data_dir.as_os_str().is_empty(),
        }
    }

    /// Whether an alarm explains why it does not serve.
    pub fn has_disabling_alarm(&self) -> bool {
        self.alarms.iter().any(|alarm| alarm == "CORRUPT" || alarm == "DISK_STALLED")
    }
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Node {
    pub name: String,
    /// As `get nodes` shows it: "Ready", "NotReady,SchedulingDisabled", …
    pub status: String,
    #[serde(skip)]
    pub ready: bool,
    #[serde(skip)]
    pub shutting_down: bool,
    pub message: String,
    pub address: String,
    /// The release of its agent.
    pub version: String,
    pub pods: usize,
    pub pods_ready: usize,
    /// "Passed", or the reason of its `PodNetworkHealthy` condition; empty if it reports none.
    pub network_check: String,
    /// Whether new pods and Service traffic avoid it, because it is isolated.
    pub avoided: bool,
    pub pid: Option<u32>,
    /// Does `quorate up` start its agent?
    #[serde(skip)]
    pub ours: bool,
}

pub fn build(
    dir: &Path,
    asked: Vec<MasterResponse>,
    agents: &[(NodeEntry, Option<u32>)],
    nodes: &[Object],
    pods: &[Object],
) -> Report {
    let rivals = newest(&asked).map(|newest| health::rivals(&asked, newest).join(", "));
    let asked = current(asked);
    let answers: Vec<&StatusResponse> =
        asked.iter().filter_map(|master| master.answer.as_ref().ok()).collect();
    // After a partition two may call themselves leader: the newest term is right.
    let term = answers.iter().map(|answer| answer.term).max().unwrap_or_default();
    let leader = answers.iter().find(|a| a.role == "leader" && a.term == term).copied();
    let masters: Vec<Master> = asked.iter().map(|master| Master::new(master, leader)).collect();
    let voters = || masters.iter().filter(|master| !master.learner);
    let reachable = voters().filter(|master| master.reachable).count();
    let led =
        voters().any(|master| master.role == "leader" && master.term == term && master.serving);
    let quorum = reachable > voters().count() / 2 && led;
    let cluster_id = answers.first().map(|a| a.cluster_id.clone()).unwrap_or_default();
    let cluster_version = answers.iter().map(|a| a.cluster_version.max(1)).max().unwrap_or(0);
    let leader_name = leader.map(|leader| leader.name.clone()).unwrap_or_default();
    let most_current = answers.iter().max_by_key(|answer| answer.revision);
    // A user who may not list nodes still gets the masters' counts.
    let counts = most_current.filter(|answer| nodes.is_empty() && answer.nodes_total > 0);
    let mut rows = node_rows(agents, nodes, pods);
    // Without a quorum the conditions cannot be updated.
    let notices = if quorum { diagnose(&mut rows, nodes) } else { Vec::new() };
    let nodes = rows;
    let ready = nodes.iter().filter(|node| node.ready).count();
    let mut problems = problems(dir, &masters, &nodes, quorum, leader);
    problems.extend(diagnosis::lines(&notices, Severity::Problem));
    let mut warnings = warnings(&answers, &masters, cluster_version);
    warnings.extend(diagnosis::lines(&notices, Severity::Warning));
    warnings.extend(super::fencing::warnings(pods));
    let rivals = rivals.filter(|names| !names.is_empty());
    problems.extend(rivals.iter().map(|names| {
        format!(
            "two clusters have this id, and {names} belongs to the other one: stop the master that \
             has lost its data (docs/operations.md, \"A master is lost\")"
        )
    }));
    let health = match (quorum, problems.is_empty()) {
        (false, _) => "unavailable",
        (true, false) => "degraded",
        (true, true) => "healthy",
    };
    let uploads = answers.iter().filter_map(|answer| answer.last_uploaded_backup);
    let mut report = Report {
        cluster_id,
        cluster_version,
        warnings,
        leader: leader_name,
        term,
        quorum,
        health,
        tolerance: if quorum && rivals.is_none() { health::tolerance(&masters) } else { 0 },
        last_backup: masters.iter().filter_map(|master| master.last_backup).max(),
        backup_url: backups::url(&answers),
        last_uploaded_backup: uploads.max().filter(|time| *time != 0),
        volumes: None,
        what_if: None,
        certificate_expires: masters.iter().filter_map(|master| master.certificate_expires).min(),
        encryption_key: most_current.map(|a| a.encryption_key.clone()).unwrap_or_default(),
        masters,
        api_address: None,
        nodes_ready: counts.map_or(ready, |answer| answer.nodes_ready as usize),
        nodes_total: counts.map_or(nodes.len(), |answer| answer.nodes_total as usize),
        nodes,
        problems,
    };
    let warning = backups::upload_warning(&report);
    report.warnings.extend(warning);
    report
}

/// Adds each node's network check to `rows`, which are sorted by name, and returns the notices.
fn diagnose(rows: &mut [Node], objects: &[Object]) -> Vec<Notice> {
    let nodes = diagnosis::decode(objects);
    for node in &nodes {
        if let Ok(at) = rows.binary_search_by(|row| row.name.as_str().cmp(diagnosis::name(node))) {
            rows[at].network_check = diagnosis::check_result(node).to_owned();
            rows[at].avoided = pod_network::is_avoided(node);
        }
    }
    diagnosis::notices(&nodes)
}

/// Does this process run the agent of the node?
fn runs(process: &NodeEntry, node: &str) -> bool {
    match node.strip_prefix(&process.name) {
        Some(number) if process.hollow > 0 => number.starts_with('-'),
        rest => rest == Some(""),
    }
}

/// By node, the number of pods that have not ended, and of the ready ones.
fn pod_counts(pods: &[Object]) -> HashMap<&str, (usize, usize)> {
    let mut counts = HashMap::<&str, (usize, usize)>::new();
    for pod in pods {
        if !["Succeeded", "Failed"].contains(&text(&pod.value, "/status/phase")) {
            let (all, ready) = counts.entry(text(&pod.value, "/spec/nodeName")).or_default();
            *all += 1;
            *ready += usize::from(json::condition(&pod.value, "Ready"));
        }
    }
    counts
}

fn node_rows(agents: &[(NodeEntry, Option<u32>)], nodes: &[Object], pods: &[Object]) -> Vec<Node> {
    let agent = |name: &str| agents.iter().find(|(entry, _)| runs(entry, name));
    let counts = pod_counts(pods);
    let row = |object: &Object| {
        let conditions = json::list(&object.value, "/status/conditions");
        let ready = conditions.iter().find(|c| text(c, "/type") == "Ready");
        let is_ready = ready.is_some_and(|c| text(c, "/status") == "True");
        let mut status = if is_ready { "Ready" } else { "NotReady" }.to_owned();
        if object.value["spec"]["unschedulable"].as_bool() == Some(true) {
            status.push_str(",SchedulingDisabled");
        }
        let (pods, pods_ready) = counts.get(object.name.as_str()).copied().unwrap_or_default();
        let addresses = json::list(&object.value, "/status/addresses");
        let internal = addresses.iter().find(|a| text(a, "/type") == "InternalIP");
        let message = ready.map(|c| text(c, "/message")).unwrap_or_default();
        Node {
            name: object.name.clone(),
            status,
            ready: is_ready,
            shutting_down: ready.is_some_and(|c| text(c, "/reason") == node::SHUTDOWN),
            message: if is_ready { String::new() } else { message.to_owned() },
            address: internal.map(|a| text(a, "/address").to_owned()).unwrap_or_default(),
            version: text(&object.value, "/status/nodeInfo/kubeletVersion")
                .trim_start_matches("quorate-")
                .to_owned(),
            pods,
            pods_ready,
            pid: agent(&object.name).and_then(|(_, pid)| *pid),
            ours: agent(&object.name).is_some(),
            ..Node::default()
        }
    };
    let mut rows: Vec<Node> = nodes.iter().map(row).collect();
    for (entry, pid) in agents {
        if !rows.iter().any(|row| runs(entry, &row.name)) {
            rows.push(Node {
                name: entry.name.clone(),
                status: "Unknown".into(),
                address: entry.address.clone(),
                pid: *pid,
                ours: true,
                ..Node::default()
            });
        }
    }
    rows.sort_by(|a, b| a.name.cmp(&b.name));
    rows
}

#[cfg(test)]
#[path = "report_test.rs"]
mod tests;

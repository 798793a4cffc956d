//! Status report: a verdict, and the details of masters and nodes. It is also the schema of
//! `status -o json`.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;

use quorate_client::v1::{Member, StatusResponse};
use quorate_client::{NodeEntry, Object};
use quorate_health::nodes::check_result;
use quorate_health::{Health, Observations, Verdict};
use quorate_objects::k8s_openapi::api::core::v1 as api;
use quorate_objects::{node, pod_network, volume_protection};
use serde::{Serialize, Serializer};

use super::history::History;
use super::lines::{Heading, lines};
use super::masters::{self, MasterResponse};
use super::{backups, local};
use crate::error::{CliError, OLDEST_CLUSTER_VERSION, is_revoked};
use crate::json::{self, text};

/// The status of an agent in the cluster file whose Node is not known.
pub const UNREGISTERED: &str = "Unknown";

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
    /// "healthy", "degraded" or "unavailable". An unknown health is one of the last two, by `quorum`.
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
    /// Whether nodes could not be listed, so that `nodes` is incomplete.
    pub nodes_unknown: bool,
    /// Whether nodes or pods could not be listed, so that `nodes` counts no pods.
    pub pods_unknown: bool,
    /// What is wrong and what to do, one sentence each.
    pub problems: Vec<String>,
    /// What should be done, though the cluster is no less available for it.
    pub warnings: Vec<String>,
    /// In JSON, the fields `verdict` and `findings`.
    #[serde(flatten, serialize_with = "verdict_fields")]
    pub verdict: Verdict,
    /// How many findings the leader has left out, because there are too many.
    pub omitted_findings: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub history: Option<History>,
}

impl Report {
    /// The report of an old cluster is incomplete, but still names its masters and their releases.
    pub(crate) fn warn_if_too_old(&self) {
        if (1..OLDEST_CLUSTER_VERSION).contains(&self.cluster_version) {
            eprintln!("warning: {}", CliError::TooOld(self.cluster_version).message());
        }
    }
}

fn verdict_fields<S: Serializer>(verdict: &Verdict, serializer: S) -> Result<S::Ok, S::Error> {
    let fields =
        serde_json::json!({"verdict": verdict.health.name(), "findings": verdict.findings});
    fields.serialize(serializer)
}

#[derive(Debug, Serialize)]
pub struct ApiAddress {
    pub url: String,
    /// The master that responds at the URL.
    pub master: Option<String>,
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
    /// Is it a learner that may replace a voter?
    pub standby: bool,
    /// Empty if it has none.
    pub zone: String,
    /// `None` when no master reports the members.
    pub leader_priority: Option<u32>,
    pub reachable: bool,
    /// Is it in contact with the leader, up to date, and able to serve requests?
    pub serving: bool,
    /// Why it is not reachable, or not serving.
    pub error: String,
    /// Whether it refuses the caller's certificate as revoked.
    #[serde(skip)]
    pub rejects_as_revoked: bool,
    /// Whether it runs, but authentication with it has failed.
    #[serde(skip)]
    pub is_unauthenticated: bool,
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
    fn new(
        master: &MasterResponse,
        members: &[Member],
        leader: Option<&StatusResponse>,
        verdict: &Verdict,
    ) -> Self {
        let member = members.iter().find(|member| member.name == master.entry.name);
        let status = master.answer.as_ref().ok();
        let lag = |status: &StatusResponse| {
            let leader = leader?;
            let member = leader.members.iter().find(|member| member.name == status.name);
            let known = member.and_then(|member| member.lag);
            Some(known.unwrap_or_else(|| leader.last_index.saturating_sub(status.last_index)))
        };
        let failed = master.answer.as_ref().err();
        let judged = verdict.masters.iter().find(|one| one.name == master.entry.name);
        let judged = judged.cloned().unwrap_or_default();
        Self {
            name: master.entry.name.clone(),
            role: status.map(|s| s.role.clone()).unwrap_or_default(),
            url: master.entry.url.clone(),
            learner: master.learner,
            standby: member.is_some_and(|it| it.standby),
            zone: member.map(|it| it.zone.clone()).unwrap_or_default(),
            leader_priority: member.map(Member::priority),
            reachable: status.is_some(),
            serving: judged.serving,
            error: judged.error,
            rejects_as_revoked: failed.is_some_and(is_revoked),
            is_unauthenticated: local::refusal(master).is_some(),
            unreachable_peers: judged.unreachable_peers,
            version: status.map(|s| s.version.clone()).unwrap_or_default(),
            newest_cluster_version: status.map_or(0, |s| s.newest_cluster_version.max(1)),
            term: status.map_or(0, |s| s.term),
            lag: status.and_then(lag),
            revision: status.map_or(0, |s| s.revision),
            disk_bytes: status.map_or(0, |s| s.disk_bytes),
            resident_bytes: status.map_or(0, |s| s.resident_bytes),
            alarms: status.map(|s| s.alarms.clone()).unwrap_or_default(),
            last_backup: status.map(|s| s.last_backup).filter(|time| *time != 0),
            backup_interval_seconds: status.map_or(0, |s| s.backup_interval_seconds),
            certificate_expires: status.map(|s| s.certificate_expires).filter(|time| *time != 0),
            pid: master.pid,
            ours: !master.entry.data_dir.as_os_str().is_empty(),
        }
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
    members: &[MasterResponse],
    agents: &[(NodeEntry, Option<u32>)],
    seen: &Observations,
    pods: Option<&[Object]>,
    mut verdict: Verdict,
) -> Report {
    let answers: Vec<&StatusResponse> = masters::answers(members).collect();
    let most_current = answers.iter().max_by_key(|answer| answer.revision);
    let leader = answers.iter().find(|answer| answer.name == verdict.leader).copied();
    let row = |one| Master::new(one, masters::members(members), leader, &verdict);
    let masters: Vec<_> = members.iter().map(row).collect();
    let (listed, quorum) = (seen.nodes.known().map(Vec::as_slice), verdict.quorum);
    // A user who may not list nodes still gets the masters' counts.
    let counts = most_current.filter(|answer| listed.is_none() && answer.nodes_total > 0);
    let nodes = node_rows(agents, listed.unwrap_or_default(), pods.unwrap_or_default(), quorum);
    let ready = nodes.iter().filter(|node| node.ready).count();
    if quorum && listed.is_some() {
        verdict.extend(local::unregistered(&nodes));
    }
    local::account_for_refusals(&mut verdict, members);
    local::adapt(&mut verdict.findings, dir, &masters, &nodes);
    let (mut problems, mut warnings) = (Vec::new(), Vec::new());
    for line in lines(&verdict.findings) {
        if line.heading() == Heading::Problems {
            problems.push(line.text);
        } else if line.is_in_warnings(quorum) {
            warnings.push(line.text);
        }
    }
    let health = match verdict.health {
        Health::Unknown if quorum => Health::Degraded,
        Health::Unknown => Health::Unavailable,
        known => known,
    };
    let uploads = answers.iter().filter_map(|answer| answer.last_uploaded_backup);
    let api_address = seen
        .api_address
        .as_ref()
        .map(|(url, master)| ApiAddress { url: url.clone(), master: master.known().cloned() });
    Report {
        cluster_id: answers.first().map(|a| a.cluster_id.clone()).unwrap_or_default(),
        cluster_version: answers.iter().map(|a| a.cluster_version.max(1)).max().unwrap_or(0),
        leader: verdict.leader.clone(),
        term: verdict.term,
        quorum,
        health: health.name(),
        tolerance: verdict.tolerance,
        last_backup: masters.iter().filter_map(|master| master.last_backup).max(),
        backup_url: backups::url(&answers),
        last_uploaded_backup: uploads.max().filter(|time| *time != 0),
        volumes: backups::volumes(seen),
        certificate_expires: masters.iter().filter_map(|master| master.certificate_expires).min(),
        encryption_key: most_current.map(|a| a.encryption_key.clone()).unwrap_or_default(),
        masters,
        api_address,
        nodes_ready: counts.map_or(ready, |answer| answer.nodes_ready as usize),
        nodes_total: counts.map_or(nodes.len(), |answer| answer.nodes_total as usize),
        nodes,
        nodes_unknown: listed.is_none(),
        pods_unknown: listed.is_none() || pods.is_none(),
        problems,
        warnings,
        verdict,
        ..Report::default()
    }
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

fn node_rows(
    agents: &[(NodeEntry, Option<u32>)],
    nodes: &[Arc<api::Node>],
    pods: &[Object],
    quorum: bool,
) -> Vec<Node> {
    let agent = |name: &str| agents.iter().find(|(entry, _)| runs(entry, name));
    let counts = pod_counts(pods);
    let row = |object: &Arc<api::Node>| {
        let name = object.metadata.name.as_deref().unwrap_or_default();
        let (ready, condition) = (node::is_ready(object), node::condition(object, "Ready"));
        let mut status = if ready { "Ready" } else { "NotReady" }.to_owned();
        if object.spec.as_ref().is_some_and(|spec| spec.unschedulable == Some(true)) {
            status.push_str(",SchedulingDisabled");
        }
        let (pods, pods_ready) = counts.get(name).copied().unwrap_or_default();
        let info = object.status.as_ref().and_then(|status| status.node_info.as_ref());
        let version = info.map_or("", |info| info.kubelet_version.trim_start_matches("quorate-"));
        let problem = condition.filter(|_| !ready).and_then(|it| it.message.clone());
        Node {
            name: name.to_owned(),
            status,
            ready,
            shutting_down: condition.is_some_and(|c| c.reason.as_deref() == Some(node::SHUTDOWN)),
            message: problem.unwrap_or_default(),
            address: node::address(object, "InternalIP").unwrap_or_default().to_owned(),
            version: version.to_owned(),
            pods,
            pods_ready,
            // Without a quorum the conditions cannot be updated.
            network_check: if quorum { check_result(object) } else { "" }.to_owned(),
            avoided: quorum && pod_network::is_avoided(object),
            pid: agent(name).and_then(|(_, pid)| *pid),
            ours: agent(name).is_some(),
        }
    };
    let mut rows: Vec<Node> = nodes.iter().map(row).collect();
    for (entry, pid) in agents {
        if !rows.iter().any(|row| runs(entry, &row.name)) {
            rows.push(Node {
                name: entry.name.clone(),
                status: UNREGISTERED.into(),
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
pub(super) mod tests;

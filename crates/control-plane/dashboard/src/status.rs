//! `GET /ui/status`: the status of all masters. Only the leader knows the replication lag, and only
//! each master knows its own backups and certificate, so the serving master collects a report from
//! each. This works without a quorum.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_admin::Admin;
use quorate_objects::kinds;
use quorate_proto::v1::StatusResponse;
use quorate_registry::{PeerTopic, Registry};
use quorate_serve::messages::alarm_name;
use quorate_serve::messages::is_ready;
use quorate_store::{MemberId, MemberStatus, Role, SharedStore, StoreStatus, Term};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::elections;
use crate::elections::{Election, History};

const TOPIC: &str = "status";
/// A master that does not respond within this time is shown as unreachable.
const PEER_TIMEOUT: Duration = Duration::from_millis(700);

/// One master's status report. Masters of different releases exchange it, so every field is
/// optional.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Report {
    details: Details,
    /// The current term, if this master is the leader.
    leads: Option<Term>,
    /// Each member's replication lag in log entries; empty unless this master is the leader.
    lag: HashMap<String, u64>,
    elections: Vec<Election>,
}

/// The part of a report that is passed to the dashboard unchanged. Times are Unix seconds; 0 means
/// none.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Details {
    version: String,
    disk_bytes: u64,
    certificate_expires: i64,
    last_backup: i64,
    /// `None` without `--backup-url`.
    last_uploaded_backup: Option<i64>,
    backup_interval_seconds: u64,
    alarms: Vec<String>,
    warnings: Vec<String>,
}

/// Reports by responding master; `None` for a master that is starting, and has no report yet.
type Reports = HashMap<MemberId, Option<Report>>;

/// Reports this master's status to the dashboard and to its peers.
pub(crate) struct Reporter {
    registry: Registry,
    store: SharedStore,
    admin: Admin,
    version: String,
    history: Mutex<History>,
}

impl Reporter {
    /// Creates a reporter, which answers peer queries until it is dropped.
    pub fn start(
        registry: Registry,
        store: SharedStore,
        admin: Admin,
        version: String,
    ) -> Arc<Self> {
        let history = Mutex::default();
        let reporter = Arc::new(Self { registry, store, admin, version, history });
        let handler: Weak<Self> = Arc::downgrade(&reporter);
        reporter.registry.serve_peer_topic(TOPIC, handler);
        reporter
    }

    pub async fn record_elections(&self) {
        let mut changes = self.store.leadership();
        loop {
            let leadership = changes.borrow_and_update().clone();
            self.history.lock().observe(&leadership, Instant::now());
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    pub async fn cluster_status(&self) -> Value {
        // Build the local report first: waiting for an unreachable peer would skew its election
        // ages relative to the other reports.
        let own = self.report(&self.store.status());
        let replies = self.registry.ask_peers(TOPIC, Value::Null, PEER_TIMEOUT).await;
        let decode = |reply: Value| serde_json::from_value(reply).ok();
        let mut reports: Reports =
            replies.into_iter().map(|(id, reply)| (id, reply.and_then(decode))).collect();
        let status = self.store.status();
        reports.insert(status.id, Some(own));
        let nodes = self.registry.cache().list(&kinds::NODE, None);
        let seen = reports.values().flatten().flat_map(|report| report.elections.iter().cloned());
        json!({
            "name": status.name,
            "members": members(&status.members, &reports),
            "leader": status.leadership.leader.as_ref().map(|leader| &leader.name),
            "term": status.leadership.term,
            "elections": elections::merge(seen),
            "nodesReady": nodes.iter().filter(|node| is_ready(node)).count(),
            "nodesTotal": nodes.len(),
            "alarms": status.own_alarms().map(alarm_name).collect::<Vec<_>>(),
        })
    }

    fn report(&self, status: &StoreStatus) -> Report {
        let mut own = StatusResponse { name: status.name.clone(), ..StatusResponse::default() };
        self.admin.report(&mut own);
        own.warnings.extend(status.damage.clone());
        let usage = self.store.usage();
        quorate_admin::report_store(status, usage, &mut own);
        let lag = |one: &MemberStatus| {
            Some((one.member.name.clone(), status.last_index.saturating_sub(one.matched_index?)))
        };
        Report {
            details: Details {
                version: self.version.clone(),
                disk_bytes: usage.disk_bytes,
                certificate_expires: own.certificate_expires,
                last_backup: own.last_backup,
                last_uploaded_backup: own.last_uploaded_backup,
                backup_interval_seconds: own.backup_interval_seconds,
                alarms: status.own_alarms().map(|kind| alarm_name(kind).to_owned()).collect(),
                warnings: own.warnings,
            },
            leads: (status.role == Role::Leader).then_some(status.leadership.term),
            lag: status.members.iter().filter_map(lag).collect(),
            elections: self.history.lock().list(Instant::now()),
        }
    }
}

impl PeerTopic for Reporter {
    fn reply(&self, _: Value) -> Value {
        json!(self.report(&self.store.status()))
    }
}

fn members(members: &[MemberStatus], reports: &Reports) -> Vec<Value> {
    // Use the highest term, because a deposed leader may still report itself as leader.
    let leader = reports.values().flatten().max_by_key(|report| report.leads);
    let describe = |MemberStatus { member, .. }: &MemberStatus| {
        let report = reports.get(&member.id);
        json!({
            "name": member.name,
            "learner": member.learner,
            "standby": member.standby,
            "zone": member.zone,
            "leaderPriority": member.leader_priority,
            "answers": report.is_some(),
            "lag": leader.and_then(|leader| leader.lag.get(&member.name)),
            "details": report.and_then(Option::as_ref).map(|report| &report.details),
        })
    };
    members.iter().map(describe).collect()
}

#[cfg(test)]
#[path = "status_test.rs"]
mod tests;

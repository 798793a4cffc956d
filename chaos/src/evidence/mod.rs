//! Recorded history of a run: everything that clients and observers saw. It is the only input of
//! the invariant checkers, and is saved as `evidence.json` so that it can be checked again.

mod flows;
mod guestbook;
pub mod health;
pub mod ordinary;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::history::{Nanos, Operation};
use crate::linearizability::{
    ListInput, ListOutput, RegisterInput, RegisterOutput, SetInput, SetOutput, TransactionInput,
    TransactionOutput,
};
pub use flows::{FlowFailure, FlowHistory, FlowStep};
pub use guestbook::{AcknowledgedRow, DataDirectory, GuestbookHistory, Outage, TableRead};

/// Evidence of one run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Evidence {
    /// Calls on registers.
    pub registers: Vec<Operation<RegisterInput, RegisterOutput>>,
    /// Calls on groups of keys.
    pub transactions: Vec<Operation<TransactionInput, TransactionOutput>>,
    /// Calls on sets.
    pub sets: Vec<Operation<SetInput, SetOutput>>,
    /// Calls on lists.
    pub lists: Vec<Operation<ListInput, ListOutput>>,
    /// Writes of single keys by what was answered.
    pub writes: Writes,
    pub watches: Vec<WatchLog>,
    /// Reads of all keys at one revision.
    #[serde(default)]
    pub readings: Vec<RevisionRead>,
    /// Compactions that were asked for.
    #[serde(default)]
    pub compactions: Vec<Compaction>,
    /// Contents of all members, each at one revision.
    pub members: Vec<MemberContents>,
    /// What masters said of themselves, in order of time.
    pub masters: Vec<MasterObservation>,
    /// Writes of leader work that masters applied.
    pub fenced: Vec<FencedWrite>,
    /// Pods, in order of revision.
    pub pods: Vec<PodObservation>,
    /// What nodes offer to pods.
    pub nodes: BTreeMap<String, Resources>,
    /// Containers, sampled over time.
    pub containers: Vec<ContainerSample>,
    /// Pods (by uid) that exist in the end, after everything has settled.
    pub final_pods: Option<Vec<String>>,
    /// Containers in the end, after everything has settled.
    pub final_containers: Vec<Container>,
    /// Containers before and after faults that masters alone suffered.
    pub steady: Vec<SteadyWindow>,
    /// Service traffic during faults that masters alone suffered.
    #[serde(default)]
    pub traffic: Vec<TrafficWindow>,
    /// TCP, UDP and DNS traffic from a pod, in plans with `service-flows`.
    #[serde(default)]
    pub flows: FlowHistory,
    /// Requests and streams through the failover proxy, in plans with `ordinary-clients`.
    #[serde(default)]
    pub ordinary: ordinary::OrdinaryHistory,
    /// The guestbook's rows, data directories and containers, in plans with machine faults.
    #[serde(default)]
    pub guestbook: GuestbookHistory,
    /// Processes that did not run after a step that gave them no reason to end.
    #[serde(default)]
    pub ends: Vec<StepExits>,
    /// What the logs of masters and agents say of panics, one entry for each log.
    #[serde(default)]
    pub panics: Vec<Panics>,
    /// Terms around steps that gave no reason for an election.
    #[serde(default)]
    pub quiet: Vec<QuietStep>,
    /// Who held locks.
    #[serde(default)]
    pub held: Vec<LockHold>,
    /// What was written under locks.
    #[serde(default)]
    pub guarded: Vec<GuardedWrite>,
    /// Jobs that are complete.
    #[serde(default)]
    pub jobs: Vec<JobCount>,
    /// What a CronJob has run that is due every minute.
    #[serde(default)]
    pub cron: Option<CronRuns>,
    /// Linearizable reads of the object that was created when the cluster was founded.
    #[serde(default)]
    pub marker_reads: Vec<MarkerRead>,
    /// What `quorate status` said.
    #[serde(default)]
    pub statuses: Vec<StatusSample>,
    /// The masters' findings and notifications.
    #[serde(default)]
    pub health: health::HealthHistory,
    /// When masters were given an empty or an older disk.
    #[serde(default)]
    pub disk_swaps: Vec<DiskSwap>,
    /// When masters had a damaged disk, and so could restart themselves under the same process ID.
    #[serde(default)]
    pub repairs: Vec<DiskSwap>,
    /// Checks made during operators' faults.
    #[serde(default)]
    pub checks: Vec<Check>,
    /// What had to come about after the last fault was removed.
    pub convergence: Vec<Convergence>,
}

/// Writes by what the client was told.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Writes {
    /// Acknowledged.
    pub acknowledged: Vec<Write>,
    /// Nobody knows; the revision is 0.
    pub unknown: Vec<Write>,
    /// Definitely refused; the revision is 0.
    pub refused: Vec<Write>,
    /// What a linearizable read showed in the end: key to value and revision.
    pub kept: Option<BTreeMap<String, (u64, u64)>>,
}

/// One write of one key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Write {
    pub key: String,
    /// Its new value, unique; `None`: it was deleted.
    pub value: Option<u64>,
    /// The revision that the answer carried.
    pub revision: u64,
}

/// What one watcher saw.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchLog {
    pub name: String,
    /// Keys with this prefix.
    pub prefix: String,
    /// Changes strictly after this revision.
    pub from: u64,
    /// In order.
    pub items: Vec<WatchItem>,
}

/// Something that a watcher saw.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WatchItem {
    Change {
        revision: u64,
        key: String,
        /// Its new value; `None`: it was deleted.
        value: Option<u64>,
        /// What the event said the key held before, when it said so: `Some(None)` is "nothing".
        previous: Option<Option<u64>>,
    },
    /// Everything up to here has come.
    Bookmark(u64),
    /// The stream broke, and went on with what comes after this revision.
    Resumed(u64),
}

impl WatchLog {
    /// Everything up to here must have come: the last bookmark, or all before the last event.
    #[must_use]
    pub fn complete(&self) -> u64 {
        let reached = self.items.iter().map(|item| match item {
            WatchItem::Change { revision, .. } => revision.saturating_sub(1),
            WatchItem::Bookmark(revision) => *revision,
            WatchItem::Resumed(_) => 0,
        });
        reached.max().unwrap_or(self.from)
    }

    /// Revision, key and value of all changes, in order.
    pub fn changes(&self) -> impl Iterator<Item = (u64, &str, Option<u64>)> {
        self.items.iter().filter_map(|item| match item {
            WatchItem::Change { revision, key, value, .. } => {
                Some((*revision, key.as_str(), *value))
            }
            _ => None,
        })
    }
}

/// A read of all keys at one revision, with its result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevisionRead {
    pub sent: Nanos,
    pub answered: Nanos,
    pub revision: u64,
    /// Of the keys with their revisions, versions and leases; `None`: it was refused as compacted.
    pub digest: Option<u64>,
}

/// A wish to forget all that is before a revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compaction {
    pub sent: Nanos,
    /// When it was acknowledged; `None`: it may or may not have been done.
    pub acknowledged: Option<Nanos>,
    /// The oldest revision that stays.
    pub revision: u64,
}

/// Contents of one member, or a part of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberContents {
    pub member: String,
    /// Which part, for instance a kind of objects.
    pub part: String,
    pub revision: u64,
    /// Key to a digest of its value and revisions.
    pub contents: BTreeMap<String, String>,
}

impl MemberContents {
    /// All keys of a member, of which it tells a hash. What is compacted is no part of that, so only
    /// members that have compacted as much are compared.
    #[must_use]
    pub fn of_hash(member: &str, revision: u64, compacted: u64, hash: u32) -> Self {
        Self {
            member: member.to_owned(),
            part: format!("all keys since revision {compacted}"),
            revision,
            contents: BTreeMap::from([("hash".to_owned(), hash.to_string())]),
        }
    }
}

/// The status that a master reported at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MasterObservation {
    pub at: Nanos,
    pub master: String,
    /// Process id: a new one is a new life.
    pub pid: u32,
    /// The newest term it knew.
    pub term: u64,
    /// Did it call itself the leader?
    pub leads: bool,
    /// The revision it had applied.
    pub revision: u64,
}

/// One master's answer to a linearizable read of the marker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MarkerRead {
    pub at: Nanos,
    pub master: String,
    /// Did it have the marker?
    pub found: bool,
}

/// One run of `quorate status`, with what the harness knew at the time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusSample {
    pub from: Nanos,
    pub until: Nanos,
    /// The `health` that it printed.
    pub health: String,
    /// The `tolerance` that it printed.
    pub tolerance: usize,
    /// The masters that the harness had added and not removed.
    pub masters: Vec<String>,
    /// Those that were dead, paused or on an empty disk the whole time.
    pub down: Vec<String>,
}

/// A period in which a master may have run on an empty, an older or a damaged disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskSwap {
    pub master: String,
    pub from: Nanos,
    pub until: Nanos,
}

/// A check made during an operator's fault.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Check {
    pub kind: CheckKind,
    /// What was wrong; `None` when it passed.
    pub failure: Option<String>,
}

/// What a [`Check`] is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CheckKind {
    /// The other masters acknowledge writes.
    Writes,
    /// A second machine under a node's name is refused.
    Names,
    /// A master uses the cluster's settings, not its own flags.
    Settings,
    /// A backup is current, or fails.
    Backup,
    /// A master refuses what an admission policy forbids.
    Admission,
    /// A leader lists all members, and as many voters as before any swap.
    Members,
    /// A change of the voters leaves the cluster as safe as it was.
    SafeSwaps,
    /// A healed cluster keeps its voters and its leader.
    StableRoles,
}

/// A write of leader work that a master applied.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FencedWrite {
    pub master: String,
    /// The term whose leader decided it.
    pub decided_in: u64,
    /// The term of the log entry that carried it.
    pub committed_in: u64,
    /// Index of that entry.
    pub index: u64,
    /// Did it have an effect?
    pub effective: bool,
}

/// Processor and memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resources {
    /// Thousandths of a processor.
    pub cpu_milli: u64,
    /// Bytes.
    pub memory: u64,
    /// Number of pods.
    pub pods: u64,
}

/// A pod at one revision.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodObservation {
    pub revision: u64,
    pub uid: String,
    /// `namespace/name`
    pub name: String,
    /// The node it is bound to.
    pub node: Option<String>,
    pub requests: Resources,
    /// Is it over (Succeeded or Failed)?
    pub finished: bool,
    /// Is the object gone?
    pub gone: bool,
    /// The UID of its controller.
    #[serde(default)]
    pub owner: Option<String>,
    #[serde(default)]
    pub ready: bool,
    #[serde(default)]
    pub deleting: bool,
}

/// A container of a pod.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Container {
    pub id: String,
    /// The node that runs it.
    pub node: String,
    /// Identity of its pod.
    pub pod_uid: String,
    /// `namespace/name` of its pod.
    pub pod: String,
    /// Name within the pod; empty for the sandbox.
    pub name: String,
    /// When it started last.
    pub started_at: String,
    pub running: bool,
    /// Must this pod's name be unique among what runs (StatefulSet)?
    pub stateful: bool,
}

/// All containers at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerSample {
    pub at: Nanos,
    pub containers: Vec<Container>,
}

/// A time in which only masters suffered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SteadyWindow {
    pub faults: String,
    /// Containers that nobody had a reason to touch, before.
    pub before: Vec<Container>,
    pub after: Vec<Container>,
    /// Pods that were created meanwhile to replace theirs, as `namespace/name`.
    #[serde(default)]
    pub replacements: Vec<String>,
    /// How late a sleeper was woken in this step or the one before, in milliseconds.
    #[serde(default)]
    pub late_ms: u64,
}

/// Requests to a service in a time in which only masters suffered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrafficWindow {
    pub faults: String,
    /// Requests that have ended.
    pub sent: u64,
    /// Those without a right answer.
    pub failed: u64,
    /// What went wrong, of the first.
    pub messages: Vec<String>,
    /// How late a sleeper was woken in this step or the one before, in milliseconds.
    #[serde(default)]
    pub late_ms: u64,
}

/// The processes that exited unexpectedly after a step without disk faults.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepExits {
    pub faults: String,
    pub ended: Vec<String>,
}

/// Panics of one process.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Panics {
    pub process: String,
    /// Where each was, and what it said.
    pub messages: Vec<String>,
}

/// The newest term before and after a step that gave no reason for an election.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuietStep {
    pub faults: String,
    pub before: u64,
    pub after: u64,
    /// How late a sleeper was woken in this step or the one before, in milliseconds.
    #[serde(default)]
    pub late_ms: u64,
}

/// One client's tenure of a lock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockHold {
    pub lock: String,
    /// The revision at which it was taken.
    pub token: u64,
    /// When the answer came that said so.
    pub taken_at: Nanos,
    /// When the last renewal was sent that was acknowledged.
    pub renewed_at: Nanos,
    /// How long the lease lives after that, in milliseconds.
    pub ttl_ms: u64,
    /// Did the holder give it back?
    pub given_up: bool,
}

/// A write that was acknowledged under a lock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuardedWrite {
    pub lock: String,
    pub token: u64,
    pub revision: u64,
}

/// What a complete Job says of itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobCount {
    pub name: String,
    /// Completions that were asked for.
    pub wanted: u64,
    /// Completions that its status counts.
    pub counted: u64,
    /// Pods of it that have succeeded and are still there.
    pub succeeded: u64,
}

/// Runs of a CronJob that is due every minute.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CronRuns {
    pub from: Nanos,
    /// When its runs were counted.
    pub until: Nanos,
    /// How often a clock was turned in between (and turned back).
    pub turns: u64,
    /// The times for which it ran, by whatever clock.
    pub scheduled: Vec<String>,
}

/// Something that had to come about.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Convergence {
    pub what: String,
    /// Milliseconds it took; `None`: it did not come about.
    pub took_ms: Option<u64>,
    /// Milliseconds it may take.
    pub limit_ms: u64,
    /// What was missing at last.
    pub missing: String,
}

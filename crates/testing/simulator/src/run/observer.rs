//! Asks each master for its status, whether it has the cluster's marker, and whether it enforces the
//! admission policy.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use quorate_chaos::evidence::{Check, CheckKind, Evidence, MarkerRead, MasterObservation};
use quorate_chaos::history::{Clock, Nanos};
use quorate_chaos::run::observer::is_admitted;
use quorate_chaos::target::{has_marker, leads};
use quorate_client::Client;
use quorate_client::v1::StatusResponse;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::tolerance::Reality;
use super::{workloads, zones};
use crate::cluster::Cluster;
use crate::world::{Machine, trace};

const STATUS_INTERVAL: Duration = Duration::from_millis(250);
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// How often a machine is checked for its faults, and for a new process, which is probed at once.
const START_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How old a status may be to count as current.
const FRESH_NANOS: Nanos = 600_000_000;

#[derive(Default)]
struct Seen {
    evidence: Evidence,
    /// The newest term in which a master called itself the leader, and that master.
    leader: (u64, String),
    /// Each master's latest status: when it came, and the term and the leader that it names.
    views: BTreeMap<String, (Nanos, u64, String)>,
    /// With zones: that leader's latest status, its voters, and how often they have changed.
    leader_status: Option<StatusResponse>,
    voters: BTreeSet<String>,
    swaps: usize,
    reality: Reality,
}

impl Seen {
    fn follow_members(&mut self, cluster: &Cluster, status: &StatusResponse, now: Nanos) {
        self.leader_status = Some(status.clone());
        if !(leads(status) && status.has_quorum) {
            return;
        }
        let error = zones::check_members(cluster, &status.members).err();
        let failure =
            error.map(|error| format!("{} in term {}: {error}", status.name, status.term));
        self.evidence.checks.push(Check { kind: CheckKind::Members, failure });
        let voters = zones::voters(&status.members);
        if zones::is_swapping(status) {
            return;
        }
        if voters != self.voters {
            trace::event(&status.name, &format!("has the voters {voters:?}"));
            if !self.voters.is_empty() {
                self.swaps += 1;
                let failure = self.reality.harm(cluster, &self.voters, &voters);
                self.evidence.checks.push(Check { kind: CheckKind::SafeSwaps, failure });
            }
            self.voters = voters;
        }
        self.reality.forget(now);
    }
}

pub(super) struct Observer {
    pub clock: Clock,
    seen: Rc<RefCell<Seen>>,
    _tasks: JoinSet<()>,
}

/// One master, as the observer's tasks see it.
#[derive(Clone)]
struct Subject {
    cluster: Rc<Cluster>,
    machine: Arc<Machine>,
    client: Client,
    clock: Clock,
    seen: Rc<RefCell<Seen>>,
}

impl Observer {
    pub(super) fn start(cluster: &Rc<Cluster>, clock: Clock) -> Result<Self> {
        let (seen, mut tasks) = (Rc::<RefCell<Seen>>::default(), JoinSet::new());
        for machine in &cluster.master_machines {
            let (machine, client) = (Arc::clone(machine), cluster.client_of(machine)?);
            let (cluster, seen) = (Rc::clone(cluster), Rc::clone(&seen));
            let subject = Subject { cluster, machine, client, clock, seen };
            tasks.spawn_local(subject.clone().follow_status());
            tasks.spawn_local(subject.probe());
        }
        if cluster.has_zones() {
            let (cluster, seen) = (Rc::clone(cluster), Rc::clone(&seen));
            tasks.spawn_local(async move {
                loop {
                    seen.borrow_mut().reality.sample(&cluster, clock.now());
                    sleep(START_POLL_INTERVAL).await;
                }
            });
        }
        Ok(Self { clock, seen, _tasks: tasks })
    }

    pub(super) fn leader(&self) -> String {
        self.seen.borrow().leader.1.clone()
    }

    pub(super) fn leader_status(&self) -> Option<StatusResponse> {
        self.seen.borrow().leader_status.clone()
    }

    pub(super) fn swaps(&self) -> usize {
        self.seen.borrow().swaps
    }

    /// The newest term that any master has reported.
    pub(super) fn term(&self) -> u64 {
        self.seen.borrow().views.values().map(|(_, term, _)| *term).max().unwrap_or(0)
    }

    /// The term, if all masters have just named the same leader.
    pub(super) fn unanimous_term(&self, cluster: &Cluster) -> Option<u64> {
        let (seen, now) = (self.seen.borrow(), self.clock.now());
        let agrees = |master: &Arc<Machine>| {
            seen.views.get(&master.name).is_some_and(|(at, term, leader)| {
                now - at < FRESH_NANOS && (*term, leader) == (seen.leader.0, &seen.leader.1)
            })
        };
        cluster.masters().iter().all(agrees).then_some(seen.leader.0)
    }

    pub(super) fn move_into(self, evidence: &mut Evidence) {
        let seen = self.seen.take().evidence;
        evidence.masters = seen.masters;
        evidence.marker_reads = seen.marker_reads;
        evidence.checks.extend(seen.checks);
    }
}

impl Subject {
    async fn follow_status(self) {
        loop {
            if let Some(pid) = self.machine.pid() {
                self.read_status(pid).await;
            }
            sleep(STATUS_INTERVAL).await;
        }
    }

    async fn read_status(&self, pid: u32) {
        let Some((_, Ok(status))) = self.client.statuses().await.pop() else { return };
        if self.machine.pid() != Some(pid) || !is_admitted(&status) {
            return;
        }
        let (mut seen, at, leads) = (self.seen.borrow_mut(), self.clock.now(), leads(&status));
        let (master, term, revision) = (status.name.clone(), status.term, status.revision);
        if leads && term > seen.leader.0 {
            trace::event(&master, &format!("is seen to lead term {term}"));
            seen.leader = (term, master.clone());
        }
        if self.cluster.has_zones() && master == seen.leader.1 {
            seen.follow_members(&self.cluster, &status, at);
        }
        seen.views.insert(master.clone(), (at, term, status.leader));
        seen.evidence.masters.push(MasterObservation { at, master, pid, term, leads, revision });
    }

    async fn probe(self) {
        loop {
            let pid = self.machine.pid();
            let probes = async {
                if pid.is_some() {
                    tokio::join!(self.read_marker(), self.try_forbidden_write());
                }
                sleep(PROBE_INTERVAL).await;
            };
            let restarted = async {
                while self.machine.pid() == pid {
                    sleep(START_POLL_INTERVAL).await;
                }
            };
            tokio::select! {
                () = Box::pin(probes) => {}
                () = restarted => {}
            }
        }
    }

    async fn read_marker(&self) {
        let Some(found) = has_marker(&self.client).await else { return };
        let read = MarkerRead { at: self.clock.now(), master: self.machine.name.clone(), found };
        self.seen.borrow_mut().evidence.marker_reads.push(read);
    }

    async fn try_forbidden_write(&self) {
        let Some(admitted) = workloads::admits_forbidden_write(&self.client).await else { return };
        let failure =
            admitted.then(|| format!("{} admitted a forbidden object", self.machine.name));
        self.seen.borrow_mut().evidence.checks.push(Check { kind: CheckKind::Admission, failure });
    }
}

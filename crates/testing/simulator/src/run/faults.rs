//! The safety phase: injects and heals the faults of a plan.

use std::cell::RefCell;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use futures::future::join_all;
use quorate_chaos::evidence::{Compaction, DiskSwap, QuietStep};
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::observer::Observer;
use super::{Record, lasting, zones};
use crate::cluster::{Cluster, operator};
use crate::plan::{Action, CALM_MS, Fault, Kind, Peers, Plan, Victim, ZONES};
use crate::world::{Condition, Machine, trace};

/// How long after its end a master may still answer from the empty disk.
const DISK_SWAP_MARGIN_NANOS: u64 = 1_000_000_000;
/// How long a fault waits for a swap, and how often it asks. A swap takes two commits.
const SWAP_WAIT: Duration = Duration::from_secs(7);
const SWAP_POLL_INTERVAL: Duration = Duration::from_millis(8);

struct Injector<'a> {
    cluster: &'a Rc<Cluster>,
    observer: &'a Observer,
    record: RefCell<&'a mut Record>,
    /// The operator's latest action. There is one at a time.
    operator: RefCell<JoinHandle<Result<()>>>,
    /// Until then, an election may be due to an earlier fault.
    disturbed_until: RefCell<Instant>,
}

/// Returns when all faults are healed, with the operator's action that may still be running.
pub(super) async fn inject_all(
    cluster: &Rc<Cluster>,
    observer: &Observer,
    plan: &Plan,
    record: &mut Record,
) -> JoinHandle<Result<()>> {
    let injector = Injector {
        cluster,
        observer,
        record: RefCell::new(record),
        operator: RefCell::new(idle()),
        disturbed_until: RefCell::new(Instant::now()),
    };
    sleep(Duration::from_secs(1)).await;
    for step in &plan.steps {
        let start = Instant::now();
        // A damage may stop the leader at any time, and a priority may depose it.
        let is_calm = plan.damages.is_empty()
            && !cluster.has_zones()
            && start >= *injector.disturbed_until.borrow()
            && injector.operator.borrow().is_finished();
        let before = observer.unanimous_term(cluster).filter(|_| is_calm);
        join_all(step.faults.iter().map(|fault| injector.inject(fault))).await;
        sleep_until(start + Duration::from_millis(step.length_ms)).await;
        if let (Some(before), [fault]) = (before, &step.faults[..])
            && fault.spares_leader()
        {
            let faults = format!("fault {}, {:?}", fault.number, fault.kind);
            let step = QuietStep { faults, before, after: observer.term(), late_ms: 0 };
            injector.record.borrow_mut().evidence.quiet.push(step);
        }
    }
    injector.operator.into_inner()
}

fn idle() -> JoinHandle<Result<()>> {
    spawn_local(async { Ok(()) })
}

impl Injector<'_> {
    async fn inject(&self, fault: &Fault) {
        sleep(Duration::from_millis(fault.delay_ms)).await;
        if fault.victim == Victim::SwappingLeader
            && !matches!(timeout(SWAP_WAIT, Box::pin(self.swap_begins())).await, Ok(Ok(())))
        {
            return;
        }
        let victims = self.victims(fault);
        let is_operator_busy =
            matches!(fault.kind, Kind::Operator(_)) && !self.operator.borrow().is_finished();
        if victims.is_empty() || is_operator_busy {
            return;
        }
        let names: Vec<&str> = victims.iter().map(|victim| victim.name.as_str()).collect();
        let who = format!("fault {}", fault.number);
        let what = format!("{:?} on {}", fault.kind, names.join(", "));
        trace::event(&who, &what);
        self.record.borrow_mut().faults.push(fault.number);
        let from = self.observer.clock.now();
        let mut imposed = Vec::new();
        for victim in &victims {
            imposed.extend(self.condition(fault, victim).map(|condition| victim.impose(condition)));
        }
        sleep(Duration::from_millis(fault.hold_ms)).await;
        if !imposed.is_empty() {
            trace::event_with_detail(&who, "healed", &what);
        }
        *self.disturbed_until.borrow_mut() = Instant::now() + Duration::from_millis(CALM_MS - 100);
        if fault.kind == Kind::EmptyDisk {
            let until = self.observer.clock.now() + DISK_SWAP_MARGIN_NANOS;
            let swap = |master: &str| DiskSwap { master: master.to_owned(), from, until };
            self.record.borrow_mut().evidence.disk_swaps.extend(names.into_iter().map(swap));
        }
    }

    async fn swap_begins(&self) -> Result<()> {
        let masters = lasting::masters(self.cluster)?;
        loop {
            let leader = self.observer.leader();
            if let Some((_, client)) = masters.iter().find(|(name, _)| *name == leader)
                && let Some((_, Ok(status))) = client.statuses().await.pop()
                && zones::is_swapping(&status)
            {
                trace::event(&leader, "is in a joint configuration");
                return Ok(());
            }
            sleep(SWAP_POLL_INTERVAL).await;
        }
    }

    /// The leader is the one that was seen last, whether or not it still leads.
    fn victims(&self, fault: &Fault) -> Vec<Arc<Machine>> {
        let (mut candidates, leader) = (self.cluster.masters(), self.observer.leader());
        match fault.victim {
            Victim::AllMasters => return candidates,
            Victim::Zone => return self.cluster.machines_in(ZONES[fault.choice % ZONES.len()]),
            Victim::Leader | Victim::SwappingLeader => {
                candidates.retain(|master| master.name == leader)
            }
            Victim::Follower => candidates.retain(|master| master.name != leader),
            Victim::Node => candidates.clone_from(&self.cluster.nodes),
        }
        choose(candidates, fault.choice)
    }

    /// What `fault` does to `victim`. An operator's action is started instead.
    fn condition(&self, fault: &Fault, victim: &Arc<Machine>) -> Option<Condition> {
        if let Kind::Operator(action) = fault.kind {
            if action == Action::RotateKey {
                // It compacts the history at a revision that the operator is not told.
                let sent = self.observer.clock.now();
                let compaction = Compaction { sent, acknowledged: None, revision: u64::MAX };
                self.record.borrow_mut().evidence.compactions.push(compaction);
            }
            let (cluster, victim) = (Rc::clone(self.cluster), Arc::clone(victim));
            let (number, earlier) = (fault.number, self.operator.replace(idle()));
            self.operator.replace(spawn_local(async move {
                // After a failure, the run is to report that one.
                earlier.await??;
                Box::pin(operator::act(&cluster, action, &victim, number)).await
            }));
        }
        condition_of(self.cluster, fault.kind, victim, fault.choice)
    }
}

/// What a fault of this kind does to `victim`; `None` for an operator's action.
pub(super) fn condition_of(
    cluster: &Cluster,
    kind: Kind,
    victim: &Machine,
    choice: usize,
) -> Option<Condition> {
    Some(match kind {
        Kind::Stop(stop) => Condition::Down(stop),
        Kind::Freeze(threads) => Condition::Frozen(threads),
        Kind::Disk(fault) => Condition::Disk(fault),
        Kind::EmptyDisk => Condition::EmptyDisk,
        Kind::Clock { seconds } => Condition::ClockOffset { seconds },
        Kind::Link(link, direction, peers) => {
            let peers = addresses(cluster, peers, victim, choice);
            Condition::Link { peers, direction, fault: link }
        }
        Kind::Operator(_) => return None,
    })
}

fn addresses(cluster: &Cluster, peers: Peers, victim: &Machine, choice: usize) -> Vec<IpAddr> {
    let others = |machines: &[Arc<Machine>]| -> Vec<IpAddr> {
        machines.iter().map(|it| it.address).filter(|it| *it != victim.address).collect()
    };
    match peers {
        Peers::Everybody => others(&cluster.machines),
        Peers::Masters => others(&cluster.master_machines),
        Peers::OneMaster => choose(others(&cluster.masters()), choice / 4),
        Peers::Clients => vec![cluster.workstation.address],
        Peers::OtherZones => {
            let remote = cluster.machines.iter().filter(|it| it.is_remote_from(victim));
            remote.map(|it| it.address).collect()
        }
    }
}

/// One of the candidates, if there are any.
fn choose<T>(mut candidates: Vec<T>, choice: usize) -> Vec<T> {
    let index = choice.checked_rem(candidates.len());
    index.map(|index| candidates.swap_remove(index)).into_iter().collect()
}

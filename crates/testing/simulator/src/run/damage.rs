//! Disk damage in the safety phase: damages one master at a time, and waits for its recovery.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use quorate_chaos::damage::{self, FULL_TOLERANCE, OlderFiles, has_full_tolerance};
use quorate_chaos::run::converge::{CONVERGENCE_TIMEOUT, goal, has_missed_goal, hashes_of};
use quorate_chaos::run::wait_for;
use quorate_chaos::workload::History;
use quorate_client::Client;
use tokio::time::{Instant, sleep};

use super::Record;
use crate::cluster::{Cluster, SCRUB_INTERVAL};
use crate::plan::{DamageFault, Plan, Situation};
use crate::world::{Condition, Imposed, Machine, Stop, trace};

/// Longer than a tick, in which a signal is delivered.
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The time that a scrub gets to finish.
const SCRUB_MARGIN: Duration = Duration::from_secs(1);
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);

struct Injector<'a> {
    cluster: &'a Cluster,
    history: &'a History,
    /// A client of each master, by name.
    clients: BTreeMap<String, Client>,
    older: BTreeMap<String, OlderFiles>,
    /// When the plan's other faults are healed.
    healed_at: Instant,
    record: Record,
}

/// Returns when the last victim has recovered, or one has failed to.
pub(super) async fn inject_all(
    cluster: &Cluster,
    history: &History,
    plan: &Plan,
) -> Result<Record> {
    if plan.damages.is_empty() {
        return Ok(Record::default());
    }
    let client = |master: &Arc<Machine>| Ok((master.name.clone(), cluster.client_of(master)?));
    let steps = Duration::from_millis(plan.steps.iter().map(|step| step.length_ms).sum());
    let mut injector = Injector {
        cluster,
        history,
        clients: cluster.master_machines.iter().map(client).collect::<Result<_>>()?,
        older: BTreeMap::new(),
        healed_at: Instant::now() + steps,
        record: Record::default(),
    };
    for fault in &plan.damages {
        let is_over = !steps.is_zero() && Instant::now() > injector.healed_at;
        if is_over || has_missed_goal(&injector.record.evidence) {
            break;
        }
        sleep(Duration::from_millis(fault.delay_ms)).await;
        let _damaged = Box::pin(injector.inject(fault)).await?;
        Box::pin(injector.check_recovery()).await;
    }
    Ok(injector.record)
}

impl Injector<'_> {
    /// Returns when the victim has had a chance to find its damage, and all masters may run.
    async fn inject(&mut self, fault: &DamageFault) -> Result<Imposed> {
        let mut masters = self.cluster.masters();
        let first = fault.choice % masters.len();
        masters.rotate_left(first);
        let (victim, others) = (&masters[0], &masters[1..]);
        let (lagging, intact) = match fault.situation {
            Situation::Behind(_) => others.split_at(others.len() / 2),
            _ => (&[][..], &[][..]),
        };
        let who = format!("fault {}", fault.number);
        trace::event(&who, &format!("Damage({:?}) on {}", fault.situation, victim.name));
        let older = self.older.entry(victim.name.clone()).or_default();
        older.remember(&victim.data_directory())?;

        let lagging = stop(lagging, Stop::Terminate).await;
        // Nothing overwrites this write, so its loss shows at the end. Other faults may prevent it.
        let (history, client) = (self.history, &self.clients[&victim.name]);
        drop(wait_for("a write", WRITE_TIMEOUT, async || history.mark(client, None).await).await);
        let (stopped, intact) = match fault.situation {
            Situation::Stopped(how) | Situation::Behind(how) => {
                tokio::join!(stop(&masters[..1], how), stop(intact, how))
            }
            Situation::Running(_) | Situation::Scrubbed => (Vec::new(), Vec::new()),
        };

        let damaged = victim.impose(Condition::Damaged);
        let data = victim.data_directory();
        if let Some(damage) = damage::inflict(&data, older, fault.class, None, fault.seed)? {
            victim.flush_disk()?;
            trace::event_with_detail(&who, "damaged", &damage.to_string());
            self.record.faults.push(fault.number);
            self.record.damages.push(damage);
        }
        drop((stopped, lagging));
        sleep(Duration::from_millis(fault.hold_ms)).await;
        drop(intact);
        match fault.situation {
            Situation::Running(how) => drop(stop(&masters[..1], how).await),
            Situation::Scrubbed => sleep(SCRUB_INTERVAL + SCRUB_MARGIN).await,
            Situation::Stopped(_) | Situation::Behind(_) => {}
        }
        Ok(damaged)
    }

    /// Also compares the replicas, because a later repair would hide a difference.
    async fn check_recovery(&mut self) {
        let (cluster, clients, evidence) = (self.cluster, &self.clients, &mut self.record.evidence);
        let timeout =
            self.healed_at.saturating_duration_since(Instant::now()) + CONVERGENCE_TIMEOUT;
        let mut hashes = Vec::new();
        goal(evidence, FULL_TOLERANCE, timeout, async || {
            let (masters, tls) = cluster.endpoints();
            let clients: Vec<_> = masters.iter().map(|(name, _)| clients[name].clone()).collect();
            has_full_tolerance(&clients).await?;
            hashes = hashes_of(&masters, Some(&tls.client())).await?;
            trace::event("run", "full tolerance");
            Ok(())
        })
        .await;
        evidence.members.extend(hashes);
    }
}

/// Stops the masters at once, and waits for their exit. They start when the result is dropped.
async fn stop(masters: &[Arc<Machine>], how: Stop) -> Vec<Imposed> {
    let down = masters.iter().map(|master| master.impose(Condition::Down(how))).collect();
    loop {
        sleep(STOP_POLL_INTERVAL).await;
        if masters.iter().all(|master| master.pid().is_none()) {
            return down;
        }
    }
}

//! One run: starts a cluster and its clients, injects the plan's faults, lets the cluster recover, and
//! hands the evidence to the chaos harness's checkers.

mod damage;
mod faults;
mod isolation;
mod lasting;
mod liveness;
mod logs;
mod observer;
mod tolerance;
mod workloads;
mod zones;

use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use quorate_chaos::damage::Damage;
use quorate_chaos::evidence::{Evidence, StepExits};
use quorate_chaos::health::HealthRecorder;
use quorate_chaos::history::Clock;
use quorate_chaos::invariants::{self, Outcome, Verdict};
use quorate_chaos::run::converge::has_missed_goal;
use quorate_chaos::workload::{History, RunningClients, WorkloadOptions};

use crate::cluster::{self, Cluster};
use crate::plan::Plan;
use crate::report::{Report, Violation};
use crate::world::{self, Machine, World, trace};
use observer::Observer;

/// Runs `plan`, with the machines' files below `directory`. Call it once per process, on a thread that
/// has not used random numbers or hash maps yet. `log` is a filter in the syntax of `QUORATE_LOG`.
pub fn run(seed: u64, plan: Plan, directory: &Path, log: Option<&str>) -> Result<Report> {
    logs::install(log)?;
    let world = World::new(seed, plan.physics, &cluster::machine_names(&plan), directory)?;
    let machines = world.machines();
    let script = {
        let machines = machines.clone();
        async move {
            let mut record = Record::default();
            let completed = Box::pin(script(seed, &plan, machines, &mut record)).await;
            (record, completed, trace::finish())
        }
    };
    let (Record { mut evidence, faults, damages, swaps }, completed, (trace_hash, timeline)) =
        world.run(script).with_context(|| format!("the run panicked: {:?}", logs::panics()))?;
    logs::move_into(&mut evidence);
    evidence.ends = machines.iter().map(|machine| exits(machine)).collect();
    let mut report = match completed {
        Ok(()) => Report { seed, ..Report::default() },
        Err(error) => Report::incomplete(seed, format!("{error:#}")),
    };
    for Verdict { name, outcome, checked, .. } in invariants::check(&evidence) {
        match outcome {
            Outcome::Violated(details) => {
                report.violations.push(Violation { invariant: name, details })
            }
            Outcome::Held => report.held.push((name, checked)),
            Outcome::NotDecided(details) => {
                let invariant = format!("{name} (undecided)");
                report.violations.push(Violation { invariant, details });
            }
            Outcome::NotChecked => {}
        }
    }
    let simulated_seconds = world::elapsed().as_secs_f64();
    let trace_hash = format!("{trace_hash:016x}");
    Ok(Report { trace_hash, simulated_seconds, faults, damages, swaps, timeline, ..report })
}

fn exits(machine: &Machine) -> StepExits {
    let reasons = machine.unexpected_exits();
    let ended = reasons.first().map(|_| machine.name.clone());
    StepExits { faults: reasons.join("; "), ended: ended.into_iter().collect() }
}

#[derive(Default)]
struct Record {
    evidence: Evidence,
    faults: Vec<usize>,
    damages: Vec<Damage>,
    swaps: usize,
}

async fn script(
    seed: u64,
    plan: &Plan,
    machines: Vec<Arc<Machine>>,
    record: &mut Record,
) -> Result<()> {
    let clock = Clock::start();
    let cluster = Rc::new(Cluster::create(plan, machines).await?);
    let room = workloads::prepare(&cluster).await?;
    let mut health = HealthRecorder::new(clock);
    let lasted = Box::pin(lasting::inject_all(&cluster, plan, &mut health, record)).await;
    record.evidence.health = health.history();
    lasted?;
    let history = History::new(clock, Arc::default(), 0);
    let options = WorkloadOptions {
        clients: plan.clients,
        watchers: 1,
        pause: Duration::from_millis(plan.pause_ms),
        pods: true,
        compact: true,
    };
    let (client, etcd) = (|n| cluster.client(n), |n| cluster.etcd(n).map(Some));
    let mut clients = RunningClients::start(options, seed, &history, client, etcd).await?;
    let observer = Observer::start(&cluster, clock)?;
    let churn = tokio::spawn(workloads::churn(cluster.client(2)?, room));
    if plan.loses_zone {
        Box::pin(zones::lose_zone(&cluster, &observer, &history, &mut record.evidence)).await?;
    }

    trace::event("run", "safety phase");
    let faults = async {
        let operator = faults::inject_all(&cluster, &observer, plan, record).await;
        churn.abort();
        operator.await?
    };
    let (operated, damaged) = tokio::join!(faults, damage::inject_all(&cluster, &history, plan));
    let damaged = damaged.context("failed to damage a disk")?;
    record.faults.extend(damaged.faults);
    record.damages.extend(damaged.damages);
    record.evidence.convergence.extend(damaged.evidence.convergence);
    record.evidence.members.extend(damaged.evidence.members);

    trace::event("run", "liveness phase");
    let evidence = &mut record.evidence;
    let recovered = async {
        operated?;
        liveness::check(&cluster, &history, &mut clients, room, plan.isolated, evidence).await
    };
    let recovered = Box::pin(recovered).await;
    if recovered.is_ok() && !has_missed_goal(evidence) {
        if cluster.has_zones() {
            Box::pin(zones::check_rest(&cluster, &observer, evidence)).await;
        }
        health.wait_healed(&lasting::masters(&cluster)?, "all faults").await;
        evidence.health = health.history();
    }
    clients.stop().await;
    record.swaps = observer.swaps();
    observer.move_into(evidence);
    let operators = std::mem::take(&mut evidence.compactions);
    history.move_into(evidence);
    evidence.compactions.extend(operators);
    let histories = (&evidence.registers, &evidence.transactions, &evidence.sets, &evidence.lists);
    trace::mix(serde_json::to_string(&histories)?);
    recovered
}

//! Fault injection: applies the faults of a plan to the cluster, and heals them afterwards.

mod damage;
pub mod operators;
mod stall;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use nix::sys::signal::Signal;
use quorate_testkit::links::{CLIENTS, Links, Rule};
use quorate_testkit::membership::slot;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::disk::DiskFault;
use crate::history::Nanos;
use crate::plan::{Direction, Fault, PartitionFrom, Selector, Torn};
use crate::target::Target;
use crate::workload::History;
use operators::Undo;

/// The record of a fault that was injected, or skipped.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct InjectedFault {
    /// What was done.
    pub fault: String,
    pub victims: Vec<String>,
    pub from: Nanos,
    /// When it was healed.
    pub until: Nanos,
    /// Did masters alone suffer?
    pub spares_nodes: bool,
    #[serde(default)]
    pub turns_clock: bool,
    /// Why it could not be carried out.
    pub skipped: Option<String>,
}

impl InjectedFault {
    /// The fault with its victims.
    #[must_use]
    pub fn title(&self) -> String {
        if self.victims.is_empty() {
            return self.fault.clone();
        }
        format!("{} ({})", self.fault, self.victims.join(", "))
    }
}

/// An action that heals a fault.
#[derive(Debug)]
pub enum Heal {
    /// Let the node be used again.
    Uncordon(String),
    /// Its disk is well again.
    Disk(String),
    /// Finish a replacement, or take back an admission, for which there was no majority.
    FillSlots,
    /// Replace this master, whose data is damaged or gone.
    Replace(String),
    /// Remove the master that was added.
    Shrink(String),
    Start(String),
    /// The same after what was not synced is gone from its disk.
    StartAfterCrash(String),
    /// The same when it has ended because of its disk.
    StartIfExited(String),
    /// Let it go on.
    Continue(String),
    /// Abort the tasks that stall processes.
    StopStalling(JoinSet<()>),
    StartDocker(String),
    /// Let it go on.
    ContinueDocker(String),
    /// Heal the link of the node's host.
    Plug(String),
    Clock(String),
    /// Remove the rule for what the first sends to the second.
    Link(String, String),
    /// Undo what an operator did.
    Operator(Undo),
}

impl Heal {
    /// The process that is healed; none when it is a link, a slot, or a node object's mark.
    fn process(&self) -> Option<&str> {
        match self {
            Self::Uncordon(_)
            | Self::Link(..)
            | Self::FillSlots
            | Self::Operator(_)
            | Self::StopStalling(_) => None,
            Self::Disk(name)
            | Self::Replace(name)
            | Self::Shrink(name)
            | Self::Start(name)
            | Self::StartAfterCrash(name)
            | Self::StartIfExited(name)
            | Self::Continue(name)
            | Self::StartDocker(name)
            | Self::ContinueDocker(name)
            | Self::Plug(name)
            | Self::Clock(name) => Some(name),
        }
    }

    /// Is there still what it heals? A master that another fault of the same step, or another
    /// heal of it, has replaced took its disk, its clock and its damage along.
    fn concerns(&self, processes: &[String]) -> bool {
        self.process().is_none_or(|name| processes.iter().any(|known| known == name))
    }
}

/// Carries a fault out. Returns whom it hit and how it is healed.
///
/// # Errors
/// When it cannot be carried out; then nothing has to be healed but what `heals` holds.
pub async fn inject(
    target: &Target,
    history: &History,
    fault: &Fault,
    random: &mut StdRng,
    heals: &mut Vec<Heal>,
) -> Result<Vec<String>> {
    match fault {
        Fault::Kill(who) => signal(target, who, Signal::SIGKILL, random, heals).await,
        Fault::Terminate(who) => signal(target, who, Signal::SIGTERM, random, heals).await,
        Fault::Pause(who) => signal(target, who, Signal::SIGSTOP, random, heals).await,
        Fault::Stall { who, run_ms } => {
            let victims = target.resolve(who, random).await?;
            stall::inject(target, &victims, *run_ms, random, heals);
            Ok(victims)
        }
        Fault::Transfer => target.transfer().await.map(|leader| vec![leader]),
        Fault::Cut { who, from, direction } => {
            let victims = target.resolve(who, random).await?;
            for name in &victims {
                cut(target, name, *from, *direction, heals)?;
            }
            Ok(victims)
        }
        Fault::Bridge => bridge(target, random, heals),
        Fault::Slow { who, delay_ms, loss } => {
            let victims = target.resolve(who, random).await?;
            let delay = Duration::from_millis(*delay_ms);
            let rule = Rule { delay, loss: *loss, ..Rule::default() };
            for name in &victims {
                for other in everybody_but(target, name) {
                    set(target, name, &other, rule, heals)?;
                    set(target, &other, name, rule, heals)?;
                }
            }
            Ok(victims)
        }
        Fault::PowerCut { .. }
        | Fault::FailSyncs(_)
        | Fault::FailWrites(_)
        | Fault::FullDisk { .. }
        | Fault::SlowDisk { .. } => disks(target, fault, random, heals).await,
        Fault::Damage(fault) => {
            Box::pin(damage::inject(target, history, fault, random, heals)).await
        }
        Fault::FlipBit(_) | Fault::Wipe(_) | Fault::Replace(_) | Fault::Grow => {
            members(target, fault, random, heals).await
        }
        Fault::Clock { who, by_seconds } => {
            let victims = target.resolve(who, random).await?;
            for name in &victims {
                heals.push(Heal::Clock(name.clone()));
                target.cluster().skew_clock(name, *by_seconds)?;
            }
            Ok(victims)
        }
        Fault::KillDocker(who) | Fault::PauseDocker(who) => {
            docker(target, fault, &target.resolve(who, random).await?, heals).await
        }
        Fault::KillAgent | Fault::KillNode | Fault::CutNode | Fault::DeletePod | Fault::Drain => {
            nodes(target, fault, random, heals).await
        }
        Fault::EmptyDisk { .. }
        | Fault::OldDisk(_)
        | Fault::CloneNode
        | Fault::JoinTwice
        | Fault::Reject { .. }
        | Fault::Distance { .. }
        | Fault::OtherOptions(_)
        | Fault::CutOffBackup(_) => Box::pin(operators::inject(target, fault, random, heals)).await,
        Fault::CutMachine(_) | Fault::RebootMachine(_) | Fault::KillMachine(_) => {
            bail!("this cluster does not run on test machines")
        }
    }
}

/// What hits nodes and pods.
async fn nodes(
    target: &Target,
    fault: &Fault,
    random: &mut StdRng,
    heals: &mut Vec<Heal>,
) -> Result<Vec<String>> {
    let cluster = target.cluster();
    match fault {
        Fault::DeletePod => target.delete_any_pod(random).await.map(|name| vec![name]),
        Fault::Drain => {
            let name = target.any_node_object(random).await?;
            heals.push(Heal::Uncordon(name.clone()));
            target.drain(&name).await?;
            Ok(vec![name])
        }
        Fault::CutNode => {
            let name = target.any_node(random)?;
            if let Ok(host) = cluster.host(&name) {
                heals.push(Heal::Plug(name.clone()));
                host.unplug().await?;
                return Ok(vec![name]);
            }
            for master in target.masters() {
                set(target, &name, &master, CUT, heals)?;
                set(target, &master, &name, CUT, heals)?;
            }
            Ok(vec![name])
        }
        _ => {
            let name = target.any_node(random)?;
            heals.push(Heal::Start(name.clone()));
            if *fault == Fault::KillNode {
                cluster.kill_node(&name).await?;
            } else {
                cluster.signal(&name, Signal::SIGKILL)?;
            }
            Ok(vec![name])
        }
    }
}

/// The daemons of nodes.
async fn docker(
    target: &Target,
    fault: &Fault,
    victims: &[String],
    heals: &mut Vec<Heal>,
) -> Result<Vec<String>> {
    for name in victims {
        let host = target.cluster().host(name)?;
        if matches!(fault, Fault::KillDocker(_)) {
            heals.push(Heal::StartDocker(name.clone()));
            host.kill_docker().await?;
        } else {
            heals.push(Heal::ContinueDocker(name.clone()));
            host.pause_docker()?;
        }
    }
    Ok(victims.to_vec())
}

/// One signal for all victims, so that "all" means all at once.
async fn signal(
    target: &Target,
    who: &Selector,
    signal: Signal,
    random: &mut StdRng,
    heals: &mut Vec<Heal>,
) -> Result<Vec<String>> {
    let victims = target.resolve(who, random).await?;
    for name in &victims {
        let paused = signal == Signal::SIGSTOP;
        heals.push(if paused { Heal::Continue(name.clone()) } else { Heal::Start(name.clone()) });
        target.cluster().signal(name, signal)?;
    }
    Ok(victims)
}

/// Disk faults.
async fn disks(
    target: &Target,
    fault: &Fault,
    random: &mut StdRng,
    heals: &mut Vec<Heal>,
) -> Result<Vec<String>> {
    let (who, disk_fault) = match fault {
        Fault::PowerCut { who, torn } => return cut_power(target, who, *torn, random, heals).await,
        Fault::FailSyncs(who) => (who, DiskFault::SyncsFail),
        Fault::FailWrites(who) => (who, DiskFault::WritesFail),
        Fault::FullDisk { who, room_mb } => (who, DiskFault::Full { room: room_mb * 1024 * 1024 }),
        Fault::SlowDisk { who, delay_ms } => {
            (who, DiskFault::SlowSyncs(Duration::from_millis(*delay_ms)))
        }
        other => bail!("{other} is not a disk fault"),
    };
    let victims = target.resolve(who, random).await?;
    for name in &victims {
        target.inject_disk_fault(name, disk_fault)?;
        heals.push(Heal::Disk(name.clone()));
        // It ends by itself; and what it was told is lost is really lost.
        match disk_fault {
            DiskFault::SlowSyncs(_) => {}
            DiskFault::SyncsFail => heals.push(Heal::StartAfterCrash(name.clone())),
            _ => heals.push(Heal::StartIfExited(name.clone())),
        }
    }
    Ok(victims)
}

async fn cut_power(
    target: &Target,
    who: &Selector,
    torn: Torn,
    random: &mut StdRng,
    heals: &mut Vec<Heal>,
) -> Result<Vec<String>> {
    let victims = signal(target, who, Signal::SIGKILL, random, heals).await?;
    for name in &victims {
        target.cluster().wait_exited(name).await?;
        target.crash_disk(name, torn, random)?;
    }
    Ok(victims)
}

/// Masters that are damaged or replaced.
async fn members(
    target: &Target,
    fault: &Fault,
    random: &mut StdRng,
    heals: &mut Vec<Heal>,
) -> Result<Vec<String>> {
    let Some(who) = fault.replaces() else { bail!("{fault} is not a membership fault") };
    if *fault == Fault::Grow {
        let slot = target.spare_slot()?;
        // It may be there though nobody has said so in time.
        heals.extend([Heal::Shrink(slot.next()), Heal::FillSlots]);
        return target.grow(slot).await.map(|name| vec![name]);
    }
    let name = target.resolve(who, random).await?.pop().context("no master to replace")?;
    if matches!(fault, Fault::Replace(_)) {
        heals.push(Heal::FillSlots);
        let new = target.replace(&name).await?;
        return Ok(vec![name, new]);
    }
    heals.push(Heal::Replace(name.clone()));
    let cluster = target.cluster();
    cluster.kill(&name).await?;
    if matches!(fault, Fault::Wipe(_)) {
        target.wipe(&name)?;
    } else {
        target.flip_bit(&name, random)?;
    }
    // It may refuse to run: that is what it should do when it notices.
    cluster.start_again(&name)?;
    Ok(vec![name])
}

/// Timeout of the status request that checks whether a master survived a disk fault.
const LIVENESS_TIMEOUT: Duration = Duration::from_millis(500);

const CUT: Rule = Rule { cut: true, delay: Duration::ZERO, loss: 0.0 };

fn links(target: &Target) -> Result<&Links> {
    target
        .cluster()
        .links()
        .context("network faults need the proxy, which this cluster runs without")
}

pub(crate) fn set(
    target: &Target,
    from: &str,
    to: &str,
    rule: Rule,
    heals: &mut Vec<Heal>,
) -> Result<()> {
    links(target)?.set(slot(from), slot(to), rule);
    heals.push(Heal::Link(from.to_owned(), to.to_owned()));
    Ok(())
}

fn everybody_but(target: &Target, name: &str) -> Vec<String> {
    let masters = target.masters().into_iter().filter(|other| other != name);
    masters.chain(target.nodes.iter().cloned()).chain([CLIENTS.to_owned()]).collect()
}

pub(crate) fn cut(
    target: &Target,
    name: &str,
    from: PartitionFrom,
    direction: Direction,
    heals: &mut Vec<Heal>,
) -> Result<()> {
    let masters = target.masters();
    let is_master = |other: &String| masters.contains(other);
    let others = everybody_but(target, name).into_iter().filter(|other| match from {
        PartitionFrom::Masters => is_master(other),
        PartitionFrom::Clients => !is_master(other),
        PartitionFrom::Everybody => true,
    });
    for other in others {
        if direction != Direction::Out {
            set(target, &other, name, CUT, heals)?;
        }
        if direction != Direction::In {
            set(target, name, &other, CUT, heals)?;
        }
    }
    Ok(())
}

/// Two masters, the leader or not, that do not hear each other; a third hears both.
fn bridge(target: &Target, random: &mut StdRng, heals: &mut Vec<Heal>) -> Result<Vec<String>> {
    let mut masters = target.masters();
    masters.shuffle(random);
    masters.truncate(2);
    if let [one, other] = masters.as_slice() {
        set(target, one, other, CUT, heals)?;
        set(target, other, one, CUT, heals)?;
    }
    Ok(masters)
}

/// Heals everything that was broken. What is healed already stays as it is.
pub async fn heal(target: &Target, mut heals: Vec<Heal>, random: &mut StdRng) -> Result<()> {
    let cluster = target.cluster();
    let processes = target.processes();
    heals.retain(|heal| heal.concerns(&processes));
    // First, so that no SIGSTOP follows the SIGCONT below.
    for heal in &mut heals {
        if let Heal::StopStalling(tasks) = heal {
            tasks.shutdown().await;
        }
    }
    for heal in &heals {
        match heal {
            // It may have been killed while it was paused.
            Heal::Continue(name) => drop(cluster.signal(name, Signal::SIGCONT)),
            Heal::ContinueDocker(name) => cluster.host(name)?.continue_docker(),
            Heal::Plug(name) => cluster.host(name)?.plug().await?,
            // A process without a clock of ours failed to have it turned.
            Heal::Clock(name) if cluster.has_clock(name) => cluster.skew_clock(name, 0)?,
            Heal::Link(from, to) => links(target)?.set(slot(from), slot(to), Rule::default()),
            _ => {}
        }
    }
    for heal in &heals {
        if let Heal::StartAfterCrash(name) = heal {
            // Whoever has not noticed yet goes with the power, too.
            drop(cluster.signal(name, Signal::SIGKILL));
            cluster.wait_exited(name).await?;
            target.crash_disk(name, Torn::No, random)?;
        }
    }
    for heal in &heals {
        if let Heal::Disk(name) = heal {
            target.heal_disk(name)?;
        }
    }
    for heal in &heals {
        if let Heal::StartDocker(name) = heal {
            cluster.start_docker(name).await?;
        }
    }
    for (name, even_if_it_answers) in starts(&heals) {
        if !even_if_it_answers {
            if answers(target, name).await {
                continue;
            }
            drop(cluster.signal(name, Signal::SIGKILL));
        }
        start(target, name).await?;
    }
    for heal in heals {
        if !heal.concerns(&target.processes()) {
            continue;
        }
        match heal {
            Heal::FillSlots => target.fill_slots().await?,
            Heal::Replace(name) => drop(target.replace(&name).await?),
            Heal::Shrink(name) => target.shrink(&name).await?,
            Heal::Uncordon(name) => target.uncordon(&name).await?,
            Heal::Operator(undo) => Box::pin(operators::undo(target, undo)).await?,
            _ => {}
        }
    }
    Ok(())
}

/// Which processes to start again, each once though two faults hit it, and whether even if it
/// answers.
fn starts(heals: &[Heal]) -> BTreeMap<&str, bool> {
    let mut starts = BTreeMap::new();
    for heal in heals {
        let (name, certain) = match heal {
            Heal::Start(name) | Heal::StartAfterCrash(name) => (name.as_str(), true),
            Heal::StartIfExited(name) => (name.as_str(), false),
            _ => continue,
        };
        *starts.entry(name).or_default() |= certain;
    }
    starts
}

async fn answers(target: &Target, name: &str) -> bool {
    let Ok(client) = target.observer_of(name) else { return false };
    timeout(LIVENESS_TIMEOUT, client.status()).await.is_ok_and(|status| status.is_ok())
}

/// Starts a process again that was killed or told to end.
async fn start(target: &Target, name: &str) -> Result<()> {
    let cluster = target.cluster();
    // A process that was asked to end gets its time to do so.
    cluster.wait_exited(name).await?;
    // An agent ends when it finds no Docker at its start.
    cluster.start_docker(name).await?;
    cluster.start_again(name)
}

#[cfg(test)]
#[path = "faults_test.rs"]
mod tests;

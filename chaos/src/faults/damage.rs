//! The `damage` fault: stops masters, damages a file of one, and starts them in the worst order.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use nix::sys::signal::Signal;
use quorate_testkit::wait_for;
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;

use super::Heal;
use crate::damage::{self, FULL_TOLERANCE, OlderFiles};
use crate::plan::{DamageFault, Stop, Torn};
use crate::target::Target;
use crate::workload::History;

/// A master that needs more repairs than this in a day stays out of the cluster.
const MAX_DAMAGES_PER_MASTER: usize = 3;
/// Timeout for the cluster to recover from an earlier fault, and for a write.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Writes just before the damage. Nothing overwrites them, so their loss shows at the end.
const LAST_WRITES: usize = 10;

/// Returns the victim, followed by a description of its damage.
pub(super) async fn inject(
    target: &Target,
    history: &History,
    fault: &DamageFault,
    random: &mut StdRng,
    heals: &mut Vec<Heal>,
) -> Result<Vec<String>> {
    wait_for(FULL_TOLERANCE, TIMEOUT, async || target.has_full_tolerance().await).await?;
    let victim = target.resolve(&fault.who, random).await?.pop().context("no master to damage")?;
    let damages = target.fault_state().damaged.iter().filter(|name| **name == victim).count();
    ensure!(damages < MAX_DAMAGES_PER_MASTER, "{victim} was damaged {damages} times already");
    let (data, mut older) = (target.cluster().data_dir(&victim), OlderFiles::default());
    older.remember(&data)?;

    let mut others = target.masters();
    others.retain(|name| fault.behind && *name != victim);
    others.shuffle(random);
    let (lagging, intact) = others.split_at(others.len() / 2);
    stop(target, lagging, Stop::Terminate, random, heals).await?;
    let client = target.client(0)?;
    for _ in 0..LAST_WRITES {
        wait_for("a write is acknowledged", TIMEOUT, async || history.mark(&client, None).await)
            .await?;
    }
    let stopped: Vec<String> = intact.iter().chain([&victim]).cloned().collect();
    stop(target, &stopped, fault.stop, random, heals).await?;

    let damage = damage::inflict(&data, &older, fault.file, fault.how, random.random())?;
    let damage = damage.with_context(|| format!("{victim} has no file to damage in this way"))?;
    target.sync_disk(&victim);
    target.fault_state().damaged.push(victim.clone());
    for name in lagging.iter().chain([&victim]).filter(|_| fault.stop != Stop::No) {
        target.cluster().start_again(name)?;
        heals.retain(|heal| heal.process() != Some(name.as_str()));
    }
    Ok(vec![victim, damage.to_string()])
}

async fn stop(
    target: &Target,
    masters: &[String],
    how: Stop,
    random: &mut StdRng,
    heals: &mut Vec<Heal>,
) -> Result<()> {
    let signal = match how {
        Stop::No => {
            // The next scrub may be an hour away, but a start finds the damage too.
            heals.extend(masters.iter().cloned().map(Heal::StartAfterCrash));
            return Ok(());
        }
        Stop::Terminate => Signal::SIGTERM,
        Stop::Kill | Stop::PowerCut => Signal::SIGKILL,
    };
    for name in masters {
        heals.push(Heal::Start(name.clone()));
        target.cluster().signal(name, signal)?;
    }
    for name in masters {
        target.cluster().wait_exited(name).await?;
        if how == Stop::PowerCut {
            target.crash_disk(name, Torn::Prefix, random)?;
        }
    }
    Ok(())
}

//! Stall fault: stops and continues processes repeatedly, as an overcommitted hypervisor does.

use std::ops::RangeInclusive;
use std::time::Duration;

use nix::sys::signal::Signal;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::Heal;
use crate::target::Target;

const STOP_MS: RangeInclusive<u64> = 200..=700;

/// Stalls each victim on a schedule of its own, until the fault is healed.
pub(super) fn inject(
    target: &Target,
    victims: &[String],
    run_ms: u64,
    random: &mut StdRng,
    heals: &mut Vec<Heal>,
) {
    let mut tasks = JoinSet::new();
    for name in victims {
        heals.push(Heal::Continue(name.clone()));
        // Task "stall": runs until it is aborted.
        tasks.spawn(stall(target.clone(), name.clone(), run_ms, StdRng::from_rng(random)));
    }
    heals.push(Heal::StopStalling(tasks));
}

async fn stall(target: Target, name: String, run_ms: u64, mut random: StdRng) {
    loop {
        let run = Duration::from_millis(run_ms).mul_f64(random.random_range(0.5..1.5));
        let stop = Duration::from_millis(random.random_range(STOP_MS));
        for (delay, signal) in [(run, Signal::SIGSTOP), (stop, Signal::SIGCONT)] {
            sleep(delay).await;
            // Otherwise a `quorate status` that spans two stalls would count the master as down.
            target.fault_state().phase += 1;
            // Another fault of the step may have killed the process.
            let _ = target.cluster().signal(&name, signal);
        }
    }
}

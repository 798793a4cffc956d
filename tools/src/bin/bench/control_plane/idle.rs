//! What a control plane costs while nothing changes.

use std::time::{Duration, Instant};

use anyhow::Result;
use quorate_tools::hardware::Hardware;
use quorate_tools::processes::Processes;

use super::Record;

/// Time for the work that the pods' creation left behind, such as their Events.
const SETTLE: Duration = Duration::from_secs(15);

/// A simulated disk counts syncs, and the kernel counts the bytes written only to a real one.
pub async fn measure(
    masters: &Processes,
    hardware: &Hardware,
    time: Duration,
    record: &mut Record<'_>,
) -> Result<()> {
    tokio::time::sleep(SETTLE).await;
    let (start, cpu, written, syncs) =
        (Instant::now(), masters.cpu_seconds()?, masters.written_mb()?, hardware.syncs());
    tokio::time::sleep(time).await;
    let hours = start.elapsed().as_secs_f64() / 3_600.0;
    record("idle: CPU time per hour, three masters", "s", (masters.cpu_seconds()? - cpu) / hours);
    match hardware.syncs().zip(syncs) {
        Some((after, before)) => {
            record("idle: syncs per hour, three masters", "syncs", (after - before) as f64 / hours)
        }
        None => record(
            "idle: written per hour, three masters",
            "MB",
            (masters.written_mb()? - written) / hours,
        ),
    }
    record("idle: resident memory, three masters", "MB", masters.resident_mb()?);
    Ok(())
}

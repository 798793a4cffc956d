//! MVCC garbage collection task: deletes compacted history on a background thread, throttled while
//! clients are writing.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_store::{BackendError, Sweep};
use tokio_util::sync::CancellationToken;

use crate::failpoint;
use crate::fatal::Fatal;
use crate::state::State;

/// While clients write, each step is followed by a sleep of this many times its duration.
const THROTTLE_FACTOR: u32 = 3;
/// Caps the throttling sleep, since a step may have been blocked by a snapshot installation.
const MAX_THROTTLE_SLEEP: Duration = Duration::from_millis(50);

/// Runs garbage collection, on every member, until `cancel` fires. Waits for its blocking thread,
/// so the database is unused once this returns. Storage errors are fatal.
pub(crate) async fn run(state: Arc<State>, fatal: Fatal, cancel: CancellationToken) {
    let mut compaction = state.machine.compaction();
    // Cannot fail: `state` owns the sender.
    let mut due = async || drop(compaction.wait_for(|now| !now.is_swept()).await);
    while cancel.run_until_cancelled(due()).await.is_some() {
        let (state, cancel) = (Arc::clone(&state), cancel.clone());
        let reason = match quorate_host::spawn_blocking(move || sweep(&state, &cancel)).await {
            Ok(Ok(())) => continue,
            Ok(Err(error)) => error.to_string(),
            Err(panic) => panic.to_string(),
        };
        return fatal.signal(format!("failed to remove compacted history: {reason}"));
    }
}

/// Deletes compacted history until done or cancelled. Blocks the calling thread.
fn sweep(state: &State, cancel: &CancellationToken) -> Result<(), BackendError> {
    let begin = Instant::now();
    let mut seen = state.machine.revision();
    while !cancel.is_cancelled() {
        let step = Instant::now();
        let left = state.machine.sweep()?;
        failpoint::pass("sweep-after-step");
        let now = state.machine.revision();
        match left {
            Sweep::Done => {
                state.metrics.sweep.observe(begin.elapsed());
                break;
            }
            Sweep::More if now != seen => {
                quorate_host::sleep((step.elapsed() * THROTTLE_FACTOR).min(MAX_THROTTLE_SLEEP))
            }
            // Do not throttle: no client is writing, or garbage collection is falling behind.
            Sweep::More | Sweep::Behind => {}
        }
        seen = now;
    }
    Ok(())
}

//! Warm-up before a window's first fault and before power cuts. A fault proves nothing on a cluster
//! that has acknowledged no writes, so these wait for the clients' progress as well as for a fixed time.

use std::time::Duration;

use anyhow::{Result, ensure};
use quorate_testkit::wait_for;

/// Minimum time of work without faults.
pub(super) const DURATION: Duration = Duration::from_secs(1);
/// How much longer the clients may take for their writes.
pub(super) const TIMEOUT: Duration = Duration::from_secs(30);
const MIN_WRITES: usize = 20;

/// Waits until `acknowledged` counts enough writes. A run without clients needs none.
pub(super) async fn wait_for_writes(
    clients: u32,
    timeout: Duration,
    acknowledged: impl Fn() -> usize,
) -> Result<()> {
    let enough = async || {
        let writes = acknowledged();
        ensure!(
            clients == 0 || writes >= MIN_WRITES,
            "only {writes} of {MIN_WRITES} were acknowledged; the cluster is unhealthy or the \
             machine is overloaded"
        );
        Ok(())
    };
    wait_for("the clients' writes before the next fault", timeout, enough).await.map(drop)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    use super::*;

    #[tokio::test]
    async fn waits_until_enough_writes_are_acknowledged() {
        let writes = AtomicUsize::new(0);
        wait_for_writes(9, TIMEOUT, || writes.fetch_add(7, Relaxed) + 7).await.unwrap();
        assert_eq!(writes.into_inner(), 21);
    }

    #[tokio::test]
    async fn too_few_writes_fail_a_run_with_clients() {
        let error = wait_for_writes(9, Duration::ZERO, || 3).await.unwrap_err();
        assert!(error.to_string().contains("only 3 of 20 were acknowledged"), "{error}");
        wait_for_writes(0, Duration::ZERO, || 0).await.unwrap();
    }
}

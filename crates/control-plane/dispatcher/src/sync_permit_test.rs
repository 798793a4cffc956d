use super::*;

/// Tokio's clock is paused, and advances only when all tasks are waiting.
#[tokio::test(start_paused = true)]
async fn slow_agent_does_not_block_other_sessions() {
    let sync_permits = Semaphore::new(1);
    let mut sync = SyncPermit::take(&sync_permits).await;
    sync.wait_for(async {}).await;
    assert_eq!(sync_permits.available_permits(), 0, "one that answers at once keeps its turn");
    let waiting = async {
        let mut sync = SyncPermit::take(&sync_permits).await;
        sync.release();
    };
    let slow = sync.wait_for(waiting);
    tokio::time::timeout(20 * PERMIT_HOLD_TIMEOUT, slow)
        .await
        .expect("the other had its turn meanwhile");
    assert_eq!(sync_permits.available_permits(), 1);
    sync.reacquire().await;
    sync.reacquire().await;
    assert_eq!(sync_permits.available_permits(), 0);
    drop(sync);
    assert_eq!(sync_permits.available_permits(), 1);
}

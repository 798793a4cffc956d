use super::*;

#[tokio::test(start_paused = true)]
async fn heavy_load_outlasts_gap_between_entries() {
    let load = WriteLoad::default();
    assert!(load.is_light(HEAVY_IN_FLIGHT - 1));
    assert!(!load.is_light(HEAVY_IN_FLIGHT));
    tokio::time::advance(HEAVY_FOR / 2).await;
    assert!(!load.is_light(0), "all clients were just answered");
    tokio::time::advance(HEAVY_FOR / 2).await;
    assert!(load.is_light(0));
}

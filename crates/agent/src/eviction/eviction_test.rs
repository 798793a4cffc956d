use futures::FutureExt as _;

use super::*;

#[test]
fn eviction_is_per_pod_until_forgotten() {
    let evictions = Evictions::default();
    let mut waiting = Box::pin(evictions.until_evicted("a"));
    assert!(waiting.as_mut().now_or_never().is_none());
    let eviction = Eviction { message: "why".to_owned(), grace: None, node_pressure: true };
    evictions.evict("b", eviction.clone());
    assert!(waiting.as_mut().now_or_never().is_none());
    evictions.evict("a", eviction.clone());
    assert!(waiting.now_or_never().is_some());
    assert_eq!(evictions.verdict("a"), Some(eviction));
    evictions.forget("a");
    assert_eq!(evictions.verdict("a"), None);
}

#[test]
fn image_thresholds_must_be_ordered_percentages() {
    let check = |image_gc_high_percent, image_gc_low_percent| {
        let hard = Thresholds::default();
        EvictionOptions { hard, image_gc_high_percent, image_gc_low_percent }.check()
    };
    assert_eq!(EvictionOptions::default().check(), Ok(()));
    assert_eq!(check(100, 0), Ok(()));
    assert!(check(101, 80).unwrap_err().to_string().contains("--image-gc-high-threshold"));
    assert!(check(70, 80).unwrap_err().to_string().contains("--image-gc-low-threshold"));
}

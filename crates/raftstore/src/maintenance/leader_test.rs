use super::*;

#[test]
fn revision_compaction_retains_configured_count() {
    let compactor = Compactor::new(AutoCompaction::Revisions(100));
    assert_eq!(compactor.due(100, 0), None);
    assert_eq!(compactor.due(110, 0), None, "not for a few revisions");
    assert_eq!(compactor.due(111, 0), Some(11));
    assert_eq!(compactor.due(5000, 4890), None);
    assert_eq!(Compactor::new(AutoCompaction::Off).due(5000, 0), None);
}

#[tokio::test]
async fn age_compaction_retains_recent_revisions() {
    let age = Duration::from_secs(100);
    let mut compactor = Compactor::new(AutoCompaction::Age(age));
    let now = Instant::now();
    // Simulate elapsed time.
    let begin = now.checked_sub(Duration::from_secs(195)).unwrap();
    for second in 0..=195 {
        compactor.note(1000 + second, begin + Duration::from_secs(second));
    }
    let due = compactor.due(2000, 0).unwrap();
    let oldest_kept = 1000 + 95;
    assert!(due <= oldest_kept && due + 10 >= oldest_kept, "{due}");
    assert_eq!(compactor.due(2000, due), None);
    let mut young = Compactor::new(AutoCompaction::Age(age));
    young.note(7, now);
    assert_eq!(young.due(2000, 0), None, "a new leader waits until it knows");
}

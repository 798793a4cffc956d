use super::*;
use crate::pods::fake::Fake;

#[test]
fn removes_unused_pulled_images_oldest_first() {
    let pulled = [("new", 9), ("old", 5), ("running", 1), ("awaited", 2), ("gone", 3)];
    let records = Records::from(pulled.map(|(id, last_used)| {
        (id.to_owned(), Record { names: BTreeSet::from([format!("{id}:1")]), last_used })
    }));
    let stored = ["foreign", "new", "old", "running", "awaited"].map(|id| StoredImage {
        id: id.to_owned(),
        in_use: id == "running",
        ..StoredImage::default()
    });
    let order = removal_order(&records, &stored, &BTreeSet::from(["awaited:1".to_owned()]));
    assert_eq!(order.iter().map(|image| image.id.as_str()).collect::<Vec<_>>(), ["old", "new"]);
}

#[test]
fn disk_usage_is_based_on_available_space() {
    let disk = |available| Filesystem { capacity: 1000, available, ..Filesystem::default() };
    assert!(!is_fuller_than(disk(150), 85));
    assert!(is_fuller_than(disk(149), 85));
    assert!(!is_fuller_than(disk(0), 100));
}

#[tokio::test]
async fn only_pulled_images_are_persisted() {
    let dir = tempfile::tempdir().unwrap();
    let load = || PulledImages::load(dir.path(), Arc::new(Fake::default()));
    let first = load();
    first.record_use("local:1");
    first.record_pull("img:1").await;
    let records = load().records.into_inner();
    let names: Vec<String> = records.into_values().flat_map(|record| record.names).collect();
    assert_eq!(names, ["img:1"]);
}

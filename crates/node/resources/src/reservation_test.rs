use super::*;

/// Reserves on a disk with a reserve of 20 bytes and no free inodes.
fn grant(all: &Arc<Reservations>, free: u64, bytes: u64) -> Result<Reservation, NoSpace> {
    let [free, reserve, amount] = [free, 20, bytes].map(Footprint::of_bytes);
    all.grant(Path::new("/disk"), Reading { device: 1, free, reserve }, amount)
}

#[test]
fn space_is_promised_once() {
    let all = Arc::default();
    let first = grant(&all, 100, 50).unwrap();
    assert!(grant(&all, 100, 31).is_err());
    drop(first);
    assert!(grant(&all, 100, u64::MAX).is_err());
    assert!(grant(&all, 100, 80).is_ok());
}

#[test]
fn written_space_counts_once() {
    let all = Arc::default();
    let _restore = grant(&all, 100, 50).unwrap();
    assert!(grant(&all, 60, 31).is_err());
    assert!(grant(&all, 60, 30).is_ok());
}

#[test]
fn small_writes_spare_a_reservation() {
    let all = Arc::default();
    let _restore = grant(&all, 100, 50).unwrap();
    let granted = [100, 90, 80, 70].map(|free| grant(&all, free, 10).is_ok());
    assert_eq!(granted, [true, true, true, false]);
}

#[test]
fn reserve_exceeds_the_threshold() {
    let disk = Filesystem { capacity: 1000, inodes: 100, ..Filesystem::default() };
    assert_eq!(reserve_of(disk, Footprint::of_bytes(100)), Footprint { bytes: 200, inodes: 10 });
    assert_eq!(reserve_of(disk, Footprint::of_bytes(500)).bytes, 550);
}

#[tokio::test]
async fn only_node_disks_keep_a_reserve() {
    let dir = tempfile::tempdir().unwrap();
    let node =
        |on: &Path| Arc::new(Reservations::new(vec![(on.into(), Footprint::of_bytes(u64::MAX))]));
    let (full, other) = (node(dir.path()), node(Path::new("/proc")));
    assert!(matches!(full.reserve(dir.path(), 1).await, Err(NoSpace::Short { .. })));
    assert!(full.guard(dir.path(), async {}).await.is_ok());
    assert!(other.reserve(dir.path(), 1).await.is_ok());
    assert!(matches!(other.reserve(&dir.path().join("no"), 1).await, Err(NoSpace::Unknown { .. })));
}

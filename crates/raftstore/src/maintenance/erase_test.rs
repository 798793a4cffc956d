use std::path::{Path, PathBuf};

use quorate_store::Store as _;

use crate::tests::cluster_test::{Cluster, holds};

/// Has no repeated four-byte sequence, so compression leaves it unchanged.
const MARKER: &str = "Zq7Xw2Kp9Vb4Nm6Tj1Hd8Gf3Ls5Rc0Yu";

/// Finds a file under `path` that contains the marker. Tolerates files being deleted concurrently.
fn find_marker(path: &Path) -> Option<PathBuf> {
    if let Ok(entries) = std::fs::read_dir(path) {
        return entries.flatten().find_map(|entry| find_marker(&entry.path()));
    }
    let content = std::fs::read(path).ok()?;
    content.windows(MARKER.len()).any(|window| window == MARKER.as_bytes()).then(|| path.into())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn erase_removes_compacted_value_from_all_files() {
    let (mut cluster, leader, _) = Cluster::elected(|_| {}).await;
    cluster.put(leader, "k", MARKER).await.unwrap();
    cluster.equal_hashes().await;
    // The value is in the log's WAL; this also writes it to state files and a Raft snapshot.
    cluster.store(leader).erase().await.unwrap();
    assert!(find_marker(&cluster.data_dir(leader).join("snapshots")).is_some());

    let revision = cluster.put(leader, "k", "new").await.unwrap();
    cluster.store(leader).compact(revision, false).await.unwrap();
    for i in cluster.alive() {
        assert_eq!(cluster.get(i, "k").await.as_deref(), Some("new"));
        assert!(find_marker(&cluster.data_dir(i)).is_some());
        cluster.store(i).erase().await.unwrap();
        // RocksDB may unlink a replaced file on a background thread.
        holds("no file has the value", || find_marker(&cluster.data_dir(i)).is_none()).await;
    }

    let follower = cluster.other_than(leader);
    cluster.kill(follower);
    cluster.restart(follower).await;
    assert_eq!(cluster.get(follower, "k").await.as_deref(), Some("new"));
    cluster.stop().await;
}

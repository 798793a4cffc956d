use quorate_store::Store as _;

use super::*;
use crate::tests::cluster_test::Cluster;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trial_restore_verifies_hash_and_values() {
    let (cluster, leader, _) = Cluster::elected(|_| {}).await;
    for (key, value) in [("secret", "old"), ("other", "x"), ("secret", "new")] {
        cluster.put(leader, key, value).await.unwrap();
    }
    let store = cluster.store(leader);
    store.compact(store.status().revision - 1, false).await.unwrap();
    let (revision, content) = cluster.snapshot(leader).await;
    let live = store.hash_kv(revision).await.unwrap();
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("file");
    let restore = |scratch: &str, expected: &[u8]| {
        let check = |_: &[u8], value: &[u8]| {
            if value == expected { Ok(()) } else { Err("wrong value".to_owned()) }
        };
        trial_restore(&file, &dir.path().join(scratch), |key| key == b"secret", check)
    };

    std::fs::write(&file, &content).unwrap();
    assert_eq!(restore("a", b"new").unwrap(), live);
    assert!(restore("b", b"old").unwrap_err().to_string().contains("wrong value"));
    std::fs::write(&file, &content[..content.len() - 1]).unwrap();
    assert!(matches!(restore("c", b"new"), Err(RaftStoreError::Snapshot { .. })));
    cluster.stop().await;
}

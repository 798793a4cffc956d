use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;

use quorate_store::{Store as _, TxnRequest};

use super::*;
use crate::tests::cluster_test::{Cluster, holds, until};

/// Three members with the data of an earlier cluster version, of which the first two run.
async fn unmigrated(version: u32) -> Cluster {
    let mut cluster = Cluster::empty("http", |options| {
        options.election_timeout = Duration::from_secs(1);
        options.zone = "a".into();
    });
    let fixture = format!("../../tests/fixtures/version-{version}/cluster.snapshot");
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join(fixture);
    for i in 0..3 {
        crate::restore(&file, &cluster.options(i), false).await.unwrap();
    }
    cluster.restart_all(0..2).await;
    cluster
}

fn zones(cluster: &Cluster, i: usize) -> usize {
    cluster.store(i).status().members.iter().filter(|it| it.member.zone == "a").count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn migration_needs_only_a_quorum_and_precedes_every_write() {
    for version in [1, 3] {
        let mut cluster = unmigrated(version).await;
        let (leader, _) = cluster.leader().await;
        let store = cluster.store(leader);
        let write = store.txn(TxnRequest::put("early", "v"));
        tokio::time::timeout(Duration::from_millis(200), write).await.unwrap_err();
        let refused = until("a refusal", async || store.finalize_upgrade(false).await.err()).await;
        assert!(refused.to_string().contains("m3 is unreachable"), "{refused}");
        assert_eq!((store.status().cluster_version, zones(&cluster, leader)), (version, 0));
        drop(store);

        until("the migration", async || {
            let (leader, term) = cluster.leader().await;
            cluster.store(leader).migrate(term).await.ok()
        })
        .await;
        check_peers(&cluster.options(2)).await.unwrap();
        cluster.restart(2).await;
        holds("all have published their zone", || zones(&cluster, 2) == 3).await;
        assert_eq!(cluster.get(2, "kept").await.as_deref(), Some("second"));
        assert_eq!(cluster.get(2, "early").await, None);
        assert_eq!(cluster.store(2).status().cluster_version, SERVING_VERSION);
        cluster.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_old_master_stops_the_others() {
    let cluster = unmigrated(3).await;
    let has_registered = || !cluster.store(1).state.machine.instances().unwrap().is_empty();
    holds("m2 has data", has_registered).await;
    check_peers(&cluster.options(2)).await.unwrap();

    cluster.store(1).peers.credentials.accepts_old_protocols.store(true, Relaxed);
    let mut joining = cluster.options(2);
    joining.data_dir = cluster.dir.path().join("empty");
    for options in [&cluster.options(2), &joining] {
        let refused = until("a refusal", async || check_peers(options).await.err()).await;
        for part in ["beside m2:", "quorate upgrade finalize", "stop all masters"] {
            assert!(refused.to_string().contains(part), "{refused}");
        }
    }
    assert!(!joining.data_dir.exists());
    cluster.fails(0, "cannot run beside m2").await;
    cluster.stop().await;
}

#[test]
fn only_masters_of_an_old_cluster_count() {
    let reply = |newest_version, registered| pb::StateReply {
        member: 2,
        newest_version,
        instances: vec![pb::Instance::default(); registered],
        ..Default::default()
    };
    assert!(is_outdated(1, &reply(0, 0)) && is_outdated(1, &reply(3, 0)));
    assert!(is_outdated(1, &reply(4, 1)), "release 0.4, not finalized");
    assert!(!is_outdated(1, &reply(4, 0)), "release 0.4 with an empty directory");
    assert!(!is_outdated(epoch::start(1), &reply(3, 1)), "left behind by a recovery");
}

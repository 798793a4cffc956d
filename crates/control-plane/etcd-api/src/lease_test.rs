use futures::stream;
use quorate_proto::etcd::etcdserverpb as pb;
use quorate_proto::etcd::etcdserverpb::kv_server::Kv as _;
use quorate_proto::etcd::etcdserverpb::lease_server::Lease as _;
use quorate_serve::faulty_store::{FaultyStore, RENEWAL_LATENCY};
use quorate_store::MemoryStore;
use tokio::sync::mpsc;
use tonic::{Code, Request};

use crate::Etcd;
use crate::testing::{etcd, on, put_of, refused, soon};

async fn grant(etcd: &Etcd, id: i64, ttl: i64) -> pb::LeaseGrantResponse {
    let request = pb::LeaseGrantRequest { ttl, id };
    etcd.lease_grant(Request::new(request)).await.unwrap().into_inner()
}

async fn look(etcd: &Etcd, id: i64) -> pb::LeaseTimeToLiveResponse {
    let request = pb::LeaseTimeToLiveRequest { id, keys: true };
    etcd.lease_time_to_live(Request::new(request)).await.unwrap().into_inner()
}

#[tokio::test]
async fn revoking_lease_deletes_attached_keys() {
    let etcd = etcd().await;
    let lease = grant(&etcd, 0, 60).await;
    assert!(lease.id != 0 && lease.ttl == 60, "{lease:?}");
    for key in ["b", "a"] {
        let put = pb::PutRequest { lease: lease.id, ..put_of(key, "") };
        etcd.put(Request::new(put)).await.unwrap();
    }
    let seen = look(&etcd, lease.id).await;
    assert_eq!((seen.granted_ttl, seen.keys), (60, vec!["a".into(), "b".into()]));
    assert!((1..=60).contains(&seen.ttl), "{}", seen.ttl);
    assert_eq!(etcd.get("a").await.kvs[0].lease, lease.id);
    let revoke = etcd.lease_revoke(Request::new(pb::LeaseRevokeRequest { id: lease.id })).await;
    assert_eq!(revoke.unwrap().into_inner().header.unwrap().revision, 4);
    assert_eq!((etcd.get("a").await.count, etcd.get("b").await.count), (0, 0));
    let gone = look(&etcd, lease.id).await;
    assert_eq!((gone.ttl, gone.granted_ttl), (-1, 0), "not an error in etcd");
}

#[tokio::test]
async fn lease_list_and_errors_match_etcd() {
    let etcd = etcd().await;
    for id in [9, 5] {
        grant(&etcd, id, 60).await;
    }
    let list = etcd.lease_leases(Request::new(pb::LeaseLeasesRequest {})).await.unwrap();
    let ids: Vec<i64> = list.into_inner().leases.into_iter().map(|lease| lease.id).collect();
    assert_eq!(ids, [5, 9]);
    let ask = |id, ttl| etcd.lease_grant(Request::new(pb::LeaseGrantRequest { ttl, id }));
    refused(ask(5, 60).await, Code::FailedPrecondition, "lease already exists");
    refused(ask(6, 9_000_000_001).await, Code::OutOfRange, "too large lease TTL");
    assert!(ask(7, -3).await.unwrap().into_inner().ttl > 0, "raised to what makes sense");
    let revoke = etcd.lease_revoke(Request::new(pb::LeaseRevokeRequest { id: 77 })).await;
    refused(revoke, Code::NotFound, "requested lease not found");
}

#[tokio::test]
async fn keep_alives_are_answered_in_order() {
    let etcd = etcd().await;
    grant(&etcd, 5, 60).await;
    let (out, mut answers) = mpsc::channel(8);
    let requests = [5, 6, 5].map(|id| Ok(pb::LeaseKeepAliveRequest { id }));
    soon(etcd.keep_alive(stream::iter(requests), &out)).await;
    drop(out);
    let mut seen = Vec::new();
    while let Some(answer) = answers.recv().await {
        let answer = answer.unwrap();
        seen.push((answer.id, answer.ttl));
    }
    assert_eq!(seen, [(5, 60), (6, 0), (5, 60)]);
}

#[tokio::test(start_paused = true)]
async fn one_stream_renews_leases_concurrently() {
    const LEASES: i64 = 1000;
    let etcd = on(FaultyStore::new(MemoryStore::new()), |_| {}).await;
    let ttl = (RENEWAL_LATENCY * LEASES as u32 / 2).as_secs().cast_signed();
    for id in 1..=LEASES {
        grant(&etcd, id, ttl).await;
    }
    let (out, mut answers) = mpsc::channel(LEASES as usize);
    let requests = (1..=LEASES).map(|id| Ok(pb::LeaseKeepAliveRequest { id }));
    soon(etcd.keep_alive(stream::iter(requests), &out)).await;
    for id in 1..=LEASES {
        let answer = answers.try_recv().unwrap().unwrap();
        assert_eq!((answer.id, answer.ttl), (id, ttl));
    }
}

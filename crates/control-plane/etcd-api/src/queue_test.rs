use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::StreamExt as _;
use quorate_proto::etcd::etcdserverpb as pb;
use quorate_proto::etcd::etcdserverpb::lease_server::Lease as _;
use quorate_proto::etcd::v3electionpb as election;
use quorate_proto::etcd::v3electionpb::election_server::Election as _;
use quorate_proto::etcd::v3lockpb as lock;
use quorate_proto::etcd::v3lockpb::lock_server::Lock as _;
use quorate_serve::faulty_store::FaultyStore;
use quorate_store::MemoryStore;
use tokio::task::JoinHandle;
use tonic::{Code, Request, Status};

use crate::Etcd;
use crate::testing::{etcd, on, said, soon};

async fn grant_leases(etcd: &Etcd, ids: &[i64]) {
    for &id in ids {
        etcd.lease_grant(Request::new(pb::LeaseGrantRequest { ttl: 60, id })).await.unwrap();
    }
}

async fn lock(etcd: &Etcd, lease: i64) -> Result<lock::LockResponse, Status> {
    let request = lock::LockRequest { name: "l".into(), lease };
    Ok(etcd.lock(Request::new(request)).await?.into_inner())
}

fn lock_later(etcd: &Etcd, lease: i64) -> JoinHandle<Result<lock::LockResponse, Status>> {
    let etcd = etcd.clone();
    tokio::spawn(async move { lock(&etcd, lease).await })
}

async fn until_count(etcd: &Etcd, key: &str, count: i64) {
    soon(async {
        while etcd.get(key).await.count != count {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    })
    .await;
}

#[tokio::test]
async fn lock_is_exclusive_and_fifo() {
    let etcd = etcd().await;
    grant_leases(&etcd, &[0xa, 0xb, 0xc]).await;
    let held = lock(&etcd, 0xa).await.unwrap();
    assert_eq!(held.key.as_ref(), b"l/a", "the layout of clientv3's concurrency package");
    let again = lock(&etcd, 0xa).await.unwrap();
    assert_eq!(again.key, held.key, "the holder holds it already");
    let second = lock_later(&etcd, 0xb);
    until_count(&etcd, "l/b", 1).await;
    let third = lock_later(&etcd, 0xc);
    until_count(&etcd, "l/c", 1).await;
    assert!(!second.is_finished() && !third.is_finished());
    let unlock = lock::UnlockRequest { key: held.key };
    etcd.unlock(Request::new(unlock)).await.unwrap();
    assert_eq!(soon(second).await.unwrap().unwrap().key.as_ref(), b"l/b");
    assert!(!third.is_finished());
    etcd.lease_revoke(Request::new(pb::LeaseRevokeRequest { id: 0xb })).await.unwrap();
    assert_eq!(soon(third).await.unwrap().unwrap().key.as_ref(), b"l/c");
}

/// A holder's repeated call must not release the lock, even if that call could time out.
#[tokio::test]
async fn repeated_acquire_keeps_lock_and_leadership() {
    let store = FaultyStore::new(MemoryStore::new());
    let etcd = on(store.clone(), |_| {}).await;
    grant_leases(&etcd, &[1]).await;
    let held = lock(&etcd, 1).await.unwrap();
    soon(campaign(&etcd, 1, "one")).await.unwrap().unwrap();
    store.cut_off.store(true, Ordering::Relaxed);
    assert_eq!(lock(&etcd, 1).await.unwrap().key, held.key);
    soon(campaign(&etcd, 1, "uno")).await.unwrap().unwrap();
    store.cut_off.store(false, Ordering::Relaxed);
    assert_eq!(etcd.get("l/1").await.count, 1);
    assert_eq!(etcd.get("e/1").await.kvs[0].value, "uno");
}

#[tokio::test]
async fn cancelled_waiter_leaves_queue() {
    let etcd = etcd().await;
    grant_leases(&etcd, &[1, 2]).await;
    lock(&etcd, 1).await.unwrap();
    let waiting = lock_later(&etcd, 2);
    until_count(&etcd, "l/2", 1).await;
    waiting.abort();
    until_count(&etcd, "l/2", 0).await;
}

#[tokio::test]
async fn waiter_with_revoked_lease_cannot_acquire() {
    let etcd = etcd().await;
    grant_leases(&etcd, &[1, 2]).await;
    lock(&etcd, 1).await.unwrap();
    let waiting = lock_later(&etcd, 2);
    until_count(&etcd, "l/2", 1).await;
    for id in [2, 1] {
        etcd.lease_revoke(Request::new(pb::LeaseRevokeRequest { id })).await.unwrap();
    }
    let status = soon(waiting).await.unwrap().unwrap_err();
    assert_eq!(said(&status), (Code::Unknown, "mutex: session is expired".to_owned()));
    let status = lock(&etcd, 99).await.unwrap_err();
    assert_eq!(status.message(), "etcdserver: requested lease not found");
}

fn campaign(
    etcd: &Etcd,
    lease: i64,
    value: &'static str,
) -> JoinHandle<Result<election::CampaignResponse, Status>> {
    let etcd = etcd.clone();
    let request = election::CampaignRequest { name: "e".into(), lease, value: value.into() };
    tokio::spawn(async move { Ok(etcd.campaign(Request::new(request)).await?.into_inner()) })
}

#[tokio::test]
async fn observer_sees_every_leader_change() {
    let etcd = etcd().await;
    grant_leases(&etcd, &[1, 2]).await;
    let who = || Request::new(election::LeaderRequest { name: "e".into() });
    assert_eq!(etcd.leader(who()).await.unwrap_err().message(), "election: no leader");
    let mut seen = etcd.observe(who()).await.unwrap().into_inner();
    let first = soon(campaign(&etcd, 1, "one")).await.unwrap().unwrap().leader.unwrap();
    let mut next = async || soon(seen.next()).await.unwrap().unwrap().kv.unwrap().value;
    assert_eq!(next().await, "one");
    let second = campaign(&etcd, 2, "two");
    until_count(&etcd, "e/2", 1).await;
    let proclaim = |leader: &election::LeaderKey, value: &'static str| election::ProclaimRequest {
        leader: Some(leader.clone()),
        value: value.into(),
    };
    etcd.proclaim(Request::new(proclaim(&first, "uno"))).await.unwrap();
    assert_eq!(next().await, "uno");
    let leader = etcd.leader(who()).await.unwrap().into_inner().kv.unwrap();
    assert_eq!((leader.value.as_ref(), leader.lease), (&b"uno"[..], 1));
    let resign = election::ResignRequest { leader: Some(first.clone()) };
    etcd.resign(Request::new(resign)).await.unwrap();
    soon(second).await.unwrap().unwrap();
    assert_eq!(next().await, "two");
    let deposed = etcd.proclaim(Request::new(proclaim(&first, "x"))).await.unwrap_err();
    assert_eq!(deposed.message(), "election: not leader");
}

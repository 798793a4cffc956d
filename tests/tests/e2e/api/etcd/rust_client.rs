//! Tests with the `etcd-client` crate, an independent implementation of the protocol, against all masters.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use etcd_client::{
    Client, Compare, CompareOp, Error, EventType, GetOptions, LockOptions, PutOptions, SortOrder,
    SortTarget, Txn, TxnOp, TxnOpResponse, WatchOptions, WatchStream,
};
use quorate_testkit::TestCluster;

use super::WAIT_TIMEOUT;

async fn connect(cluster: &TestCluster) -> Result<Client> {
    Ok(Client::connect(cluster.file()?.urls(), None).await?)
}

/// Every call may go to another master.
pub async fn a_rust_client_writes_and_watches(cluster: &TestCluster) -> Result<()> {
    let mut client = connect(cluster).await?;
    let options = WatchOptions::new().with_prefix().with_prev_key();
    let mut watch = client.watch("r/", Some(options)).await?;
    let created = watch.message().await?.context("the watch ended")?;
    ensure!(created.created() && !created.canceled(), "{created:?}");

    for (key, value) in [("r/b", "2"), ("r/a", "1"), ("r/c", "3")] {
        client.put(key, value, None).await?;
    }
    let options = GetOptions::new()
        .with_prefix()
        .with_sort(SortTarget::Value, SortOrder::Descend)
        .with_limit(2);
    let got = client.get("r/", Some(options)).await?;
    let values: Vec<_> = got.kvs().iter().map(|kv| kv.value()).collect();
    ensure!(got.more() && got.count() == 3 && values == [b"3", b"2"], "{got:?}");

    let change = Txn::new()
        .when([Compare::value("r/a", CompareOp::Equal, "1")])
        .and_then([TxnOp::put("r/a", "one", None), TxnOp::delete("r/b", None)])
        .or_else([TxnOp::get("r/a", None)]);
    ensure!(client.txn(change.clone()).await?.succeeded(), "the value was 1");
    let second = client.txn(change).await?;
    let [TxnOpResponse::Get(now)] = &second.op_responses()[..] else {
        bail!("not what was asked for: {second:?}");
    };
    ensure!(!second.succeeded() && now.kvs()[0].value() == b"one", "{second:?}");

    let seen = events(&mut watch, 5).await?;
    let expected = [
        (EventType::Put, "r/b", ""),
        (EventType::Put, "r/a", ""),
        (EventType::Put, "r/c", ""),
        (EventType::Put, "r/a", "1"),
        (EventType::Delete, "r/b", "2"),
    ];
    let expected = expected.map(|(kind, key, before)| (kind, key.to_owned(), before.to_owned()));
    ensure!(seen == expected, "{seen:?}");

    let revision = got.header().context("no header")?.revision();
    let then = GetOptions::new().with_revision(revision);
    let then = client.get("r/b", Some(then)).await?;
    ensure!(then.kvs().first().is_some_and(|kv| kv.value() == b"2"), "{then:?}");
    Ok(())
}

/// Type, key, and the value before, of the next events.
async fn events(
    watch: &mut WatchStream,
    number: usize,
) -> Result<Vec<(EventType, String, String)>> {
    let mut seen = Vec::new();
    while seen.len() < number {
        let next = tokio::time::timeout(WAIT_TIMEOUT, watch.message()).await;
        let next = next.with_context(|| format!("only {seen:?}"))??.context("the watch ended")?;
        for event in next.events() {
            let key = event.kv().context("an event without a key")?.key_str()?.to_owned();
            let before = event.prev_kv().map(|kv| kv.value_str()).transpose()?.unwrap_or_default();
            seen.push((event.event_type(), key, before.to_owned()));
        }
    }
    Ok(seen)
}

pub async fn a_rust_client_has_leases_and_locks(cluster: &TestCluster) -> Result<()> {
    let mut client = connect(cluster).await?;
    let lease = client.lease_grant(60, None).await?.id();
    let (mut keeper, mut kept) = client.lease_keep_alive(lease).await?;
    keeper.keep_alive().await?;
    let renewed = kept.message().await?.context("no answer to a renewal")?;
    ensure!(renewed.id() == lease && renewed.ttl() == 60, "{renewed:?}");

    let options = LockOptions::new().with_lease(lease);
    let lock = client.lock("r-mutex", Some(options)).await?;
    let mut other = connect(cluster).await?;
    let mut waiting = tokio::spawn(async move { other.lock("r-mutex", None).await });
    let early = tokio::time::timeout(Duration::from_millis(200), &mut waiting).await;
    ensure!(early.is_err(), "two hold the lock: {early:?}");
    client.unlock(lock.key()).await?;
    let next = tokio::time::timeout(WAIT_TIMEOUT, waiting).await.context("still locked")???;
    ensure!(next.key() != lock.key(), "{next:?}");
    client.unlock(next.key()).await?;

    client.put("r-lease", "x", Some(PutOptions::new().with_lease(lease))).await?;
    client.lease_revoke(lease).await?;
    ensure!(client.get("r-lease", None).await?.kvs().is_empty(), "the key outlived its lease");
    let late = client.put("r-lease", "x", Some(PutOptions::new().with_lease(lease))).await;
    let Err(Error::GRpcStatus(status)) = &late else {
        bail!("a key was given to a lease that is gone: {late:?}");
    };
    ensure!(status.message() == "etcdserver: requested lease not found", "{status}");
    Ok(())
}

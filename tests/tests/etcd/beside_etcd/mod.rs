//! The same requests to the masters and to Debian's etcd must get the same answers. The models in the
//! crates say what we think that etcd does; this asks it.

mod both;
mod dice;
mod users;
mod watches;

use std::sync::Arc;

use anyhow::{Context, Result};
use quorate_proto::etcd::etcdserverpb as pb;
use quorate_proto::etcd::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcd::etcdserverpb::lease_client::LeaseClient;
use quorate_testkit::TestCluster;
use quorate_testkit::etcd::EtcdCluster;
use quorate_testkit::process::Output;
use tonic::Response;

use both::Both;
use dice::Dice;
use watches::Watches;

/// Seeds from 0 on, unless `QUORATE_ETCD_ROUNDS` asks for more.
const ROUNDS: u64 = 8;
/// Of each half of a round.
const REQUESTS: usize = 80;
/// Longer than the test: when a lease ends is a matter of clocks.
const TTL: i64 = 3_600;

pub async fn answers_are_those_of_etcd(cluster: Arc<TestCluster>) -> Result<()> {
    let etcd = EtcdCluster::single()?;
    let both = Both::connect(&cluster.file()?.urls()[0], &etcd.urls()[0]).await?;
    rounds(async |dice| round(&both, dice).await).await?;
    rounds(async |dice| users::manage(&both, dice).await).await?;
    let with_rights =
        async |callers: &_| rounds(async |dice| users::round(callers, dice).await).await;
    let result = users::with_passwords(&both, with_rights).await;
    crate::every_master(&cluster, "no password is needed", Output::ok).await?;
    result?;
    both.clear().await.map(drop)
}

async fn rounds(round: impl AsyncFn(&mut Dice) -> Result<()>) -> Result<()> {
    let rounds = std::env::var("QUORATE_ETCD_ROUNDS").map_or(Ok(ROUNDS), |text| text.parse())?;
    for seed in 0..rounds {
        // The leader writes objects of its own now and then, which moves the revision: only what differs
        // twice counts.
        if round(&mut Dice::new(seed)).await.is_err() {
            round(&mut Dice::new(seed)).await.with_context(|| format!("seed {seed}"))?;
        }
    }
    Ok(())
}

/// Compactions come first and watches afterwards: which of the two is faster is left to chance.
async fn round(both: &Both, dice: &mut Dice) -> Result<()> {
    dice.begin(both.clear().await?);
    for _ in 0..REQUESTS {
        if dice.one_in(20) {
            compact(both, dice).await?;
        }
        request(both, dice).await?;
        dice.revision = both.revision().await?;
    }
    let mut watches = Watches::open(both).await?;
    for _ in 0..REQUESTS {
        if dice.one_in(8) {
            watches.create(dice.watch()).await?;
        }
        request(both, dice).await?;
        dice.revision = both.revision().await?;
    }
    watches.compare(both).await
}

async fn compact(both: &Both, dice: &mut Dice) -> Result<()> {
    both.ask(dice.compaction(), async |to, r| KvClient::new(to).compact(r).await).await
}

/// Of keys or leases.
async fn request(both: &Both, dice: &mut Dice) -> Result<()> {
    let (kv, leases) = (KvClient::new, LeaseClient::new);
    match dice.below(39) {
        0..11 => both.ask(dice.put(), async |to, r| kv(to).put(r).await).await,
        11..13 => both.ask(dice.delete(), async |to, r| kv(to).delete_range(r).await).await,
        13..23 => both.ask(dice.range(), async |to, r| kv(to).range(r).await).await,
        23..34 => {
            both.ask(dice.txn(3), async |to, r| Ok(kv(to).txn(r).await?.map(outermost))).await
        }
        34..37 => {
            let grant = pb::LeaseGrantRequest { id: dice.lease(), ttl: TTL };
            both.ask(grant, async |to, r| leases(to).lease_grant(r).await).await
        }
        37 => {
            let revoke = pb::LeaseRevokeRequest { id: dice.lease() };
            both.ask(revoke, async |to, r| leases(to).lease_revoke(r).await).await
        }
        _ => {
            let look = pb::LeaseTimeToLiveRequest { id: dice.lease(), keys: dice.one_in(2) };
            both.ask(look, async |to, r| leases(to).lease_time_to_live(r).await.map(timeless)).await
        }
    }
}

/// Without the seconds that have passed; and etcd has a lease's keys in no order.
fn timeless(lease: Response<pb::LeaseTimeToLiveResponse>) -> Response<pb::LeaseTimeToLiveResponse> {
    lease.map(|mut lease| {
        lease.keys.sort();
        pb::LeaseTimeToLiveResponse { ttl: lease.ttl.signum(), ..lease }
    })
}

/// etcd leaves the header of a transaction inside another one empty, and masters fill it in.
fn outermost(mut txn: pb::TxnResponse) -> pb::TxnResponse {
    for op in &mut txn.responses {
        if let Some(pb::response_op::Response::ResponseTxn(inner)) = &mut op.response {
            *inner = pb::TxnResponse { header: None, ..outermost(std::mem::take(inner)) };
        }
    }
    txn
}

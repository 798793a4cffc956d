//! Differential tests: the same requests to the masters and to Debian's etcd must get the same responses.

mod both;
mod generator;
mod users;
mod watches;

use anyhow::{Context, Result};
use quorate_proto::etcd::etcdserverpb as pb;
use quorate_proto::etcd::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcd::etcdserverpb::lease_client::LeaseClient;
use quorate_testkit::TestCluster;
use quorate_testkit::etcd::EtcdCluster;
use quorate_testkit::process::Output;
use tonic::Response;

use both::Both;
use generator::Generator;
use watches::Watches;

/// Seeds from 0 on, unless `QUORATE_ETCD_ROUNDS` asks for more.
const ROUNDS: u64 = 8;
/// Of each half of a round.
const REQUESTS: usize = 80;
/// Longer than the test: when a lease ends is a matter of clocks.
const TTL: i64 = 3_600;

pub async fn answers_are_those_of_etcd(cluster: &TestCluster) -> Result<()> {
    let etcd = EtcdCluster::single()?;
    let both = Both::connect(&cluster.file()?.urls()[0], &etcd.urls()[0]).await?;
    both.settle().await?;
    rounds(async |generator| round(&both, generator).await).await?;
    rounds(async |generator| users::manage(&both, generator).await).await?;
    let with_rights =
        async |callers: &_| rounds(async |generator| users::round(callers, generator).await).await;
    let result = users::with_passwords(&both, with_rights).await;
    super::every_master(cluster, "no password is needed", Output::ok).await?;
    result?;
    both.clear().await.map(drop)
}

async fn rounds(round: impl AsyncFn(&mut Generator) -> Result<()>) -> Result<()> {
    let rounds = std::env::var("QUORATE_ETCD_ROUNDS").map_or(Ok(ROUNDS), |text| text.parse())?;
    for seed in 0..rounds {
        // The leader writes objects of its own now and then, which moves the revision: only what differs
        // twice counts.
        if round(&mut Generator::new(seed)).await.is_err() {
            round(&mut Generator::new(seed)).await.with_context(|| format!("seed {seed}"))?;
        }
    }
    Ok(())
}

/// Compactions come first and watches afterwards: which of the two is faster is left to chance.
async fn round(both: &Both, generator: &mut Generator) -> Result<()> {
    generator.begin(both.clear().await?);
    for _ in 0..REQUESTS {
        if generator.one_in(20) {
            compact(both, generator).await?;
        }
        request(both, generator).await?;
        generator.revision = both.revision().await?;
    }
    let mut watches = Watches::open(both).await?;
    for _ in 0..REQUESTS {
        if generator.one_in(8) {
            watches.create(generator.watch()).await?;
        }
        request(both, generator).await?;
        generator.revision = both.revision().await?;
    }
    watches.compare(both).await
}

async fn compact(both: &Both, generator: &mut Generator) -> Result<()> {
    both.ask(generator.compaction(), async |to, r| KvClient::new(to).compact(r).await).await
}

/// Of keys or leases.
async fn request(both: &Both, generator: &mut Generator) -> Result<()> {
    let (kv, leases) = (KvClient::new, LeaseClient::new);
    match generator.below(39) {
        0..11 => both.ask(generator.put(), async |to, r| kv(to).put(r).await).await,
        11..13 => both.ask(generator.delete(), async |to, r| kv(to).delete_range(r).await).await,
        13..23 => both.ask(generator.range(), async |to, r| kv(to).range(r).await).await,
        23..34 => {
            both.ask(generator.txn(3), async |to, r| Ok(kv(to).txn(r).await?.map(outermost))).await
        }
        34..37 => {
            let grant = pb::LeaseGrantRequest { id: generator.lease(), ttl: TTL };
            both.ask(grant, async |to, r| leases(to).lease_grant(r).await).await
        }
        37 => {
            let revoke = pb::LeaseRevokeRequest { id: generator.lease() };
            both.ask(revoke, async |to, r| leases(to).lease_revoke(r).await).await
        }
        _ => {
            let look =
                pb::LeaseTimeToLiveRequest { id: generator.lease(), keys: generator.one_in(2) };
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

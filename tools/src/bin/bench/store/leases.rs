//! Lease benchmark: one client renews many leases over a single stream, as etcd's clients do.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use futures::stream;
use quorate_proto::etcd::etcdserverpb as pb;
use quorate_proto::etcd::etcdserverpb::lease_client::LeaseClient;

use super::client::Server;
use super::report::Report;
use super::servers::Servers;
use super::workload::RESPONSE_TIMEOUT;

const LEASES: usize = 200;
/// Of each one.
const RENEWALS: usize = 25;
/// Seconds; none ends before its servers do.
const TTL: i64 = 3600;

/// Renewals a second, at the leader and at another server.
pub async fn measure(servers: &Servers, report: &mut Report) -> Result<()> {
    for (server, role) in servers.leader_first().await?.iter().zip(["the leader", "a follower"]) {
        let rate = tokio::time::timeout(RESPONSE_TIMEOUT, renew(server))
            .await
            .context("timed out renewing leases")??;
        report.add(servers.kind, &format!("renewals of leases, one stream to {role}"), "/s", rate);
    }
    Ok(())
}

async fn renew(server: &Server) -> Result<f64> {
    let mut leases = LeaseClient::new(server.connect().await?);
    let grant =
        async |_| leases.clone().lease_grant(pb::LeaseGrantRequest { id: 0, ttl: TTL }).await;
    let granted = try_join_all((0..LEASES).map(grant)).await?;
    let renewal = |lease: &tonic::Response<pb::LeaseGrantResponse>| pb::LeaseKeepAliveRequest {
        id: lease.get_ref().id,
    };
    let requests = granted.iter().map(renewal).collect::<Vec<_>>().repeat(RENEWALS);
    let (begin, all) = (Instant::now(), requests.len());
    let mut answers = leases.lease_keep_alive(stream::iter(requests)).await?.into_inner();
    for _ in 0..all {
        let answer = answers.message().await?.context("the stream has ended")?;
        ensure!(answer.ttl == TTL, "{answer:?}");
    }
    Ok(all as f64 / begin.elapsed().as_secs_f64())
}

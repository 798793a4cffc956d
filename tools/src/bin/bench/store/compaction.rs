//! Compaction benchmark: write performance while history is being compacted. A long-running cluster
//! eventually compacts every write, a cost that a load of a few seconds would otherwise miss.

use std::time::{Duration, Instant};

use anyhow::Result;
use quorate_proto::etcd::etcdserverpb as pb;

use super::WRITERS;
use super::client::{self, Kv, Server};
use super::report::Report;
use super::servers::Servers;
use super::workload::{WARM_UP, Workload};

/// Puts for `time`, while what was put in as much time before is compacted.
pub async fn measure(servers: &Servers, time: Duration, report: &mut Report) -> Result<()> {
    let server = &servers.all[0];
    // What earlier loads have left is not this one's to pay for.
    compact(server).await?;
    servers.load(Workload::Put, WRITERS, time).await?;
    let compaction = async {
        tokio::time::sleep(WARM_UP).await;
        compact(server).await
    };
    let (load, took) = tokio::try_join!(servers.load(Workload::Put, WRITERS, time), compaction)?;
    report.load(servers.kind, &format!("while compacting: puts, {WRITERS} clients"), &load);
    report.add(servers.kind, "while compacting: all is removed after", "s", took.as_secs_f64());
    Ok(())
}

/// Compacts all history; how long it takes until that is removed.
async fn compact(server: &Server) -> Result<Duration> {
    let mut kv = Kv::new(server.connect().await?);
    let revision = kv.put(client::put(0)).await?.into_inner().header.unwrap_or_default().revision;
    let begin = Instant::now();
    kv.compact(pb::CompactionRequest { revision, physical: true }).await?;
    Ok(begin.elapsed())
}

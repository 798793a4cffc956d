//! CPU time and memory of an agent whose pods are all running.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use quorate_client::WriteOptions;
use quorate_testkit::TestCluster;
use quorate_testkit::cluster::is_serving;
use quorate_tools::processes::Processes;
use quorate_tools::report::{Report, Row, Target};
use serde_json::json;

use super::pod;

const MAX_CPU_PERCENT: f64 = 3.0;
const MAX_MEGABYTES: f64 = 60.0;
const START_TIMEOUT: Duration = Duration::from_secs(600);
/// Time for the last statuses and events to be sent.
const SETTLE_TIME: Duration = Duration::from_secs(5);

/// Starts `pods` pods, and then observes the agent for `period`.
pub async fn measure(
    cluster: &TestCluster,
    pods: usize,
    period: Duration,
    report: &mut Report,
) -> Result<()> {
    let client = cluster.client()?;
    for number in 0..pods {
        client.create(&pod("idle", &format!("idle-{number}")), &WriteOptions::default()).await?;
    }
    let ready = cluster.wait_within("all pods to be ready", START_TIMEOUT, async || {
        let ready = cluster.pods("app=idle").await?.into_iter().filter(is_serving).count();
        ensure!(ready == pods, "{ready} of {pods} are ready");
        Ok(())
    });
    Box::pin(ready).await?;
    tokio::time::sleep(SETTLE_TIME).await;

    let node = cluster.file()?.nodes.first().context("no node")?.name.clone();
    let agent = Processes(vec![cluster.pid(&node)?]);
    let (begun, before) = (Instant::now(), agent.cpu_seconds()?);
    let mut resident = Vec::new();
    while begun.elapsed() < period {
        tokio::time::sleep(Duration::from_secs(1)).await;
        resident.push(agent.resident_mb()?);
    }
    let (used, seconds) = (agent.cpu_seconds()? - before, begun.elapsed().as_secs_f64());
    report.rows.push(Row {
        measure: format!("CPU of an idle agent with {pods} pods"),
        value: 100.0 * used / seconds,
        unit: "% of a core",
        detail: format!("{used:.2} s in {seconds:.0} s"),
        target: Target::AtMost(MAX_CPU_PERCENT),
        samples: json!({"cpu_seconds": used, "seconds": seconds}),
    });
    report.rows.push(Row {
        measure: format!("Resident memory of an idle agent with {pods} pods"),
        value: resident.iter().copied().fold(f64::NAN, f64::max),
        unit: " MB",
        detail: format!("highest sample; {:.0} MB anonymous", agent.anonymous_mb()?),
        target: Target::AtMost(MAX_MEGABYTES),
        samples: json!(resident),
    });
    Ok(())
}

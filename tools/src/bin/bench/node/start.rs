//! Pod start latency: from the create request until a watch shows the pod Running, against
//! `docker run -d` of the same image and command.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use quorate_client::{Client, DeleteOptions, Event, WatchOptions, WriteOptions};
use quorate_metrics::percentile;
use quorate_objects::kinds;
use quorate_testkit::TestCluster;
use quorate_testkit::docker::docker;
use quorate_testkit::image::WEB_IMAGE;
use quorate_tools::report::{Report, Row, Target};
use serde_json::json;

use super::{COMMAND, pod};

const MAX_RATIO: f64 = 1.5;
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Alternates between the two, so that both see the same load.
pub async fn measure(cluster: &TestCluster, rounds: u16, report: &mut Report) -> Result<()> {
    let client = cluster.client()?;
    // With this label, the cluster's cleanup also removes the containers of an interrupted run.
    let label = format!("quorate.dev/cluster={}", cluster.file()?.cluster_id);
    let (mut pods, mut containers) = (Vec::new(), Vec::new());
    for round in 0..=rounds {
        let container = time_docker_run(&label).await?;
        let pod = Box::pin(time_pod(cluster, &client, &format!("start-{round}"))).await?;
        // The first round creates the sandbox image and warms the caches.
        if round > 0 {
            containers.push(container);
            pods.push(pod);
        }
    }
    let samples = json!({"pod_ms": pods, "docker_run_ms": containers});
    let (pod, container) = (percentile(&pods, 0.5), percentile(&containers, 0.5));
    report.rows.push(Row {
        measure: "Pod created to Running, against `docker run -d`".into(),
        value: pod / container,
        unit: "x",
        detail: format!("{pod:.0} ms against {container:.0} ms; medians of {rounds}"),
        target: Target::AtMost(MAX_RATIO),
        samples,
    });
    Ok(())
}

/// Returns milliseconds.
async fn time_docker_run(label: &str) -> Result<f64> {
    let run = ["run", "-d", "--label", label, WEB_IMAGE, COMMAND[0], COMMAND[1]];
    let begun = Instant::now();
    let id = docker(&run).await?;
    let elapsed = begun.elapsed();
    docker(&["rm", "-f", id.trim()]).await?;
    Ok(elapsed.as_secs_f64() * 1e3)
}

/// Returns milliseconds, after the pod is gone again.
async fn time_pod(cluster: &TestCluster, client: &Client, name: &str) -> Result<f64> {
    let fields = format!("metadata.name={name}");
    let mut watch = client.watch(&kinds::POD, WatchOptions { fields, ..WatchOptions::default() });
    while !matches!(watch.next().await?, Event::Bookmark(_)) {}
    let begun = Instant::now();
    client.create(&pod("start", name), &WriteOptions::default()).await?;
    let running = async {
        loop {
            if let Event::Modified(object) = watch.next().await?
                && object.value["status"]["phase"] == "Running"
            {
                return anyhow::Ok(begun.elapsed());
            }
        }
    };
    let elapsed = Box::pin(tokio::time::timeout(START_TIMEOUT, running))
        .await
        .with_context(|| format!("pod {name} did not start"))??;
    client.delete(&kinds::POD, "default", name, &DeleteOptions::default()).await?;
    let gone = cluster.wait("the pod's removal", async || {
        ensure!(cluster.pods("app=start").await?.is_empty(), "it still exists");
        Ok(())
    });
    Box::pin(gone).await?;
    Ok(elapsed.as_secs_f64() * 1e3)
}

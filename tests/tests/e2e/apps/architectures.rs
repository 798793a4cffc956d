//! End-to-end test of images in a cluster of two architectures.

use anyhow::{Context as _, Result, ensure};
use quorate_testkit::process::has;
use quorate_testkit::{Options, TestCluster};
use serde_json::json;

use super::compose::Project;
use super::compose_images::docker;
use crate::support::ClusterExt as _;

/// It sorts first and so gets the tag, which leaves the variant to the real node.
const OTHER: &str = "386";
const DOCKERFILE: &str = "FROM scratch\nCOPY busybox /\nCMD [\"/busybox\", \"sleep\", \"600\"]";

#[tokio::test(flavor = "multi_thread")]
async fn node_runs_only_its_architecture() -> Result<()> {
    let cluster =
        TestCluster::start(Options { masters: 1, nodes: 1, ..Options::default() }).await?;
    let features = ["QuorateImageVariants", "QuorateImageVolumes", "QuoratePushedImages"];
    let node = json!({
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {"name": "other", "labels": {"kubernetes.io/arch": OTHER}},
        "spec": {"unschedulable": true},
        "status": {"nodeInfo": {"architecture": OTHER}, "declaredFeatures": features},
    });
    cluster.apply(&node.to_string()).await?;
    cluster.client()?.update_status(&node, &Default::default()).await?;
    // It has no agent.
    cluster.wait_prints(&["get", "node", "other", "-o", "json"], &["NodeStatusUnknown"]).await?;
    let (app, name) = (Project::new(&cluster, "mixed")?, format!("mixed-{}", std::process::id()));
    let service = json!({"image": name, "build": ".", "init": true, "stop_grace_period": "1s"});
    app.write("compose.yaml", &json!({"services": {"web": service}}).to_string())?;
    app.write("Dockerfile", DOCKERFILE)?;
    std::fs::copy("/bin/busybox", app.dir.path().join("busybox"))?;
    app.compose(&["up", "-d"]).await?.ok()?;

    let images = cluster.client()?.list_images("mixed", false).await?.images;
    ensure!(images.len() == 2 && images.iter().all(|image| image.in_use), "{images:?}");
    let variant = images.iter().find(|image| image.tags.is_empty()).context("no variant")?;
    ensure!(variant.architecture != OTHER, "{images:?}");
    let pinned = format!("{name}@{}", variant.digest);
    app.quorate(&["image", "rm", &pinned]).await?.fails_with(&["is used by image"])?;
    let before = app.pod_names().await?;
    let id = "jsonpath={.status.containerStatuses[0].imageID}";
    let id = app.quorate(&["get", "pod", before.trim(), "-o", id]).await?.ok()?;
    ensure!(
        docker(&["inspect", "--format={{.Architecture}}", id.trim()]).await?
            == variant.architecture
    );
    app.compose(&["up", "-d"]).await?.ok()?;
    ensure!(app.pod_names().await? == before, "an unchanged image replaced the pod");

    let list = ["images", "--format={{.Repository}}:{{.Tag}}", name.as_str()];
    let tags = docker(&list).await?;
    let foreign = tags.lines().find(|tag| tag.ends_with(OTHER)).context("no foreign image")?;
    has(&cluster.quorate(&["image", "push", foreign]).await?.stderr, &["cannot run on node"])?;
    cluster.ok(&["run", "foreign", "--image", foreign]).await?;
    let refusal = "was not pushed for this node's architecture";
    cluster.wait_prints(&["describe", "pod", "foreign"], &[refusal]).await?;
    app.compose(&["down"]).await?.ok()?;
    docker(&Vec::from_iter(["rmi", "--force"].into_iter().chain(tags.lines()))).await.map(drop)
}

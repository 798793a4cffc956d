//! End-to-end test of `quorate image`.

use std::path::Path;

use crate::cases;
use crate::suite::Case;
use crate::support::{ClusterExt as _, manifests};
use anyhow::{Context as _, Result, ensure};
use quorate_objects::pod;
use quorate_testkit::TestCluster;
use quorate_testkit::docker::docker;
use quorate_testkit::image::WEB_IMAGE;
use serde_json::json;

pub(super) fn cases() -> Vec<Case> {
    cases![pushed_image_runs_only_in_its_namespace_and_survives_a_lost_disk]
}

pub(super) fn backup_cases() -> Vec<Case> {
    cases![lost_image_returns_from_its_backup]
}

/// Builds an image whose `/version` is `version`, pushes it and removes it from Docker. Returns its
/// pinned name and the bytes sent.
async fn push(cluster: &TestCluster, tag: &str, version: &str) -> Result<(String, u64)> {
    let context = tempfile::tempdir()?;
    let recipe = format!("FROM {WEB_IMAGE}\nCOPY version /version\n");
    std::fs::write(context.path().join("Dockerfile"), recipe)?;
    std::fs::write(context.path().join("version"), version)?;
    docker(&["build", "--quiet", "--tag", tag, &context.path().display().to_string()]).await?;
    let output = cluster.quorate(&["image", "push", tag]).await;
    docker(&["rmi", tag]).await?;
    let output = output?;
    let sent = output.stderr.split_once(" bytes)").and_then(|(text, _)| text.rsplit('(').next());
    let sent = sent.with_context(|| output.to_string())?.parse()?;
    Ok((output.ok()?.trim().to_owned(), sent))
}

async fn create(cluster: &TestCluster, namespace: &str, name: &str, image: &str) -> Result<()> {
    let container = json!({"name": "main", "image": image, "imagePullPolicy": "Never"});
    let manifest = json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"namespace": namespace, "name": name, "labels": {"app": name, "test": "images"}},
        "spec": {"terminationGracePeriodSeconds": 0, "containers": [container]},
    });
    cluster.apply(&manifest.to_string()).await.map(drop)
}

async fn version_in(cluster: &TestCluster, name: &str, image: &str) -> Result<String> {
    create(cluster, "default", name, image).await?;
    let running = cluster.wait_pods_ready(&format!("app={name}"), 1).await?.remove(0);
    ensure!(pod::container_statuses(&running).all(|it| it.image == image && it.restart_count == 0));
    cluster.ok(&["exec", name, "--", "cat", "/version"]).await
}

async fn refused_elsewhere(
    cluster: &TestCluster,
    name: &str,
    image: &str,
    why: &str,
) -> Result<()> {
    create(cluster, "kube-public", name, image).await?;
    let path = "jsonpath={.status.containerStatuses[0].state.waiting.reason}";
    let waits = async || {
        let reason =
            cluster.quorate(&["get", "pod", name, "-n", "kube-public", "-o", path]).await?;
        ensure!(reason.stdout == why, "{reason}");
        Ok(())
    };
    cluster.wait(&format!("{name} is refused"), waits).await
}

/// A pushed image's name in a node's Docker.
fn local_name(pinned: &str) -> String {
    format!("quorate.invalid/default:{}", pinned.rsplit(':').next().unwrap_or_default())
}

fn blobs(store: &Path) -> Result<usize> {
    let scopes = std::fs::read_dir(store)?.filter_map(|scope| scope.ok()?.path().read_dir().ok());
    Ok(scopes.map(Iterator::count).sum())
}

async fn lost_image_returns_from_its_backup(cluster: &TestCluster) -> Result<()> {
    let (destination, tag) = (tempfile::tempdir()?, format!("saved-{}:1", std::process::id()));
    let (pinned, _) = push(cluster, &tag, &tag).await?;
    let pod = json!({"containers": [{"name": "main", "image": tag}]});
    cluster.apply(&manifests::deployment("saved", 0, pod)).await?;
    let listed = cluster.quorate(&["image", "ls"]).await?;
    ensure!(listed.stderr.contains("has no backup: no destination is set"), "{listed}");
    let url = destination.path().display().to_string();
    cluster.ok(&["volume", "configure", &url]).await?;
    let store = cluster.file()?.nodes[0].data_dir.join("images");
    let stored = blobs(&store)?;
    let is_safe = async || {
        let images = cluster.client()?.list_images("default", false).await?.images;
        ensure!(images.iter().any(|it| it.backed_up && !it.nodes.is_empty()), "{images:?}");
        ensure!(blobs(&store)? == stored);
        Ok(())
    };
    cluster.wait("the image is backed up", &is_safe).await?;

    let snapshot = format!("{url}/state.snapshot");
    cluster.ok(&["snapshot", "save", &snapshot]).await?;
    cluster.ok(&["image", "rm", "--force", &tag]).await?;
    std::fs::remove_dir_all(&store)?;
    cluster.ok(&["restore", &snapshot, "-n", "default", "--yes"]).await?;
    cluster.wait("the image is restored", &is_safe).await?;
    ensure!(version_in(cluster, "restored", &tag).await? == tag);
    cluster.ok(&["delete", "pod", "restored"]).await?;
    docker(&["rmi", "--force", &local_name(&pinned)]).await.map(drop)
}

async fn pushed_image_runs_only_in_its_namespace_and_survives_a_lost_disk(
    cluster: &TestCluster,
) -> Result<()> {
    let tag = format!("pushed-{}:1", std::process::id());
    let (first, whole) = push(cluster, &tag, "one").await?;
    let (second, change) = push(cluster, &tag, "two").await?;
    ensure!(change < 20_000 && whole > 500_000, "sent {whole} and {change} bytes");

    let store = cluster.file()?.nodes[0].data_dir.join("images");
    let stored = blobs(&store)?;
    std::fs::remove_dir_all(&store)?;
    ensure!(version_in(cluster, "pinned", &first).await? == "one");
    ensure!(version_in(cluster, "tagged", &tag).await? == "two");
    ensure!(docker(&["image", "inspect", &tag]).await.is_err(), "Docker has the user's tag");

    refused_elsewhere(cluster, "by-digest", &second, "ErrImageNeverPull").await?;
    refused_elsewhere(cluster, "by-name", &local_name(&second), "InvalidImageName").await?;
    let repaired = async || {
        ensure!(blobs(&store)? == stored);
        Ok(())
    };
    cluster.wait("the lost copies are replaced", repaired).await?;

    let refused = cluster.quorate(&["image", "rm", &tag]).await?;
    ensure!(refused.stderr.contains("is used by pod"), "{refused}");
    for namespace in ["default", "kube-public"] {
        cluster.ok(&["delete", "pods", "-n", namespace, "-l", "test=images"]).await?;
    }
    let pod = json!({"containers": [{"name": "main", "image": second}]});
    cluster.apply(&manifests::deployment("stopped", 0, pod)).await?;
    cluster.quorate(&["image", "rm", &tag]).await?.fails_with(&[r#"deployment "stopped""#])?;
    cluster.ok(&["delete", "deployment", "stopped"]).await?;
    cluster.ok(&["image", "rm", &tag]).await?;
    ensure!(cluster.client()?.list_images("", false).await?.images.is_empty());
    docker(&["rmi", "--force", &local_name(&first), &local_name(&second)]).await.map(drop)
}

//! End-to-end tests of pod status: ended pods, and containers that are removed from Docker.

use crate::cases;
use crate::suite::Case;
use crate::support::ClusterExt as _;
use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::Pod;
use quorate_objects::pod;
use quorate_testkit::TestCluster;
use quorate_testkit::docker::docker;
use quorate_testkit::image::WEB_IMAGE;

pub(super) fn cases() -> Vec<Case> {
    cases![a_pruned_pod_reruns_nothing_and_ends_unready]
}

async fn a_pruned_pod_reruns_nothing_and_ends_unready(cluster: &TestCluster) -> Result<()> {
    let manifest = format!(
        "apiVersion: v1
kind: Pod
metadata: {{name: pruned, labels: {{app: pruned}}}}
spec:
  terminationGracePeriodSeconds: 1
  initContainers: [{{name: init, image: '{WEB_IMAGE}', command: [/bin/sh, -c, 'exit 0']}}]
  containers: [{{name: main, image: '{WEB_IMAGE}'}}]
"
    );
    cluster.apply(&manifest).await?;
    let inits = |object: &Pod| object.status.as_ref()?.init_container_statuses.clone();
    let ready = cluster.wait_pods_ready("app=pruned", 1).await?;
    let before = ready.first().and_then(inits).context("no init container status")?;
    let id = before.first().and_then(|init| init.container_id.as_deref()).context("no id")?;
    docker(&["rm", id.trim_start_matches("docker://")]).await?;

    cluster.apply(&format!("{manifest}  activeDeadlineSeconds: 1\n")).await?;
    let failed = cluster
        .wait("the pod has failed", async || {
            let object = cluster.pods("app=pruned").await?.pop().context("no pod")?;
            ensure!(pod::phase(&object) == "Failed", "{:?}", object.status);
            Ok(object)
        })
        .await?;
    let terminated = pod::container_statuses(&failed)
        .any(|main| main.state.as_ref().is_some_and(|state| state.terminated.is_some()));
    ensure!(terminated && !pod::is_ready(&failed), "{:?}", failed.status);
    ensure!(inits(&failed) == Some(before), "{:?}", failed.status);
    cluster.ok(&["delete", "pod", "pruned"]).await.map(drop)
}

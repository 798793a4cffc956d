//! End-to-end test of `quorate restore`: a running cluster is rolled back to a snapshot.

use crate::cases;
use crate::suite::Case;
use crate::support::ClusterExt as _;
use anyhow::{Result, ensure};
use quorate_test_programs::Kubectl;
use quorate_testkit::TestCluster;
use quorate_testkit::image::WEB_IMAGE;
use quorate_testkit::process::has;

pub(super) fn cases() -> Vec<Case> {
    cases![a_running_cluster_is_rolled_back]
}

const CRD: &str = "apiVersion: apiextensions.k8s.io/v1\nkind: CustomResourceDefinition\nmetadata: \
    {name: ants.example.test}\nspec: {group: example.test, scope: Namespaced, names: {plural: ants, \
    kind: Ant}, versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: \
    object, x-kubernetes-preserve-unknown-fields: true}}}]}\n---\n";
const ANT: &str =
    "apiVersion: example.test/v1\nkind: Ant\nmetadata: {name: one}\nspec: {legs: 6}\n";

fn deployment(name: &str) -> String {
    format!(
        "apiVersion: apps/v1\nkind: Deployment\nmetadata: {{name: {name}}}\nspec:\n  selector: \
         {{matchLabels: {{app: {name}}}}}\n  template:\n    metadata: {{labels: {{app: {name}}}}}\n    \
         spec:\n      terminationGracePeriodSeconds: 1\n      containers: [{{name: main, image: \
         '{WEB_IMAGE}', command: [sleep, '1000']}}]\n---\n"
    )
}

/// A Deployment that mounts the ConfigMap `config`. Pods of `conf-1` take minutes to count as
/// available, so a rollback to it stays in progress.
fn rolling(config: &str) -> String {
    let delay = if config == "conf-1" { 500 } else { 0 };
    let settings = format!("\nspec:\n  minReadySeconds: {delay}\n");
    let volume = format!("      volumes: [{{name: v, configMap: {{name: {config}}}}}]\n---\n");
    deployment("rolling").replace("\nspec:\n", &settings).replace("---\n", &volume)
        + &format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {config}}}\n---\n")
}

fn secret(password: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Secret\nmetadata: {{name: login}}\ndata: {{password: {password}}}\n---\n"
    )
}

fn service(name: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Service\nmetadata: {{name: {name}}}\nspec: {{type: NodePort, ports: \
         [{{port: 80, nodePort: 31977}}]}}\n---\n"
    )
}

async fn field(kubectl: &Kubectl, what: &str, path: &str) -> Result<String> {
    let path = format!("jsonpath={{{path}}}");
    Ok(kubectl.ok(&["get", what, "-o", &path]).await?.trim().to_owned())
}

/// The container ID of the one ready pod of a Deployment.
async fn container(cluster: &TestCluster, name: &str) -> Result<Option<String>> {
    let pod = cluster.wait_pods_ready(&format!("app={name}"), 1).await?.remove(0);
    let statuses = pod.status.and_then(|status| status.container_statuses).unwrap_or_default();
    Ok(statuses.into_iter().find_map(|status| status.container_id))
}

async fn a_running_cluster_is_rolled_back(cluster: &TestCluster) -> Result<()> {
    let kubectl = Kubectl::newest(cluster).await?;
    let before = [deployment("stays"), deployment("returns"), secret("b2xk"), service("old")];
    cluster
        .apply(&(rolling("conf-1") + "apiVersion: v1\nkind: Namespace\nmetadata: {name: shop}\n"))
        .await?;
    kubectl.ok(&["create", "configmap", "prices", "-n", "shop"]).await?;
    container(cluster, "rolling").await?;
    cluster.apply(&(before.concat() + CRD)).await?;
    cluster.wait("the CRD is served", async || kubectl.apply(ANT).await).await?;
    let running = container(cluster, "stays").await?;
    container(cluster, "returns").await?;
    let file = cluster.dir().join("state.snapshot").display().to_string();
    has(&cluster.quorate(&["snapshot", "save", &file]).await?.stderr, &["encryption key"])?;
    has(&cluster.ok(&["snapshot", "verify", &file]).await?, &["decryption checked"])?;

    for what in ["deployment/returns", "service/old", "crd/ants.example.test"] {
        kubectl.ok(&["delete", what]).await?;
    }
    cluster.apply(&[deployment("goes"), secret("bmV3"), service("new")].concat()).await?;
    container(cluster, "goes").await?;
    let preview = cluster.ok(&["restore", &file, "--dry-run"]).await?;
    has(&preview, &["default/returns", "default/login", "default/goes", "nothing was changed"])?;
    ensure!(field(&kubectl, "secret/login", ".data.password").await? == "bmV3");

    parts_are_restored_alone(cluster, &kubectl, &file).await?;
    let serving = roll_out_second_version(cluster, &kubectl).await?;
    has(&cluster.ok(&["restore", &file]).await?, &["the previous state is in"])?;
    ensure!(field(&kubectl, "secret/login", ".data.password").await? == "b2xk");
    ensure!(field(&kubectl, "service/old", ".spec.ports[0].nodePort").await? == "31977");
    let legs = async || field(&kubectl, "ants/one", ".spec.legs").await;
    ensure!(cluster.wait("the CRD is served again", legs).await? == "6");
    ensure!(cluster.apply(&service("new")).await.is_err(), "the NodePort is allocated twice");
    container(cluster, "returns").await?;
    cluster.wait_pods_ready("app=goes", 0).await?;
    ensure!(running.is_some() && container(cluster, "stays").await? == running);
    the_newer_pod_serves_until_the_rollback_is_ready(cluster, &kubectl, serving).await
}

async fn parts_are_restored_alone(
    cluster: &TestCluster,
    kubectl: &Kubectl,
    file: &str,
) -> Result<()> {
    kubectl.ok(&["delete", "namespace", "shop"]).await?;
    cluster.quorate(&["restore", file, "-n", ""]).await?.fails_with(&["--namespace is empty"])?;
    cluster.quorate(&["restore", file, "svc/old"]).await?.fails_with(&["31977", "default/new"])?;
    has(
        &cluster.quorate(&["-n", "shop", "restore", file]).await?.stderr,
        &["Only namespace shop"],
    )?;
    kubectl.ok(&["get", "configmap", "prices", "-n", "shop"]).await?;
    cluster.ok(&["restore", file, "deploy/returns"]).await?;
    container(cluster, "returns").await?;
    ensure!(field(kubectl, "secret/login", ".data.password").await? == "bmV3");
    kubectl.ok(&["delete", "deployment/returns"]).await.map(drop)
}

/// Returns the container of the second version.
async fn roll_out_second_version(
    cluster: &TestCluster,
    kubectl: &Kubectl,
) -> Result<Option<String>> {
    cluster.apply(&rolling("conf-2")).await?;
    kubectl.ok(&["rollout", "status", "deployment/rolling"]).await?;
    kubectl.ok(&["delete", "configmap", "conf-1"]).await?;
    container(cluster, "rolling").await
}

async fn the_newer_pod_serves_until_the_rollback_is_ready(
    cluster: &TestCluster,
    kubectl: &Kubectl,
    serving: Option<String>,
) -> Result<()> {
    let pods = cluster
        .wait("the rollback has created a pod", async || {
            let pods = cluster.pods("app=rolling").await?;
            ensure!(pods.len() == 2);
            Ok(pods)
        })
        .await?;
    ensure!(pods.iter().all(|pod| pod.metadata.deletion_timestamp.is_none()), "{pods:?}");
    let statuses = pods.iter().filter_map(|pod| pod.status.as_ref()?.container_statuses.as_ref());
    ensure!(statuses.flatten().any(|status| status.ready && status.container_id == serving));
    kubectl.ok(&["get", "configmap", "conf-1", "conf-2"]).await?;
    let ready = r#"{"spec": {"minReadySeconds": 0}}"#;
    kubectl.ok(&["patch", "deployment/rolling", "-p", ready]).await?;
    kubectl.ok(&["rollout", "status", "deployment/rolling"]).await.map(drop)
}

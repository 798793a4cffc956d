//! End-to-end test of `quorate restore`: a running cluster is rolled back to a snapshot.

use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Result, ensure};
use quorate_testkit::image::{WEB_IMAGE, build_web_image};
use quorate_testkit::process::has;
use quorate_testkit::{Kubectl, Options, TestCluster};
use quorate_tests::{cases, suite};

fn main() -> ExitCode {
    let cases = cases![a_running_cluster_is_rolled_back];
    suite::main(Options { masters: 3, nodes: 1, ..Options::default() }, cases)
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

async fn a_running_cluster_is_rolled_back(cluster: Arc<TestCluster>) -> Result<()> {
    build_web_image(WEB_IMAGE).await?;
    // The quorate CLI does not support custom resources.
    let kubectl = Kubectl::newest(&cluster).await?;
    let before = [deployment("stays"), deployment("returns"), secret("b2xk"), service("old")];
    cluster.apply(&(before.concat() + CRD)).await?;
    cluster.wait("the CRD is served", async || kubectl.apply(ANT).await).await?;
    let running = container(&cluster, "stays").await?;
    container(&cluster, "returns").await?;
    let file = cluster.dir().join("state.snapshot").display().to_string();
    has(&cluster.quorate(&["snapshot", "save", &file]).await?.stderr, &["encryption key"])?;
    has(&cluster.quorate(&["snapshot", "verify", &file]).await?.ok()?, &["decryption checked"])?;

    for what in ["deployment/returns", "service/old", "crd/ants.example.test"] {
        kubectl.ok(&["delete", what]).await?;
    }
    cluster.apply(&[deployment("goes"), secret("bmV3"), service("new")].concat()).await?;
    container(&cluster, "goes").await?;
    let preview = cluster.quorate(&["restore", &file, "--dry-run"]).await?.ok()?;
    has(&preview, &["default/returns", "default/login", "default/goes", "nothing was changed"])?;
    ensure!(field(&kubectl, "secret/login", ".data.password").await? == "bmV3");

    has(&cluster.quorate(&["restore", &file]).await?.ok()?, &["the previous state is in"])?;
    ensure!(field(&kubectl, "secret/login", ".data.password").await? == "b2xk");
    ensure!(field(&kubectl, "service/old", ".spec.ports[0].nodePort").await? == "31977");
    let legs = async || field(&kubectl, "ants/one", ".spec.legs").await;
    ensure!(cluster.wait("the CRD is served again", legs).await? == "6");
    ensure!(cluster.apply(&service("new")).await.is_err(), "the NodePort is allocated twice");
    container(&cluster, "returns").await?;
    cluster
        .wait("the newer pod is gone", async || {
            ensure!(cluster.pods("app=goes").await?.is_empty());
            Ok(())
        })
        .await?;
    ensure!(running.is_some() && container(&cluster, "stays").await? == running);
    Ok(())
}

//! End-to-end tests of the Rust client with the kubeconfigs that Quorate writes, and with a service
//! account's token.

use std::fs;
use std::path::Path;

use crate::cases;
use crate::suite::Case;
use crate::support::ClusterExt as _;
use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use http_body_util::BodyExt as _;
use quorate_client::{Client, ClientOptions, Code, Config, Event, ListOptions, WatchOptions};
use quorate_objects::kinds;
use quorate_testkit::TestCluster;
use quorate_testkit::process::{self, has};
use serde_json::{Value, json};

pub(super) fn cases() -> Vec<Case> {
    cases![the_rust_client_reads_kubeconfigs, the_rust_client_uses_a_service_account]
}

/// Posts to the Kubernetes API, and returns the text at a JSON pointer in the response.
async fn post(client: &Client, path: &str, object: Value, pointer: &str) -> Result<String> {
    let request = http::Request::post(path)
        .header("content-type", "application/json")
        .body(Bytes::from(object.to_string()))?;
    let body = client.http(request).await?.into_body().collect().await?.to_bytes();
    let response: Value = serde_json::from_slice(&body)?;
    let text = response.pointer(pointer).and_then(Value::as_str);
    Ok(text.with_context(|| response.to_string())?.to_owned())
}

/// The user that a master sees.
async fn whoami(client: &Client) -> Result<String> {
    let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"});
    let path = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
    post(client, path, review, "/status/userInfo/username").await
}

async fn token(cluster: &TestCluster, account: &str) -> Result<String> {
    let request =
        json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {}});
    let path = format!("/api/v1/namespaces/rust-pod/serviceaccounts/{account}/token");
    post(&cluster.client()?, &path, request, "/status/token").await
}

/// A user's program. It has a process of its own, because [`Config::infer`] reads the environment.
#[tokio::test]
#[ignore = "started by the_rust_client_reads_kubeconfigs"]
async fn program() -> Result<()> {
    let config = Config::infer()?;
    let client = Client::from_config(&config, ClientOptions::default())?;
    let namespace = config.default_namespace();
    client.get(&kinds::SERVICE_ACCOUNT, namespace, "default").await?;
    println!("{} in {namespace}", whoami(&client).await?);
    Ok(())
}

/// Waits until [`program`] succeeds with these files in `KUBECONFIG`, and returns its output.
async fn run_program(cluster: &TestCluster, files: &[&Path]) -> Result<String> {
    let (program, list) = (std::env::current_exe()?, std::env::join_paths(files)?);
    let args = ["api::client_config::program", "--exact", "--ignored", "--nocapture"];
    let env = [("KUBECONFIG", list.as_os_str())];
    let run = async || process::run(&program, &args, &env, None).await?.ok();
    cluster.wait("the program succeeds", run).await
}

async fn the_rust_client_reads_kubeconfigs(cluster: &TestCluster) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let write = |name: &str, text: &str| {
        let path = dir.path().join(name);
        fs::write(&path, text).map(|()| path)
    };
    cluster.apply("{apiVersion: v1, kind: Namespace, metadata: {name: rust-user}}").await?;
    let failover = cluster.kubeconfig();
    let balancer = write("balancer", &cluster.passthrough_kubeconfig().await?)?;
    for admin in [&failover, &balancer] {
        has(&run_program(cluster, &[admin]).await?, &["admin in default"])?;
    }
    let add = ["user", "add", "rust-reader", "--role", "view", "-n", "rust-user"];
    let user = write("user", &cluster.ok(&add).await?)?;
    has(&run_program(cluster, &[&user, &failover]).await?, &["rust-reader in rust-user"])?;

    let pki = cluster.dir().join("pki");
    let overlay = json!({
        "current-context": "as",
        "contexts": [{"name": "as", "context": {"cluster": "quorate", "user": "as"}}],
        "users": [{"name": "as", "user": {"as": "rust-reader",
            "client-certificate": pki.join("admin.crt"), "client-key": pki.join("admin.key")}}],
    });
    let files = [write("overlay", &overlay.to_string())?, failover];
    let config = Config::from_kubeconfig_files(&files, None)?;
    let client = Client::from_config(&config, ClientOptions::default())?;
    let nodes = client.list(&kinds::NODE, &ListOptions::default()).await;
    has(&nodes.err().context("not impersonated")?.message, &["\"rust-reader\" cannot list"])
}

const ACCOUNTS: &str = "
{apiVersion: v1, kind: Namespace, metadata: {name: rust-pod}}
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: reader, namespace: rust-pod}}
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: other, namespace: rust-pod}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: reader, namespace: rust-pod}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: view}
subjects: [{kind: ServiceAccount, name: reader, namespace: rust-pod}]
";

async fn the_rust_client_uses_a_service_account(cluster: &TestCluster) -> Result<()> {
    cluster.apply(ACCOUNTS).await?;
    let dir = tempfile::tempdir()?;
    fs::write(dir.path().join("token"), token(cluster, "reader").await?)?;
    fs::write(dir.path().join("namespace"), "rust-pod")?;
    fs::copy(cluster.dir().join("pki/ca.crt"), dir.path().join("ca.crt"))?;
    let server = cluster.file()?.masters.first().context("no master")?.url.clone();
    let config = Config::from_service_account(&server, dir.path())?;
    let client = Client::from_config(&config, ClientOptions::default())?;
    let namespace = config.default_namespace().to_owned();

    let read = async || Ok(client.get(&kinds::SERVICE_ACCOUNT, &namespace, "reader").await?);
    cluster.wait("the role applies", read).await?;
    let options = WatchOptions { namespace: namespace.clone(), ..WatchOptions::default() };
    let first = client.watch(&kinds::SERVICE_ACCOUNT, options).next().await?;
    ensure!(matches!(first, Event::Added(_)), "{first:?}");
    let secret = client.get(&kinds::SECRET, &namespace, "any").await;
    ensure!(secret.is_err_and(|error| error.code == Code::PermissionDenied));

    for (token, expected) in [
        (token(cluster, "other").await?, "\"system:serviceaccount:rust-pod:other\" cannot get"),
        ("expired".to_owned(), "kubectl create token"),
    ] {
        fs::write(dir.path().join("token"), token)?;
        let refused =
            async || has(&read().await.err().context("allowed")?.to_string(), &[expected]);
        cluster.wait("the client reads the new token", refused).await?;
    }
    Ok(())
}

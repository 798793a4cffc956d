//! End-to-end tests of admission webhooks, by URL and by Service.
//!
//! The TLS server runs in this process. For the Service it also listens inside the network namespace
//! of the Service's pod, so masters reach it through the agent, like any server in a pod.

use std::sync::Arc;

use crate::cases;
use crate::suite::Case;
use crate::support::ClusterExt as _;
use crate::support::manifests::{self, shell};
use anyhow::{Context as _, Result, bail, ensure};
use k8s_openapi::ByteString;
use quorate_client::WriteOptions;
use quorate_testkit::TestCluster;
use quorate_testkit::docker::docker;
use quorate_testkit::net::in_namespace;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::pki_types::PrivatePkcs8KeyDer;

const POD_PORT: u16 = 8443;

pub(super) fn cases() -> Vec<Case> {
    cases![webhooks_inject_and_refuse_across_a_failover]
}

async fn webhooks_inject_and_refuse_across_a_failover(cluster: &TestCluster) -> Result<()> {
    let (tls, ca_bundle) = certificate()?;
    cluster.apply(&manifests::deployment("hook", 1, json!({}))).await?;
    let spec =
        json!({"selector": {"app": "hook"}, "ports": [{"port": 443, "targetPort": POD_PORT}]});
    cluster.apply(&manifests::service("hook", spec)).await?;
    let local = TcpListener::bind("127.0.0.1:0").await?;
    let by_url = json!({"url": format!("https://{}/", local.local_addr()?), "caBundle": ca_bundle});
    let by_service =
        json!({"service": {"namespace": "default", "name": "hook"}, "caBundle": ca_bundle});
    let mut servers = JoinSet::new();
    servers.spawn(serve(local, tls.clone()));
    servers.spawn(serve(listen_in_pod(cluster).await?, tls));
    cluster.apply(&configuration("Mutating", "pods", by_service).to_string()).await?;
    // Last: a master that refuses the ConfigMap has both configurations.
    cluster.apply(&configuration("Validating", "configmaps", by_url).to_string()).await?;

    check(cluster, "before").await?;
    cluster.fail_over().await?;
    check(cluster, "after").await?;
    cluster.heal().await
}

async fn check(cluster: &TestCluster, app: &str) -> Result<()> {
    let client = cluster.client()?;
    let metadata = json!({"name": "bad", "namespace": "default"});
    let bad = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata});
    let dry_run = WriteOptions { dry_run: true, ..WriteOptions::default() };
    let refused = async || {
        let Err(error) = client.create(&bad, &dry_run).await else { bail!("it was admitted") };
        ensure!(error.to_string().contains("the hook says no"), "{error}");
        Ok(())
    };
    cluster.wait("the webhook's refusal", refused).await?;
    cluster.apply(&manifests::deployment(app, 1, json!({}))).await?;
    for pod in cluster.wait_pods_ready(&format!("app={app}"), 1).await? {
        let containers = pod.spec.context("no spec")?.containers;
        ensure!(containers.iter().any(|one| one.name == "sidecar"), "{containers:?}");
    }
    Ok(())
}

fn configuration(kind: &str, resource: &str, client: Value) -> Value {
    let rule = json!({
        "apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": [resource],
    });
    json!({
        "apiVersion": "admissionregistration.k8s.io/v1",
        "kind": format!("{kind}WebhookConfiguration"),
        "metadata": {"name": "hook"},
        "webhooks": [{
            "name": "hook.example.com", "admissionReviewVersions": ["v1"], "sideEffects": "None",
            "clientConfig": client, "rules": [rule],
        }],
    })
}

fn certificate() -> Result<(TlsAcceptor, ByteString)> {
    let names = ["127.0.0.1".to_owned(), "hook.default.svc".to_owned()];
    let own = rcgen::generate_simple_self_signed(names)?;
    let key = PrivatePkcs8KeyDer::from(own.signing_key.serialize_der());
    let config = ServerConfig::builder_with_provider(Arc::new(quorate_net_util::crypto_provider()))
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(vec![own.cert.der().clone()], key.into())?;
    Ok((TlsAcceptor::from(Arc::new(config)), ByteString(own.cert.pem().into_bytes())))
}

/// Binds a socket in the network namespace of the pod of the Deployment `hook`.
async fn listen_in_pod(cluster: &TestCluster) -> Result<TcpListener> {
    let pod = cluster.wait_pods_ready("app=hook", 1).await?.remove(0);
    let status = pod.status.and_then(|status| status.container_statuses?.pop());
    let id = status.and_then(|status| status.container_id).context("no container ID")?;
    let args = ["inspect", "--format={{.State.Pid}}", id.trim_start_matches("docker://")];
    let pid = docker(&args).await?.trim().parse()?;
    let listener = in_namespace(pid, || std::net::TcpListener::bind(("0.0.0.0", POD_PORT)))?;
    listener.set_nonblocking(true)?;
    Ok(TcpListener::from_std(listener)?)
}

async fn serve(listener: TcpListener, tls: TlsAcceptor) {
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        connections.spawn(Box::pin(serve_connection(stream, tls.clone())));
    }
}

/// HTTP/1.1 with keep-alive.
async fn serve_connection(stream: TcpStream, tls: TlsAcceptor) -> Result<()> {
    let mut stream = BufReader::new(tls.accept(stream).await?);
    let mut length = 0_usize;
    loop {
        let mut line = String::new();
        if stream.read_line(&mut line).await? == 0 {
            return Ok(());
        }
        if let Some(number) = line.strip_prefix("content-length:") {
            length = number.trim().parse()?;
        } else if line == "\r\n" {
            let mut body = vec![0_u8; length];
            stream.read_exact(&mut body).await?;
            let body = answer(&serde_json::from_slice(&body)?).to_string();
            let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", body.len());
            stream.write_all((head + &body).as_bytes()).await?;
            stream.flush().await?;
        }
    }
}

/// Adds a sidecar to pods, and refuses whatever is called `bad`.
fn answer(review: &Value) -> Value {
    let request = &review["request"];
    let mut response = json!({"uid": request["uid"], "allowed": true});
    if request["name"] == "bad" {
        response["allowed"] = false.into();
        response["status"] = json!({"message": "the hook says no"});
    } else if request["kind"]["kind"] == "Pod" {
        let sidecar = shell("sidecar", "exec sleep 3600");
        let add = json!({"op": "add", "path": "/spec/containers/-", "value": sidecar});
        response["patch"] = json!(ByteString(json!([add]).to_string().into_bytes()));
        response["patchType"] = "JSONPatch".into();
    }
    json!({"apiVersion": review["apiVersion"], "kind": "AdmissionReview", "response": response})
}

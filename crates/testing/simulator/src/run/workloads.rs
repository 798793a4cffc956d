//! The objects that a run keeps in the cluster beside those of the chaos harness's clients.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_chaos::objects::ensure_created;
use quorate_chaos::run::{pods, wait_for};
use quorate_chaos::target::marker;
use quorate_client::{Client, WriteOptions};
use quorate_objects::kinds;
use serde_json::{Value, json};

use crate::cluster::Cluster;

const SETUP_TIMEOUT: Duration = Duration::from_secs(30);
const CHURN_INTERVAL: Duration = Duration::from_millis(700);
const POLICY: &str = "forbid-by-name";
const SECRET: &str = "password";
/// The Secret's value, in base64.
const SECRET_VALUE: &str = "b3BlbiBzZXNhbWU=";

/// Creates the objects, and waits until they take effect. Returns how many large pods fit.
pub(super) async fn prepare(cluster: &Cluster) -> Result<u32> {
    let client = cluster.client(0)?;
    let (offers, _) = wait_for("all nodes register", SETUP_TIMEOUT, async || {
        let offers = pods::offers(&client).await?;
        // A new Node has no allocatable resources yet, which reads as no limit.
        let registered = offers.values().filter(|offer| offer.cpu_milli < u64::MAX).count();
        ensure!(registered == cluster.nodes.len(), "{registered} have");
        Ok(offers)
    })
    .await?;
    let (manifests, room) = pods::deployments(&offers, "");
    let mut objects = vec![marker(), secret()];
    objects.extend(policy());
    for manifest in manifests {
        let mut deployment = quorate_objects::manifest::parse_yaml(manifest.as_bytes())?;
        deployment["metadata"]["namespace"] = "default".into();
        objects.push(deployment);
    }
    for object in &objects {
        ensure_created(&client, "an object is created", SETUP_TIMEOUT, object).await?;
    }
    for master in cluster.masters() {
        let client = cluster.client_of(&master)?;
        wait_for("each master enforces the policy", SETUP_TIMEOUT, async || {
            ensure!(
                admits_forbidden_write(&client).await == Some(false),
                "{} does not",
                master.name
            );
            Ok(())
        })
        .await?;
    }
    Ok(room)
}

/// Keeps scaling the Deployment of large pods, at times to one more than fit.
pub(super) async fn churn(client: Client, room: u32) {
    loop {
        // It may fail during a fault. The liveness phase checks the outcome.
        drop(pods::scale(&client, rand::random_range(0..=room + 1)).await);
        tokio::time::sleep(CHURN_INTERVAL).await;
    }
}

/// Whether a master admits what the policy forbids; `None` if it gives no verdict.
pub(super) async fn admits_forbidden_write(client: &Client) -> Option<bool> {
    let metadata = json!({"name": "forbidden", "namespace": "default"});
    let account = json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata});
    let options = WriteOptions { dry_run: true, ..WriteOptions::default() };
    match client.create(&account, &options).await {
        Ok(_) => Some(true),
        Err(error) => error.message.contains(POLICY).then_some(false),
    }
}

/// Checks that a master can still decrypt the Secret.
pub(super) async fn read_secret(client: &Client) -> Result<()> {
    let secret = client.get(&kinds::SECRET, "default", SECRET).await?;
    let value = secret.value["data"][SECRET].as_str().context("the Secret is empty")?;
    ensure!(value == SECRET_VALUE, "the Secret has changed");
    Ok(())
}

fn secret() -> Value {
    let metadata = json!({"name": SECRET, "namespace": "default"});
    json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": {SECRET: SECRET_VALUE}})
}

fn policy() -> [Value; 2] {
    let object = |kind: &str, spec: Value| {
        let version = "admissionregistration.k8s.io/v1";
        json!({"apiVersion": version, "kind": kind, "metadata": {"name": POLICY}, "spec": spec})
    };
    let rule = json!({
        "apiGroups": [""],
        "apiVersions": ["v1"],
        "operations": ["CREATE"],
        "resources": ["serviceaccounts"],
    });
    let policy = json!({
        "matchConstraints": {"resourceRules": [rule]},
        "validations": [{"expression": "object.metadata.name != 'forbidden'"}],
    });
    let binding = json!({"policyName": POLICY, "validationActions": ["Deny"]});
    [
        object("ValidatingAdmissionPolicy", policy),
        object("ValidatingAdmissionPolicyBinding", binding),
    ]
}

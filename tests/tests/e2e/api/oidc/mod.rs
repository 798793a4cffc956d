//! End-to-end tests of single sign-on. Each case has a provider of its own.

mod apis;
mod glewlwyd;
mod login;
mod provider;

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::FutureExt as _;
use futures::future::{join_all, try_join_all};
use quorate_testkit::TestCluster;
use quorate_testkit::cluster::WAIT_TIMEOUT;
use quorate_testkit::process::has;
use ring::hmac;
use ring::signature::KeyPair as _;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use crate::cases;
use crate::suite::Case;
use crate::support::ClusterExt as _;
use apis::{CALLS, End, POD, REST, STREAMS};
use login::{a_ci_job_deploys, a_login_renews_itself};
use provider::{CLIENT, Provider, encode, key_pair, message, now, sign};

const BINDING: &str = "
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: sso}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}
subjects: [{apiGroup: rbac.authorization.k8s.io, kind: User, name: 'sso:alice'}]
";

pub(super) fn cases() -> Vec<Case> {
    cases![
        every_api_refuses_bad_tokens,
        streams_end_with_their_token,
        a_login_renews_itself,
        a_ci_job_deploys,
        keys_rotate_and_outlast_an_outage,
    ]
}

/// The settings of an issuer.
fn issuer(url: &str, ca: &str) -> Value {
    let mapping = |claim: &str| json!({"claim": claim, "prefix": "sso:"});
    json!({"issuer": {"url": url, "audiences": [CLIENT], "certificateAuthority": ca},
        "claimMappings": {"username": mapping("name"), "groups": mapping("groups")}})
}

/// Replaces the issuers, and makes `sso:alice` an administrator.
async fn configure(cluster: &TestCluster, issuers: &[Value]) -> Result<()> {
    cluster.apply(BINDING).await?;
    let config = json!({"apiVersion": "quorate.dev/v1", "kind": "ClusterConfig",
        "metadata": {"name": "cluster"}, "spec": {"authentication": {"jwt": issuers}}});
    let apply = async || cluster.apply(&config.to_string()).await;
    cluster.wait("the issuers are stored", apply).await.map(drop)
}

async fn trust(cluster: &TestCluster, provider: &Provider) -> Result<()> {
    configure(cluster, &[issuer(&provider.url, &provider.ca)]).await?;
    wait_accepted(cluster, &provider.token(json!({})), true).await
}

/// Waits until all running masters accept the token, or all refuse it.
async fn wait_accepted(cluster: &TestCluster, token: &str, wanted: bool) -> Result<()> {
    let check = async || {
        for master in cluster.file()?.masters {
            if cluster.runs(&master.name)? {
                let is_accepted = REST.open(cluster, &master.url, token).await?.is_some();
                ensure!(is_accepted == wanted, "{} does not", master.name);
            }
        }
        Ok(())
    };
    cluster.wait(if wanted { "masters accept it" } else { "masters refuse it" }, check).await
}

fn first_master(cluster: &TestCluster) -> Result<String> {
    Ok(cluster.file()?.masters.first().context("no master")?.url.clone())
}

async fn every_api_refuses_bad_tokens(cluster: &TestCluster) -> Result<()> {
    let ((provider, _server), url) = (Provider::start().await?, first_master(cluster)?);
    trust(cluster, &provider).await?;
    cluster.start_pod(POD, POD, json!({})).await?;
    let with = |algorithm: &str| message(algorithm, 0, &provider.claims(json!({})));
    let public_key = hmac::Key::new(hmac::HMAC_SHA256, key_pair(0).public_key().as_ref());
    let symmetric = with("HS256");
    let tag = encode(hmac::sign(&public_key, symmetric.as_bytes()));
    let bad = [
        ("expired", provider.token(json!({"exp": now() - 60}))),
        ("for another audience", provider.token(json!({"aud": "other"}))),
        ("from another issuer", provider.token(json!({"iss": "https://other.invalid"}))),
        ("unsigned", format!("{}.", with("none"))),
        ("stripped of its signature", format!("{}.", with("EdDSA"))),
        ("signed with another key", sign(1, &with("EdDSA"))),
        ("of another algorithm", sign(0, &with("ES256"))),
        ("signed with the public key", format!("{symmetric}.{tag}")),
    ];
    let good = provider.token(json!({}));
    for api in CALLS.into_iter().chain(STREAMS) {
        ensure!(api.open(cluster, &url, &good).await?.is_some(), "{api:?} refuses a good token");
        for (flaw, token) in &bad {
            let opened = api.open(cluster, &url, token).await.context(*flaw)?;
            ensure!(opened.is_none(), "{api:?} accepts a token that is {flaw}");
        }
    }
    let admin = provider.token(json!({"name": "kubernetes-admin", "groups": ["system:masters"]}));
    let forbidden = REST.open(cluster, &url, &admin).await.err().context("not forbidden")?;
    has(&forbidden.to_string(), &["403 Forbidden"])
}

async fn open_streams(cluster: &TestCluster, token: &str) -> Result<Vec<End>> {
    let url = first_master(cluster)?;
    let opened = try_join_all(STREAMS.map(|api| api.open(cluster, &url, token))).await?;
    opened.into_iter().map(|end| end.context("the token is refused")).collect()
}

/// When each stream has ended.
async fn ends(streams: Vec<End>) -> Result<Vec<i64>> {
    let all = join_all(streams.into_iter().map(|end| end.map(|()| now())));
    timeout(WAIT_TIMEOUT, all).await.context("a stream stays open")
}

async fn streams_end_with_their_token(cluster: &TestCluster) -> Result<()> {
    let (provider, _server) = Provider::start().await?;
    trust(cluster, &provider).await?;
    cluster.start_pod(POD, POD, json!({})).await?;
    let lasting = open_streams(cluster, &provider.token(json!({}))).await?;
    let expiry = now() + 10;
    let expiring = open_streams(cluster, &provider.token(json!({"exp": expiry}))).await?;
    let expire_and_remove = async {
        let times = ends(expiring).await?;
        ensure!(times.iter().all(|time| *time >= expiry), "{times:?} before {expiry}");
        sleep(Duration::from_secs(2)).await;
        let removal = now();
        configure(cluster, &[]).await.map(|()| removal)
    };
    let (removal, times) = tokio::try_join!(expire_and_remove, ends(lasting))?;
    ensure!(times.iter().all(|time| *time >= removal), "{times:?} before {removal}");
    wait_accepted(cluster, &provider.token(json!({})), false).await
}

async fn keys_rotate_and_outlast_an_outage(cluster: &TestCluster) -> Result<()> {
    let (provider, _server) = Provider::start().await?;
    trust(cluster, &provider).await?;
    let old = provider.token(json!({}));
    provider.state.lock().key = 1;
    let known = provider.token(json!({}));
    wait_accepted(cluster, &known, true).await?;
    wait_accepted(cluster, &old, false).await?;

    provider.state.lock().is_down = true;
    provider.state.lock().key = 2;
    let unknown = provider.token(json!({}));
    cluster.fail_over().await?;
    wait_accepted(cluster, &known, true).await?;
    wait_accepted(cluster, &unknown, false).await?;
    let status = async || anyhow::Ok(cluster.quorate(&["status", "-o", "json"]).await?.stdout);
    let reported = async || has(&status().await?, &["IssuerUnreachable", "known keys still work"]);
    cluster.wait("status reports the outage", reported).await?;
    // The restarted master has never reached the provider.
    cluster.heal().await?;
    wait_accepted(cluster, &known, true).await?;

    provider.state.lock().is_down = false;
    wait_accepted(cluster, &unknown, true).await?;
    let cleared = async || {
        let status = status().await?;
        ensure!(status.contains("masters") && !status.contains("IssuerUnreachable"), "{status}");
        Ok(())
    };
    cluster.wait("the finding is gone", cleared).await
}

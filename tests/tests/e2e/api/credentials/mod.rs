//! End-to-end tests of the life of credentials on a cluster made by `init` and `join`: renewal, and
//! the refusal of revoked, expired and foreign ones on every endpoint.

mod endpoints;
mod identity;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use quorate_test_programs::writer::{self, Writers};
use quorate_testkit::{Options, TestCluster};

use endpoints::{Endpoint, Outcome};
use identity::Identity;

use crate::support::ClusterExt as _;

fn installed() -> Options {
    Options { installed: true, masters: 3, nodes: 1, ..Options::default() }
}

async fn quorate(cluster: &TestCluster, line: &str) -> Result<String> {
    cluster.ok(&line.split_whitespace().collect::<Vec<_>>()).await
}

/// A credential that is valid until a command revokes it.
struct Revocable {
    name: &'static str,
    identity: Identity,
    revoke: String,
}

async fn revocable(cluster: &TestCluster) -> Result<Vec<Revocable>> {
    let (dir, pki) = (cluster.dir(), cluster.dir().join("pki"));
    let jane = dir.join("jane");
    let add = format!("user add jane --role cluster-admin --output-dir {}", jane.display());
    quorate(cluster, &add).await?;
    cluster.apply("{apiVersion: v1, kind: ServiceAccount, metadata: {name: robot}}").await?;
    let token = Identity::of_account(&pki, &cluster.file()?.masters[0].url, "robot").await?;
    let rows = [
        ("revoked user", Identity::read(&jane.join("pki"), "admin")?, "user revoke jane"),
        ("deleted node", Identity::read(&dir.join("n1/etc/pki"), "node-n1")?, "delete node n1"),
        ("removed master", Identity::read(&dir.join("m3/etc/pki"), "master")?, "members remove m3"),
        ("deleted service account", token, "delete serviceaccount robot"),
    ];
    let row = |(name, identity, revoke): (_, _, &str)| Revocable {
        name,
        identity,
        revoke: revoke.into(),
    };
    Ok(rows.into_iter().map(row).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn revoked_expired_and_foreign_credentials_open_nothing() -> Result<()> {
    let cluster = TestCluster::start(installed()).await?;
    let (pki, master) = (cluster.dir().join("pki"), cluster.file()?.masters[0].clone());
    let (discovery, state) = (Endpoint::rest("GET", "/api"), Endpoint::peer_state());
    let admin = Identity::read(&pki, "admin")?;
    let all = endpoints::all(&admin, &master).await?;
    ensure!(all.len() > 500, "only {} endpoints were found", all.len());

    // The same kind of certificate as the expired one below, so that only the date differs.
    let current = Identity::master_until(&pki, 2043)?;
    ensure!(discovery.call(&current, &master).await? == Outcome::Served);
    ensure!(state.call(&current, &master).await? == Outcome::Served);
    ensure!(
        state.call(&admin, &master).await? == Outcome::Forbidden,
        "an administrator is no peer"
    );

    let mut invalid = vec![
        ("expired master", Identity::master_until(&pki, 2025)?),
        ("foreign master", Identity::foreign_master(&pki)?),
        ("no credential", Identity::anonymous(&pki)?),
    ];
    for Revocable { name, identity, revoke } in revocable(&cluster).await? {
        let serves = async |wanted| {
            let outcome = discovery.call(&identity, &master).await?;
            ensure!(outcome == wanted, "{name}: {outcome:?}");
            Ok(())
        };
        cluster.wait("the credential is accepted", async || serves(Outcome::Served).await).await?;
        if identity.token.is_some() {
            invalid.push(("foreign token", identity.with_foreign_signature()));
        }
        let stream = endpoints::open_stream(&identity, &master).await?;
        quorate(&cluster, &revoke).await?;
        // As in Kubernetes, a token is checked when a request begins.
        if identity.token.is_none() {
            let ended = tokio::time::timeout(Duration::from_secs(20), stream).await;
            ended.with_context(|| format!("an open stream of a {name} goes on"))?;
        }
        cluster.wait("it is refused", async || serves(Outcome::Unauthenticated).await).await?;
        invalid.push((name, identity));
    }

    for (name, identity) in &invalid {
        let opened = endpoints::opened(&all, identity, &master).await?;
        ensure!(opened.is_empty(), "{name} opens {opened:#?}");
    }
    println!("{} credentials opened none of {} endpoints", invalid.len(), all.len());
    let jane = cluster.dir().join("jane").display().to_string();
    let status = cluster.quorate(&["status", "--cluster", &jane]).await?;
    ensure!(status.stdout.contains("[ClusterNotObserved]"), "{}", status.stdout);
    ensure!(!status.stdout.contains("[NoQuorum]"), "{}", status.stdout);
    cluster.wait_exited("m3").await?;
    let node = cluster.quorate(&["get", "node", "n1"]).await?;
    node.fails_with(&["not found"]).map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn short_lived_certificates_renew_under_load() -> Result<()> {
    let cluster = TestCluster::start(installed()).await?;
    for name in ["m1", "m2", "m3"] {
        cluster.restart_with(name, &["--certificate-lifetime=12s"]).await?;
        cluster.wait_ready().await?;
    }
    // A rotation replaces the certificates of `init` and `join` with ones of that lifetime.
    quorate(&cluster, "ca rotate").await?;
    quorate(&cluster, "ca finish").await?;

    let (pids, term) = (cluster.pids()?, cluster.status().await?.term);
    let ready_since = "get node n1 -o jsonpath={.status.conditions[*].lastTransitionTime}";
    let conditions = quorate(&cluster, ready_since).await?;
    let writers = Writers::start("renewal", vec![cluster.client()?]);
    // With four certificates seen, the first two have expired.
    let mut seen = ["m1/etc/pki/master.crt", "m2/etc/pki/master.crt", "n1/etc/pki/node-n1.crt"]
        .map(|file| (cluster.dir().join(file), BTreeSet::new()));
    let renewed = async || {
        for (file, versions) in &mut seen {
            versions.insert(std::fs::read(file)?);
        }
        ensure!(seen.iter().all(|(_, versions)| versions.len() >= 4), "too few renewals");
        Ok(())
    };
    cluster.wait("three renewals of each certificate", renewed).await?;
    writers.wait_acknowledged_after(Instant::now()).await?;

    let (label, journal) = writers.stop().await;
    ensure!(journal.refused.is_empty(), "{:?}", journal.refused);
    ensure!(journal.unknown.is_empty(), "{:?}", journal.unknown);
    writer::check(&cluster.client()?, &label, &journal).await?;
    ensure!(cluster.pids()? == pids, "a process restarted");
    ensure!(cluster.status().await?.term == term, "there was an election");
    ensure!(quorate(&cluster, ready_since).await? == conditions, "the node's conditions changed");
    Ok(())
}

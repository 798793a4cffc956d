//! End-to-end tests of certificates by ACME. Pebble validates real HTTP-01 challenges through the
//! Traefik addon.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use crate::cases;
use crate::suite::Case;
use anyhow::{Context as _, Result, ensure};
use quorate_test_programs::{Pebble, traefik};
use quorate_testkit::TestCluster;
use quorate_testkit::process::has;
use serde_json::{Value, json};

use super::ingress::{expect, install, rollout, rule};
use super::ipv6;
use crate::support::ClusterExt as _;

pub(super) fn cases() -> Vec<Case> {
    cases![
        acme_issues_and_renews_a_certificate,
        acme_backs_off_from_a_wrong_dns_name,
        acme_continues_an_order_after_a_failover,
        acme_validates_a_name_that_has_only_ipv6,
        acme_follows_a_redirect_to_https,
    ]
}

const HOUR: Duration = Duration::from_secs(3600);
/// Covers one backoff, in case a busy machine makes a validation time out.
const ISSUE_TIMEOUT: Duration = Duration::from_secs(150);

/// Starts a new CA that resolves `NAME.test` to the nodes, and removes what earlier cases have left.
async fn start(cluster: &TestCluster, name: &str, lifetime: Duration) -> Result<Pebble> {
    install(cluster).await?;
    cluster.ok(&["acme", "disable"]).await?;
    cluster.ok(&["delete", "ingress", "--all"]).await?;
    let host = cluster.host("m1")?;
    let pebble = Pebble::start(cluster.dir(), Some(host), host.address(), lifetime).await?;
    pebble.add_host(&format!("{name}.test"), &nodes(cluster)?).await?;
    Ok(pebble)
}

fn nodes(cluster: &TestCluster) -> Result<Vec<Ipv4Addr>> {
    let addresses = cluster.node_addresses(80)?.into_iter().map(|address| address.ip());
    Ok(addresses.filter_map(|ip| if let IpAddr::V4(ip) = ip { Some(ip) } else { None }).collect())
}

async fn enable(cluster: &TestCluster, pebble: &Pebble) -> Result<()> {
    let directory = pebble.directory();
    let mut args = vec!["acme", "enable", "--accept-terms", "--email", "ops@example.test"];
    args.extend(["--directory", directory.as_str(), "--ca-file", pebble.ca_file()]);
    let key_file = cluster.dir().join("eab.key").display().to_string();
    std::fs::write(&key_file, Pebble::EAB_KEY)?;
    args.extend(["--eab-key-id", Pebble::EAB_KEY_ID, "--eab-key-file", key_file.as_str()]);
    cluster.ok(&args).await.map(drop)
}

/// Applies an annotated Ingress for `NAME.test` with the Secret `NAME`. Returns the warnings.
async fn request(cluster: &TestCluster, name: &str) -> Result<String> {
    request_hosts(cluster, name, &[format!("{name}.test").as_str()]).await
}

async fn request_hosts(cluster: &TestCluster, name: &str, hosts: &[&str]) -> Result<String> {
    let rules: Vec<Value> = hosts.iter().map(|host| rule(host, &[("/", "a")])).collect();
    let ingress = json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
        "metadata": {"name": name, "annotations": {"quorate.dev/acme": "true"}},
        "spec": {"tls": [{"hosts": hosts, "secretName": name}], "rules": rules},
    });
    let output = cluster.quorate_with(&["apply", "-f", "-"], Some(&ingress.to_string())).await?;
    let warnings = output.stderr.clone();
    output.ok()?;
    Ok(warnings)
}

/// Waits until `acme status` has a row for the Ingress that `accept` accepts.
async fn row(cluster: &TestCluster, name: &str, accept: impl Fn(&Value) -> bool) -> Result<Value> {
    let check = async || {
        let report = cluster.json(&["acme", "status"]).await?;
        let mut rows = report["certificates"].as_array().into_iter().flatten();
        let found = rows.find(|row| row["ingress"] == name && accept(row));
        found.cloned().with_context(|| report.to_string())
    };
    cluster.wait_within(&format!("the certificate of {name}"), ISSUE_TIMEOUT, check).await
}

/// Waits for the certificate, and until every node serves the site with it.
async fn served(cluster: &TestCluster, pebble: &Pebble, name: &str) -> Result<Value> {
    let ready = row(cluster, name, |row| row["state"] == "Ready").await?;
    let url = format!("https://{name}.test/");
    for node in cluster.node_addresses(443)? {
        expect(cluster, node, &url, &["--cacert", pebble.root_file()], "pod=a").await?;
    }
    Ok(ready)
}

async fn acme_issues_and_renews_a_certificate(cluster: &TestCluster) -> Result<()> {
    let pebble = start(cluster, "shop", Duration::from_secs(30)).await?;
    has(&request(cluster, "shop").await?, &["Warning", "quorate acme enable"])?;
    row(cluster, "shop", |row| row["state"] == "Failed").await?;
    let directory = pebble.directory();
    let unaccepted = ["acme", "enable", "--directory", directory.as_str()];
    cluster.quorate(&unaccepted).await?.fails_with(&["--accept-terms"])?;
    ensure!(!pebble.log().contains("GET /dir"), "{}", pebble.log());
    let untrusted = [unaccepted.as_slice(), &["--accept-terms"]].concat();
    cluster.quorate(&untrusted).await?.fails_with(&["--ca-file"])?;
    let unbound = [untrusted.as_slice(), &["--ca-file", pebble.ca_file()]].concat();
    cluster.quorate(&unbound).await?.fails_with(&["--eab-key-id"])?;

    enable(cluster, &pebble).await?;
    served(cluster, &pebble, "shop").await?;
    // A name without DNS holds up neither a new name nor the renewal.
    pebble.add_host("new.shop.test", &nodes(cluster)?).await?;
    request_hosts(cluster, "shop", &["shop.test", "new.shop.test", "www.shop.test"]).await?;
    let end = |row: &Value| {
        let (cause, end) = row["message"].as_str()?.split_once("covers 2 of 3 hosts until ")?;
        cause.contains("failed to validate www.shop.test").then(|| end.to_owned())
    };
    let first = end(&row(cluster, "shop", |row| end(row).is_some()).await?);
    row(cluster, "shop", |row| end(row) > first).await?;
    request(cluster, "shop").await?;
    served(cluster, &pebble, "shop").await?;

    cluster.ok(&["acme", "disable"]).await?;
    let cleaned = async || {
        let args = ["get", "ingress,service", "-n", "kube-system", "-o", "name"];
        let left = cluster.ok(&args).await?;
        ensure!(!left.contains("acme"), "{left}");
        Ok(())
    };
    cluster.wait("the solver's objects are gone", cleaned).await
}

async fn acme_backs_off_from_a_wrong_dns_name(cluster: &TestCluster) -> Result<()> {
    let pebble = start(cluster, "good", HOUR).await?;
    enable(cluster, &pebble).await?;
    request(cluster, "typo").await?;
    let failed = row(cluster, "typo", |row| row["state"] == "Failed").await?;
    has(&failed.to_string(), &["failed to validate typo.test", "DNS", "next attempt"])?;
    cluster.wait_prints(&["status"], &["default/typo gets no certificate"]).await?;
    cluster.wait_prints(&["events"], &["CertificateFailed"]).await?;

    for _ in 0..3 {
        cluster.ok(&["delete", "ingress", "typo"]).await?;
        request(cluster, "typo").await?;
        row(cluster, "typo", |row| row["state"] == "Failed").await?;
    }
    // The first backoff may have passed on a busy machine.
    ensure!(pebble.orders() <= 2, "{}", pebble.log());
    request(cluster, "good").await?;
    served(cluster, &pebble, "good").await?;

    pebble.add_host("typo.test", &nodes(cluster)?).await?;
    cluster.ok(&["acme", "retry"]).await?;
    served(cluster, &pebble, "typo").await.map(drop)
}

async fn acme_continues_an_order_after_a_failover(cluster: &TestCluster) -> Result<()> {
    let pebble = start(cluster, "failover", HOUR).await?;
    enable(cluster, &pebble).await?;
    // The order stays open while its Secret cannot be created.
    let quota = json!({
        "apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "no-secrets"},
        "spec": {"hard": {"secrets": "0"}},
    });
    cluster.apply(&quota.to_string()).await?;
    request(cluster, "failover").await?;
    row(cluster, "failover", |row| row.to_string().contains("exceeded quota")).await?;
    let (leader, orders) = (cluster.leader().await?, pebble.orders());
    cluster.kill(&leader).await?;
    cluster.wait_leader(&leader).await?;
    cluster.ok(&["delete", "resourcequota", "no-secrets"]).await?;

    served(cluster, &pebble, "failover").await?;
    ensure!(orders > 0 && pebble.orders() == orders, "{}", pebble.log());
    cluster.heal().await
}

async fn acme_validates_a_name_that_has_only_ipv6(cluster: &TestCluster) -> Result<()> {
    let pebble = start(cluster, "four", HOUR).await?;
    ipv6::add_addresses(cluster).await?;
    ipv6::configure(cluster, json!({"ingress": true})).await?;
    ipv6::expect(cluster, "'http://[fd00::b1]/'", "404").await?;
    pebble.add_ipv6_host("six.test", "fd00::b1".parse()?).await?;
    enable(cluster, &pebble).await?;
    request(cluster, "six").await?;
    served(cluster, &pebble, "six").await?;
    let root = pebble.root_file();
    let visit = format!("--cacert {root} --resolve 'six.test:443:[fd00::b2]' https://six.test/");
    ipv6::expect(cluster, &visit, "pod=a").await?;
    ipv6::configure(cluster, json!({"ingress": false})).await
}

async fn acme_follows_a_redirect_to_https(cluster: &TestCluster) -> Result<()> {
    let pebble = start(cluster, "redirect", HOUR).await?;
    let redirect = "--entryPoints.web.http.redirections.entryPoint.to=:443\n        - --ping=true";
    cluster.apply(&traefik::manifest().replace("--ping=true", redirect)).await?;
    // It keeps that argument and the image.
    cluster.ok(&["addon", "install", "traefik"]).await?;
    rollout(cluster, "status").await?;
    enable(cluster, &pebble).await?;
    request(cluster, "redirect").await?;
    served(cluster, &pebble, "redirect").await?;
    let node = *cluster.node_addresses(80)?.first().context("no node")?;
    let url = "http://redirect.test/.well-known/acme-challenge/token";
    expect(cluster, node, url, &["-i"], "https://redirect.test/.well-known").await
}

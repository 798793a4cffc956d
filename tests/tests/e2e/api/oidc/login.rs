//! `quorate login`, and what uses its token.

use std::net::SocketAddr;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_test_programs::Kubectl;
use quorate_testkit::cluster::WAIT_TIMEOUT;
use quorate_testkit::process::{self, Output, has};
use quorate_testkit::{TestCluster, http};
use serde_json::json;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};
use tokio::time::timeout;

use super::apis::POD;
use super::provider::{CLIENT, LOGIN_LIFETIME, Provider, now};
use super::{configure, first_master, issuer, trust, wait_accepted};
use crate::support::{ClusterExt as _, free_port};

/// A user's machine, which has the cluster's CA and no certificate.
pub struct Workstation {
    home: TempDir,
    /// The arguments of `env` that run `quorate`.
    line: Vec<String>,
    /// The flags of a first login that name the cluster.
    server: [String; 2],
}

impl Workstation {
    pub fn new(cluster: &TestCluster) -> Result<Self> {
        let home = tempfile::tempdir()?;
        let state = format!("XDG_STATE_HOME={}", home.path().display());
        let binary = cluster.binary().display().to_string();
        let line = ["-u", "QUORATE_CLUSTER", "BROWSER=true", &state, &binary].map(str::to_owned);
        let ca = format!("--certificate-authority={}", cluster.dir().join("pki/ca.crt").display());
        let server = [format!("--server={}", first_master(cluster)?), ca];
        Ok(Self { home, line: line.into(), server })
    }

    pub async fn run(&self, args: &[&str]) -> Result<Output> {
        let line: Vec<&str> = self.line.iter().map(String::as_str).collect();
        process::run("env", &[&line[..], args].concat(), &[], None).await
    }

    fn spawn(&self, args: &[&str]) -> Result<Child> {
        let mut command = Command::new("env");
        command.args(&self.line).args(args).stdin(Stdio::null()).kill_on_drop(true);
        Ok(command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?)
    }

    /// Logs in as alice. `approve` takes the provider's page, and returns where it sends the browser.
    pub async fn login(
        &self,
        (url, ca): (&str, &str),
        flag: &str,
        approve: impl AsyncFnOnce(String) -> Result<String>,
    ) -> Result<()> {
        let ca_file = self.home.path().join("issuer.crt").display().to_string();
        std::fs::write(&ca_file, ca)?;
        let args = ["login", "sso", &self.server[0], &self.server[1], flag];
        let provider = ["--issuer", url, "--issuer-ca", &ca_file, "--client-id", CLIENT];
        let mut child = self.spawn(&[&args[..], &provider[..]].concat())?;
        let mut stderr = BufReader::new(child.stderr.take().context("no stderr")?);
        let mut text = String::new();
        stderr.read_line(&mut text).await?;
        has(&text, &["To log in"])?;
        let page = text.split_whitespace().last().context("no page")?;
        let location = approve(page.to_owned()).await?;
        let redirect = location.strip_prefix("http://localhost:").and_then(|it| it.split_once('?'));
        if let Some((port, query)) = redirect {
            let mut browser = TcpStream::connect(("127.0.0.1", port.parse::<u16>()?)).await?;
            browser.write_all(format!("GET /?{query} HTTP/1.1\r\n\r\n").as_bytes()).await?;
            browser.read_to_string(&mut text).await?;
        }
        timeout(WAIT_TIMEOUT, stderr.read_to_string(&mut text)).await.context("no login")??;
        let stdout = String::from_utf8(child.wait_with_output().await?.stdout)?;
        has(&stdout, &["Logged in as sso:alice"]).context(text)
    }
}

pub async fn a_login_renews_itself(cluster: &TestCluster) -> Result<()> {
    let ((provider, _server), user) = (Provider::start().await?, Workstation::new(cluster)?);
    trust(cluster, &provider).await?;
    for flag in ["--device", "--port=0"] {
        let approve = async |page: String| provider.approve(&page);
        user.login((provider.url.as_str(), provider.ca.as_str()), flag, approve).await?;
        has(&user.run(&["get", "namespaces"]).await?.ok()?, &["kube-system"])?;
    }
    let kubeconfig = user.run(&["kubeconfig"]).await?.ok()?;
    let kubectl = Kubectl::newest(cluster).await?.with_kubeconfig(&kubeconfig)?;
    let port = free_port()?;
    let _proxy = user.spawn(&["proxy", "--port", &port.to_string()])?;
    let mut watch = user.spawn(&["get", "configmaps", "--watch"])?;
    let mut lines = BufReader::new(watch.stdout.take().context("no stdout")?).lines();
    let address = SocketAddr::from(([127, 0, 0, 1], port));
    let proxied = async || {
        let page = http::get(address, "/api/v1/namespaces", Duration::from_secs(10)).await?;
        has(&page, &["kube-system"])
    };
    cluster.wait("the proxy serves", proxied).await?;
    timeout(WAIT_TIMEOUT, lines.next_line()).await.context("no list")??;
    cluster.start_pod(POD, POD, json!({})).await?;
    let mut logs = user.spawn(&["logs", "--follow", POD])?;
    let script = "until [ -e /dev/shm/go ]; do sleep 0.2; done; echo resumed";
    let exec = user.spawn(&["exec", POD, "--", "sh", "-c", script])?;

    // All outlast every token that has been issued so far, though a refresh token works only once.
    let last = provider.token(json!({"exp": now() + LOGIN_LIFETIME}));
    wait_accepted(cluster, &last, false).await?;
    proxied().await?;
    has(&kubectl.ok(&["auth", "whoami"]).await?, &["sso:alice", "sso:admins"])?;
    kubectl.ok(&["create", "configmap", "renewed"]).await?;
    let seen = async {
        while !lines.next_line().await?.context("the watch has ended")?.contains("renewed") {}
        anyhow::Ok(())
    };
    timeout(WAIT_TIMEOUT, seen).await.context("the watch has missed a change")??;
    user.run(&["exec", POD, "--", "touch", "/dev/shm/go"]).await?.ok()?;
    let exec = timeout(WAIT_TIMEOUT, exec.wait_with_output()).await.context("exec hangs")??;
    ensure!(exec.status.success() && exec.stdout == b"resumed\n", "{exec:?}");
    ensure!(logs.try_wait()?.is_none(), "the log has ended with its token");
    has(&user.run(&["status"]).await?.stdout, &[&cluster.leader().await?])?;

    // The provider ends the session.
    provider.state.lock().refresh_token = 0;
    let ended = async || user.run(&["get", "pods"]).await?.fails_with(&["run `quorate login`"]);
    cluster.wait("the login expires", ended).await.map(drop)
}

pub async fn a_ci_job_deploys(cluster: &TestCluster) -> Result<()> {
    let ((provider, _server), job) = (Provider::start().await?, Workstation::new(cluster)?);
    let token = |owner: &str| provider.token(json!({"repository_owner": owner}));
    let login = async |owner: &str| {
        let command = format!("echo {}", token(owner));
        job.run(&["login", "ci", &job.server[0], &job.server[1], "--token-command", &command]).await
    };
    trust(cluster, &provider).await?;
    login("acme").await?.fails_with(&["add a rule"])?;
    let mut jwt = issuer(&provider.url, &provider.ca);
    jwt["claimValidationRules"] = json!([{"claim": "repository_owner", "requiredValue": "acme"}]);
    configure(cluster, &[jwt]).await?;
    wait_accepted(cluster, &token("acme"), true).await?;
    login("other").await?.fails_with(&["repository_owner"])?;
    login("acme").await?.ok()?;
    let manifest = job.home.path().join("app.yaml").display().to_string();
    std::fs::write(&manifest, "{apiVersion: v1, kind: ConfigMap, metadata: {name: ci}}")?;
    let applied = job.run(&["apply", "-f", &manifest]).await?.ok()?;
    ensure!(applied.contains("created"), "{applied}");
    Ok(())
}

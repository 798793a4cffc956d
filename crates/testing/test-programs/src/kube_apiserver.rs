//! Wrapper that runs the real kube-apiserver, on the masters of a test cluster or on another etcd.

use std::fs::File;
use std::net::{Ipv4Addr, TcpListener};
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result};
use quorate_testkit::TestCluster;
use quorate_testkit::wait_for;
use tokio::process::{Child, Command};

use crate::kubectl::Kubectl;
use crate::pinned;

/// Where it keeps its state: `/registry` is the cluster's own.
const PREFIX: &str = "/kubernetes";
/// Whoever shows this is an administrator.
const TOKEN: &str = "administrator";
/// Timeout of the first start, which writes hundreds of objects.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(90);

/// The kube-apiserver that `tools/install/get.sh kube-apiserver` has installed, or that
/// QUORATE_KUBE_APISERVER names. The script puts the rest of the control plane beside it.
pub fn program() -> Result<PathBuf> {
    pinned::program("kube-apiserver")
}

/// One that runs; dropping it kills it.
#[derive(Debug)]
pub struct KubeApiserver {
    _process: Child,
    kubectl: Kubectl,
    kubeconfig: String,
}

impl KubeApiserver {
    /// Starts [`program`], and waits until it is ready. The masters must speak plain HTTP.
    ///
    /// # Errors
    /// When there is none, or it does not become ready; its log is in the cluster's directory.
    pub async fn start(cluster: &TestCluster) -> Result<Self> {
        let urls: Vec<String> = cluster.file()?.masters.into_iter().map(|m| m.url).collect();
        Self::start_with_etcd(cluster, &urls).await
    }

    /// Like [`Self::start`], but it keeps its state in the etcd at `urls`.
    pub async fn start_with_etcd(cluster: &TestCluster, urls: &[String]) -> Result<Self> {
        let program = program()?;
        let dir = cluster.dir().join("kube-apiserver");
        std::fs::create_dir_all(&dir)?;
        let file = |name: &str| dir.join(name).display().to_string();
        std::fs::write(file("tokens"), format!("{TOKEN},admin,admin,\"system:masters\"\n"))?;
        // Any key will do to sign tokens with.
        let pki = file("pki");
        cluster
            .quorate(&["certificates", "--dir", &pki, "--master", "m1=127.0.0.1"])
            .await?
            .ok()?;
        let port = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?.port();
        let log = File::create(file("log"))?;
        let process = Command::new(program)
            .arg(format!("--etcd-servers={}", urls.join(",")))
            .arg(format!("--etcd-prefix={PREFIX}"))
            .arg(format!("--secure-port={port}"))
            .args([
                "--bind-address=127.0.0.1",
                "--advertise-address=127.0.0.1",
                "--service-cluster-ip-range=10.96.0.0/16",
                "--allow-privileged=true",
            ])
            .arg(format!("--cert-dir={}", file("certificates")))
            .arg(format!("--token-auth-file={}", file("tokens")))
            .args(["--authorization-mode=RBAC", "--service-account-issuer=https://localhost"])
            .arg(format!("--service-account-key-file={pki}/ca.crt"))
            .arg(format!("--service-account-signing-key-file={pki}/ca.key"))
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .kill_on_drop(true)
            .spawn()
            .context("failed to start kube-apiserver")?;
        let kubeconfig = format!(
            "apiVersion: v1\nkind: Config\ncurrent-context: it\n\
             clusters: [{{name: it, cluster: {{server: 'https://127.0.0.1:{port}', \
             insecure-skip-tls-verify: true}}}}]\n\
             users: [{{name: it, user: {{token: {TOKEN}}}}}]\n\
             contexts: [{{name: it, context: {{cluster: it, user: it}}}}]\n"
        );
        let kubectl = Kubectl::newest(cluster).await?.with_kubeconfig(&kubeconfig)?;
        let started = Self { _process: process, kubectl, kubeconfig };
        wait_for("kube-apiserver is ready", STARTUP_TIMEOUT, async || {
            started.kubectl.ok(&["get", "--raw", "/readyz"]).await?;
            started.kubectl.ok(&["get", "namespace", "default"]).await.map(drop)
        })
        .await?;
        Ok(started)
    }

    /// kubectl, talking to it.
    #[must_use]
    pub fn kubectl(&self) -> &Kubectl {
        &self.kubectl
    }

    /// The text of an administrator's kubeconfig.
    #[must_use]
    pub fn kubeconfig(&self) -> &str {
        &self.kubeconfig
    }
}

//! A real Prometheus, and queries to it.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use quorate_testkit::{TestCluster, http};
use serde_json::{Value, json};

use crate::daemon::Daemon;
use crate::pinned;

/// A running Prometheus; dropping it kills it.
pub struct Prometheus {
    /// Its process and log.
    pub daemon: Daemon,
    address: SocketAddr,
}

impl Prometheus {
    /// Starts it on loopback, with its files in `dir`.
    pub fn start(dir: &Path, port: u16, config: &Value) -> Result<Self> {
        fs::create_dir_all(dir)?;
        fs::write(dir.join("prometheus.yml"), config.to_string())?;
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let args = [
            format!("--web.listen-address={address}"),
            format!("--config.file={}/prometheus.yml", dir.display()),
            format!("--storage.tsdb.path={}/data", dir.display()),
        ];
        let daemon = Daemon::start(&pinned::program("prometheus")?, &args, dir.join("log"))?;
        Ok(Self { daemon, address })
    }

    /// A job that scrapes `path` of every master as the administrator.
    pub fn masters_job(cluster: &TestCluster, name: &str, path: &str) -> Result<Value> {
        let (urls, pki) = (cluster.file()?.urls(), cluster.dir().join("pki"));
        let targets: Vec<&str> =
            urls.iter().map(|url| url.trim_start_matches("https://")).collect();
        Ok(json!({
            "job_name": name, "scheme": "https", "metrics_path": path,
            "static_configs": [{"targets": targets}],
            "tls_config": {
                "ca_file": pki.join("ca.crt"),
                "cert_file": pki.join("admin.crt"),
                "key_file": pki.join("admin.key"),
            },
        }))
    }

    /// The `data` that a path of its API returns.
    pub async fn get(&self, path: &str) -> Result<Value> {
        let body = http::get(self.address, path, Duration::from_secs(10)).await?;
        Ok(serde_json::from_str::<Value>(&body)?["data"].take())
    }

    /// Runs an instant query.
    pub async fn query(&self, query: &str) -> Result<Value> {
        let encoded: Vec<String> = query.bytes().map(|byte| format!("%{byte:02X}")).collect();
        self.get(&format!("/api/v1/query?query={}", encoded.concat())).await
    }
}

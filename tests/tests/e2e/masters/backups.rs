//! End-to-end tests of scheduled backups against a real S3 server, and of the alert rules and the
//! dashboard in `deploy/monitoring` against a real Prometheus.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use quorate_test_programs::pinned;
use quorate_test_programs::prometheus::Prometheus;
use quorate_testkit::ports::PortBase;
use quorate_testkit::process::{self, has};
use quorate_testkit::{Options, TestCluster};
use serde_json::{Value, json};
use tokio::process::{Child, Command};

use crate::support::ClusterExt as _;

/// SeaweedFS creates the bucket on the first upload.
const URL: &str = "s3://backups/cluster";
const KEY: [(&str, &str); 2] =
    [("AWS_ACCESS_KEY_ID", "test"), ("AWS_SECRET_ACCESS_KEY", "test-secret")];
/// Gives the verification an encrypted value to open.
const SECRET: &str = "apiVersion: v1\nkind: Secret\nmetadata: {name: s}\nstringData: {k: v}\n";
const MONITORING: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/monitoring");

#[tokio::test(flavor = "multi_thread")]
async fn backups_are_scheduled_uploaded_and_monitored() -> Result<()> {
    let temp = tempfile::tempdir()?;
    let ports = PortBase::reserve(2)?;
    let s3 = SeaweedFs::start(&temp.path().join("s3"), ports.number())?;
    let environment = s3.environment();
    let options = Options { masters: 1, nodes: 0, hollow: 1, environment, ..Options::default() };
    let cluster = Box::pin(TestCluster::start(options)).await?;
    let job = |name, path| Prometheus::masters_job(&cluster, name, path);
    let config = json!({
        "global": {"scrape_interval": "1s"},
        "rule_files": [format!("{MONITORING}/alerts.yaml")],
        "scrape_configs": [job("quorate", "/metrics")?, job("cluster", "/metrics/cluster")?],
    });
    let prometheus = Prometheus::start(&temp.path().join("prometheus"), ports.number(), &config)?;
    let master = cluster.leader().await?;
    cluster.apply(SECRET).await?;
    let created = cluster.wait("the bucket exists", async || s3.create_bucket().await);
    created.await.with_context(|| s3.log())?;

    let flags = ["--backup-interval", "1s", "--backup-keep", "2", "--backup-url", URL];
    let command = cluster.command_of(&master)?;
    cluster.kill(&master).await?;
    cluster.remember_command(&master, command.iter().map(String::as_str).chain(flags));
    cluster.start_again(&master)?;
    Box::pin(old_backups_expire(&cluster)).await.with_context(|| s3.log())?;

    // Without a schedule, nothing expires while the files are compared.
    let flags = ["--backup-interval", "0", "--backup-url", URL];
    cluster.kill(&master).await?;
    cluster.remember_command(&master, command.iter().map(String::as_str).chain(flags));
    cluster.start_again(&master)?;
    cluster.wait_ready().await?;
    Box::pin(a_download_equals_the_backup(&cluster, &s3, temp.path())).await?;
    Box::pin(monitoring_uses_existing_metrics(&cluster, &prometheus)).await?;
    Box::pin(one_command_overrides_the_flag(&cluster, s3, temp.path())).await
}

/// `dir` has a snapshot from before the command.
async fn one_command_overrides_the_flag(
    cluster: &TestCluster,
    s3: SeaweedFs,
    dir: &Path,
) -> Result<()> {
    const SET: &str = "s3://backups/set";
    let uploads_to = async |url: &str| {
        has(&cluster.ok(&["backup", "now"]).await?, &[&format!("uploaded to {url}/")])
    };
    let enabled = cluster.quorate(&["backup", "enable", SET]).await?;
    has(&enabled.stderr, &[&format!("--backup-url={URL}, which is now ignored")])?;
    has(&enabled.ok()?, &["can write", &format!("uploaded {SET}/"), "encryption.key"])?;
    has(&cluster.status().await?.ignored_options.join("\n"), &[URL, SET])?;

    let environment = s3.environment();
    let mut env: Vec<(&str, &OsStr)> =
        environment.iter().map(|(name, value)| (name.as_str(), OsStr::new(value))).collect();
    env.extend([(KEY[1].0, OsStr::new("wrong")), ("QUORATE_CLUSTER", cluster.dir().as_os_str())]);
    let wrong = process::run(cluster.binary(), &["backup", "enable", SET], &env, None).await?;
    wrong.fails_with(&["nothing was changed", "cannot list"])?;
    cluster.ok(&["restore", &dir.join("newest").display().to_string(), "--yes"]).await?;
    uploads_to(SET).await?;

    has(&cluster.ok(&["backup", "disable"]).await?, &[SET])?;
    uploads_to(URL).await?;

    cluster.ok(&["backup", "enable", SET]).await?;
    drop(s3);
    let failing = cluster.wait("the upload fails", async || {
        cluster.quorate(&["backup", "now"]).await?.fails_with(&["cannot upload", SET])
    });
    failing.await?;
    has(&cluster.status().await?.warnings.join("\n"), &["backup upload", SET])
}

/// The locations of the backups with this reason, the oldest first: local ones, and those in S3.
async fn list(cluster: &TestCluster, reason: &str) -> Result<(Vec<String>, Vec<String>)> {
    let listed = cluster.json(&["backup", "list"]).await?;
    let all = listed.as_array().context("not a list")?.iter();
    let locations = all.filter(|b| b["reason"] == reason).filter_map(|b| b["location"].as_str());
    Ok(locations.map(str::to_owned).partition(|location| !location.starts_with(URL)))
}

async fn old_backups_expire(cluster: &TestCluster) -> Result<()> {
    let first = cluster.wait("a backup is uploaded", async || {
        let (local, uploaded) = list(cluster, "scheduled").await?;
        let warnings = cluster.status().await?.warnings;
        let first = local.first().cloned().zip(uploaded.first().cloned());
        first.with_context(|| format!("warnings: {warnings:?}"))
    });
    let (first_local, first_uploaded) = first.await?;
    let expired = cluster.wait("the first backup expires", async || {
        let (local, uploaded) = list(cluster, "scheduled").await?;
        ensure!(local.len() == 2 && !Path::new(&first_local).exists(), "{local:?}");
        ensure!(uploaded.len() == 2 && !uploaded.contains(&first_uploaded), "{uploaded:?}");
        Ok(())
    });
    expired.await?;
    let status = cluster.status().await?;
    ensure!(status.last_backup > 0 && status.backup_interval_seconds == 1, "{status:?}");
    Ok(())
}

async fn a_download_equals_the_backup(
    cluster: &TestCluster,
    s3: &SeaweedFs,
    dir: &Path,
) -> Result<()> {
    has(&cluster.ok(&["backup", "now"]).await?, &["revision", "uploaded to", URL])?;
    let (local, uploaded) = list(cluster, "manual").await?;
    ensure!(local.len() == 1 && uploaded.len() == 1, "{local:?} {uploaded:?}");
    let environment = s3.environment();
    let download = async |url: &str, name: &str, secret: &str| {
        let mut env: Vec<(&str, &OsStr)> =
            environment.iter().map(|(name, value)| (name.as_str(), OsStr::new(value))).collect();
        env.extend([(KEY[1].0, OsStr::new(secret)), ("QUORATE_CLUSTER", dir.as_os_str())]);
        let file = dir.join(name).display().to_string();
        process::run(cluster.binary(), &["backup", "download", url, file.as_str()], &env, None)
            .await
    };
    for (url, name) in [(URL, "newest"), (uploaded[0].as_str(), "named")] {
        download(url, name, KEY[1].1).await?.ok()?;
        ensure!(fs::read(dir.join(name))? == fs::read(&local[0])?, "{url} differs");
    }
    let file = dir.join("newest").display().to_string();
    has(&cluster.ok(&["snapshot", "verify", &file]).await?, &["intact"])?;

    download(URL, "newest", KEY[1].1).await?.fails_with(&["already exists"])?;
    download("s3://backups/other", "none", KEY[1].1).await?.fails_with(&["no backups"])?;
    download(URL, "none", "wrong").await?.fails_with(&["cannot list", "AWS_"])?;
    ensure!(!dir.join("none").exists(), "a failed download left a file");
    Ok(())
}

async fn monitoring_uses_existing_metrics(
    cluster: &TestCluster,
    prometheus: &Prometheus,
) -> Result<()> {
    // Prometheus exits if a rule is invalid.
    let loaded = cluster.wait("Prometheus has loaded the rules", async || {
        let queries = strings_at("query", &prometheus.get("/api/v1/rules").await?);
        ensure!(!queries.is_empty(), "no rules");
        Ok(queries)
    });
    let mut queries = loaded.await.with_context(|| prometheus.daemon.log_tail())?;
    let dashboard = fs::read_to_string(format!("{MONITORING}/dashboard.json"))?;
    let panels = strings_at("expr", &serde_json::from_str(&dashboard)?);
    ensure!(!panels.is_empty(), "the dashboard has no queries");
    queries.extend(panels);
    let exist = cluster.wait("the master has every metric that is used", async || {
        let known = prometheus.get("/api/v1/metadata").await?;
        for name in queries.iter().flat_map(|query| metric_names(query)) {
            ensure!(known.get(name.trim_end_matches("_bucket")).is_some(), "{name} is missing");
        }
        Ok(())
    });
    exist.await?;
    for query in &queries {
        prometheus.query(query).await.with_context(|| query.clone())?;
    }
    Ok(())
}

/// The string values of all fields with this name, at any depth.
fn strings_at(field: &str, value: &Value) -> Vec<String> {
    match value {
        Value::Array(items) => items.iter().flat_map(|item| strings_at(field, item)).collect(),
        Value::Object(fields) => {
            let own = fields.get(field).and_then(Value::as_str).map(str::to_owned);
            own.into_iter().chain(fields.values().flat_map(|v| strings_at(field, v))).collect()
        }
        _ => Vec::new(),
    }
}

/// The identifiers with an underscore that are neither functions nor labels.
fn metric_names(query: &str) -> Vec<&str> {
    let is_separator = |c: char| !c.is_ascii_alphanumeric() && c != '_';
    let words = query.split_inclusive(is_separator).filter(|word| !word.ends_with('('));
    let is_metric =
        |word: &&str| word.contains('_') && !["grpc_code", "grpc_service"].contains(word);
    words.map(|word| word.trim_end_matches(is_separator)).filter(is_metric).collect()
}

/// A running SeaweedFS, on loopback only.
struct SeaweedFs {
    _process: Child,
    dir: PathBuf,
    address: SocketAddr,
    /// It creates these in /tmp, whatever its flags say.
    sockets: Vec<String>,
}

impl SeaweedFs {
    /// Uses the ports that `base` reserves for two masters.
    fn start(dir: &Path, base: u16) -> Result<Self> {
        fs::create_dir(dir)?;
        let mut command = Command::new(pinned::program("seaweedfs")?);
        command.current_dir(dir).env_clear().env("HOME", dir).kill_on_drop(true);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(File::create(dir.join("log"))?);
        command.envs(KEY).args([
            "server",
            "-dir=.",
            "-ip=127.0.0.1",
            "-ip.bind=127.0.0.1",
            "-master.telemetry=false",
            "-master.peers=none",
            "-master.volumeSizeLimitMB=64",
            "-volume.max=16",
            "-volume.minFreeSpace=0",
            "-filer.localSocket=filer.sock",
            "-s3",
            "-s3.port.iceberg=0",
            "-s3.localSocket=s3.sock",
        ]);
        let mut sockets = Vec::new();
        for (part, offset) in [("s3", 1), ("master", 51), ("volume", 101), ("filer", 151)] {
            let (port, grpc) = (base + offset, base + offset + 1);
            command.args([format!("-{part}.port={port}"), format!("-{part}.port.grpc={grpc}")]);
            sockets.push(format!("/tmp/seaweedfs-{part}-grpc-{grpc}.sock"));
        }
        let process = command.spawn().context("failed to start SeaweedFS")?;
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, base + 1));
        Ok(Self { _process: process, dir: dir.to_owned(), address, sockets })
    }

    async fn create_bucket(&self) -> Result<()> {
        let user = format!("{}:{}", KEY[0].1, KEY[1].1);
        let url = format!("http://{}/backups", self.address);
        let signed = ["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", &user];
        let args = [&signed[..], &["--noproxy", "*", "-fsS", "-X", "PUT", &url]].concat();
        process::run("curl", &args, &[], None).await?.ok().map(drop)
    }

    /// Overrides the variables with which the caller's environment could redirect a request.
    fn environment(&self) -> Vec<(String, String)> {
        let endpoint = format!("http://{}", self.address);
        let settings = [
            ("AWS_ENDPOINT_URL_S3", endpoint.as_str()),
            ("AWS_ALLOW_HTTP", "true"),
            ("AWS_SESSION_TOKEN", ""),
            ("AWS_PROXY_URL", ""),
            ("NO_PROXY", "127.0.0.1"),
            KEY[0],
            KEY[1],
        ];
        settings.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec()
    }

    fn log(&self) -> String {
        let log = fs::read_to_string(self.dir.join("log")).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        format!("SeaweedFS's log ends:\n{}", lines[lines.len().saturating_sub(15)..].join("\n"))
    }
}

impl Drop for SeaweedFs {
    fn drop(&mut self) {
        for socket in &self.sockets {
            // It may not have got as far as creating it.
            let _ = fs::remove_file(socket);
        }
    }
}

//! End-to-end tests of the native gRPC API: the examples of docs/reference/grpc.md, also under
//! faults, and the methods of all services on a follower.

mod example;
mod lossy;

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use crate::cases;
use crate::suite::Case;
use anyhow::{Context as _, Result, ensure};
use quorate_client::{Client, ClientOptions, ClusterFile, Code, Config, WriteOptions, v1};
use quorate_objects::kinds;
use quorate_test_programs::pinned;
use quorate_testkit::TestCluster;
use quorate_testkit::process::has;
use serde_json::json;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::Command;

use lossy::LossyProxy;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
const TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn cases() -> Vec<Case> {
    cases![
        a_follower_serves_every_service,
        python_survives_a_lost_response,
        rust_survives_a_lost_response,
        the_examples_run_without_the_first_master,
    ]
}

/// The page's code blocks in one language, joined.
fn documented(language: &str) -> Result<String> {
    let page = std::fs::read_to_string(Path::new(ROOT).join("docs/reference/grpc.md"))?;
    let opening = format!("{language}\n");
    let blocks = page.split("```").skip(1).step_by(2);
    let code: String = blocks.filter_map(|block| block.strip_prefix(&opening)).collect();
    ensure!(!code.is_empty(), "the page has no {language} example");
    Ok(code)
}

/// Standard output of a command that must succeed.
async fn stdout(command: &mut Command) -> Result<String> {
    let output = command.kill_on_drop(true).output().await?;
    let [out, err] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    ensure!(output.status.success(), "{}\n{out}\n{err}", output.status);
    Ok(out.into_owned())
}

/// A reader's working directory, with the generated stubs and the Python example.
struct Workspace {
    directory: TempDir,
    path: String,
    cluster: PathBuf,
}

impl Workspace {
    async fn new(cluster: &TestCluster) -> Result<Self> {
        let mut path = std::env::var("PATH")?;
        for name in ["grpcurl", "python-grpc"] {
            path = format!("{}:{path}", pinned::program(name)?.with_file_name("").display());
        }
        let this = Self { directory: tempfile::tempdir()?, path, cluster: cluster.dir().into() };
        std::fs::write(this.directory.path().join("example.py"), documented("python")?)?;
        this.run(&documented("sh")?).await?;
        Ok(this)
    }

    fn shell(&self, script: &str) -> Command {
        let mut command = Command::new("bash");
        command.args(["-euc", script]).current_dir(self.directory.path()).kill_on_drop(true);
        command.env("PATH", &self.path).env("PYTHONPATH", self.directory.path());
        command.env("QUORATE_CLUSTER", &self.cluster).env("QUORATE_SOURCE", ROOT);
        command
    }

    async fn run(&self, script: &str) -> Result<String> {
        tokio::time::timeout(TIMEOUT, stdout(&mut self.shell(script))).await.context("too slow")?
    }
}

/// Closes the proxy once the writes whose responses it may lose have taken effect.
async fn close_once_created(
    cluster: &TestCluster,
    proxy: &LossyProxy,
    names: &[&str],
) -> Result<()> {
    let client = cluster.client()?;
    for &name in names {
        let created = async || Ok(client.get(&kinds::CONFIG_MAP, "default", name).await?);
        cluster.wait("the write takes effect", created).await?;
    }
    proxy.close();
    Ok(())
}

async fn python_survives_a_lost_response(cluster: &TestCluster) -> Result<()> {
    let (workspace, proxy) = (Workspace::new(cluster).await?, LossyProxy::start(cluster).await?);
    let mut python =
        workspace.shell(r#"exec python "$QUORATE_SOURCE/tests/python/grpc_faults.py" "$0""#);
    python.arg(proxy.directory.path()).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut python = python.spawn()?;
    let mut lines = BufReader::new(python.stdout.take().context("no stdout")?).lines();
    ensure!(lines.next_line().await?.as_deref() == Some("ready"), "the script has failed");
    proxy.lose_responses();
    python.stdin.take().context("no stdin")?.write_all(b"\n").await?;
    close_once_created(cluster, &proxy, &["python-lost-0", "python-lost-1", "python-lost-2"])
        .await?;
    let status = tokio::time::timeout(TIMEOUT, python.wait()).await.context("too slow")??;
    ensure!(status.success(), "{status}");
    Ok(())
}

async fn rust_survives_a_lost_response(cluster: &TestCluster) -> Result<()> {
    let proxy = LossyProxy::start(cluster).await?;
    let file = ClusterFile::load(proxy.directory.path())?;
    let client = Client::from_cluster_file(&file, ClientOptions::default())?;
    let manifest = json!({"apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"namespace": "default", "name": "rust-lost"}});
    let create = async || Ok(client.create(&manifest, &WriteOptions::default()).await?);
    client.status().await?;
    proxy.lose_responses();
    let (created, ()) = tokio::try_join!(
        Box::pin(create()),
        Box::pin(close_once_created(cluster, &proxy, &["rust-lost"])),
    )?;
    ensure!(created == client.get(&kinds::CONFIG_MAP, "default", "rust-lost").await?);
    let again = create().await.err().context("created twice")?;
    has(&again.to_string(), &["already exists"])
}

async fn the_examples_run_without_the_first_master(cluster: &TestCluster) -> Result<()> {
    let workspace = Workspace::new(cluster).await?;
    let first = cluster.file()?.masters.first().context("no master")?.name.clone();
    cluster.kill(&first).await?;
    cluster.wait_leader(&first).await?;

    let script = documented("bash")?;
    let printed = workspace.run(&script).await?;
    let promised: Vec<&str> = script.lines().filter_map(|line| line.strip_prefix("# ")).collect();
    has(&printed, &promised)?;
    has(&printed, &["CONFIGURED", "\ntrue\n"])?;

    let printed = workspace.run("python example.py").await?;
    ensure!(printed == "ADDED python hello\nDELETED python hello\n", "{printed}");

    ensure!(
        documented("rust")? == include_str!("example.rs"),
        "the page's Rust example differs from tests/tests/e2e/api/grpc/example.rs"
    );
    let config = Config::from_kubeconfig_files(&[cluster.kubeconfig()], None)?;
    Box::pin(example::run(&config)).await
}

async fn a_follower_serves_every_service(cluster: &TestCluster) -> Result<()> {
    let leader = cluster.leader().await?;
    let mut names = cluster.file()?.masters.into_iter().map(|master| master.name);
    let follower = names.find(|name| *name != leader).context("no follower")?;
    let client = cluster.client_of(&follower, TIMEOUT)?;
    Box::pin(explain(&client)).await?;
    Box::pin(membership(&client)).await?;
    Box::pin(maintenance(&client)).await?;
    ensure!(client.status().await?.role == "follower");
    ensure!(client.transfer_leader(Some(&follower)).await?.leader == follower);
    cluster.wait_ready().await
}

async fn explain(client: &Client) -> Result<()> {
    let pod = json!({"apiVersion": "v1", "kind": "Pod",
        "metadata": {"namespace": "default", "name": "nowhere"},
        "spec": {"nodeSelector": {"no": "node"}, "containers": [{"name": "a", "image": "a"}]}});
    client.apply(&pod, &WriteOptions::default()).await?;
    let explained = async || Ok(client.explain("default", "nowhere").await?);
    let (explanation, _) = quorate_testkit::wait_for("an explanation", TIMEOUT, explained).await?;
    has(&explanation.decision.context("no decision")?.message, &["0/1 nodes are available"])?;
    let missing = client.explain("default", "missing").await.err().context("explained")?;
    ensure!(missing.code == Code::NotFound && missing.reason == "NotFound", "{missing:?}");
    Ok(())
}

async fn membership(client: &Client) -> Result<()> {
    // A learner that never starts. The port is reserved, so nothing else listens there.
    let socket = tokio::net::TcpSocket::new_v4()?;
    socket.bind("127.0.0.1:0".parse()?)?;
    let url = format!("https://{}", socket.local_addr()?);
    let (name, peer_url, client_url) = ("extra".to_owned(), url.clone(), url);
    client.add_member(v1::AddMemberRequest { name, peer_url, client_url, learner: true }).await?;
    let known = async || {
        ensure!(client.members().await?.len() == 4);
        Ok(())
    };
    quorate_testkit::wait_for("the follower knows the learner", TIMEOUT, known).await?;
    let early = client.promote_member("extra").await.err().context("promoted")?;
    ensure!(early.reason == "Membership", "{early:?}");
    client.remove_member("extra").await?;
    let versions = client.finalize_upgrade(true).await?;
    ensure!(versions.previous_version == versions.cluster_version, "{versions:?}");
    Ok(())
}

async fn maintenance(client: &Client) -> Result<()> {
    ensure!(client.probe().await?.read_error.is_empty());
    ensure!(client.users().await?.is_empty());
    ensure!(client.ca_status().await?.phase() == v1::CaPhase::Stable);
    ensure!(!client.encryption_status(true).await?.active_key.is_empty());
    let backup = client.create_backup().await?.backup.context("no backup")?;
    let late = json!({"apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"namespace": "default", "name": "late"}});
    client.create(&late, &WriteOptions::default()).await?;
    let restored = client.restore(Path::new(&backup.location), false).await?;
    ensure!(restored.snapshot_revision == backup.revision, "{restored:?}");
    let late = client.get(&kinds::CONFIG_MAP, "default", "late").await;
    ensure!(late.is_err_and(|error| error.is_not_found()), "the restore has kept a later object");
    ensure!(client.compact(0).await?.revision >= restored.revision);
    Ok(())
}

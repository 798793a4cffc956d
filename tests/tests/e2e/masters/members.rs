//! End-to-end tests of membership changes, rebuilding a master, and restoring a cluster from a snapshot.

use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use crate::cases;
use crate::suite::Case;
use crate::support::ClusterExt as _;
use anyhow::{Context, Result, ensure};
use quorate_client::{Client, ClientOptions};
use quorate_test_programs::etcdctl::etcdctl;
use quorate_testkit::ports::PortBase;
use quorate_testkit::process::{Output, has};
use quorate_testkit::{TestCluster, wait_for};
use serde_json::json;
use tokio::process::{Child, Command};

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn cases() -> Vec<Case> {
    cases![
        a_snapshot_makes_a_new_cluster,
        a_state_is_rebuilt_from_the_others,
        a_master_that_is_not_admitted_names_no_members,
        a_master_on_a_machine_of_its_own,
        the_data_of_every_version_opens_at_the_newest,
        a_full_store_is_emptied_and_compacted,
        // Last: two masters are left.
        a_dead_master_is_replaced_by_a_new_one,
    ]
}

/// A master that the test itself starts. Dropping it kills it.
struct Master {
    child: Child,
    url: String,
    log: PathBuf,
}

/// Where a master is to be reached; no other cluster takes its ports.
struct MasterSpec {
    client: String,
    peer: String,
    _ports: PortBase,
}

impl MasterSpec {
    fn find() -> Result<Self> {
        let ports = PortBase::reserve(1)?;
        let at = |offset| format!("127.0.0.1:{}", ports.number() + offset);
        Ok(Self { client: at(1), peer: at(101), _ports: ports })
    }

    fn client_url(&self) -> String {
        format!("http://{}", self.client)
    }

    fn peer_url(&self) -> String {
        format!("http://{}", self.peer)
    }

    /// As `--initial-masters` wants it.
    fn entry(&self, name: &str) -> String {
        format!("{name}={},{}", self.client_url(), self.peer_url())
    }
}

impl Master {
    fn start(
        cluster: &TestCluster,
        (name, place): (&str, &MasterSpec),
        (cluster_id, masters): (&str, &str),
        data_dir: &Path,
        more: &[&str],
    ) -> Result<Self> {
        let log = cluster.dir().join(format!("{name}.log"));
        let out = std::fs::File::create(&log)?;
        let insecure = (!more.contains(&"--tls-dir")).then_some("--insecure");
        let child = Command::new(cluster.binary())
            .args(["master", "--name", name, "--cluster-id", cluster_id])
            .args(insecure)
            .args(["--listen", &place.client, "--peer-listen", &place.peer])
            .args(["--initial-masters", masters, "--data-dir"])
            .arg(data_dir)
            .args(more)
            .stdin(Stdio::null())
            .stdout(out.try_clone()?)
            .stderr(out)
            .kill_on_drop(true)
            .spawn()?;
        Ok(Self { child, url: place.client_url(), log })
    }

    /// Waits until it answers a linearizable read, and returns the value of `key`.
    async fn get(&mut self, key: &str) -> Result<String> {
        let url = self.url.clone();
        let value = wait_for(&format!("an answer of {url}"), WAIT_TIMEOUT, async || {
            ensure!(self.child.try_wait()?.is_none(), "it has ended");
            etcdctl(&url, &["get", key, "--print-value-only"], None).await?.ok()
        })
        .await;
        let log = || std::fs::read_to_string(&self.log).unwrap_or_default();
        Ok(value.with_context(log)?.0.trim_end().to_owned())
    }
}

async fn put(cluster: &TestCluster, key: &str, value: &str) -> Result<()> {
    let urls = cluster.file()?.urls();
    wait_for("a write", WAIT_TIMEOUT, async || {
        etcdctl(&urls.join(","), &["put", key, value], None).await?.ok()
    })
    .await
    .map(drop)
}

fn key_file(cluster: &TestCluster) -> String {
    cluster.dir().join("pki/encryption.key").display().to_string()
}

/// What `--initial-masters` said when the masters of the cluster were started.
fn initial_masters(cluster: &TestCluster) -> Result<String> {
    let args = arguments(cluster, "m1")?;
    let at = args.iter().position(|arg| arg == "--initial-masters");
    let value = at.and_then(|at| args.get(at + 1)).cloned();
    value.with_context(|| format!("no --initial-masters in {args:?}"))
}

/// The arguments of a running master.
fn arguments(cluster: &TestCluster, name: &str) -> Result<Vec<String>> {
    let line = std::fs::read_to_string(format!("/proc/{}/cmdline", cluster.pid(name)?))?;
    Ok(line.split_terminator('\0').skip(1).map(str::to_owned).collect())
}

/// (name, learner, leader) of each member.
async fn members(cluster: &TestCluster) -> Result<Vec<(String, bool, bool)>> {
    let listed = cluster.json(&["members", "list"]).await?;
    let listed = listed.as_array().context("a list")?.iter();
    let member = |m: &serde_json::Value| {
        let name = m["name"].as_str().unwrap_or_default().to_owned();
        (name, m["learner"] == true, m["leader"] == true)
    };
    Ok(listed.map(member).collect())
}

async fn a_dead_master_is_replaced_by_a_new_one(cluster: &TestCluster) -> Result<()> {
    let leader = cluster.leader().await?;
    let dead = ["m3", "m2"].into_iter().find(|name| *name != leader).context("a follower")?;
    put(cluster, "replaced/before", "1").await?;
    cluster.kill(dead).await?;
    put(cluster, "replaced/meanwhile", "2").await?;

    let place = MasterSpec::find()?;
    let (client, peer) = (place.client_url(), place.peer_url());
    let urls = ["--client-url", client.as_str(), "--peer-url", peer.as_str()];
    let replace = [&["members", "replace", dead, dead], urls.as_slice()].concat();
    cluster.quorate(&replace).await?.fails_with(&["must have a different name"])?;
    let replace = [&["members", "replace", dead, "m4"], urls.as_slice()].concat();
    let said = cluster.ok(&replace).await?;
    ensure!(said.contains(&format!("{dead} removed")) && said.contains("m4 added"), "{said}");

    let known = format!("{};{}", initial_masters_of(cluster, &leader)?, place.entry("m4"));
    let id = cluster.file()?.cluster_id;
    let data = cluster.dir().join("m4-data");
    let key = key_file(cluster);
    let flags = ["--join", "--encryption-key-file", &key];
    let mut m4 = Master::start(cluster, ("m4", &place), (&id, &known), &data, &flags)?;
    ensure!(m4.get("replaced/meanwhile").await? == "2");
    wait_for("a vote for m4", WAIT_TIMEOUT, async || {
        let members = members(cluster).await?;
        let names: Vec<_> = members.iter().map(|(name, ..)| name.as_str()).collect();
        ensure!(names.contains(&"m4") && !names.contains(&dead), "{members:?}");
        ensure!(members.iter().all(|(_, learner, _)| !learner), "{members:?}");
        Ok(())
    })
    .await?;

    // The command line follows: whom it asks, whom it counts, and whom it does not start again.
    let masters = cluster.file()?.masters.into_iter().map(|master| master.name);
    let masters: Vec<_> = masters.collect();
    ensure!(masters.iter().any(|name| name == "m4") && !masters.iter().any(|name| name == dead));
    wait_for("a healthy cluster", WAIT_TIMEOUT, async || {
        let status = cluster.json(&["status"]).await?;
        ensure!(status["health"] == "healthy" && status["tolerance"] == 1, "{status}");
        // It was started without the cluster's CIDRs.
        let warnings = status["warnings"].to_string();
        ensure!(warnings.contains("m4: --pod-cidr=10.144.0.0/16 is ignored"), "{status}");
        Ok(())
    })
    .await?;

    // Without its vote there would be no majority now.
    let third = cluster.file()?.masters.into_iter().map(|master| master.name);
    let third = third.into_iter().find(|name| *name != leader && name != dead).context("three")?;
    cluster.kill(&third).await?;
    put(cluster, "replaced/by two", "3").await?;
    ensure!(m4.get("replaced/by two").await? == "3");
    cluster.start_again(&third)?;

    // The removed one comes back from the dead, learns that it is none of them, and ends.
    cluster.start_again(dead)?;
    let pid = std::fs::read_to_string(cluster.dir().join(dead).join("pid"))?;
    let arguments = PathBuf::from(format!("/proc/{}/cmdline", pid.trim()));
    wait_for("the end of the removed master", WAIT_TIMEOUT, async || {
        let gone = std::fs::read(&arguments).unwrap_or_default().is_empty();
        ensure!(gone, "process {pid} still runs");
        Ok(())
    })
    .await?;

    cluster.ok(&["members", "remove", "m4"]).await?;
    wait_for("the end of m4", WAIT_TIMEOUT, async || {
        ensure!(m4.child.try_wait()?.is_some(), "it still runs");
        Ok(())
    })
    .await?;
    let names: Vec<_> = members(cluster).await?.into_iter().map(|(name, ..)| name).collect();
    ensure!(names.len() == 2 && !names.iter().any(|name| name == "m4"), "{names:?}");
    put(cluster, "replaced/after", "4").await
}

/// The entry of one master.
fn initial_masters_of(cluster: &TestCluster, name: &str) -> Result<String> {
    let all = initial_masters(cluster)?;
    let prefix = format!("{name}=");
    let found = all.split(';').find(|entry| entry.starts_with(&prefix));
    found.map(str::to_owned).with_context(|| format!("no {name} in {all}"))
}

async fn a_state_is_rebuilt_from_the_others(cluster: &TestCluster) -> Result<()> {
    put(cluster, "rebuilt", "yes").await?;
    let leader = cluster.leader().await?;
    let members = members(cluster).await?;
    let (name, ..) = members.iter().find(|(name, ..)| *name != leader).context("a follower")?;
    let args = arguments(cluster, name)?;
    cluster.kill(name).await?;

    let log = cluster.dir().join("rebuild.log");
    let out = std::fs::File::create(&log)?;
    let mut rebuilt = Command::new(cluster.binary())
        .args(&args)
        .arg("--rebuild")
        .stdin(Stdio::null())
        .stdout(out.try_clone()?)
        .stderr(out)
        .kill_on_drop(true)
        .spawn()?;
    let url = cluster.file()?.masters.into_iter().find(|master| master.name == *name);
    let url = url.context("its address")?.url;
    wait_for("the rebuilt master", WAIT_TIMEOUT, async || {
        ensure!(rebuilt.try_wait()?.is_none(), "{}", std::fs::read_to_string(&log)?);
        let value = etcdctl(&url, &["get", "rebuilt", "--print-value-only"], None).await?.ok()?;
        ensure!(value.trim_end() == "yes", "{value:?}");
        Ok(())
    })
    .await?;
    let said = std::fs::read_to_string(&log)?;
    ensure!(said.contains("rebuilt local state from a peer"), "{said}");
    rebuilt.kill().await?;
    // Without the flag it goes on from there.
    cluster.start_again(name)?;
    put(cluster, "rebuilt", "twice").await
}

async fn a_master_that_is_not_admitted_names_no_members(cluster: &TestCluster) -> Result<()> {
    // Its disk is empty, and nobody says that it may take part.
    let (first, own, third) = (MasterSpec::find()?, MasterSpec::find()?, MasterSpec::find()?);
    let masters = [first.entry("alone-1"), own.entry("alone-2"), third.entry("alone-3")].join(";");
    let data = cluster.dir().join("alone-2");
    let identity = ("alone", masters.as_str());
    let mut master = Master::start(cluster, ("alone-2", &own), identity, &data, &[])?;
    let options = ClientOptions { timeout: Duration::from_secs(2), ..ClientOptions::default() };
    let client = Client::new(vec![own.client_url()], options)?;
    wait_for("its status", WAIT_TIMEOUT, async || {
        ensure!(master.child.try_wait()?.is_none(), "{}", std::fs::read_to_string(&master.log)?);
        let status = client.status().await?;
        ensure!(status.name == "alone-2", "{status:?}");
        Ok(())
    })
    .await?;
    let error = client.members().await.err().context("it names members")?;
    ensure!(error.message.contains("has not been admitted"), "{error}");
    let listed = etcdctl(&own.client_url(), &["member", "list"], None).await?;
    listed.fails_with(&["member is not part of the cluster yet"])?;
    Ok(())
}

/// As docs/reference/certificates.md has it: certificates, a master, and a file that only names it.
async fn a_master_on_a_machine_of_its_own(cluster: &TestCluster) -> Result<()> {
    let (place, admin) = (MasterSpec::find()?, cluster.dir().join("admin"));
    let (dir, pki) = (admin.display().to_string(), admin.join("pki").display().to_string());
    let certificates = ["certificates", "--dir", &pki, "--master", "p1=127.0.0.1"];
    let made = cluster.ok(&certificates).await?;
    ensure!(made.contains("p1/master.crt"), "{made}");
    let masters = place.entry("p1").replace("http:", "https:");
    let (data, own) = (cluster.dir().join("p1-data"), format!("{pki}/p1"));
    let id = ("production", masters.as_str());
    let mut p1 = Master::start(cluster, ("p1", &place), id, &data, &["--tls-dir", &own])?;
    let url = place.client_url().replace("http:", "https:");
    let file = json!({"masters": [{"name": "p1", "url": url}]});
    std::fs::write(admin.join("cluster.json"), file.to_string())?;
    wait_for("its status", WAIT_TIMEOUT, async || {
        let status = cluster.ok(&["--cluster", &dir, "status"]).await?;
        ensure!(status.contains("healthy"), "{status}");
        Ok(())
    })
    .await?;

    // Its disk is lost, and nobody is there to say so.
    p1.child.kill().await?;
    std::fs::remove_dir_all(&data)?;
    let mut p1 = Master::start(cluster, ("p1", &place), id, &data, &["--tls-dir", &own])?;
    ensure!(!tokio::time::timeout(WAIT_TIMEOUT, p1.child.wait()).await??.success());
    let said = std::fs::read_to_string(&p1.log)?;
    ensure!(said.contains("refusing to bootstrap a second one") && !data.exists(), "{said}");
    Ok(())
}

/// Runs the command line against one master.
async fn at(cluster: &TestCluster, master: &Master, args: &[&str]) -> Result<Output> {
    let dir = master.log.with_extension("admin");
    std::fs::create_dir_all(&dir)?;
    let file = json!({"masters": [{"name": "m1", "url": master.url}]});
    std::fs::write(dir.join("cluster.json"), file.to_string())?;
    cluster.quorate(&[&["--cluster", &dir.display().to_string()], args].concat()).await
}

/// What `fixtures/record.sh` stores, apart from the Release.
async fn has_every_own_kind(cluster: &TestCluster, master: &Master) -> Result<()> {
    for (kind, namespace, field, expected) in [
        ("certificates", "default", "/status/hosts/0", json!("kept.example.com")),
        ("clusterconfigs", "default", "/spec/keepSecretsOnNodes", json!(true)),
        ("faults", "default", "/status/type", json!("pause-pod")),
        ("images", "default", "/status/image/tags/0", json!("quorate-fixture:1")),
        ("operations", "kube-system", "/spec/machines/0", json!("missing")),
        ("volumebackups", "default", "/status/backups/0/bytes", json!(3)),
    ] {
        let get = ["get", kind, "-n", namespace, "-o", "json"];
        let list = at(cluster, master, &get).await?.json()?;
        let mut items = list["items"].as_array().context("a list")?.iter();
        ensure!(items.any(|item| item.pointer(field) == Some(&expected)), "{field}: {list}");
    }
    Ok(())
}

async fn the_data_of_every_version_opens_at_the_newest(cluster: &TestCluster) -> Result<()> {
    let newest = cluster.json(&["version"]).await?["clusterVersion"].clone();
    for version in 1..=newest.as_u64().context("a cluster version")? {
        let fixture = format!("{}/fixtures/version-{version}", env!("CARGO_MANIFEST_DIR"));
        let dir = cluster.dir().join(format!("version-{version}"));
        std::fs::create_dir_all(&dir)?;
        let archive = format!("{fixture}/master.tar.zst");
        let unpacked =
            Command::new("tar").args(["--zstd", "-xf", &archive]).current_dir(&dir).status();
        ensure!(
            unpacked.await?.success(),
            "version {version} needs a fixture: see docs/reference/upgrades.md"
        );
        let place = MasterSpec::find()?;
        let (masters, restored) = (place.entry("m1"), dir.join("restored").display().to_string());
        let snapshot = format!("{fixture}/cluster.snapshot");
        let id = std::fs::read_to_string(format!("{fixture}/cluster-id"));
        let id = id.as_deref().map_or("fixture", str::trim);
        let of = ["--name", "m1", "--cluster-id", id, "--initial-masters", &masters];
        let key = format!("{fixture}/encryption.key");
        let keys = if version >= 3 { vec!["--encryption-key-file", &key] } else { Vec::new() };
        let restore = ["snapshot", "restore", &snapshot, "--data-dir", &restored];
        let restore = [restore.as_slice(), of.as_slice(), keys.as_slice()].concat();
        cluster.ok(&restore).await?;

        for data in [dir.join("m1"), dir.join("restored")] {
            let mut master = Master::start(cluster, ("m1", &place), (id, &masters), &data, &keys)?;
            ensure!(
                master.get("kept").await? == "second" && master.get("deleted").await?.is_empty()
            );
            let kept =
                at(cluster, &master, &["get", "configmap", "kept", "-o", "json"]).await?.json()?;
            ensure!(kept["data"]["answer"] == "42", "{kept}");
            if !keys.is_empty() {
                let get = ["get", "secret", "kept", "-o", "json"];
                let secret = at(cluster, &master, &get).await?.json()?;
                ensure!(secret["data"]["answer"] == "NDI=", "{secret}");
            }
            if version >= 4 {
                let get = ["get", "release", "kept", "-o", "json"];
                let release = at(cluster, &master, &get).await?.json()?;
                ensure!(release["status"]["number"] == 1, "{release}");
            }
            if version >= 5 {
                has_every_own_kind(cluster, &master).await?;
            }
            // A restore founds a cluster with the masters that it is given.
            if version >= 5 && data.ends_with("m1") {
                let members = at(cluster, &master, &["members", "list", "-o", "json"]).await?;
                let standby = &members.json()?[1];
                ensure!(standby["standby"] == true && standby["zone"] == "b", "{standby}");
            }
            let current = at(cluster, &master, &["version", "-o", "json"]).await?.json()?;
            ensure!(current["clusterVersion"] == version.max(4), "{current}");
            if version < 4 {
                wait_for("the way back", WAIT_TIMEOUT, async || {
                    let status = at(cluster, &master, &["status"]).await?.ok()?;
                    has(&status, &["an offline restore of ", "_pre-migration.snapshot"])
                })
                .await?;
            }
            at(cluster, &master, &["upgrade", "finalize", "--dry-run"]).await?.ok()?;
            at(cluster, &master, &["upgrade", "finalize"]).await?.ok()?;
            let current = at(cluster, &master, &["version", "-o", "json"]).await?.json()?;
            ensure!(current["clusterVersion"] == newest, "{current}");
            at(cluster, &master, &["create", "namespace", "after"]).await?.ok()?;
            master.child.kill().await?;
        }
    }
    Ok(())
}

async fn a_full_store_is_emptied_and_compacted(cluster: &TestCluster) -> Result<()> {
    let (place, data) = (MasterSpec::find()?, cluster.dir().join("full-data"));
    let (masters, quota) = (place.entry("full"), ["--size-budget-mb", "16"]);
    let mut master = Master::start(cluster, ("full", &place), ("full", &masters), &data, &quota)?;
    master.get("up").await?;
    at(cluster, &master, &["create", "namespace", "large"]).await?.ok()?;
    let file = cluster.dir().join("large.json");
    let mut number = 0;
    wait_for("the quota", WAIT_TIMEOUT, async || {
        number += 1;
        // Random, or it would be compressed to nothing.
        let mut noise = vec![0; 450_000];
        std::fs::File::open("/dev/urandom")?.read_exact(&mut noise)?;
        let text: String = noise.iter().map(|byte| char::from(b'0' + byte % 64)).collect();
        let large = json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {"a": text, "b": text},
            "metadata": {"name": format!("c{number}"), "namespace": "large"}});
        std::fs::write(&file, large.to_string())?;
        at(cluster, &master, &["create", "-f", &file.display().to_string()])
            .await?
            .fails_with(&["no space"])
    })
    .await?;
    let refused = at(cluster, &master, &["create", "namespace", "room"])
        .await?
        .fails_with(&["quorate compact"])?;
    ensure!(!refused.contains("Try again"), "{refused}");
    at(cluster, &master, &["delete", "namespace", "large"]).await?.ok()?;
    at(cluster, &master, &["compact"]).await?.ok()?;
    at(cluster, &master, &["create", "namespace", "room"]).await?.ok().map(drop)
}

async fn a_snapshot_makes_a_new_cluster(cluster: &TestCluster) -> Result<()> {
    for number in 0..50 {
        put(cluster, &format!("kept/{number:02}"), "before").await?;
    }
    let file = cluster.dir().join("state.snapshot");
    let path = file.to_str().context("a path in UTF-8")?;
    let saved = cluster.ok(&["snapshot", "save", path]).await?;
    ensure!(saved.starts_with("saved revision "), "{saved}");
    put(cluster, "kept/00", "after").await?;
    cluster.quorate(&["snapshot", "save", path]).await?.fails_with(&["already exists"])?;
    let verified = cluster.ok(&["snapshot", "verify", path]).await?;
    ensure!(verified.starts_with("intact: revision "), "{verified}");

    let damaged = cluster.dir().join("damaged.snapshot");
    let mut bytes = std::fs::read(&file)?;
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&damaged, bytes)?;
    let damaged = damaged.to_str().context("a path in UTF-8")?;
    cluster.quorate(&["snapshot", "verify", damaged]).await?.fails_with(&[])?;

    let place = MasterSpec::find()?;
    let data = cluster.dir().join("n1-data");
    let masters = place.entry("n1");
    let to = ["--data-dir", data.to_str().context("a path in UTF-8")?];
    let of = ["--name", "n1", "--cluster-id", "from-snapshot", "--initial-masters", &masters];
    let restore = |file| [&["snapshot", "restore", file], to.as_slice(), of.as_slice()].concat();
    cluster.quorate(&restore(damaged)).await?.fails_with(&[])?;
    cluster.ok(&restore(path)).await?;
    cluster.quorate(&restore(path)).await?.fails_with(&["already belongs to a master"])?;
    let new = ("from-snapshot", masters.as_str());
    let key = key_file(cluster);
    let flags = ["--encryption-key-file", &key];
    let mut n1 = Master::start(cluster, ("n1", &place), new, &data, &flags)?;
    ensure!(n1.get("kept/00").await? == "before", "what was written after the snapshot");
    ensure!(n1.get("kept/49").await? == "before");
    etcdctl(&n1.url, &["put", "kept/00", "again"], None).await?.ok()?;
    ensure!(n1.get("kept/00").await? == "again");
    Ok(())
}

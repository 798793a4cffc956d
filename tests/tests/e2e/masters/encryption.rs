//! End-to-end test of encryption at rest: what the masters' disks and snapshots reveal, enabling it
//! online, key rotation, and a master without its key.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use quorate_testkit::{Options, TestCluster};
use serde_json::json;

use crate::support::ClusterExt as _;

/// Values of Secrets. They are valid base64, so they are stored as they are, and no four characters
/// repeat, so compression does not hide them.
const PASSWORD: &str = "Zq7Xw2Kp9Vb4Nm6Tj1Hd8Gf3Ls5Rc0Yu";
const DELETED_PASSWORD: &str = "e5Mo1Ai8Ux3Bz6Dk0Pw9Jv2Cy7Et4Qng";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn secrets_are_encrypted_at_rest() -> Result<()> {
    let cluster = TestCluster::start(Options { nodes: 0, ..Options::default() }).await?;
    a_new_cluster_is_encrypted(&cluster).await?;
    start_over_without_a_key(&cluster).await?;
    let first = enabling_erases_the_plaintext(&cluster).await?;
    let first_key_file = fs::read_to_string(key_file(&cluster))?;
    let second = rotation_erases_the_old_ciphertext(&cluster, &first).await?;
    masters_start_only_with_the_active_key(&cluster, &first_key_file, &second).await
}

async fn a_new_cluster_is_encrypted(cluster: &TestCluster) -> Result<()> {
    create_secret(cluster, "kept", PASSWORD).await?;
    active_key(cluster).await?;
    ensure_absent(cluster, &[PASSWORD]).await
}

/// `quorate up` always creates a key, so the same masters bootstrap again from nothing.
async fn start_over_without_a_key(cluster: &TestCluster) -> Result<()> {
    let file = cluster.file()?;
    for master in &file.masters {
        cluster.kill(&master.name).await?;
    }
    for master in &file.masters {
        fs::remove_dir_all(&master.data_dir)?;
        fs::create_dir(&master.data_dir)?;
    }
    fs::remove_file(key_file(cluster))?;
    fs::remove_file(cluster.dir().join(format!("pki/founded-{}", file.cluster_id)))?;
    file.masters.iter().try_for_each(|master| cluster.start_again(&master.name))?;
    cluster.wait_ready().await
}

async fn enabling_erases_the_plaintext(cluster: &TestCluster) -> Result<String> {
    create_secret(cluster, "kept", PASSWORD).await?;
    create_secret(cluster, "deleted", DELETED_PASSWORD).await?;
    cluster.ok(&["delete", "secret", "deleted"]).await?;
    let status = cluster.ok(&["encryption", "status"]).await?;
    ensure!(status.contains("disabled"), "{status}");
    cluster.quorate(&["encryption", "rotate"]).await?.fails_with(&["not enabled"])?;
    ensure_present(cluster, PASSWORD).await?;
    ensure_present(cluster, DELETED_PASSWORD).await?;

    let enabled = cluster.quorate(&["encryption", "enable"]).await?;
    ensure!(enabled.stderr.contains("pki/encryption.key"), "says nothing to keep: {enabled}");
    enabled.ok()?;
    ensure_absent(cluster, &[PASSWORD, DELETED_PASSWORD]).await?;
    ensure_readable(cluster).await?;
    let again = cluster.ok(&["encryption", "enable"]).await?;
    ensure!(again.contains("already enabled"), "{again}");
    active_key(cluster).await
}

async fn rotation_erases_the_old_ciphertext(cluster: &TestCluster, old: &str) -> Result<String> {
    let old_ciphertext = format!("quorate:enc:v1:{old}:");
    ensure!(find(&snapshot(cluster).await?, &old_ciphertext).is_some(), "nothing uses key {old}");
    cluster.ok(&["encryption", "rotate"]).await?;
    let new = active_key(cluster).await?;
    ensure!(new != old, "the key is still {old}");
    ensure!(fs::read_to_string(key_file(cluster))?.contains(old), "old backups need key {old}");
    ensure_absent(cluster, &[PASSWORD, &old_ciphertext]).await?;
    Ok(new)
}

async fn masters_start_only_with_the_active_key(
    cluster: &TestCluster,
    outdated_key_file: &str,
    active: &str,
) -> Result<()> {
    let (masters, path) = (cluster.file()?.masters, key_file(cluster));
    for master in &masters {
        cluster.kill(&master.name).await?;
    }
    let keys = fs::read_to_string(&path)?;
    fs::write(&path, outdated_key_file)?;
    let name = &masters[0].name;
    cluster.start_again(name)?;
    cluster.wait_exited(name).await?;
    let log = cluster.log(name)?;
    let explains = |line: &str| {
        line.contains(&format!("key {active} is needed")) && line.contains("pki/encryption.key")
    };
    ensure!(log.lines().any(explains), "the log does not name the key and its file:\n{log}");

    fs::write(&path, keys)?;
    masters.iter().try_for_each(|master| cluster.start_again(&master.name))?;
    cluster.wait_ready().await?;
    ensure_readable(cluster).await
}

fn key_file(cluster: &TestCluster) -> PathBuf {
    cluster.dir().join("pki/encryption.key")
}

async fn create_secret(cluster: &TestCluster, name: &str, password: &str) -> Result<()> {
    cluster.wait_prints(&["get", "namespace", "default"], &["default"]).await?;
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name},
                        "data": {"password": password}});
    cluster.apply(&secret.to_string()).await.map(drop)
}

async fn ensure_readable(cluster: &TestCluster) -> Result<()> {
    let secret = cluster.json(&["get", "secret", "kept"]).await?;
    ensure!(secret["data"]["password"] == PASSWORD, "{secret}");
    Ok(())
}

/// The key of a cluster whose encryption is finished.
async fn active_key(cluster: &TestCluster) -> Result<String> {
    let status = cluster.ok(&["encryption", "status"]).await?;
    let id = status.lines().find_map(|line| line.strip_prefix("Encryption: enabled with key "));
    let id = id.with_context(|| format!("encryption is not enabled:\n{status}"))?.to_owned();
    let reported = async || {
        ensure!(cluster.status().await?.encryption_key == id, "the status has another key");
        Ok(())
    };
    cluster.wait("the status shows the active key", reported).await?;
    Ok(id)
}

async fn snapshot(cluster: &TestCluster) -> Result<PathBuf> {
    let path = cluster.dir().join(format!("{:x}.snapshot", rand::random::<u64>()));
    cluster.ok(&["snapshot", "save", &path.display().to_string()]).await?;
    Ok(path)
}

/// A new snapshot, and every master's data directory.
async fn copies_of_the_state(cluster: &TestCluster) -> Result<Vec<PathBuf>> {
    let mut paths = vec![snapshot(cluster).await?];
    paths.extend(cluster.file()?.masters.into_iter().map(|master| master.data_dir));
    Ok(paths)
}

/// Shows that [`ensure_absent`] looks in the right places.
async fn ensure_present(cluster: &TestCluster, text: &str) -> Result<()> {
    for path in copies_of_the_state(cluster).await? {
        let found = async || find(&path, text).context("not found");
        cluster.wait(&format!("{} contains {text}", path.display()), found).await?;
    }
    Ok(())
}

async fn ensure_absent(cluster: &TestCluster, texts: &[&str]) -> Result<()> {
    for path in copies_of_the_state(cluster).await? {
        for text in texts {
            let found = find(&path, text);
            ensure!(found.is_none(), "{found:?} contains {text}");
        }
    }
    Ok(())
}

/// A file at or below `path` that contains `text`. Files may vanish meanwhile.
fn find(path: &Path, text: &str) -> Option<PathBuf> {
    if let Ok(entries) = fs::read_dir(path) {
        return entries.flatten().find_map(|entry| find(&entry.path(), text));
    }
    let content = fs::read(path).ok()?;
    content.windows(text.len()).any(|window| window == text.as_bytes()).then(|| path.to_owned())
}

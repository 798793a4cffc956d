//! `quorate snapshot verify` and `restore`: offline operations on snapshot files.

use std::fs::File;
use std::io::BufReader;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use anyhow::{Result, anyhow};
use quorate_admin::restore::SnapshotContents;
use quorate_cli::context::{RestoreRequest, SnapshotSummary};
use quorate_encryption::Keys;
use quorate_master::{InitialMaster, check_initial_masters};
use quorate_raftstore::{InitialMember, Options, SnapshotInfo};

/// Checks a snapshot file, and says what it holds and which encryption keys it needs. With `keys`,
/// also checks that they open it.
///
/// # Errors
/// What is wrong with it, or which key is missing.
pub async fn verify(file: PathBuf, keys: Option<Keys>) -> Result<String> {
    let checked = if keys.is_some() {
        "decryption checked"
    } else {
        "not checked; pass --encryption-key-file or --encryption-key-command to check"
    };
    let (info, contents) = check(file, keys).await?;
    let mut text = format!("intact: {}", describe(info));
    if !contents.key_ids.is_empty() {
        let ids = Vec::from_iter(contents.key_ids).join(", ");
        text = format!("{text}\nneeds encryption key {ids} ({checked})");
    }
    Ok(text)
}

/// Verifies a snapshot file, and returns the settings of its cluster. Blocks.
///
/// # Errors
/// What is wrong with it.
pub fn inspect(file: PathBuf) -> Result<SnapshotSummary> {
    let SnapshotContents {
        revision,
        pod_cidr,
        service_cidr,
        key_ids,
        active_key,
        has_volume_backups,
        backup_url,
        ..
    } = read(&file, None)?;
    let key_ids = key_ids.into_iter().collect();
    Ok(SnapshotSummary {
        revision,
        pod_cidr,
        service_cidr,
        key_ids,
        active_key,
        has_volume_backups,
        backup_url,
    })
}

async fn check(file: PathBuf, keys: Option<Keys>) -> Result<(SnapshotInfo, SnapshotContents)> {
    let opening = keys.clone();
    let checked = tokio::task::spawn_blocking(move || {
        let info = quorate_raftstore::verify(&file)?;
        read(&file, opening.as_ref()).map(|contents| (info, contents))
    });
    let (info, contents) = checked.await??;
    // A master needs the active key even if nothing is sealed with it yet.
    if let (Some(keys), Some(id)) = (&keys, &contents.active_key) {
        keys.require(id).await?;
    }
    Ok((info, contents))
}

fn read(path: &Path, keys: Option<&Keys>) -> Result<SnapshotContents> {
    let shown = path.display();
    let file = File::open(path).map_err(|error| anyhow!("cannot open {shown}: {error}"))?;
    quorate_admin::restore::inspect(BufReader::with_capacity(1 << 20, file), keys)
        .map_err(|error| anyhow!("{shown}: {error}"))
}

/// Makes a master's data directory from a snapshot file. A dry run only checks the request, the file
/// and the keys.
///
/// # Errors
/// What is wrong with the request or the file.
pub async fn restore(request: RestoreRequest) -> Result<String> {
    let masters = request.initial_masters.iter().map(|text| text.parse::<InitialMaster>());
    let masters = masters.collect::<Result<Vec<_>, _>>().map_err(anyhow::Error::msg)?;
    check_initial_masters(&masters, &request.name)?;
    let (info, contents) = check(request.file.clone(), Some(request.keys.clone())).await?;
    if request.dry_run {
        return Ok(format!("{} can be restored: {}", request.file.display(), describe(info)));
    }
    let tls = masters.iter().any(|master| master.peer_url.starts_with("https://"));
    let names = masters.iter().map(|master| master.name.as_str()).collect::<Vec<_>>().join(", ");
    let members = masters.into_iter().map(InitialMember::from);
    // Nothing listens: the address only completes the options.
    let nowhere = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let RestoreRequest { data_dir, cluster_id, name, .. } = &request;
    let options = Options::new(data_dir, cluster_id, name, nowhere, members.collect());
    let restored = quorate_raftstore::restore(&request.file, &options, tls).await?;
    eprintln!("The new cluster's masters are: {names}. Restore each of them with this same list.");
    if !contents.key_ids.is_empty() {
        let ids = Vec::from_iter(contents.key_ids).join(", ");
        eprintln!("Each of them needs encryption key {ids} to start.");
    }
    Ok(format!("{} restored: {}", data_dir.display(), describe(restored)))
}

fn describe(restored: SnapshotInfo) -> String {
    let SnapshotInfo { revision, index, term } = restored;
    format!("revision {revision}, log index {index}, term {term}")
}

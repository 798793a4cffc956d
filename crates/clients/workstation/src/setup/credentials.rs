//! The workstation's context for the cluster: its name, a user's certificate, and the encryption keys.

use std::collections::BTreeSet;
use std::path::PathBuf;

use quorate_cli::error::{CliError, Result};
use quorate_cli::saved_cluster::SavedCluster;
use quorate_client::{ClusterFile, Contexts};
use quorate_pki::{MASTERS, Tls, issuer_in};
use serde_json::json;

use super::ssh::Ssh;
use super::status::Status;

const DEFAULT_NAME: &str = "main";
const KEY_COPY: &str = "pki/encryption.key";
const SUFFIX_BYTES: usize = 3;

/// The name of the context for `cluster`, or for a new cluster. `selected` says whether
/// QUORATE_CLUSTER is set.
pub fn context_name(given: Option<&str>, cluster: Option<&str>, selected: bool) -> Result<String> {
    let contexts = Contexts::of_user();
    if given.is_none()
        && let Some(cluster) = cluster
        && let Some(name) = own_context(&contexts, cluster)
    {
        return Ok(name);
    }
    let name = given.unwrap_or(DEFAULT_NAME);
    // A partly saved context can be completed, but must not be taken for no cluster.
    let is_saved = |directory: PathBuf| {
        directory.join(ClusterFile::FILE_NAME).exists()
            || (cluster.is_none() && directory.join("pki/ca.crt").exists())
    };
    let is_taken = is_saved(contexts.directory(name)?);
    let mut saved = std::fs::read_dir(contexts.root()).into_iter().flatten().flatten();
    let knows_any = selected
        || saved.any(|entry| is_saved(entry.path()))
        || ClusterFile::of_machine().is_ok_and(|file| file.fallback().is_some());
    match cluster {
        None if is_taken || (knows_any && given.is_none()) => Err(CliError::local(
            "none of these machines belongs to a cluster, but this workstation already has one \
             (`quorate context ls`): to add them to it, also name one of its masters; to create \
             another cluster, pass an unused --name",
        )),
        Some(cluster) if is_taken && contexts.load(name)?.cluster_id != cluster => {
            Err(CliError::local(format!(
                "the context {name} is another cluster: pass an unused --name for this one"
            )))
        }
        Some(_) if is_taken && !is_own(&contexts.load(name)?) => Err(CliError::local(format!(
            "the context {name} was imported for another user or is damaged, and must not \
                 receive the encryption key: pass an unused --name"
        ))),
        _ => Ok(name.to_owned()),
    }
}

/// A context of `cluster` that setup may update, preferably the current one.
fn own_context(contexts: &Contexts, cluster: &str) -> Option<String> {
    let entries = std::fs::read_dir(contexts.root()).into_iter().flatten().flatten();
    let names: BTreeSet<_> = entries.filter_map(|it| it.file_name().into_string().ok()).collect();
    contexts
        .current()
        .into_iter()
        .chain(names)
        .find(|name| contexts.load(name).is_ok_and(|it| it.cluster_id == cluster && is_own(&it)))
}

/// Whether the certificate is the cluster's administrator's or of a [`user_name`]. If it cannot be
/// read, or is of another login, the context must hold the encryption key already.
fn is_own(file: &ClusterFile) -> bool {
    let has_key = file.folder.join(KEY_COPY).exists();
    let Some(info) = file.tls().ok().flatten().and_then(|tls| tls.info()) else { return has_key };
    let is_generated = |(prefix, suffix): (&str, &str)| {
        hex::decode(suffix).is_ok_and(|bytes| bytes.len() == SUFFIX_BYTES)
            && (has_key || prefix == login())
    };
    info.subject.organisations.iter().any(|group| group == MASTERS)
        || info.subject.common_name.rsplit_once('-').is_some_and(is_generated)
}

/// Saves the context. Returns the copy of the encryption keys, if the master has a key file.
pub async fn save(name: &str, master: &Ssh, status: &Status) -> Result<Option<PathBuf>> {
    let contexts = Contexts::of_user();
    let ca = master.query("read the CA certificate", &["ca_certificate"]).await?;
    let keys = master.query("read the encryption key", &["encryption_keys"]).await?;
    let is_current = |tls: &Tls| {
        tls.info().is_some_and(|info| !info.is_due()) && issuer_in(&ca, &tls.cert).is_some()
    };
    let saved = contexts.load(name).ok().and_then(|file| file.tls().ok().flatten());
    let tls = match saved.filter(is_current) {
        Some(tls) => Tls { ca, ..tls },
        None => {
            let issued = master.query("add a user", &["add_user", &user_name()]).await?;
            let (cert, key) = issued.split_once('\0').unwrap_or_default();
            Tls { ca, cert: cert.to_owned(), key: key.to_owned() }
        }
    };
    let masters = status.masters.iter().map(|it| json!({"name": it.name, "url": it.url}));
    let file = json!({"cluster_id": status.cluster_id, "masters": Vec::from_iter(masters)});
    let has_keys = !keys.is_empty();
    let cluster = SavedCluster {
        file: serde_json::from_value(file)?,
        tls: Some(tls),
        encryption_keys: has_keys.then_some(keys),
    };
    let directory = cluster.save(&contexts, name)?;
    Ok(has_keys.then(|| directory.join(KEY_COPY)))
}

/// With a random suffix, because `user add` would make an existing user an administrator.
fn user_name() -> String {
    format!("{}-{}", login(), hex::encode(&uuid::Uuid::new_v4().as_bytes()[..SUFFIX_BYTES]))
}

fn login() -> String {
    let login = std::env::var("USER").unwrap_or_default();
    let login: String = login.chars().filter(char::is_ascii_alphanumeric).take(32).collect();
    if login.is_empty() { "user".to_owned() } else { login }
}

//! Saves, lists and removes the directories of contexts. [`Contexts`] finds and selects them.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use quorate_client::{ClusterFile, Contexts, MasterEntry};
use quorate_encryption::{KEY_FILE, Keys};
use quorate_fs_util::DirectoryLock;
use quorate_pki::{CertificateInfo, Tls, issuer_in};
use serde_json::{Value, json};

use crate::context::CLUSTER_VARIABLE;
use crate::error::{CliError, Result};
use crate::local::file::{failed, write_atomically};

const PKI: &str = "pki";
/// All that a removal deletes. Any other file may be a copy of an encryption key.
const REPLACEABLE: [&str; 8] = [
    "cluster.json",
    ".lock",
    "pki/admin.crt",
    "pki/admin.key",
    "pki/admin.key.next",
    "pki/ca.crt",
    "pki/failover-ca.pem",
    "pki/failover.key",
];

/// What a context holds. It has no `Debug`, because of the keys.
pub struct SavedCluster {
    /// Only its ID and the masters' names and URLs are saved.
    pub file: ClusterFile,
    pub tls: Option<Tls>,
    /// The text of a key file.
    pub encryption_keys: Option<String>,
}

impl SavedCluster {
    /// Reads a cluster directory or file.
    pub fn read(path: &Path) -> Result<Self> {
        let file = ClusterFile::load(path).map_err(|error| {
            CliError::local(format!(
                "{error}; name a directory that `quorate user add --output-dir` has written"
            ))
        })?;
        // Without TLS, a stale context would reach whichever cluster has its addresses.
        if file.masters.iter().any(|master| !master.url.starts_with("https://")) {
            return Err(CliError::local(format!(
                "{}: a context needs masters with https:// URLs; select this cluster with --cluster",
                file.path.display()
            )));
        }
        if let Some(url) = file.urls().iter().find(|url| url.parse::<hyper::Uri>().is_err()) {
            return Err(CliError::local(format!(
                "{}: {url:?} is not a valid URL; expected https://HOST:PORT, with an IPv6 address in \
                 brackets",
                file.path.display()
            )));
        }
        let encryption_keys = read_if_present(&file.folder.join(PKI).join(KEY_FILE))?;
        Ok(Self { tls: file.tls()?, encryption_keys, file })
    }

    /// Creates or updates a context, and returns its directory. Encryption keys are only added.
    pub fn save(&self, contexts: &Contexts, name: &str) -> Result<PathBuf> {
        let directory = contexts.directory(name)?;
        self.check()?;
        let pki = directory.join(PKI);
        create_private(&pki)?;
        let _lock = DirectoryLock::beside(&directory)?;
        let is_same = match contexts.load(name) {
            Ok(saved) => self.is_same_cluster(&saved),
            // A damaged context may still hold another cluster's only credentials.
            Err(_) => read_if_present(&pki.join("ca.crt"))?.is_none_or(|ca| {
                self.tls.as_ref().is_some_and(|tls| issuer_in(&ca, &tls.cert).is_some())
            }),
        };
        if !is_same {
            return Err(CliError::local(format!(
                "context {name:?} is another cluster; choose another name, or run `quorate context \
                 rm {name}` first"
            )));
        }
        if let Some(keys) = &self.encryption_keys {
            add_keys(&pki.join(KEY_FILE), keys)?;
        }
        if let Some(tls) = &self.tls {
            quorate_pki::save_bundle(&pki, &tls.ca)?;
            tls.save(&pki, "admin")?;
        }
        let entry =
            |it: &MasterEntry| json!({"name": it.name, "url": it.url, "peer_url": it.peer_url});
        let masters: Vec<Value> = self.file.masters.iter().map(entry).collect();
        let file = json!({"cluster_id": self.file.cluster_id, "masters": masters});
        let text = serde_json::to_string_pretty(&file)? + "\n";
        // Last, so that a context that can be loaded is complete.
        write_atomically(&directory.join(ClusterFile::FILE_NAME), text.as_bytes(), 0o600)?;
        Ok(directory)
    }

    fn check(&self) -> Result<()> {
        let keys = self.encryption_keys.as_deref().map(Keys::from_text);
        let problem = match (&self.tls, keys) {
            _ if self.file.masters.is_empty() => "cluster.json lists no masters".to_owned(),
            (Some(tls), _) if !quorate_pki::is_bundle(&tls.ca) => {
                "ca.crt has no certificate in PEM format".to_owned()
            }
            (Some(tls), _) if !quorate_pki::is_key_pair(&tls.cert, &tls.key) => {
                "admin.crt and admin.key are not a certificate and its key in PEM format".to_owned()
            }
            (_, Some(Err(error))) => format!("{KEY_FILE}: {error}"),
            _ => return Ok(()),
        };
        Err(CliError::local(format!("{problem}; copy the cluster's files again")))
    }

    /// A file that was written by hand may have no ID.
    fn is_same_cluster(&self, saved: &ClusterFile) -> bool {
        if self.file.cluster_id.is_empty() || saved.cluster_id.is_empty() {
            let ca = fs::read_to_string(saved.folder.join(PKI).join("ca.crt")).ok();
            return self.tls.as_ref().map(|tls| &tls.ca) == ca.as_ref();
        }
        self.file.cluster_id == saved.cluster_id
    }
}

/// The saved contexts in order, including damaged ones.
pub fn names(contexts: &Contexts) -> Result<Vec<String>> {
    let root = contexts.root();
    let entries = match fs::read_dir(&root) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        other => other.map_err(|error| failed("read", &root, &error))?,
    };
    let mut names: Vec<String> =
        entries.flatten().filter_map(|entry| entry.file_name().into_string().ok()).collect();
    names.retain(|name| contexts.directory(name).is_ok_and(|path| path.is_dir()));
    names.sort();
    Ok(names)
}

/// Deletes a context's credentials, and returns where its other files are now, if it had any.
pub fn remove(contexts: &Contexts, name: &str) -> Result<Option<PathBuf>> {
    let directory = contexts.directory(name)?;
    if !directory.exists() {
        return Err(CliError::local(format!(
            "context {name:?} does not exist; see `quorate context ls`"
        )));
    }
    let lock = DirectoryLock::beside(&directory)?;
    // The files behind a link belong to somebody else.
    if directory.is_symlink() {
        fs::remove_file(&directory).map_err(|error| failed("remove", &directory, &error))?;
        return Ok(None);
    }
    let removed = contexts.root().with_file_name("removed-contexts");
    create_private(&removed)?;
    let kept = removed.join(format!("{name}-{}", uuid::Uuid::new_v4()));
    lock.rename(&directory, &kept).map_err(|error| failed("move", &directory, &error))?;
    for path in REPLACEABLE.into_iter().chain(quorate_login::FILES).map(|file| kept.join(file)) {
        if path.exists() && !path.parent().is_some_and(Path::is_symlink) {
            fs::remove_file(&path).map_err(|error| failed("remove", &path, &error))?;
        }
    }
    // Whatever these leave is reported as kept.
    let _ = fs::remove_dir_all(kept.join(crate::local::proxy::DIRECTORY));
    let _ = fs::remove_dir(kept.join(PKI));
    Ok(fs::remove_dir(&kept).is_err().then_some(kept))
}

/// The client certificate in a cluster directory.
pub fn certificate(file: &ClusterFile) -> Option<CertificateInfo> {
    Tls::load(&file.folder.join(PKI), "admin").ok()?.info()
}

/// Warns if the current context has no effect in this environment.
pub fn warn_if_overridden() {
    if std::env::var_os(CLUSTER_VARIABLE).is_some_and(|value| !value.is_empty()) {
        eprintln!(
            "warning: {CLUSTER_VARIABLE} overrides the current context; run `unset \
             {CLUSTER_VARIABLE}`"
        );
    }
}

/// Appends the lines that the file lacks. Old backups may need keys that the masters have dropped.
fn add_keys(path: &Path, new: &str) -> Result<()> {
    let old = read_if_present(path)?.unwrap_or_default();
    let added = new.lines().filter(|line| old.lines().all(|known| known.trim() != line.trim()));
    let text: String = old.lines().chain(added).flat_map(|line| [line, "\n"]).collect();
    write_atomically(path, text.as_bytes(), 0o600)
}

fn read_if_present(path: &Path) -> Result<Option<String>> {
    match fs::read_to_string(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some).map_err(|error| failed("read", path, &error)),
    }
}

fn create_private(path: &Path) -> Result<()> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
    created.map_err(|error| failed("create", path, &error))
}

#[cfg(test)]
#[path = "saved_cluster_test.rs"]
mod tests;

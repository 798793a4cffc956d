//! The files of a repository that has no `config`, which restic can neither list nor remove.
//!
//! An interrupted `init` leaves a key. Another `init` then fails or, in 0.14, adds a second master
//! key with the same password.

use std::path::PathBuf;
use std::time::Duration;
use std::{fs, io};

use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::path::Path as ObjectPath;
use object_store::{ObjectStore as _, ObjectStoreExt as _};
use quorate_objects::volume_backup::Repository;
use tokio::time::timeout;
use tracing::info;

use crate::{ResticError, SHORT, blocking};

/// An `init` that still runs elsewhere gets this long to write `config` after its key.
const INIT_GRACE: Duration = Duration::from_secs(2);

pub(crate) enum Remains {
    Directory(PathBuf),
    Bucket(AmazonS3, String),
}

impl Remains {
    /// `None` if S3 cannot be listed. Fails if there is data: the repository is then damaged, not
    /// missing.
    pub async fn find(repository: &Repository) -> Result<Option<Self>, ResticError> {
        let Some(remains) = Self::open(repository) else { return Ok(None) };
        for folder in ["snapshots", "index"] {
            match remains.files(folder).await {
                Ok(files) if files.is_empty() => {}
                Ok(_) => return Err(ResticError::NoConfig(repository.location())),
                Err(error) if matches!(remains, Self::Directory(_)) => return Err(error),
                // Unlike this client, restic creates a bucket and discovers its region.
                Err(_) => {
                    info!(
                        repository = repository.name,
                        "cannot list a missing repository's bucket"
                    );
                    return Ok(None);
                }
            }
        }
        Ok(Some(remains))
    }

    /// Removes keys that protect nothing.
    pub async fn clear(repository: &Repository) -> Result<(), ResticError> {
        let Some(remains) = Self::find(repository).await? else { return Ok(()) };
        let keys = remains.files("keys").await?;
        if keys.is_empty() {
            return Ok(());
        }
        tokio::time::sleep(INIT_GRACE).await;
        if !remains.files("").await?.contains(&"config".to_owned()) {
            for key in keys {
                remains.remove_key(&key).await?;
            }
        }
        Ok(())
    }

    fn open(repository: &Repository) -> Option<Self> {
        let location = repository.location();
        let Some(url) = location.strip_prefix("s3:") else {
            return Some(Self::Directory(PathBuf::from(&location)));
        };
        let (scheme, rest) = url.split_once("://")?;
        let (host, path) = rest.split_once('/')?;
        let (bucket, prefix) = path.split_once('/')?;
        let variable = |name: &str| repository.environment.get(name).cloned();
        let region = variable("AWS_DEFAULT_REGION").unwrap_or_else(|| "us-east-1".to_owned());
        let mut builder = AmazonS3Builder::new()
            .with_bucket_name(bucket)
            .with_region(region)
            .with_access_key_id(variable("AWS_ACCESS_KEY_ID")?)
            .with_secret_access_key(variable("AWS_SECRET_ACCESS_KEY")?)
            .with_allow_http(scheme == "http")
            .with_disable_bulk_delete(true);
        if let Some(token) = variable("AWS_SESSION_TOKEN") {
            builder = builder.with_config(AmazonS3ConfigKey::Token, token);
        }
        if host != "s3.amazonaws.com" {
            builder = builder.with_endpoint(format!("{scheme}://{host}"));
        }
        // reqwest needs a process-wide provider. The error says that one is installed already.
        quorate_net_util::install_crypto_provider();
        Some(Self::Bucket(builder.build().ok()?, prefix.to_owned()))
    }

    async fn files(&self, folder: &str) -> Result<Vec<String>, ResticError> {
        let what = "list the repository's files";
        match self {
            Self::Directory(root) => {
                let path = root.join(folder);
                let list = move || -> io::Result<Vec<String>> {
                    let name = |one: fs::DirEntry| one.file_name().to_string_lossy().into_owned();
                    match fs::read_dir(path) {
                        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
                        entries => entries?.map(|entry| entry.map(name)).collect(),
                    }
                };
                blocking(what, SHORT, list).await
            }
            Self::Bucket(client, prefix) => {
                let path = ObjectPath::from(format!("{prefix}/{folder}"));
                let listed = timeout(SHORT, client.list_with_delimiter(Some(&path))).await;
                let Ok(Ok(listed)) = listed else { return Err(refused(what)) };
                let names = listed.objects.iter().filter_map(|one| one.location.filename());
                Ok(names.map(str::to_owned).collect())
            }
        }
    }

    async fn remove_key(&self, name: &str) -> Result<(), ResticError> {
        let what = "remove keys/ of the unfinished repository";
        match self {
            Self::Directory(root) => {
                let path = root.join("keys").join(name);
                blocking(what, SHORT, move || fs::remove_file(path)).await
            }
            Self::Bucket(client, prefix) => {
                let path = ObjectPath::from(format!("{prefix}/keys/{name}"));
                let deleted = timeout(SHORT, client.delete(&path)).await;
                if matches!(deleted, Ok(Ok(()))) { Ok(()) } else { Err(refused(what)) }
            }
        }
    }
}

/// The server's own message may quote credentials.
fn refused(what: &str) -> ResticError {
    let source = io::Error::other("the S3 request failed; check the server and the key's rights");
    ResticError::Io { what: what.to_owned(), source }
}

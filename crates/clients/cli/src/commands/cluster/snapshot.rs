//! The `snapshot` command: saves, verifies and restores backups of the cluster state.

use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use quorate_client::Client;
use quorate_encryption::{KEY_FILE, KeySource, Keys};

use crate::context::{Context, RestoreRequest, SnapshotSummary};
use crate::error::{CliError, Result, ServerOnly};
use crate::output::print;

/// A master that sends nothing for this long has stalled.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// The subcommands of `quorate snapshot`.
#[derive(Subcommand, Debug)]
pub enum Snapshot {
    /// Save the cluster state to a file, including every acknowledged write
    Save {
        /// File to write; must not exist
        file: PathBuf,
        /// Save one master's local state, which may be out of date; works without a quorum
        #[arg(long)]
        stale: bool,
    },
    /// Check that a snapshot file is complete and not corrupt
    Verify {
        /// Snapshot file to check
        file: PathBuf,
        #[command(flatten)]
        keys: KeyFlags,
    },
    /// Create a master's data directory for a new cluster from a snapshot
    ///
    /// Run it once for each master, with the same --initial-masters.
    Restore {
        #[command(flatten)]
        request: RestoreRequest,
        #[command(flatten)]
        keys: KeyFlags,
    },
}

/// Where the keys of an encrypted snapshot come from.
#[derive(Args, Debug)]
pub struct KeyFlags {
    /// File with the snapshot's encryption keys [default: pki/encryption.key of the selected cluster]
    #[arg(long, value_name = "FILE", conflicts_with = "encryption_key_command")]
    encryption_key_file: Option<PathBuf>,
    /// Shell command that prints the snapshot's encryption keys
    #[arg(long, value_name = "COMMAND")]
    encryption_key_command: Option<String>,
}

impl KeyFlags {
    /// The keys that the flags name, or else the selected cluster's if they are the ones that
    /// `snapshot` needs.
    async fn load(self, context: &Context, snapshot: &Path) -> Result<Option<Keys>> {
        let file = self.encryption_key_file.map(KeySource::File);
        if let Some(source) = file.or(self.encryption_key_command.map(KeySource::Command)) {
            let keys = Keys::load(source).await;
            return keys.map(Some).map_err(|error| CliError::local(error.to_string()));
        }
        // These commands need no cluster, and the hooks report what is wrong or missing.
        let Ok(cluster) = context.discover() else { return Ok(None) };
        let source = KeySource::File(cluster.folder.join("pki").join(KEY_FILE));
        let Ok(keys) = Keys::load(source).await else { return Ok(None) };
        let Ok(summary) = (context.hooks.inspect_snapshot)(snapshot.to_owned()) else {
            return Ok(None);
        };
        let known = keys.ids();
        Ok(summary.key_ids.iter().all(|id| known.contains(id)).then_some(keys))
    }
}

impl Snapshot {
    pub async fn run(self, context: &Context) -> Result<()> {
        let text = match self {
            Self::Save { file, stale } => {
                let text = save(&context.client()?, &file, stale).await?;
                // A snapshot of a newer cluster version is saved although it cannot be read here.
                let summary = (context.hooks.inspect_snapshot)(file).unwrap_or_else(|error| {
                    if error.is::<ServerOnly>() {
                        eprintln!(
                            "To check the file, run `quorate snapshot verify` on a master. If \
                             Secrets are encrypted, a restore also needs the cluster's {KEY_FILE}."
                        );
                    } else {
                        eprintln!("Warning: failed to check the saved snapshot: {error}");
                    }
                    SnapshotSummary::default()
                });
                if !summary.key_ids.is_empty() {
                    eprintln!(
                        "The snapshot cannot be restored without encryption key {}. Keep a copy of \
                         a master's pki/{KEY_FILE}, or of what its key command prints, in a \
                         separate place.",
                        summary.key_ids.join(", ")
                    );
                }
                text
            }
            Self::Verify { file, keys } => {
                let keys = keys.load(context, &file).await?;
                (context.hooks.verify_snapshot)(file, keys).await?
            }
            Self::Restore { mut request, keys } => {
                request.keys = keys.load(context, &request.file).await?.unwrap_or_default();
                (context.hooks.restore_snapshot)(request).await?
            }
        };
        print::line(&text)
    }
}

async fn save(client: &Client, path: &Path, stale: bool) -> Result<String> {
    if path.symlink_metadata().is_ok() {
        return Err(CliError::local(format!("{} already exists", path.display())));
    }
    let failed = |error| CliError::local(format!("cannot write {}: {error}", path.display()));
    let mut out = NewFile::create(path).map_err(failed)?;
    let mut chunks = client.snapshot(stale).await.map_err(|mut error| {
        if !stale && error.code == quorate_client::Code::Unavailable {
            error.message.push_str("\n  Without a quorum, --stale saves one master's local state.");
        }
        error
    })?;
    let first = next(chunks.message()).await?.unwrap_or_default();
    if !stale && !first.linearizable {
        return Err(CliError::local(
            "the master is too old to confirm that its state is current; accept that with --stale",
        ));
    }
    let (revision, mut bytes, mut chunk) = (first.revision, 0, Some(first));
    while let Some(data) = chunk.map(|chunk| chunk.data) {
        bytes += data.len();
        out.file.write_all(&data).map_err(failed)?;
        chunk = next(chunks.message()).await?;
    }
    out.finish().map_err(failed)?;
    Ok(format!("saved revision {revision}, {bytes} bytes, in {}", path.display()))
}

async fn next<T, E: std::fmt::Display>(chunk: impl Future<Output = Result<T, E>>) -> Result<T> {
    let incomplete = |reason: &dyn std::fmt::Display| {
        CliError::local(format!("the snapshot is incomplete and was not saved: {reason}"))
    };
    let chunk = tokio::time::timeout(STALL_TIMEOUT, chunk).await;
    chunk.map_err(|_| incomplete(&"the master has stalled"))?.map_err(|error| incomplete(&error))
}

/// A file that is there only once it is complete, for its owner alone: a snapshot holds every Secret.
/// No other name is used on the way, and no file is ever replaced.
struct NewFile<'a> {
    file: File,
    path: &'a Path,
    /// Is it under its name while incomplete? So it is on file systems without `O_TMPFILE`.
    is_named: bool,
}

impl<'a> NewFile<'a> {
    fn create(path: &'a Path) -> io::Result<Self> {
        let mut options = OpenOptions::new();
        options.write(true).mode(0o600);
        match unnamed::create(&options, directory(path)) {
            Ok(file) => Ok(Self { file, path, is_named: false }),
            Err(_) => Ok(Self { file: options.create_new(true).open(path)?, path, is_named: true }),
        }
    }

    fn finish(mut self) -> io::Result<()> {
        self.file.sync_all()?;
        if !std::mem::take(&mut self.is_named) {
            unnamed::link(&self.file, self.path)?;
        }
        File::open(directory(self.path))?.sync_all()
    }
}

impl Drop for NewFile<'_> {
    fn drop(&mut self) {
        if self.is_named {
            // If this fails, `verify` still tells that the file is incomplete.
            let _ = std::fs::remove_file(self.path);
        }
    }
}

/// Files without a name, which only Linux has.
#[cfg(target_os = "linux")]
mod unnamed {
    use std::os::fd::AsRawFd as _;
    use std::os::unix::fs::OpenOptionsExt as _;

    use nix::fcntl::{AT_FDCWD, AtFlags, OFlag};

    use super::{File, OpenOptions, Path, io};

    pub fn create(options: &OpenOptions, directory: &Path) -> io::Result<File> {
        options.clone().custom_flags(OFlag::O_TMPFILE.bits()).open(directory)
    }

    pub fn link(file: &File, path: &Path) -> io::Result<()> {
        let open = format!("/proc/self/fd/{}", file.as_raw_fd());
        let follow = AtFlags::AT_SYMLINK_FOLLOW;
        Ok(nix::unistd::linkat(AT_FDCWD, Path::new(&open), AT_FDCWD, path, follow)?)
    }
}

#[cfg(not(target_os = "linux"))]
mod unnamed {
    use super::{File, OpenOptions, Path, io};

    pub fn create(_: &OpenOptions, _: &Path) -> io::Result<File> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub fn link(_: &File, _: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

fn directory(file: &Path) -> &Path {
    file.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn a_snapshot_is_private_whole_and_replaces_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state.snapshot");
        let files = || std::fs::read_dir(dir.path()).unwrap().count();
        drop(NewFile::create(&path).unwrap());
        assert_eq!(files(), 0, "an interrupted save leaves nothing");
        let write = |text: &str| {
            let mut new = NewFile::create(&path)?;
            new.file.write_all(text.as_bytes())?;
            new.finish()
        };
        write("first").unwrap();
        write("second").unwrap_err();
        assert_eq!((files(), std::fs::read_to_string(&path).unwrap().as_str()), (1, "first"));
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }
}

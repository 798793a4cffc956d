//! The backup flags of `init`: where the snapshot comes from, where the new cluster uploads to, and
//! what happens to the volumes of a rebuilt one.

use std::path::{Path, PathBuf};

use clap::Args;
use quorate_cli::context::{Context, SnapshotSummary};
use quorate_cli::error::{CliError, Result};
use tempfile::TempDir;

use crate::files::cannot;
use crate::machine::{Machine, REHEARSAL_MARKER, RESTORE_VOLUMES_MARKER};

const SCHEME: &str = "s3://";

/// The flags of `quorate init` that concern backups.
#[derive(Args, Debug)]
pub struct BackupArgs {
    /// Upload the cluster's backups to s3://BUCKET/PREFIX, with the AWS_* variables of secrets.env
    /// or else of the environment [default: the snapshot's destination, or else the prefix of an
    /// s3:// --from-snapshot]
    #[arg(long, value_name = "URL")]
    backup_url: Option<String>,
    /// Rebuild a cluster from this backup or snapshot, with its CIDRs, a new ID and a new CA. Takes
    /// a file, s3://BUCKET/PREFIX for the newest backup, or s3://BUCKET/PREFIX/NAME.snapshot
    #[arg(long, value_name = "FILE|URL")]
    from_snapshot: Option<PathBuf>,
    /// Restore the PVCs that have volume backups, before their pods start. Required, as true or
    /// false, if the snapshot's cluster made volume backups
    #[arg(long, value_name = "BOOL", requires = "from_snapshot", num_args = 0..=1,
          require_equals = true, default_missing_value = "true")]
    restore_volumes: Option<bool>,
    /// The snapshot's cluster is still running: upload no backups, and only read its volume backups
    #[arg(long, requires = "from_snapshot", conflicts_with = "backup_url")]
    rehearsal: bool,
    /// The destination that the new cluster has from its snapshot, together with the S3 key.
    #[arg(skip)]
    inherited_url: Option<String>,
}

/// A snapshot file on this machine.
pub struct SnapshotFile {
    pub path: PathBuf,
    /// Holds a download, which is deleted with it.
    _directory: Option<TempDir>,
}

impl BackupArgs {
    pub fn rebuilds(&self) -> bool {
        self.from_snapshot.is_some()
    }

    fn source_url(&self) -> Option<&str> {
        self.from_snapshot.as_deref()?.to_str().filter(|source| source.starts_with(SCHEME))
    }

    /// The `--backup-url` of the new master.
    fn upload_url(&self) -> Option<&str> {
        let continues = !self.rehearsal && self.inherited_url.is_none();
        self.backup_url.as_deref().or(self.source_url().filter(|_| continues).map(prefix_of))
    }

    /// Notes the snapshot's destination, which would override a `--backup-url`.
    pub fn adopt_destination(&mut self, snapshot: &SnapshotSummary) -> Result<()> {
        self.inherited_url = snapshot.backup_url.clone().filter(|_| !self.rehearsal);
        match (&self.backup_url, &self.inherited_url) {
            (Some(_), Some(url)) => Err(CliError::local(format!(
                "--backup-url: the snapshot has the destination {url}; omit the flag, and change it \
                 afterwards with `quorate backup enable`"
            ))),
            _ => Ok(()),
        }
    }

    /// The flag that makes the master upload.
    pub fn master_option(&self) -> Option<String> {
        self.upload_url().map(|url| format!("--backup-url={url}"))
    }

    /// Checks that the master will start with its `--backup-url`, and can reach the bucket.
    pub async fn check_bucket(&self, context: &Context, machine: &Machine) -> Result<()> {
        let Some(url) = self.upload_url() else { return Ok(()) };
        // systemd splits MASTER_OPTIONS at spaces, and removes quotes and backslashes.
        if url.contains(|c: char| c.is_whitespace() || "\"'\\".contains(c)) {
            return Err(CliError::local(
                "--backup-url: choose a prefix without spaces, quotes and backslashes",
            ));
        }
        let checked = (context.hooks.check_bucket)(url.to_owned(), machine.s3_variables()?).await;
        Ok(checked?)
    }

    /// The file of `--from-snapshot`. A backup in S3 is downloaded first.
    pub async fn fetch(
        &self,
        context: &Context,
        machine: &Machine,
    ) -> Result<Option<SnapshotFile>> {
        let Some(url) = self.source_url() else {
            let local = |path| SnapshotFile { path, _directory: None };
            return Ok(self.from_snapshot.clone().map(local));
        };
        // The data's disk, because /tmp may be too small. A dry run must not create its directory.
        let parent = machine.data.ancestors().find(|dir| dir.is_dir()).unwrap_or(Path::new("."));
        let directory = TempDir::with_prefix_in("quorate-download-", parent)
            .map_err(cannot("download to", parent))?;
        let path = directory.path().join("backup.snapshot");
        let variables = machine.s3_variables()?;
        let done = (context.hooks.download_backup)(url.to_owned(), path.clone(), variables).await;
        eprintln!("{}", done?);
        Ok(Some(SnapshotFile { path, _directory: Some(directory) }))
    }

    /// Neither choice is a safe default: on new disks, pods would start on empty volumes, and on the
    /// old ones, a restore would replace newer data.
    pub fn check_volumes(&self, snapshot: &SnapshotSummary) -> Result<()> {
        match (self.restore_volumes, snapshot.has_volume_backups) {
            (None, true) => Err(CliError::local(
                "the snapshot's cluster made volume backups: pass --restore-volumes to restore its \
                 PVCs from them, or --restore-volumes=false if the volumes have survived",
            )),
            (Some(true), false) => Err(CliError::local(
                "--restore-volumes: the snapshot's cluster had no destination for volume backups; \
                 omit the flag, or use a later snapshot",
            )),
            _ => Ok(()),
        }
    }

    /// Leaves the master its S3 credentials, and what it has to do before it serves anyone.
    pub fn install(&self, machine: &Machine) -> Result<()> {
        if self.upload_url().is_some() {
            machine.install_s3_variables(&machine.s3_variables()?)?;
        }
        if self.rehearsal {
            machine.mark_master_data(REHEARSAL_MARKER)?;
        }
        if self.restore_volumes == Some(true) {
            machine.mark_master_data(RESTORE_VOLUMES_MARKER)?;
        }
        Ok(())
    }

    /// Where backups go. `command` completes one that acts on the new cluster.
    fn upload_advice(&self, command: impl Fn(&str) -> String) -> Option<String> {
        // The key is encrypted in the snapshot, so only a running master can try it.
        if let Some(url) = &self.inherited_url {
            return Some(format!(
                "Warning: backups go to {url}, with the snapshot's S3 key, which has not been \
                 tested. Test it with `{}`, and replace it with `{}`.\nIf the snapshot's cluster \
                 is still running, run `{}` now, or a rebuild from there may take this copy's \
                 backups.",
                command("backup now"),
                command(&format!("backup enable {url}")),
                command("backup disable")
            ));
        }
        match self.upload_url() {
            Some(url) => Some(format!(
                "Backups are uploaded to {url}. Those of other clusters there are never deleted."
            )),
            None if self.rehearsal => {
                Some("This is a rehearsal: the cluster writes no backups to S3.".to_owned())
            }
            None => self.rebuilds().then(|| {
                "The cluster keeps its backups only on its masters, until you run `quorate backup \
                 enable` (docs/backup.md, \"S3\")."
                    .to_owned()
            }),
        }
    }

    /// Tells the operator where backups go, and how volumes come back.
    pub fn advise(&self, machine: &Machine) {
        if let Some(advice) = self.upload_advice(|command| machine.cluster_command(command)) {
            eprintln!("\n{advice}");
        }
        if self.restore_volumes == Some(true) {
            eprintln!(
                "\nPVCs with backups are being restored, and their pods wait for that. `{}` shows \
                 the progress.",
                machine.cluster_command("status")
            );
        }
    }
}

/// The URL without the name of a backup.
fn prefix_of(url: &str) -> &str {
    match url.rsplit_once('/') {
        Some((prefix, name)) if name.ends_with(".snapshot") => prefix,
        _ => url.trim_end_matches('/'),
    }
}

#[cfg(test)]
#[path = "backups_test.rs"]
mod tests;

//! The snapshots of a repository, and what their tags say.

use std::fs;
use std::str::FromStr;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use quorate_objects::volume_backup::task::{MAX_LISTED, Outcome};
use quorate_objects::volume_backup::{Backup, Lineage};
use serde::Deserialize;

use crate::remains::Remains;
use crate::runner::TEMPORARY_DIR;
use crate::{LONG, Restic, ResticError, SHORT};

/// The tag of a snapshot that is not proven complete.
pub(crate) const UNFINISHED: &str = "unfinished";
/// restic's exit code since 0.17.
const NO_REPOSITORY: i32 = 10;
const MIN_CACHE_BYTES: u64 = 256 << 20;
const CACHE_BYTES_PER_INODE: u64 = 256;
const DATA_PER_CACHE_BYTE: u64 = 8192;
const ID_CHARS: usize = 64;
const MAX_NAMED: usize = 5;

/// An entry of `restic snapshots --json`.
#[derive(Debug, Deserialize)]
pub struct Snapshot {
    pub id: String,
    pub short_id: String,
    pub time: Time,
    /// Its ID before its tags were changed.
    #[serde(default)]
    pub(crate) original: String,
    tags: Option<Vec<String>>,
}

impl Snapshot {
    /// The value of the tag `NAME=VALUE`.
    pub fn tag(&self, name: &str) -> Option<&str> {
        self.tags.iter().flatten().find_map(|tag| tag.strip_prefix(name)?.strip_prefix('='))
    }

    pub(crate) fn value<T: FromStr>(&self, name: &str) -> Option<T> {
        self.tag(name)?.parse().ok()
    }

    /// Its position in the repository's history; 0 if it was made with plain restic.
    pub fn number(&self) -> u64 {
        self.value("number").unwrap_or_default()
    }

    /// The number of its files and directories; 0 if unknown.
    pub fn inodes(&self) -> u64 {
        self.value("inodes").unwrap_or_default()
    }

    pub fn summary(&self) -> Backup {
        let chosen = self.tag("chosen") == Some("true");
        Backup {
            id: self.short_id.clone(),
            time: self.time.clone(),
            series: self.tag("series").unwrap_or_default().to_owned(),
            bytes: self.value("bytes"),
            lineage: self.tag("lineage").map(|id| Lineage { id: id.to_owned(), chosen }),
            changed: self.value("changed"),
        }
    }

    fn is_unfinished(&self) -> bool {
        self.tags.iter().flatten().any(|tag| tag == UNFINISHED)
    }
}

/// What a repository holds.
#[derive(Debug, Default)]
pub struct Listing {
    /// The repository's ID; `None` if it does not exist.
    pub id: Option<String>,
    /// The complete ones, newest first.
    pub snapshots: Vec<Snapshot>,
    pub unfinished: Vec<Snapshot>,
    /// The short IDs of those that cannot be read.
    pub unreadable: Vec<String>,
}

impl Listing {
    pub fn backups(&self) -> Vec<Backup> {
        self.snapshots.iter().map(Snapshot::summary).collect()
    }

    /// An estimate of restic's cache, as if the snapshots shared nothing.
    pub fn cache_bytes(&self) -> u64 {
        self.snapshots.iter().fold(MIN_CACHE_BYTES, |sum, one| {
            let index = one.value::<u64>("bytes").unwrap_or_default() / DATA_PER_CACHE_BYTE;
            let trees = one.inodes().saturating_mul(CACHE_BYTES_PER_INODE);
            sum.saturating_add(index).saturating_add(trees)
        })
    }

    pub fn report(&self, outcome: &mut Outcome) {
        let newest = self.snapshots.iter().take(MAX_LISTED).map(Snapshot::summary);
        // An empty list would say that there is nothing to restore.
        let is_known = !self.snapshots.is_empty() || self.unreadable.is_empty();
        outcome.backups = is_known.then(|| newest.collect());
        outcome.repository.clone_from(&self.id);
    }

    /// Fails if a snapshot cannot be read.
    pub fn require_intact(&self) -> Result<(), ResticError> {
        match &self.unreadable[..self.unreadable.len().min(MAX_NAMED)] {
            [] => Ok(()),
            named => Err(ResticError::Unreadable(named.join(", "))),
        }
    }
}

impl Restic<'_> {
    /// Lists the repository, without writing to it.
    pub async fn list(&self) -> Result<Listing, ResticError> {
        if let Some(listing) = self.snapshots().await? {
            return Ok(listing);
        }
        Box::pin(Remains::find(self.repository)).await?;
        Ok(Listing::default())
    }

    /// Like [`Self::list`], but then creates a repository that does not exist.
    pub async fn list_or_init(&self) -> Result<Listing, ResticError> {
        if let Some(listing) = self.snapshots().await? {
            return Ok(listing);
        }
        Box::pin(Remains::clear(self.repository)).await?;
        self.run("init", &[], None, SHORT).await?;
        Ok(Listing::default())
    }

    async fn snapshots(&self) -> Result<Option<Listing>, ResticError> {
        let failed = |source| ResticError::Io { what: format!("use {TEMPORARY_DIR}"), source };
        // restic names its cache after the repository's ID, which saves a call.
        let cache = tempfile::tempdir_in(TEMPORARY_DIR).map_err(failed)?;
        let restic = Restic { repository: self.repository, cache: Some(cache.path()) };
        let listed = restic.run_once("snapshots", &["--json", "--no-lock"], None, SHORT).await;
        let (json, errors) = match listed {
            Err(ResticError::Failed { code, message, .. }) if is_missing(code, &message) => {
                return Ok(None);
            }
            result => result?,
        };
        let entries = fs::read_dir(cache.path()).map_err(failed)?.flatten();
        let mut names = entries.filter_map(|entry| entry.file_name().into_string().ok());
        let id = names.find(|name| name.len() == ID_CHARS);
        let id = Some(id.ok_or(ResticError::Unproven("snapshots"))?);
        let (unfinished, snapshots) =
            parse_snapshots(&json)?.into_iter().partition(Snapshot::is_unfinished);
        Ok(Some(Listing { id, snapshots, unfinished, unreadable: errors.unreadable_snapshots }))
    }

    /// The size of snapshots, by a mode of `restic stats`.
    pub async fn size(&self, mode: &str, ids: &[&str]) -> Result<u64, ResticError> {
        let mut arguments = vec!["--json", "--no-lock", "--mode", mode];
        arguments.extend_from_slice(ids);
        let json = self.run("stats", &arguments, None, LONG).await?;
        let stats = serde_json::from_slice::<serde_json::Value>(&json).unwrap_or_default();
        stats["total_size"].as_u64().ok_or(ResticError::Unproven("stats"))
    }
}

/// Sorts by number, because a backup that a wrong clock dated in the future would stay the newest.
fn parse_snapshots(json: &[u8]) -> Result<Vec<Snapshot>, ResticError> {
    let mut all: Vec<Snapshot> = serde_json::from_slice(json).map_err(|error| ResticError::Io {
        what: "parse restic's snapshots".into(),
        source: error.into(),
    })?;
    all.sort_by_key(|snapshot| std::cmp::Reverse((snapshot.number(), snapshot.time.0)));
    Ok(all)
}

/// restic 0.14 suggests that the repository is missing for any failure to reach it.
fn is_missing(code: Option<i32>, message: &str) -> bool {
    let is_absent = message.contains("no such file or directory")
        || message.contains("key does not exist")
        || message.contains("bucket does not exist");
    code == Some(NO_REPOSITORY) || (message.contains("unable to open config file") && is_absent)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_clock_does_not_reorder_backups() {
        let made = [("manual", 2025, ""), ("ahead", 2036, "number=9"), ("last", 2026, "number=10")];
        let json = made.map(|(id, year, tag)| {
            let time = format!("{year}-01-01T00:00:00Z");
            serde_json::json!({"id": id, "short_id": id, "time": time, "tags": [tag]})
        });
        let all = parse_snapshots(&serde_json::to_vec(&json).unwrap()).unwrap();
        let ids: Vec<&str> = all.iter().map(|snapshot| snapshot.id.as_str()).collect();
        assert_eq!(ids, ["last", "ahead", "manual"]);
    }

    #[test]
    fn unreachable_repositories_are_not_missing() {
        let missing = |why: &str| {
            is_missing(Some(1), &format!("Fatal: unable to open config file: Stat: {why}"))
        };
        assert!(missing("The specified key does not exist."));
        assert!(missing("stat /backups/a/b/config: no such file or directory"));
        assert!(!missing("Access Denied."));
        assert!(!missing("The Access Key Id you provided does not exist in our records."));
        assert!(!missing("dial tcp: connection refused"));
    }
}

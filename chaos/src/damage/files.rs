//! The files of a master's data directory: their classes, and their earlier contents.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::{Deserialize, Serialize};

/// Directories whose files a master does not depend on.
const SPARED: [&str; 2] = ["damaged", "scratch"];
/// How many versions of a file are remembered.
const VERSIONS: usize = 3;

/// A class of files. Damage picks a class first, so that rare files are hit as often as common ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FileClass {
    /// A write-ahead log of the Raft log's database.
    Wal,
    /// A MANIFEST of the log or the state.
    Manifest,
    /// A table of the log or the state.
    Sst,
    /// CURRENT of the log or the state.
    Current,
    Extent,
    /// `identity.json` or its copy.
    Identity,
    /// Any file of a Raft snapshot.
    Snapshot,
    Other,
}

impl FileClass {
    pub const ALL: [Self; 8] = [
        Self::Wal,
        Self::Manifest,
        Self::Sst,
        Self::Current,
        Self::Extent,
        Self::Identity,
        Self::Snapshot,
        Self::Other,
    ];

    pub(super) fn of(path: &Path) -> Self {
        match &*path.file_name().unwrap_or_default().to_string_lossy() {
            _ if path.starts_with("snapshots") => Self::Snapshot,
            "CURRENT" => Self::Current,
            "log.extent" => Self::Extent,
            "identity.json" | "identity.copy.json" => Self::Identity,
            name if name.starts_with("MANIFEST-") => Self::Manifest,
            name if name.ends_with(".sst") => Self::Sst,
            name if name.ends_with(".log") && path.starts_with("log") => Self::Wal,
            _ => Self::Other,
        }
    }
}

/// Earlier contents of one master's files, the newest first.
#[derive(Debug, Default)]
pub struct OlderFiles(BTreeMap<PathBuf, Vec<Vec<u8>>>);

impl OlderFiles {
    /// Adds the present contents of the files below `data`, and forgets the files that are gone.
    pub fn remember(&mut self, data: &Path) -> io::Result<()> {
        let files = read_all(data)?;
        self.0.retain(|path, _| files.contains_key(path));
        for (path, bytes) in files {
            let versions = self.0.entry(path).or_default();
            if !versions.contains(&bytes) {
                versions.insert(0, bytes);
                versions.truncate(VERSIONS);
            }
        }
        Ok(())
    }

    pub(super) fn of(&self, path: &Path) -> &[Vec<u8>] {
        self.0.get(path).map_or(&[], Vec::as_slice)
    }
}

/// The contents of all files that may be damaged, by their paths relative to `data`.
pub(super) fn read_all(data: &Path) -> io::Result<BTreeMap<PathBuf, Vec<u8>>> {
    let (mut files, mut directories) = (BTreeMap::new(), vec![PathBuf::new()]);
    while let Some(directory) = directories.pop() {
        for entry in unless_gone(fs::read_dir(data.join(&directory)))?.into_iter().flatten() {
            let entry = entry?;
            let (path, file_type) = (directory.join(entry.file_name()), entry.file_type()?);
            if file_type.is_file() {
                files.extend(unless_gone(fs::read(entry.path()))?.map(|bytes| (path, bytes)));
            } else if file_type.is_dir() && !SPARED.iter().any(|name| path.starts_with(name)) {
                directories.push(path);
            }
        }
    }
    Ok(files)
}

/// A running master may delete a file at any moment.
pub(super) fn unless_gone<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

//! The Secrets among the persisted assignments. They are stored in the agent's memory directory, so
//! they survive a restart of the agent but never reach a disk.

use std::fs;
use std::io;
use std::path::Path;

use quorate_fs_util::replace_file_with;
use quorate_node_fs::{PRIVATE_FILE_MODE, create_memory_dir, memory_dir};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::record::Record;

const FILE: &str = "secrets.json";

/// Identifies a Secret. The uid prevents loading a Secret left by another cluster that used the
/// same data directory.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct SecretId {
    pub(super) namespace: String,
    pub(super) name: String,
    uid: String,
}

impl SecretId {
    pub(super) fn of(secret: &Record) -> Self {
        let meta = &secret.header.metadata;
        Self { namespace: meta.namespace.clone(), name: meta.name.clone(), uid: meta.uid.clone() }
    }
}

/// The Secrets that were saved with an assignments file; none after a reboot.
pub(super) fn load(assignments: &Path) -> Vec<Record> {
    let memory = assignments.parent().and_then(memory_dir);
    let text = memory.and_then(|memory| fs::read(memory.join(FILE)).ok());
    let all: Option<Vec<Box<RawValue>>> = text.and_then(|text| serde_json::from_slice(&text).ok());
    all.into_iter().flatten().filter_map(|json| Record::parse(json.get().as_bytes())).collect()
}

/// Replaces the Secrets that belong to an assignments file.
pub(super) fn save(assignments: &Path, secrets: &[&Record]) -> io::Result<()> {
    let data_dir = assignments.parent().unwrap_or(Path::new("."));
    if secrets.is_empty() && memory_dir(data_dir).is_none() {
        return Ok(());
    }
    let file = create_memory_dir(data_dir)?.join(FILE);
    replace_file_with(&file, PRIVATE_FILE_MODE, |file| Ok(serde_json::to_writer(file, secrets)?))
}

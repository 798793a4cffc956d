//! The Secrets among the persisted assignments. They are stored in the agent's memory directory, so
//! they survive a restart of the agent. They reach the disk only with `keepSecretsOnNodes`.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::Path;

use k8s_openapi::api::core::v1::{Container, Pod};
use quorate_fs_util::replace_file_with;
use quorate_node_fs::{PRIVATE_FILE_MODE, create_memory_dir, memory_dir};
use quorate_objects::pod::is_active;
use quorate_objects::{bootstrap_token, service_account};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::Assignments;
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

/// The Secrets to write to the disk: if the cluster asks for it, those that an active pod mounts,
/// except tokens.
///
/// They go among the other objects of the assignments file. So they disappear in the same write as
/// their pod or the setting, and an agent of 0.4 removes them as soon as it starts.
pub(super) fn to_keep(all: &Assignments) -> impl Iterator<Item = &Record> {
    let mut mounted = BTreeSet::new();
    for ((namespace, _), pod) in &all.pods {
        if all.keeps_secrets && is_active(&pod.typed) {
            mounted.extend(mounted_by(&pod.typed).map(|name| (namespace.clone(), name.clone())));
        }
    }
    let tokens = [service_account::TOKEN_SECRET_TYPE, bootstrap_token::TYPE];
    (mounted.into_iter().filter_map(|key| all.secrets.get(&key)))
        .filter(move |held| !tokens.contains(&held.typed.type_.as_deref().unwrap_or_default()))
        .map(|held| &*held.record)
}

/// The names of the Secrets in a pod's volumes.
pub fn mounted_by(pod: &Pod) -> impl Iterator<Item = &String> {
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    volumes.flat_map(|volume| {
        let sources = volume.projected.iter().flat_map(|p| p.sources.iter().flatten());
        let projected = sources.filter_map(|source| Some(&source.secret.as_ref()?.name));
        projected.chain(volume.secret.as_ref().and_then(|source| source.secret_name.as_ref()))
    })
}

/// The names of the Secrets in a container's environment.
pub fn in_variables_of(container: &Container) -> impl Iterator<Item = &String> {
    let whole = container.env_from.iter().flatten();
    let single = container.env.iter().flatten().filter_map(|one| one.value_from.as_ref());
    (whole.filter_map(|source| Some(&source.secret_ref.as_ref()?.name)))
        .chain(single.filter_map(|source| Some(&source.secret_key_ref.as_ref()?.name)))
}

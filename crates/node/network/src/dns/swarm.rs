//! Swarm's names for a Compose service: `tasks.NAME` for its replicas, and `PROJECT_NAME` in place
//! of `NAME`. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use k8s_openapi::api::core::v1::Service;
use quorate_objects::compose::{PROJECT_LABEL, SERVICE_LABEL};
use serde::{Deserialize, Serialize};

/// The replicas of a Compose service.
#[derive(Debug, Serialize, Deserialize)]
pub struct Tasks {
    pub project: String,
    pub addresses: BTreeSet<Ipv4Addr>,
}

/// The project, if this is the Service that names a Compose service's pods.
pub(super) fn project_of(service: &Service) -> Option<&String> {
    let labels = service.metadata.labels.as_ref()?;
    labels
        .get(PROJECT_LABEL)
        .filter(|_| labels.get(SERVICE_LABEL) == service.metadata.name.as_ref())
}

/// The Compose services that `name.namespace` stands for, with their keys.
pub(super) fn find<'a>(
    tasks: &'a BTreeMap<String, Tasks>,
    aliases: &BTreeMap<String, Vec<String>>,
    name: &str,
    namespace: &str,
) -> Vec<(&'a String, &'a Tasks)> {
    // Both a project's and a service's name may have underscores.
    let splits = name.match_indices('_').map(|(at, _)| (Some(&name[..at]), &name[at + 1..]));
    let mut candidates = [(None, name)].into_iter().chain(splits).map(|(project, service)| {
        let key = format!("{service}.{namespace}");
        let keys = aliases.get(&key).into_iter().flatten().chain([&key]);
        let found = keys.filter_map(|key| tasks.get_key_value(key));
        found.filter(|(_, one)| project.is_none_or(|name| name == one.project)).collect::<Vec<_>>()
    });
    candidates.find(|found| !found.is_empty()).unwrap_or_default()
}

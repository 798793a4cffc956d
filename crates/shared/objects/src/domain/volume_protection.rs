//! Data protection of PVCs: which have backups, and which would be lost with one node. `status`, the
//! dashboard and the metrics all report this.

use std::collections::HashMap;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Namespace, Node, PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::Serialize;

use super::volume_backup::{self, OFF, Policy, Problem, Record, SCHEDULE};
use super::{annotation, storage};

/// How many PVCs a [`Summary`] names in each list.
const MAX_NAMED: usize = 10;
/// Errors contain the output of users' hooks.
const MAX_MESSAGE_CHARS: usize = 500;
/// Annotation of the empty PVC that stands for a bind mount of Compose.
pub const PINNED_PATH: &str = "compose.quorate.dev/pinned-path";
/// The warning about a backup of files that were being written.
pub const CHANGED: &str = "files changed during the last backup, so a database in it may be corrupt; \
                           set QUORATE_BACKUP_PAUSE=30s in its container \
                           (docs/reference/database-backups.md)";
/// The last parts of the topology keys by which CSI drivers name a node.
const NODE_KEYS: [&str; 4] = ["hostname", "node", "nodeid", "nodename"];

/// The state of one PVC.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Protection {
    pub namespace: String,
    pub name: String,
    /// Whether it has a valid schedule.
    pub scheduled: bool,
    /// When the newest restorable backup of its present volume began, in Unix seconds.
    pub last_backup: Option<i64>,
    /// When its backups last passed a verification, in Unix seconds.
    pub last_verified: Option<i64>,
    /// Whether its last backup went to a directory of a node.
    pub backup_on_node: bool,
    /// Whether files changed during that backup, and no restore hook makes up for it.
    pub changed: bool,
    /// Whether its data is on one node and has no backup, unless its schedule is `off`.
    pub unprotected: bool,
    pub problem: Option<Problem>,
}

/// The state of each PVC that is meant to keep data, sorted by namespace and name.
pub fn assess<'a>(
    claims: impl IntoIterator<Item = &'a PersistentVolumeClaim>,
    volumes: impl IntoIterator<Item = &'a PersistentVolume>,
    namespaces: impl IntoIterator<Item = &'a Namespace>,
    record_of: impl Fn(&PersistentVolumeClaim) -> Record,
    now: Timestamp,
) -> Vec<Protection> {
    let volumes: HashMap<_, _> = volumes.into_iter().map(|it| (name(&it.metadata), it)).collect();
    let namespaces: HashMap<_, _> =
        namespaces.into_iter().map(|it| (name(&it.metadata), it)).collect();
    let of = |claim: &PersistentVolumeClaim| {
        let meta = &claim.metadata;
        let namespace = meta.namespace.clone().unwrap_or_default();
        let parent = namespaces.get(namespace.as_str()).copied();
        let volume = storage::volume_of(claim).and_then(|name| volumes.get(name).copied());
        let record = record_of(claim);
        let problem = volume_backup::problem(claim, record.clone(), volume, parent, now);
        let backup = volume.and_then(|volume| record.restorable(volume));
        let last_backup = backup.map(|backup| backup.time.0.as_second());
        let changed = backup.is_some_and(|it| it.changed == Some(true)) && !record.has_restore_hook;
        let scheduled = matches!(Policy::of(claim, parent), Ok(Some(_)));
        let inherited = || annotation(&parent?.metadata, SCHEDULE);
        let is_waived = annotation(meta, SCHEDULE).or_else(inherited) == Some(OFF);
        let has_data = volume.is_some() && (scheduled || !volume_backup::is_temporary(claim));
        (has_data || problem.is_some()).then(|| Protection {
            changed,
            namespace,
            name: name(meta).to_owned(),
            scheduled,
            last_backup,
            last_verified: record.last_verified.map(|time| time.0.as_second()),
            backup_on_node: last_backup.is_some() && !record.off_cluster,
            unprotected: last_backup.is_none() && !is_waived && volume.is_some_and(is_on_one_node),
            problem,
        })
    };
    let mut all: Vec<Protection> = claims.into_iter().filter_map(of).collect();
    all.sort_by(|a, b| (&a.namespace, &a.name).cmp(&(&b.namespace, &b.name)));
    all
}

fn name(meta: &ObjectMeta) -> &str {
    meta.name.as_deref().unwrap_or_default()
}

/// Whether other storage is replicated is not visible from here, so it counts as if it were.
fn is_on_one_node(volume: &PersistentVolume) -> bool {
    if storage::docker_volume(volume).is_some() {
        return !storage::driver_of(volume).shared;
    }
    if volume.spec.as_ref().is_some_and(|spec| spec.local.is_some() || spec.host_path.is_some()) {
        return true;
    }
    let terms = storage::node_affinity(volume).map(|it| it.node_selector_terms.as_slice());
    let Some([term]) = terms else { return false };
    term.match_expressions.iter().flatten().any(|requirement| {
        let key = requirement.key.rsplit('/').next().unwrap_or_default();
        NODE_KEYS.contains(&key)
            && requirement.operator == "In"
            && requirement.values.as_ref().is_some_and(|values| values.len() == 1)
    })
}

/// The only node that has the data of a Docker volume.
#[must_use]
pub fn home_node(volume: &PersistentVolume) -> Option<&str> {
    let node = storage::docker_volume(volume)?.node;
    (!node.is_empty() && !storage::driver_of(volume).shared).then_some(node)
}

/// Where a PVC's data is and how to get it back, if its [`home_node`] `home` is not ready. `node`
/// is `None` if that Node was deleted.
#[must_use]
pub fn stranded(
    claim: &PersistentVolumeClaim,
    record: &Record,
    home: &str,
    node: Option<&Node>,
    now: Timestamp,
) -> Option<String> {
    let state = match node {
        Some(node) if crate::node::is_ready(node) => return None,
        Some(_) => "is not ready",
        None => "was deleted; to get the data back, join its machine again under that name",
    };
    let remedy = match record.backups.first() {
        None => "it has no known backup".to_owned(),
        Some(backup) => format!(
            "if that machine is lost, run `quorate volume restore -n {} {} --node NODE` (the newest \
             backup is {} old)",
            claim.metadata.namespace.as_deref().unwrap_or_default(),
            name(&claim.metadata),
            crate::time::age(backup.time.0, now)
        ),
    };
    Some(format!("on node {home}, which {state}; {remedy}"))
}

/// The word for a problem in metrics and JSON.
#[must_use]
pub fn reason(problem: &Problem) -> &'static str {
    match problem {
        Problem::InvalidPolicy(_) => "InvalidPolicy",
        Problem::Restoring => "Restoring",
        Problem::RestoreFailed(_) => "RestoreFailed",
        Problem::Failed(_) => "Failed",
        Problem::Recreated(_) => "Recreated",
        Problem::Overdue => "Overdue",
        Problem::Lost(_) => "Lost",
        Problem::Deleting(_) => "Deleting",
        Problem::CheckFailed(_) => "CheckFailed",
        Problem::Vanished(_) => "Vanished",
        Problem::RestoredChanged(_) => "RestoredChanged",
        Problem::VerifyFailed(_) => "VerifyFailed",
    }
}

/// The state of all PVCs, in bounded size. This is also JSON of `status` and of the dashboard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Summary {
    pub total: usize,
    /// How many have a restorable backup of their present volume.
    pub backed_up: usize,
    /// The last backup of the PVC that was backed up least recently, in Unix seconds.
    pub oldest_backup: Option<i64>,
    /// How many have their last backup in a directory of a node.
    pub backed_up_on_nodes: usize,
    /// The first of those during whose last backup files changed.
    pub changed: Vec<String>,
    pub unprotected_count: usize,
    /// The first of them, as `NAMESPACE/NAME`.
    pub unprotected: Vec<String>,
    pub problem_count: usize,
    /// The first of them; restores that are only in progress come last.
    pub problems: Vec<Finding>,
}

/// A PVC's [`Problem`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// `NAMESPACE/NAME`.
    pub pvc: String,
    pub reason: &'static str,
    pub message: String,
}

impl Summary {
    /// Summarizes the result of [`assess`].
    #[must_use]
    pub fn of(all: &[Protection]) -> Self {
        let id = |one: &Protection| format!("{}/{}", one.namespace, one.name);
        let unprotected = || all.iter().filter(|one| one.unprotected);
        let mut problems: Vec<(&Protection, &Problem)> =
            all.iter().filter_map(|one| Some((one, one.problem.as_ref()?))).collect();
        problems.sort_by_key(|(_, it)| {
            (matches!(it, Problem::Restoring), !matches!(it, Problem::Lost(_)))
        });
        let finding = |&(one, problem): &(&Protection, &Problem)| {
            let text = problem.to_string().replace(char::is_control, " ");
            let message = text.chars().take(MAX_MESSAGE_CHARS).collect();
            Finding { pvc: id(one), reason: reason(problem), message }
        };
        Self {
            total: all.len(),
            backed_up: all.iter().filter(|one| one.last_backup.is_some()).count(),
            oldest_backup: all.iter().filter_map(|one| one.last_backup).min(),
            backed_up_on_nodes: all.iter().filter(|one| one.backup_on_node).count(),
            changed: all.iter().filter(|one| one.changed).take(MAX_NAMED).map(id).collect(),
            unprotected_count: unprotected().count(),
            unprotected: unprotected().take(MAX_NAMED).map(id).collect(),
            problem_count: problems.len(),
            problems: problems.iter().take(MAX_NAMED).map(finding).collect(),
        }
    }

    /// The summary in sentences, for the field `warnings` of `/ui/volumes`.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let line = |finding: &Finding| format!("PVC {}: {}", finding.pvc, finding.message);
        let mut warnings: Vec<String> = self.problems.iter().map(line).collect();
        if self.problem_count > self.problems.len() {
            warnings.push(format!(
                "backups or restores of {} more PVCs need attention: see `quorate volume list -A`",
                self.problem_count - self.problems.len()
            ));
        }
        if self.backed_up_on_nodes > 0 {
            warnings.push(format!(
                "the backups of {} are kept only on the cluster's machines: choose S3 or a network \
                 share with `quorate volume configure`",
                claims(self.backed_up_on_nodes)
            ));
        }
        if !self.changed.is_empty() {
            warnings.push(format!("{}: {CHANGED}", self.changed.join(", ")));
        }
        if self.unprotected_count > 0 {
            let more = match self.unprotected_count - self.unprotected.len() {
                0 => String::new(),
                count => format!(" and {count} more"),
            };
            warnings.push(format!(
                "{} with neither a replica nor a backup ({}{more}): see `quorate volume schedule`; \
                 the schedule `{OFF}` accepts the risk",
                claims(self.unprotected_count),
                self.unprotected.join(", ")
            ));
        }
        warnings
    }
}

/// `1 PVC`, `2 PVCs`.
#[must_use]
pub fn claims(count: usize) -> String {
    if count == 1 { "1 PVC".to_owned() } else { format!("{count} PVCs") }
}

#[cfg(test)]
#[path = "volume_protection_test.rs"]
mod tests;

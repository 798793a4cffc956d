//! Restore plan: the ordered changes from the cluster's state to the restored one, and their summary.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_proto::v1::{RestoreResponse, RestoredNames, RestoredResource};
use quorate_store::{RestoreRequest, Revision, StagedChange};
use serde_json::Value;

use super::draft::{Draft, object};
use super::merge::{Merger, Target, is_deleting, is_same, parse};
use super::scope::{self, ALLOCATIONS, CRDS, NAMESPACES, POD_CIDR, PODS, SERVICE_CIDR, Values};
use super::selection::Selection;
use super::snapshot::Snapshot;
use crate::{AdminError, Result};

/// How many names the summary gives for each count.
const NAMES_SHOWN: usize = 5;
/// The same for [`ACCESS_RULES`], each of which the operator has to review.
const ACCESS_RULES_SHOWN: usize = 200;
const ACCESS_RULES: &str = "roles, bindings, NetworkPolicies and admission rules roll back; repeat \
                            any change to these that was meant to restrict access";
const OTHER_CLUSTER: &str = "this snapshot was taken from another cluster";

/// The cluster's state at one revision.
#[derive(Default)]
pub(super) struct Current {
    pub revision: Revision,
    pub incarnation: Option<u64>,
    /// All values that have no lease, except the internal ones.
    pub values: Values,
    /// Keys that are attached to a lease.
    pub leased: BTreeSet<Bytes>,
    /// ID of the key that seals new values.
    pub active_key: Option<String>,
    /// Protected keys that are not sealed with the active key yet. They are always written, because
    /// the restore would otherwise undo a concurrent re-encryption.
    pub unsealed: BTreeSet<Bytes>,
}

pub(super) struct Plan {
    /// With plaintext values.
    pub changes: Vec<StagedChange>,
    /// The command that commits them, without their checksum.
    pub request: RestoreRequest,
    pub summary: RestoreResponse,
}

/// Computes the changes. Keys that are already as they should be are not written.
pub(super) fn plan(snapshot: &Snapshot, current: &Current, selection: &Selection) -> Result<Plan> {
    check_cidr("pod", snapshot.contents.pod_cidr.as_deref(), current, POD_CIDR)?;
    check_cidr("Service", snapshot.contents.service_cidr.as_deref(), current, SERVICE_CIDR)?;
    let Draft { selected, wanted, warnings, .. } =
        Draft::build(&snapshot.values, current, selection)?;
    let revision = current.revision;
    let merger = Merger { saved: &wanted, current: &current.values, revision, warnings };
    let mut planner = Planner { merger, changes: Vec::new(), resources: BTreeMap::new() };
    for key in &selected {
        planner.add(key, current.unsealed.contains(key));
    }
    let Planner { merger, mut changes, resources } = planner;
    changes.sort_by_key(phase);
    let mut request = match selection {
        Selection::Cluster => scope::request(revision),
        _ => scope::partial_request(revision, &changes),
    };
    // A racing push must not be overwritten.
    let catalogs = scope::catalogs();
    if changes.iter().any(|change| catalogs.contains(&change.key)) {
        request.guarded.push(catalogs);
    }
    let other_cluster = is_of_other_cluster(snapshot, current);
    let origin = other_cluster.then(|| OTHER_CLUSTER.to_owned());
    let summary = RestoreResponse {
        snapshot_revision: snapshot.contents.revision,
        resources: resources.into_values().collect(),
        warnings: origin.into_iter().chain(describe(merger.warnings)).collect(),
        other_cluster: Some(other_cluster),
        ..RestoreResponse::default()
    };
    Ok(Plan { changes, request, summary })
}

/// Release 0.1 has no incarnations. The UID of `kube-system` also identifies a cluster, except that
/// one that is rebuilt from a snapshot inherits it.
fn is_of_other_cluster(snapshot: &Snapshot, current: &Current) -> bool {
    if let Some((theirs, ours)) = snapshot.contents.incarnation.zip(current.incarnation) {
        return theirs != ours;
    }
    let key = scope::key(NAMESPACES, "kube-system");
    let [theirs, ours] = [&snapshot.values, &current.values].map(|all| object(all, key.as_bytes()));
    theirs.is_some() && ours.is_some() && !is_same(theirs.as_ref(), ours.as_ref())
}

fn check_cidr(what: &str, saved: Option<&str>, current: &Current, key: &str) -> Result<()> {
    let now = current.values.get(key.as_bytes()).map(|cidr| String::from_utf8_lossy(cidr));
    match saved.zip(now) {
        Some((saved, now)) if *saved != *now => Err(AdminError::Precondition(format!(
            "the snapshot is of a cluster with the {what} CIDR {saved}, but this one has {now}; \
             restore it as a new cluster with `quorate init --from-snapshot`"
        ))),
        _ => Ok(()),
    }
}

/// Orders the events. The watch cache can decode a custom resource only while its CRD exists.
fn phase(change: &StagedChange) -> u8 {
    let is_crd = scope::split(&change.key).is_some_and(|(resource, _)| resource == CRDS);
    match (&change.value, is_crd) {
        (None, false) => 0,
        (None, true) => 1,
        (Some(_), true) => 2,
        (Some(_), false) => 3,
    }
}

struct Planner<'a> {
    merger: Merger<'a>,
    changes: Vec<StagedChange>,
    resources: BTreeMap<String, RestoredResource>,
}

impl Planner<'_> {
    fn add(&mut self, key: &Bytes, rewrite: bool) {
        let (all_saved, all_current) = (self.merger.saved, self.merger.current);
        let (saved, now) = (all_saved.get(key), all_current.get(key));
        let wanted = match scope::split(key) {
            Some((resource, name)) if saved != now => self.object(resource, name, saved, now),
            _ => Wanted { value: saved.cloned(), replaces: false, terminates: false },
        };
        if wanted.value.as_ref() == now && !rewrite {
            return;
        }
        let (resource, name) = label(key);
        if let Some(plural) = access_rule(resource) {
            self.merger.warnings.push((ACCESS_RULES, format!("{plural} {name}")));
        }
        let empty = || RestoredResource { resource: resource.to_owned(), ..Default::default() };
        let summary = self.resources.entry(resource.to_owned()).or_insert_with(empty);
        let names = match (now, &wanted.value) {
            (None, _) => &mut summary.created,
            (_, Some(_)) if !wanted.terminates => &mut summary.updated,
            _ => &mut summary.deleted,
        };
        count(names.get_or_insert_default(), name, NAMES_SHOWN);
        if wanted.replaces {
            self.changes.push(StagedChange { key: key.clone(), value: None });
        }
        self.changes.push(StagedChange { key: key.clone(), value: wanted.value });
    }

    fn object(
        &mut self,
        resource: &str,
        name: &str,
        saved: Option<&Bytes>,
        now: Option<&Bytes>,
    ) -> Wanted {
        let (old, present) = (saved.map(|bytes| parse(bytes)), now.map(|bytes| parse(bytes)));
        let (value, object): (Option<Bytes>, Option<Value>) =
            match self.merger.target(resource, name, old.as_ref(), present.as_ref()) {
                Target::Current => (now.cloned(), None),
                Target::Merged(merged) if present.as_ref() == Some(&merged) => (now.cloned(), None),
                Target::Merged(merged) => (Some(merged.to_string().into()), Some(merged)),
                Target::Saved => (saved.cloned(), old),
                Target::Absent => (None, None),
            };
        let (object, present) = (object.as_ref(), present.as_ref());
        Wanted {
            value,
            replaces: object.is_some() && present.is_some() && !is_same(object, present),
            terminates: resource == PODS && object.is_some_and(is_deleting),
        }
    }
}

/// The restored state of one key.
struct Wanted {
    value: Option<Bytes>,
    /// It is another object than the present one, so watchers must see a deletion first.
    replaces: bool,
    /// It is a pod that its agent will delete.
    terminates: bool,
}

/// The resource and the name under which the summary lists a key.
fn label(key: &[u8]) -> (&str, String) {
    match (scope::split(key), key.strip_prefix(ALLOCATIONS.as_bytes())) {
        (Some((resource, name)), _) => (resource, name.to_owned()),
        (None, Some(name)) => ("Service allocations", name.escape_ascii().to_string()),
        (None, None) => ("etcd keys", key.escape_ascii().take(200).map(char::from).collect()),
    }
}

/// The plural of a resource that grants or restricts access.
fn access_rule(resource: &str) -> Option<&str> {
    match resource.split_once('.')? {
        (plural, "rbac.authorization.k8s.io" | "admissionregistration.k8s.io")
        | (plural @ "networkpolicies", "networking.k8s.io") => Some(plural),
        _ => None,
    }
}

fn count(names: &mut RestoredNames, name: String, shown: usize) {
    names.count += 1;
    if names.first.len() < shown {
        names.first.push(name);
    }
}

/// One line for each distinct warning, with the first names.
fn describe(warnings: Vec<(&'static str, String)>) -> Vec<String> {
    let mut grouped = BTreeMap::<_, RestoredNames>::new();
    for (text, name) in warnings {
        let shown = if text == ACCESS_RULES { ACCESS_RULES_SHOWN } else { NAMES_SHOWN };
        count(grouped.entry(text).or_default(), name, shown);
    }
    let line = |(text, names): (&str, RestoredNames)| {
        let more = names.count - names.first.len() as u64;
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };
        format!("{text}: {}{more}", names.first.join(", "))
    };
    grouped.into_iter().map(line).collect()
}

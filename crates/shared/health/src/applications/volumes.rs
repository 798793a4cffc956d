//! PVCs, their backups and their attachments.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::api::storage::v1::VolumeAttachment;
use quorate_objects::own::volume_backup::records;
use quorate_objects::volume_backup::{OFF, Problem, Record, SCHEDULE};
use quorate_objects::volume_protection::{CHANGED, Protection, assess, home_node, stranded};
use quorate_objects::{csi, node, storage};

use super::{Nodes, STUCK_SECONDS, codes, has_lasted, is_down, items};
use crate::model::{Code, Finding, Observations, Subject};

pub(super) fn findings(observed: &Observations, nodes: &Nodes<'_>) -> Vec<Finding> {
    let Observations { claims, volumes, namespaces, volume_backups, now, .. } = observed;
    let record_of = records(items(volume_backups));
    let homes: BTreeMap<&str, &str> = items(volumes)
        .filter_map(|it| Some((it.metadata.name.as_deref()?, home_node(it)?)))
        .collect();
    let placement = |claim: &PersistentVolumeClaim| {
        let (code, why, machine) = match storage::volume_of(claim) {
            None => (&codes::VOLUME_PENDING, unprovisioned(claim, observed)?, ""),
            Some(_) if observed.nodes.known().is_none() => return None,
            Some(_) if claim.metadata.deletion_timestamp.is_some() => return None,
            Some(volume) => {
                let home = *homes.get(volume)?;
                let why = stranded(claim, &record_of(claim), home, nodes.get(home).copied(), *now)?;
                (&codes::VOLUME_UNAVAILABLE, why, home)
            }
        };
        let subject = Subject::of(claim);
        let cause = format!("PVC {}/{} is {why}", subject.namespace, subject.name);
        Some(code.finding(subject, cause).on_machine(machine))
    };
    let mut found: Vec<Finding> = items(claims).filter_map(placement).collect();
    if volumes.known().is_some() && namespaces.known().is_some() && volume_backups.known().is_some()
    {
        let machines: BTreeMap<Subject, String> =
            found.iter().map(|it| (it.subject.clone(), it.machine.clone())).collect();
        let all = assess(items(claims), items(volumes), items(namespaces), &record_of, *now);
        found.extend(all.iter().flat_map(|one| protection(one, &machines)));
        let scheduled: BTreeSet<Subject> =
            all.iter().filter(|one| one.scheduled).map(subject_of).collect();
        let places = items(claims).filter(|claim| scheduled.contains(&Subject::of(*claim)));
        let places = places.filter_map(storage::volume_of).map(|it| homes.get(it).copied());
        found.extend(missing_restic(nodes, &places.collect()));
        let unscheduled: BTreeSet<Subject> =
            all.iter().filter(|one| !one.scheduled).map(subject_of).collect();
        let manual = items(claims).filter(|claim| unscheduled.contains(&Subject::of(*claim)));
        found.extend(manual.filter_map(|claim| failed_manual_backup(claim, record_of(claim))));
    }
    found.extend(items(&observed.attachments).filter_map(|one| attachment(one, nodes, *now)));
    found
}

/// `places` has the nodes of the PVCs with a schedule, and `None` if any node may have one.
fn missing_restic(nodes: &Nodes<'_>, places: &BTreeSet<Option<&str>>) -> Vec<Finding> {
    let lacking = nodes.iter().filter(|(name, one)| {
        node::is_ready(one)
            && node::condition(one, node::RESTIC_MISSING).is_some()
            && (places.contains(&Some(**name)) || places.contains(&None))
    });
    let finding = |name: &str| {
        let cause = format!("node {name}: restic is not installed, so scheduled backups fail");
        codes::RESTIC_MISSING.finding(Subject::new("Node", "", name), cause)
    };
    lacking.map(|(name, _)| finding(name)).collect()
}

/// Why a PVC still has no volume. One that only waits for its first pod is in order.
fn unprovisioned(claim: &PersistentVolumeClaim, observed: &Observations) -> Option<String> {
    if !has_lasted(claim.metadata.creation_timestamp.as_ref(), STUCK_SECONDS, observed.now) {
        return None;
    }
    let name = storage::class_of(claim).filter(|name| !name.is_empty())?;
    let classes = observed.storage_classes.known()?;
    let Some(class) = classes.iter().find(|it| it.metadata.name.as_deref() == Some(name)) else {
        return Some(format!("Pending: its StorageClass {name:?} does not exist"));
    };
    let is_asked =
        claim.metadata.annotations.as_ref()?.contains_key(storage::STORAGE_PROVISIONER[0]);
    (is_asked && storage::is_external(class)).then(|| {
        format!(
            "Pending: {} has not provisioned it; check that this driver is installed and running",
            class.provisioner
        )
    })
}

fn subject_of(state: &Protection) -> Subject {
    Subject::new("PersistentVolumeClaim", &state.namespace, &state.name)
}

/// Nothing retries it, so it counts until a backup succeeds or the user accepts the risk.
fn failed_manual_backup(claim: &PersistentVolumeClaim, record: Record) -> Option<Finding> {
    let schedule = claim.metadata.annotations.as_ref().and_then(|all| all.get(SCHEDULE));
    if schedule.is_some_and(|it| it == OFF) {
        return None;
    }
    let (subject, problem) = (Subject::of(claim), Problem::Failed(record.error?));
    let cause = format!("PVC {}/{}: {problem}", subject.namespace, subject.name);
    let remedy = "run `quorate volume backup` again, or give this PVC the schedule `off`";
    Some(codes::VOLUME_BACKUP_FAILING.finding(subject, cause).with_remedy(remedy))
}

/// `machines` has the nodes of the PVCs that are unavailable, whose backups fail for that reason.
fn protection(state: &Protection, machines: &BTreeMap<Subject, String>) -> Vec<Finding> {
    let Protection { namespace, name, .. } = state;
    let subject = subject_of(state);
    let finding = |code: &Code, text: &str| {
        code.finding(subject.clone(), format!("PVC {namespace}/{name}: {text}"))
    };
    let machine = machines.get(&subject).map_or("", String::as_str);
    let problem =
        state.problem.iter().map(|it| finding(code_of(it), &it.to_string()).on_machine(machine));
    let on_nodes = "its backups are kept only on the cluster's machines";
    let risks = [
        (state.changed, &codes::VOLUME_BACKUP_INCONSISTENT, CHANGED),
        (state.backup_on_node, &codes::VOLUME_BACKUPS_ONLY_ON_NODES, on_nodes),
        (state.unprotected, &codes::VOLUME_UNPROTECTED, "it has neither a replica nor a backup"),
    ];
    let risks = risks.into_iter().filter(|(applies, ..)| *applies);
    problem.chain(risks.map(|(_, code, text)| finding(code, text))).collect()
}

fn code_of(problem: &Problem) -> &'static Code {
    match problem {
        Problem::InvalidPolicy(_) | Problem::Failed(_) => &codes::VOLUME_BACKUP_FAILING,
        Problem::Overdue => &codes::VOLUME_BACKUP_OVERDUE,
        Problem::Restoring => &codes::VOLUME_RESTORING,
        Problem::RestoreFailed(_) => &codes::VOLUME_RESTORE_FAILING,
        Problem::Lost(_) | Problem::Recreated(_) => &codes::VOLUME_LOST,
        Problem::Deleting(_) => &codes::VOLUME_DELETING,
        Problem::RestoredChanged(_) => &codes::VOLUME_BACKUP_INCONSISTENT,
        Problem::VerifyFailed(_) | Problem::CheckFailed(_) | Problem::Vanished(_) => {
            &codes::VOLUME_BACKUP_DAMAGED
        }
    }
}

fn attachment(object: &VolumeAttachment, nodes: &Nodes<'_>, now: Timestamp) -> Option<Finding> {
    let (meta, node) = (&object.metadata, object.spec.node_name.as_str());
    let volume = object.spec.source.persistent_volume_name.as_ref()?;
    let machine = if is_down(nodes, node) { node } else { "" };
    let finding = |cause: String| {
        codes::VOLUME_ATTACHMENT_STUCK.finding(Subject::of(object), cause).on_machine(machine)
    };
    if csi::is_attached(object) {
        let remedy = "if that machine is powered off, give the node the taint \
                      node.kubernetes.io/out-of-service";
        return is_down(nodes, node).then(|| {
            finding(format!("volume {volume} stays attached to node {node}, which is not ready"))
                .with_remedy(remedy)
        });
    }
    let (action, since) = match &meta.deletion_timestamp {
        Some(since) => ("detached from", Some(since)),
        None => ("attached to", meta.creation_timestamp.as_ref()),
    };
    let why = match csi::attachment_error(object) {
        Some(error) => error.to_owned(),
        None if has_lasted(since, STUCK_SECONDS, now) => {
            format!("the attacher of {} has not responded; check its pod", object.spec.attacher)
        }
        None => return None,
    };
    Some(finding(format!("volume {volume} cannot be {action} node {node}: {why}")))
}

//! The steps that check a PVC's repository, and that prune what restores and earlier volumes have left.
//! They need no pod, and the PVC need not exist.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, PersistentVolume, Pod};
use quorate_objects::own::operation::Work;
use quorate_objects::volume_backup::task::{Action, MAX_LISTED, Outcome, Task};
use quorate_objects::volume_backup::{Leftover, Lineage, REPLACED_BY, RESTORE_OPERATION, Record};
use quorate_objects::{fnv, node, pod, storage, time, volume_access, volume_identity};

use super::{
    MAX_ERROR_CHARS, StoredRecord, check_node, claim_name, destination, find_claim, makes_backups,
    record, run_on_node, volume_of, writable_destination,
};
use crate::operations::runner::{Run, Step, StepError, StepResult};
use crate::storage::replaced_by;

pub(crate) fn check_steps() -> Vec<Step> {
    vec![Step::new("Check", |run| async move { check(&run, false).await.map(drop) })]
}

/// Nothing commits, because a removal that fails must not keep the PVC locked.
pub(crate) fn prune_steps() -> Vec<Step> {
    vec![Step::new("List", list), Step::new("Remove", remove)]
}

/// Whether a routine check is worth starting. Without a ready node, as after a power cut or a
/// migration, it would put intact backups in doubt.
pub(super) fn can_check(nodes: &[Arc<Node>], record: &Record) -> bool {
    let home = nodes.iter().find(|one| one.metadata.name == record.node);
    home.is_none_or(|home| makes_backups(home)) && has_reader(nodes)
}

fn has_reader(nodes: &[Arc<Node>]) -> bool {
    nodes.iter().any(|one| node::is_ready(one) && makes_backups(one))
}

/// A node that sees the repository. A local directory is only on the node that has written it.
fn reader(run: &Run) -> StepResult<String> {
    let (context, record) = (run.context(), StoredRecord::of_repository(run)?.record);
    let home = record.node.or_else(|| super::node_of(context, &*find_claim(run, claim_name(run))?));
    if let Some(name) = home {
        let able = check_node(context, &name);
        if able.is_ok() || !(record.off_cluster || destination(context)?.url.starts_with("s3:")) {
            return able.map(|()| name);
        }
    }
    let mut nodes = context.list::<Node>(None);
    nodes.retain(|one| node::is_ready(one) && makes_backups(one));
    let names = nodes.iter().filter_map(|one| one.metadata.name.clone());
    let chosen = names.min_by_key(|name| fnv(format!("{name} {}", run.status().id).as_bytes()));
    chosen.ok_or(StepError::failed("no ready node supports volume backups"))
}

/// Runs a task on `node`, or else on the [`reader`]. `doing` tells an operation's tasks apart.
async fn ask(run: &Run, doing: &str, node: Option<&str>, action: Action) -> StepResult<Outcome> {
    let task = || async {
        let repository = destination(run.context())?.repository(run.namespace(), claim_name(run));
        let task = Task {
            claim_uid: format!("{}/{} {doing}", run.namespace(), claim_name(run)),
            id: run.status().id,
            namespace: run.namespace().to_owned(),
            pod: String::new(),
            pod_uid: String::new(),
            claim: claim_name(run).to_owned(),
            repository: repository.map_err(StepError::failed)?,
            action: action.clone(),
        };
        let node = match node {
            Some(name) => check_node(run.context(), name).map(|()| name.to_owned()),
            None => reader(run),
        };
        Ok((node?, task))
    };
    Box::pin(run_on_node(run, doing, task)).await
}

/// Updates the record from the repository, and returns the size of each series if asked to.
async fn check(run: &Run, sizes: bool) -> StepResult<Vec<Leftover>> {
    let outcome = match ask(run, "checking the repository", None, Action::Check { sizes }).await {
        // Without any node to ask, the failure says nothing about the backups.
        Err(StepError::Failed(why)) if has_reader(&run.context().list(None)) => {
            Outcome { error: Some(why), ..Outcome::default() }
        }
        other => other?,
    };
    let mut stored = StoredRecord::of_repository(run)?;
    let record = &mut stored.record;
    record::follow_destination(run.context(), run.namespace(), claim_name(run), record);
    if let Some(listed) = outcome.backups {
        record.note_listing(listed, outcome.repository);
        record.off_cluster = outcome.off_cluster;
    }
    let error = outcome.error.or(outcome.verified.and_then(Result::err));
    let doubt = error.as_ref().filter(|_| record.known(None).is_some());
    record.check_error = doubt.map(|why| why.chars().take(MAX_ERROR_CHARS).collect());
    record.last_check = Some(time::now());
    stored.save(run.context()).await?;
    error.map_or(Ok(outcome.sizes), |why| Err(StepError::Failed(why)))
}

/// The PVs that restores of this PVC have set aside, and that the cluster has created.
fn left_volumes(run: &Run) -> Vec<Arc<PersistentVolume>> {
    let mut all = run.context().list::<PersistentVolume>(None);
    all.retain(|one| {
        storage::claim_ref(one).is_some_and(|claim| {
            (claim.namespace.as_deref(), claim.name.as_deref())
                == (Some(run.namespace()), Some(claim_name(run)))
        })
    });
    let bound = find_claim(run, claim_name(run))
        .and_then(|claim| storage::volume_of(&claim).map(str::to_owned));
    let is_left = |one: &&Arc<PersistentVolume>| {
        let has =
            |key: &str| one.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(key));
        // Release 0.3 marked only the successor.
        let is_replaced = has(REPLACED_BY)
            || all.iter().any(|other| replaced_by(other) == one.metadata.name.as_deref());
        let is_unused = one.metadata.name != bound && one.metadata.deletion_timestamp.is_none();
        is_replaced && is_unused && has(storage::PROVISIONED_BY) && !storage::is_adopted(one)
    };
    all.iter().filter(is_left).take(MAX_LISTED).cloned().collect()
}

/// The series that an existing PVC cannot do without: the newest, and that of its own data.
fn needed_series(run: &Run, record: &Record) -> StepResult<Vec<String>> {
    let Some(claim) = find_claim(run, claim_name(run)) else { return Ok(Vec::new()) };
    let volume = volume_of(run.context(), &claim);
    let is_recreated = record.recreated_after.is_some()
        && storage::volume_of(&claim) == Some(record.volume.as_str());
    if is_recreated
        || volume_access::hold_of(&claim) == Some(RESTORE_OPERATION)
        || volume.as_deref().and_then(volume_identity::loss).is_some()
    {
        return Err(StepError::failed(
            "the PVC's data is lost or being restored, so any copy may be needed",
        ));
    }
    let own = volume.and_then(|volume| record.backup_of(&volume));
    Ok(own
        .into_iter()
        .chain(record.backups.first())
        .map(|one| format!("series/{}", one.series))
        .collect())
}

/// The lines from which the PVC's volume descends. None until an application has proven that volume.
fn superseded_lines(run: &Run, record: &Record) -> Vec<String> {
    let (context, name) = (run.context(), claim_name(run));
    let pods = context.list::<Pod>(Some(run.namespace()));
    let serves = pods
        .iter()
        .any(|one| pod::is_active(one) && pod::is_ready(one) && volume_access::is_user(one, name));
    let volume = find_claim(run, name).and_then(|claim| volume_of(context, &claim));
    match volume
        .filter(|it| serves && record.restored_changed.is_none() && record.restorable(it).is_some())
    {
        Some(volume) => {
            Lineage::of(&volume).ancestry(&record.backups).into_iter().map(str::to_owned).collect()
        }
        None => Vec::new(),
    }
}

fn wanted(run: &Run) -> &[String] {
    match run.work() {
        Work::PruneBackups { remove: Some(names), .. } => names,
        _ => &[],
    }
}

async fn list(run: Run) -> StepResult {
    let mut found = check(&run, true).await?;
    run.context().caught_up().await?;
    let listed = StoredRecord::of_repository(&run)?.record;
    let lines = superseded_lines(&run, &listed);
    for one in &mut found {
        let mut members = listed
            .backups
            .iter()
            .filter(|it| one.name.strip_prefix("series/") == Some(&it.series))
            .peekable();
        one.superseded = members.peek().is_some()
            && members.all(|it| lines.iter().any(|line| line == it.line()));
    }
    for volume in left_volumes(&run) {
        let name = format!("pv/{}", volume.metadata.name.as_deref().unwrap_or_default());
        let mut bytes = None;
        if let Some((node, docker)) =
            volume_access::local_node(&volume).zip(storage::docker_volume(&volume))
        {
            let action = Action::Measure { volume: docker.name.to_owned() };
            let measured = ask(&run, &format!("measuring {name}"), Some(node), action).await;
            bytes = measured.ok().and_then(|outcome| outcome.sizes.first()?.bytes);
        }
        found.push(Leftover {
            name,
            bytes,
            backups: 0,
            superseded: lines.contains(&Lineage::of(&volume).id),
        });
    }
    run.context().caught_up().await?;
    let mut stored = StoredRecord::of_repository(&run)?;
    let needed = needed_series(&run, &stored.record)?;
    found.retain(|one| !needed.contains(&one.name));
    if let Some(name) = wanted(&run).iter().find(|name| found.iter().all(|one| one.name != **name))
    {
        return Err(StepError::Failed(format!(
            "{name} is needed or gone; run `quorate volume prune` again"
        )));
    }
    stored.record.leftovers = found;
    stored.save(run.context()).await?;
    if wanted(&run).is_empty() { Err(StepError::NothingToDo) } else { Ok(()) }
}

async fn remove(run: Run) -> StepResult {
    let series: Vec<String> = wanted(&run)
        .iter()
        .filter_map(|name| Some(name.strip_prefix("series/")?.to_owned()))
        .collect();
    writable_destination(run.context())?;
    if !series.is_empty() {
        let outcome =
            ask(&run, "removing backups", None, Action::Prune { series: series.clone() }).await?;
        outcome.error.map_or(Ok(()), |why| Err(StepError::Failed(why)))?;
    }
    for volume in left_volumes(&run) {
        if wanted(&run)
            .iter()
            .any(|name| name.strip_prefix("pv/") == volume.metadata.name.as_deref())
        {
            let mut volume = PersistentVolume::clone(&volume);
            volume.spec.get_or_insert_default().persistent_volume_reclaim_policy =
                Some("Delete".to_owned());
            Box::pin(run.context().update(&volume)).await?;
        }
    }
    let mut stored = StoredRecord::of_repository(&run)?;
    stored.record.backups.retain(|one| !series.contains(&one.series));
    stored.record.leftovers.retain(|one| !wanted(&run).contains(&one.name));
    stored.save(run.context()).await?;
    run.report(format!("{}: removed {}", claim_name(&run), wanted(&run).join(", ")));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_routine_check_waits_for_a_ready_node() {
        for (ready, expected) in [("True", true), ("False", false), ("Unknown", false)] {
            let node = serde_json::json!({"metadata": {"name": "n1"}, "status": {
                "declaredFeatures": ["QuorateVolumeBackups"],
                "conditions": [{"type": "Ready", "status": ready}],
            }});
            let nodes = [Arc::new(serde_json::from_value(node).unwrap())];
            assert_eq!(can_check(&nodes, &Record::default()), expected, "{ready}");
        }
    }
}

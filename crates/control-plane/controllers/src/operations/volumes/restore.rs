//! The steps of a restore: fill a staging PVC, then give its volume to the PVC. No pod can therefore
//! see a partial restore, and the previous volume is retained unchanged.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, PersistentVolume, Pod};
use quorate_objects::node_features::Feature;
use quorate_objects::own::operation::Spec;
use quorate_objects::volume_access::{self, HOLD, Swap};
use quorate_objects::volume_backup::task::Action;
use quorate_objects::volume_backup::{
    Lineage, Problem, RESTORE_OPERATION, RESTORED_FROM, Record, Repository, Restore, Stage,
    clear_restore, default_backup,
};
use quorate_objects::volume_protection::PINNED_PATH;
use quorate_objects::{affinity, fnv, kinds, node, pod, storage};
use quorate_registry::{EventType, Propagation};

use super::{
    Claim, TaskInputs, able_node, backup, destination, holder, is_block, name_of, namespace_of,
    node_of, only_claim, record, run_task, source_of, volume_of,
};
use crate::framework::context::Context;
use crate::operations::runner::{Run, Step, StepError, StepResult};
use crate::storage::swap_all;

/// The step of a record's [`Stage::Restoring`].
pub(super) const FILL: &str = "Fill";
/// The step of a record's [`Stage::Swapping`].
pub(super) const SWITCH: &str = "Switch";

pub(crate) fn steps() -> Vec<Step> {
    vec![
        Step::new("Prepare", prepare).undo(end),
        Step::new(FILL, fill).undo(holder::remove),
        Step::new(SWITCH, switch).commits(),
        Step::new("Record", end),
        Step::new("CleanUp", holder::remove),
    ]
}

pub(super) fn source(context: &Context, claim: &Claim, spec: &Spec) -> StepResult<Repository> {
    if is_block(claim) {
        return Err(StepError::failed("a PVC with the volumeMode Block cannot be restored"));
    }
    if volume_access::hold_of(claim).is_some_and(|hold| hold != RESTORE_OPERATION) {
        return Err(StepError::failed("the PVC is being moved"));
    }
    let name = spec.from.as_deref().unwrap_or(name_of(claim));
    destination(context)?.repository(namespace_of(claim), name).map_err(StepError::failed)
}

/// The node for the new volume; `None` leaves it to the scheduler. Volumes that shared a node
/// stay together, because a pod may need several of them.
pub(super) fn target(context: &Context, claim: &Claim, spec: &Spec) -> StepResult<Option<String>> {
    let feature = backup::needed_feature(claim, record::read(context, claim)?.has_restore_hook);
    let check_node = |name: &str| able_node(context, name, feature).map(drop);
    if let Some(node) = &spec.node {
        return check_node(node).map(|()| Some(node.clone()));
    }
    let Some(old) = node_of(context, claim) else { return Ok(None) };
    if context.get::<Node>("", &old).is_some() {
        let remedy = "bring it back, delete its Node, or restore with --node";
        check_node(&old).map_err(|why| StepError::Failed(format!("{why}; {remedy}")))?;
        return Ok(Some(old));
    }
    let mut users = context.list::<Pod>(Some(namespace_of(claim)));
    users.retain(|object| volume_access::is_user(object, name_of(claim)));
    let candidates = context.list::<Node>(None).into_iter().filter_map(|one| {
        let name = one.metadata.name.clone()?;
        let mut specs = users.iter().filter_map(|object| object.spec.as_ref());
        let suits = specs.all(|spec| affinity::allows(spec, &one));
        let rank = (suits, fnv(format!("{name} {old}").as_bytes()));
        (is_open(&one) && check_node(&name).is_ok()).then_some((rank, name))
    });
    let chosen = candidates.max().map(|(_, name)| Some(name));
    chosen.ok_or_else(|| StepError::failed("no ready, schedulable and untainted node exists"))
}

/// Whether any pod can be scheduled to the node.
fn is_open(node: &Node) -> bool {
    let Some(spec) = &node.spec else { return true };
    let repels = spec.taints.iter().flatten().any(|taint| taint.effect != "PreferNoSchedule");
    spec.unschedulable != Some(true) && !repels
}

/// The request in the PVC's annotation that `spec` serves, if it is still there.
pub(super) fn request_of(claim: &Claim, spec: &Spec) -> Option<Restore> {
    Restore::of(claim).ok()?.filter(|request| spec.request.as_ref() == Some(&request.id))
}

pub(super) fn is_withdrawn(claim: &Claim, spec: &Spec) -> bool {
    spec.request.is_some() && request_of(claim, spec).is_none()
}

async fn prepare(run: Run) -> StepResult {
    let (context, claim) = (run.context(), only_claim(&run)?);
    source(context, &claim, run.spec())?;
    let node = target(context, &claim, run.spec())?;
    check_default(&run, &claim, node.as_deref())?;
    if request_of(&claim, run.spec()).is_none_or(|request| !request.recovery) {
        check_pin(context, &claim)?;
    }
    run.set(|status| (status.node, status.sources) = (node, vec![source_of(context, &claim)]));
    let job = record::job(&run, Stage::Restoring);
    record::change(&run, |record, _| (record.job, record.restore_error) = (Some(job), None)).await
}

/// Refuses the default backup where the agent, which otherwise decides that, cannot see the break.
fn check_default(run: &Run, claim: &Claim, node: Option<&str>) -> StepResult {
    let (context, record) = (run.context(), record::read(run.context(), claim)?);
    if run.spec().backup.is_some() || !is_own_repository(run) || record.backups.is_empty() {
        return Ok(());
    }
    if let Some(id) = record
        .recreated_after
        .clone()
        .filter(|_| storage::volume_of(claim) == Some(record.volume.as_str()))
    {
        return Err(StepError::failed(Problem::Recreated(id)));
    }
    if node.is_none_or(|name| able_node(context, name, Feature::BackupChecks).is_err()) {
        let known = record.known(volume_of(context, claim).as_deref());
        default_backup(&record.backups, known.as_ref())
            .map_err(|why| StepError::Failed(format!("the repository {why}")))?;
    }
    Ok(())
}

/// After a project was renamed, a pin of another namespace has the same directory.
fn check_pin(context: &Context, claim: &Claim) -> StepResult {
    let place = |one: &Claim| {
        Some((one.metadata.annotations.as_ref()?.get(PINNED_PATH)?.clone(), node_of(context, one)?))
    };
    let Some(own) = place(claim) else { return Ok(()) };
    let is_used = |one: &Claim| {
        context.list::<Pod>(Some(namespace_of(one))).iter().any(|it| {
            pod::is_active(it)
                && pod::phase(it) == "Running"
                && volume_access::is_user(it, name_of(one))
        })
    };
    let all = context.list::<Claim>(None);
    if all.iter().any(|one| {
        one.metadata.uid != claim.metadata.uid && place(one).as_ref() == Some(&own) && is_used(one)
    }) {
        return Err(StepError::Failed(format!(
            "another project uses {}; take that down, restore, and start this project to install the files",
            own.0
        )));
    }
    Ok(())
}

fn is_own_repository(run: &Run) -> bool {
    run.spec().from.as_ref().is_none_or(|from| from == super::claim_name(run))
}

async fn inputs(run: &Run) -> StepResult<TaskInputs> {
    let claim = only_claim(run)?;
    let repository = source(run.context(), &claim, run.spec())?;
    let staging = holder::staging(run, &claim, &holder::object_name(run)).await?;
    let object = holder::running(run, &holder::task_pod(run, &claim, &staging)).await?;
    let original = run
        .context()
        .get::<Claim>(run.namespace(), run.spec().from.as_deref().unwrap_or(name_of(&claim)));
    let known = |claim: Arc<Claim>| {
        record::read(run.context(), &claim).ok()?.known(volume_of(run.context(), &claim).as_deref())
    };
    let last_known = original.and_then(known).map(Box::new);
    Ok((
        object,
        staging,
        repository,
        Action::Restore { backup: run.spec().backup.clone(), last_known },
    ))
}

async fn fill(run: Run) -> StepResult {
    let outcome = run_task(&run, "restoring into a new volume", || inputs(&run)).await?;
    if let Some(listed) = outcome.backups.clone().filter(|_| is_own_repository(&run)) {
        let note = |record: &mut Record, claim: &mut Claim| {
            backup::follow_destination(run.context(), run.namespace(), name_of(claim), record);
            if let Some(Err(why)) = &outcome.verified {
                record.verify_error = Some(why.clone());
            }
            // Another node's directory of that name says nothing about the backups.
            if outcome.off_cluster || !listed.is_empty() {
                record.note_listing(listed, outcome.repository.clone());
                record.off_cluster = outcome.off_cluster;
            }
        };
        record::change(&run, note).await?;
    }
    if outcome.succeeded {
        let id = format!("{:.64}", outcome.backup.unwrap_or_default());
        mark_restored(&run, &id).await?;
        if outcome.restored.is_some_and(|backup| backup.changed == Some(true)) {
            run.set(|status| status.inconsistent_backup = Some(id.clone()));
        }
        let text = format!("Read backup {id}");
        run.context().event(&*only_claim(&run)?, EventType::Normal, "Restoring", &text);
        run.report(text);
        return Ok(());
    }
    // A rebuilt cluster also tries the PVCs whose first backup may have followed its snapshot.
    if run.spec().request.as_deref() == Some("")
        && outcome.backups.is_some_and(|all| all.is_empty())
    {
        let give_up = |record: &mut Record, _: &mut Claim| {
            if record.known(None).is_none() {
                record.restored = Some(String::new());
            }
        };
        record::change(&run, give_up).await?;
    }
    Err(StepError::Failed(outcome.error.unwrap_or_default()))
}

/// Records in the staging PVC's volume which backup it descends from.
async fn mark_restored(run: &Run, id: &str) -> StepResult {
    let context = run.context();
    let staging = context.get::<Claim>(run.namespace(), &holder::object_name(run));
    let volume = staging
        .and_then(|it| volume_of(context, &it).filter(|volume| storage::is_bound_to(volume, &it)));
    let mut volume =
        PersistentVolume::clone(&*volume.ok_or(StepError::retry("the new volume is not bound"))?);
    Lineage::restored(id, run.status().id).store(&mut volume);
    volume
        .metadata
        .annotations
        .get_or_insert_default()
        .insert(RESTORED_FROM.to_owned(), id.to_owned());
    Box::pin(context.update(&volume)).await?;
    Ok(())
}

/// Holds back the PVC's pods, binds it to the restored volume, and replaces its pods.
async fn switch(run: Run) -> StepResult {
    let (context, claim) = (run.context(), only_claim(&run)?);
    // `volume restore --cancel` goes by the stage in the PVC itself.
    let shown = Record::of(&claim).ok().and_then(|record| record.job);
    if is_withdrawn(&claim, run.spec()) && shown.is_none_or(|job| job.stage != Stage::Swapping) {
        return Err(StepError::Aborted("the request was withdrawn".to_owned()));
    }
    let job = Some(record::job(&run, Stage::Swapping));
    let mut meta = claim.metadata.clone();
    meta.annotations.get_or_insert_default().insert(HOLD.to_owned(), RESTORE_OPERATION.to_owned());
    record::write(context, &claim, meta, Record { job, ..record::read(context, &claim)? }).await?;
    context.caught_up().await?;
    let from = storage::volume_of(&claim).unwrap_or_default().to_owned();
    let swap = Swap { claim: name_of(&claim).to_owned(), from, staging: holder::object_name(&run) };
    if !swap_all(context, run.namespace(), RESTORE_OPERATION, &[swap], true).await? {
        let name = holder::object_name(&run);
        return Err(StepError::Aborted(format!("the PVC {name} was changed or deleted")));
    }
    abandon_pods(&run).await
}

/// Force-deletes the PVC's pods on a lost node that is still down, so that a StatefulSet can replace
/// them.
async fn abandon_pods(run: &Run) -> StepResult {
    let (context, spec) = (run.context(), run.spec());
    let is_down = |name: &&str| context.get::<Node>("", name).is_none_or(|it| !node::is_ready(&it));
    let Some(lost) = spec.lost_node.as_deref().filter(is_down) else { return Ok(()) };
    for object in context.list::<Pod>(Some(run.namespace())) {
        if pod::node_name(&object) == Some(lost)
            && volume_access::is_user(&object, super::claim_name(run))
        {
            context.delete(&kinds::POD, &object.metadata, Some(0), Propagation::Background).await?;
        }
    }
    Ok(())
}

/// Records how the restore has ended. A recovery that has failed keeps its request and its hold, and
/// is tried again.
async fn end(run: Run) -> StepResult {
    let (context, spec, error) = (run.context(), run.spec(), run.status().error);
    let end = |record: &mut Record, claim: &mut Claim| {
        let (is_alone, request) = (record::end_job(&run, record), request_of(claim, spec));
        match &error {
            Some(why) => context.event(claim, EventType::Warning, "RestoreFailed", why),
            None => context.event(
                claim,
                EventType::Normal,
                "Restored",
                "Restored the volume from a backup",
            ),
        }
        if error.is_none() {
            record.restored_changed =
                run.status().inconsistent_backup.filter(|_| !record.has_restore_hook);
            if let Some(id) = record.restored_changed.clone() {
                run.note(format!("Warning: {}", Problem::RestoredChanged(id)));
            }
        }
        // The command of another request waits for its own error, and may need the hold.
        let has_other = request.is_none() && Restore::of(claim) != Ok(None);
        if has_other || (!is_alone && request.is_none()) {
            return;
        }
        record.last_check.take_if(|_| error.is_some());
        record.restore_error = error;
        let is_retried = record.restore_error.is_some() && record.restored != spec.request;
        if let Some(request) = request.filter(|request| request.recovery && is_retried) {
            return record::count_failure(context, record, &request.id);
        }
        (record.restored, record.failures) = (spec.request.clone().or(record.restored.take()), 0);
        if is_alone {
            clear_restore(&mut claim.metadata);
        }
    };
    record::change(&run, end).await
}

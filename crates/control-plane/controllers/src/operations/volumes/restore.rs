//! The steps of a restore: fill a staging PVC, then give its volume to the PVC. No pod can therefore
//! see a partial restore, and the previous volume is retained unchanged.

use std::sync::Arc;

use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, Pod};
use quorate_objects::own::operation::{Restore, Work};
use quorate_objects::volume_access::{self, Swap};
use quorate_objects::volume_backup::task::Action;
use quorate_objects::volume_backup::{
    Lineage, Problem, RESTORE_OPERATION, RESTORED_FROM, Record, Repository, Stage,
};
use quorate_objects::volume_protection::PINNED_PATH;
use quorate_objects::{affinity, fnv, kinds, node, pod, storage};
use quorate_registry::{EventType, Propagation};

use super::{
    Claim, StoredRecord, TaskInputs, check_node, destination, holder, is_block, name_of,
    namespace_of, node_of, only_claim, record, run_task, source_of, volume_of,
};
use crate::framework::{Context, ControllerError};
use crate::operations::runner::{Run, Step, StepError, StepResult};
use crate::storage::swap_all;

/// Returns false if the restore serves a request that was withdrawn. Afterwards it no longer can be.
pub type ConfirmSwitch =
    for<'a> fn(&'a Context, &'a Claim) -> BoxFuture<'a, Result<bool, ControllerError>>;

pub(crate) fn steps(confirm: Option<ConfirmSwitch>) -> Vec<Step> {
    vec![
        Step::new("Prepare", prepare).undo(end),
        Step::new("Fill", fill).undo(holder::remove),
        Step::new("Switch", move |run| switch(run, confirm)).commits().undo(release),
        Step::new("Record", finish),
        Step::new("CleanUp", holder::remove),
    ]
}

fn spec(run: &Run) -> StepResult<&Restore> {
    let Work::RestoreVolume(spec) = run.work() else {
        return Err(StepError::failed("not a restore"));
    };
    Ok(spec)
}

/// Why a restore cannot begin now.
#[must_use]
pub fn obstacle(context: &Context, claim: &Claim, spec: &Restore) -> Option<String> {
    let checked = source(context, claim, spec).and_then(|_| target(context, claim, spec));
    checked.err().map(|why| why.to_string())
}

fn source(context: &Context, claim: &Claim, spec: &Restore) -> StepResult<Repository> {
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
fn target(context: &Context, claim: &Claim, spec: &Restore) -> StepResult<Option<String>> {
    if let Some(node) = &spec.node {
        return check_node(context, node).map(|()| Some(node.clone()));
    }
    let Some(old) = node_of(context, claim) else { return Ok(None) };
    if context.get::<Node>("", &old).is_some() {
        let remedy = "bring it back, delete its Node, or restore with --node";
        check_node(context, &old).map_err(|why| StepError::Failed(format!("{why}; {remedy}")))?;
        return Ok(Some(old));
    }
    let mut users = context.list::<Pod>(Some(namespace_of(claim)));
    users.retain(|object| volume_access::is_user(object, name_of(claim)));
    let candidates = context.list::<Node>(None).into_iter().filter_map(|one| {
        let name = one.metadata.name.clone()?;
        let mut specs = users.iter().filter_map(|object| object.spec.as_ref());
        let suits = specs.all(|spec| affinity::allows(spec, &one));
        let rank = (suits, fnv(format!("{name} {old}").as_bytes()));
        (is_open(&one) && check_node(context, &name).is_ok()).then_some((rank, name))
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

async fn prepare(run: Run) -> StepResult {
    let (context, claim, spec) = (run.context(), only_claim(&run)?, spec(&run)?);
    source(context, &claim, spec)?;
    let node = target(context, &claim, spec)?;
    let Record { recreated_after, volume, backups, .. } = StoredRecord::of(context, &claim)?.record;
    // The agent, which chooses the default backup, cannot see this break.
    if let Some(id) = recreated_after
        && spec.backup.is_none()
        && is_own_repository(spec)
        && !backups.is_empty()
        && storage::volume_of(&claim) == Some(volume.as_str())
    {
        return Err(StepError::failed(Problem::Recreated(id)));
    }
    // A PVC that is already held has lost its data, and no pod uses it.
    let hold = volume_access::hold_of(&claim).map(str::to_owned);
    if hold.is_none() {
        check_pin(context, &claim)?;
    }
    let sources = vec![source_of(context, &claim)];
    run.set(|status| (status.node, status.sources, status.previous) = (node, sources, hold));
    let job = record::job(&run, Stage::Restoring, spec.request.clone());
    record::change(&run, |record, _| (record.job, record.restore_error) = (job, None)).await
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

fn is_own_repository(spec: &Restore) -> bool {
    spec.from.as_ref().is_none_or(|from| *from == spec.claim)
}

async fn inputs(run: &Run) -> StepResult<TaskInputs> {
    let (context, claim, spec) = (run.context(), only_claim(run)?, spec(run)?);
    let repository = source(context, &claim, spec)?;
    let staging = holder::staging(run, &claim, &holder::object_name(run)).await?;
    let object = holder::running(run, &holder::task_pod(run, &claim, &staging)).await?;
    let original = context.get::<Claim>(run.namespace(), spec.from.as_ref().unwrap_or(&spec.claim));
    let known = |claim: Arc<Claim>| {
        StoredRecord::of(context, &claim).ok()?.record.known(volume_of(context, &claim).as_deref())
    };
    let last_known = original.and_then(known).map(Box::new);
    Ok((object, staging, repository, Action::Restore { backup: spec.backup.clone(), last_known }))
}

async fn fill(run: Run) -> StepResult {
    let spec = spec(&run)?;
    let outcome = run_task(&run, "restoring into a new volume", || inputs(&run)).await?;
    if let Some(listed) = outcome.backups.clone().filter(|_| is_own_repository(spec)) {
        let note = |record: &mut Record, claim: &Claim| {
            record::follow_destination(run.context(), run.namespace(), name_of(claim), record);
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
    if spec.request.as_deref() == Some("") && outcome.backups.is_some_and(|all| all.is_empty()) {
        let give_up = |record: &mut Record, _: &Claim| {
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
async fn switch(run: Run, confirm: Option<ConfirmSwitch>) -> StepResult {
    let (context, claim) = (run.context(), only_claim(&run)?);
    let job = record::job(&run, Stage::Swapping, spec(&run)?.request.clone());
    record::change(&run, |record, _| record.job = job).await?;
    context.caught_up().await?;
    if let Some(confirm) = confirm
        && !confirm(context, &*only_claim(&run)?).await?
    {
        return Err(StepError::Aborted("the request was withdrawn".to_owned()));
    }
    holder::hold(&run, &claim).await?;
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
    let (context, spec) = (run.context(), spec(run)?);
    let is_down = |name: &&str| context.get::<Node>("", name).is_none_or(|it| !node::is_ready(&it));
    let Some(lost) = spec.lost_node.as_deref().filter(is_down) else { return Ok(()) };
    for object in context.list::<Pod>(Some(run.namespace())) {
        if pod::node_name(&object) == Some(lost) && volume_access::is_user(&object, &spec.claim) {
            context.delete(&kinds::POD, &object.metadata, Some(0), Propagation::Background).await?;
        }
    }
    Ok(())
}

/// Removes the hold, unless the restore has found it in place, or serves a request. Whoever made those
/// decides when pods may start, because the restore may have to be tried again.
async fn release(run: Run) -> StepResult {
    if spec(&run)?.request.is_some() || run.status().previous.is_some() {
        return Ok(());
    }
    holder::release(run).await
}

async fn finish(run: Run) -> StepResult {
    end(run.clone()).await?;
    release(run).await
}

/// Records how the restore has ended.
async fn end(run: Run) -> StepResult {
    let (context, request, status) = (run.context(), &spec(&run)?.request, run.status());
    let end = |record: &mut Record, claim: &Claim| {
        let is_alone = record::end_job(&run, record);
        let Some(why) = status.error else {
            context.event(
                claim,
                EventType::Normal,
                "Restored",
                "Restored the volume from a backup",
            );
            record.restored_changed =
                status.inconsistent_backup.filter(|_| !record.has_restore_hook);
            if let Some(id) = record.restored_changed.clone() {
                run.note(format!("Warning: {}", Problem::RestoredChanged(id)));
            }
            // The ID of an earlier request stays, so that it is not served again.
            let earlier = record.restored.take().unwrap_or_else(|| run.operation.name().to_owned());
            record.restored = Some(request.clone().unwrap_or(earlier));
            (record.restore_error, record.failures) = (None, 0);
            return;
        };
        context.event(claim, EventType::Warning, "RestoreFailed", &why);
        // One that was cancelled in the queue must not disturb the one that runs.
        if is_alone {
            (record.restore_error, record.last_check) = (Some(why), None);
            if let Some(id) = request {
                record::count_failure(context, record, &record::restore_key(id));
            }
        }
    };
    record::change(&run, end).await
}

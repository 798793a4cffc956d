//! The steps of a backup: through which pod it reads the volume, and what it leaves in the record.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Namespace, Pod};
use quorate_objects::own::operation::{BackUp, Type, Work};
use quorate_objects::volume_backup::task::{Action, Outcome, VERIFY_PARTS, Verify};
use quorate_objects::volume_backup::{
    Backup, Keep, Lineage, PAUSE, POST_HOOK, PRE_HOOK, Problem, RESTORE_HOOK, Record, Repository,
    Stage, VERIFY_FAILED,
};
use quorate_objects::volume_protection::CHANGED;
use quorate_objects::{pod, storage, time, volume_access, volume_identity};
use quorate_registry::EventType;

use super::{
    Claim, MAX_ERROR_CHARS, StoredRecord, TaskInputs, check_node, holder, is_block, name_of,
    namespace_of, node_of, only_claim, operations_on, record, run_task, source_of, volume_of,
    writable_destination,
};
use crate::framework::context::Context;
use crate::operations::runner::{Run, Step, StepError, StepResult};

const WEEK_SECONDS: i64 = 7 * 24 * 3600;

pub(crate) fn steps() -> Vec<Step> {
    vec![
        Step::new("Prepare", prepare).undo(end),
        Step::new("Save", save).undo(holder::remove),
        Step::new("Record", end).commits(),
        Step::new("CleanUp", holder::remove),
    ]
}

fn spec(run: &Run) -> StepResult<&BackUp> {
    let Work::BackUpVolume(spec) = run.work() else {
        return Err(StepError::failed("not a backup"));
    };
    Ok(spec)
}

fn is_scheduled(run: &Run) -> bool {
    spec(run).is_ok_and(|spec| spec.scheduled == Some(true))
}

fn settings(context: &Context, claim: &Claim) -> StepResult<(Repository, Keep)> {
    let repository = writable_destination(context)?.repository(namespace_of(claim), name_of(claim));
    let keep = Keep::of(claim, context.get::<Namespace>("", namespace_of(claim)).as_deref());
    Ok((repository.map_err(StepError::failed)?, keep.map_err(StepError::failed)?))
}

async fn prepare(run: Run) -> StepResult {
    let claim = only_claim(&run)?;
    settings(run.context(), &claim)?;
    place(&run, &claim)?;
    let job = record::job(&run, Stage::BackingUp, spec(&run)?.request.clone());
    let begin = |record: &mut Record, claim: &Claim| {
        record::follow_destination(run.context(), run.namespace(), name_of(claim), record);
        record.job = job;
    };
    record::change(&run, begin).await
}

/// Chooses a running pod of the PVC, preferably one with hooks, or else the node for a holder pod.
fn place(run: &Run, claim: &Claim) -> StepResult {
    let context = run.context();
    if is_block(claim) {
        return Err(StepError::failed("a PVC with the volumeMode Block cannot be backed up"));
    }
    if storage::volume_of(claim).is_none() {
        return Err(StepError::failed("the PVC has no volume yet"));
    }
    if volume_access::hold_of(claim).is_some() {
        return Err(StepError::failed("the PVC is being moved or restored"));
    }
    if let Some(loss) = volume_of(context, claim).and_then(|volume| volume_identity::loss(&volume))
    {
        return Err(StepError::Failed(format!("{loss}; see `quorate status`")));
    }
    let mut users = context.list::<Pod>(Some(run.namespace()));
    let pauses = users.iter().any(|one| {
        !pod::is_terminal(one)
            && volume_access::is_user(one, name_of(claim))
            && has_variable(one, &[PAUSE])
    });
    users.retain(|one| {
        pod::is_active(one) && volume_access::is_placed_user(one, run.work().claims())
    });
    if let Some(failing) = users.iter().find(|one| has_failing_restore_hook(one)) {
        let name = failing.metadata.name.as_deref().unwrap_or_default();
        return Err(StepError::Failed(format!(
            "{RESTORE_HOOK} of pod {name} fails; see `quorate describe pod`"
        )));
    }
    let is_running = |object: &Pod| pod::phase(object) == "Running";
    let best = users.iter().max_by_key(|one| (is_running(one), has_hooks(one), pod::is_ready(one)));
    if let Some(starting) =
        best.filter(|best| !is_running(best) && has_variable(best, &[PRE_HOOK, POST_HOOK]))
    {
        // It would start to write while a holder pod's backup reads, without its hooks.
        let name = starting.metadata.name.as_deref().unwrap_or_default();
        return Err(StepError::Failed(format!("pod {name} has backup hooks, but is not running")));
    }
    // A manual backup goes ahead, because it may be the rescue of a pod that cannot start.
    if pauses && is_scheduled(run) && !best.is_some_and(|best| is_running(best)) {
        return Err(StepError::retry("the pod that it would pause is starting or stopping"));
    }
    // Elsewhere, a holder pod could take a ReadWriteOnce volume from a pod that is starting.
    let beside = best.and_then(|best| pod::node_name(best)).map(str::to_owned);
    let node = beside.or_else(|| node_of(context, claim));
    node.as_deref().map(|name| check_node(context, name)).transpose()?;
    run.set(|status| {
        status.pod =
            best.filter(|best| is_running(best)).and_then(|best| best.metadata.name.clone());
        (status.node, status.sources) = (node, vec![source_of(context, claim)]);
    });
    Ok(())
}

async fn inputs(run: &Run) -> StepResult<TaskInputs> {
    let (context, claim, status) = (run.context(), only_claim(run)?, run.status());
    let (repository, keep) = settings(context, &claim)?;
    let object = match &status.pod {
        Some(name) => {
            let found = context.get::<Pod>(run.namespace(), name).filter(|one| pod::is_active(one));
            found.ok_or_else(|| StepError::Failed(format!("pod {name} was stopped")))?
        }
        None => holder::running(run, &holder::task_pod(run, &claim, &claim)).await?,
    };
    let (record, started) =
        (StoredRecord::of(context, &claim)?.record, status.start_time.unwrap_or_else(time::now));
    let verify = verification(&record, spec(run)?.verify == Some(true), started.0);
    let lineage = volume_of(context, &claim).as_deref().map(Lineage::of);
    Ok((object, claim, repository, Action::Backup { time: time::now(), keep, verify, lineage }))
}

async fn save(run: Run) -> StepResult {
    let outcome = run_task(&run, "backing up", || inputs(&run)).await?;
    record::change(&run, |record, claim| note(&run, claim, record, outcome.clone())).await?;
    match &outcome.backup {
        Some(id) => run.report(format!("saved the backup {id}")),
        None if outcome.succeeded => run.report("the volume is empty; there is nothing to back up"),
        None => {}
    }
    let damaged = matches!(outcome.verified, Some(Err(_))).then(|| VERIFY_FAILED.to_owned());
    outcome.error.or(damaged).map_or(Ok(()), |why| Err(StepError::Failed(why)))
}

fn note(run: &Run, claim: &Claim, record: &mut Record, outcome: Outcome) {
    let warn = |reason, text: &str| run.context().event(claim, EventType::Warning, reason, text);
    let (started, is_scheduled) = (run.status().start_time, is_scheduled(run));
    if let Some(object) =
        run.status().pod.and_then(|name| run.context().get::<Pod>(run.namespace(), &name))
    {
        record.has_restore_hook = has_variable(&object, &[RESTORE_HOOK]);
    }
    // A manual backup accepts what was reported before it.
    if outcome.backup.is_some() && !is_scheduled {
        (record.vanished, record.restored_changed) = (None, None);
    }
    if let Some(mut listed) = outcome.backups {
        let is_new = |made: &&mut Backup| record.backups.iter().all(|known| known.id != made.id);
        if let Some(made) = listed.first_mut().filter(|_| outcome.backup.is_some()).filter(is_new) {
            made.lineage =
                made.lineage.take().or(volume_of(run.context(), claim).as_deref().map(Lineage::of));
            if record
                .backups
                .first()
                .is_some_and(|last| last.lineage.is_some() && last.line() != made.line())
            {
                // The loss was accepted.
                record.volume.clear();
            }
            record.note_series(
                storage::volume_of(claim).unwrap_or_default(),
                &made.series,
                !is_scheduled,
            );
            if let Some(id) = record.recreated_after.clone() {
                warn("VolumeRecreated", &Problem::Recreated(id).to_string());
            }
            if made.changed == Some(true) && !record.has_restore_hook {
                run.note(format!("Warning: {CHANGED}"));
            }
        }
        record.note_listing(listed, outcome.repository);
    }
    if outcome.succeeded {
        // An empty volume satisfies its schedule for a while, but is not backed up.
        if outcome.backup.is_some() || is_scheduled {
            record.last_success.clone_from(&started);
        }
        (record.off_cluster, record.node, record.failures) =
            (outcome.off_cluster, run.status().node, 0);
    } else {
        // The cause may be the repository.
        record.last_check = None;
    }
    if let Some(verified) = outcome.verified {
        record.verify_error = verified.err().map(|why| why.chars().take(MAX_ERROR_CHARS).collect());
        match &record.verify_error {
            None => {
                (record.last_verified, record.last_check, record.check_error) =
                    (started.clone(), started, None)
            }
            Some(why) => warn("BackupVerificationFailed", why),
        }
    }
}

/// Records how the backup has ended.
async fn end(run: Run) -> StepResult {
    let (context, error) = (run.context(), run.status().error.filter(|why| why != VERIFY_FAILED));
    let end = |record: &mut Record, claim: &Claim| {
        record::end_job(&run, record);
        if let Some(why) = &error {
            // Making way for a restore is no failure.
            if run.was_cancelled()
                && operations_on(context, claim).iter().any(|one| one.is(Type::RestoreVolume))
            {
                return;
            }
            record::count_failure(context, record, "");
            context.event(claim, EventType::Warning, "BackupFailed", why);
        }
        record.error = error;
    };
    record::change(&run, end).await
}

/// Its volume is half rebuilt, and must not become the newest backup.
fn has_failing_restore_hook(object: &Pod) -> bool {
    let mut waiting = pod::container_statuses(object)
        .filter_map(|status| status.state.as_ref()?.waiting.as_ref());
    waiting.any(|state| state.reason.as_deref() == Some("RestoreHookError"))
}

fn has_hooks(object: &Pod) -> bool {
    has_variable(object, &[PRE_HOOK, POST_HOOK, PAUSE])
}

fn has_variable(object: &Pod, names: &[&str]) -> bool {
    let Some(spec) = &object.spec else { return false };
    let containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let mut variables = containers.flat_map(|container| container.env.iter().flatten());
    variables.any(|variable| names.contains(&variable.name.as_str()))
}

/// The first backup of each week verifies the next part of the data. After a failure, every backup
/// verifies all of it.
pub(super) fn verification(record: &Record, is_requested: bool, now: Timestamp) -> Option<Verify> {
    if is_requested || record.verify_error.is_some() {
        return Some(Verify::All);
    }
    let week = |time: Timestamp| time.as_second().div_euclid(WEEK_SECONDS);
    let part = u8::try_from(week(now).rem_euclid(VERIFY_PARTS.into())).unwrap_or_default();
    let last = record.last_verified.as_ref().map(|time| week(time.0));
    (last != Some(week(now)) || record.check_error.is_some()).then_some(Verify::Part(part + 1))
}

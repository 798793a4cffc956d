//! The steps of a move: copy local PVCs to another node while their pods run, stop those for the last
//! copy, and swap the PVs. The source is only read.

mod plan;
mod rsync;

use std::time::Duration;

use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use quorate_objects::own::operation::{Move, Source, Work};
use quorate_objects::volume_access::{self, HOST_TOOLS, Holder, RESCUE, RSYNC, Swap, hold_of};
use quorate_objects::{kinds, pod, storage, time, volume_identity};
use quorate_registry::DeleteOptions;
use quorate_scheduler::SchedulerOptions;
use tokio::time::{Instant, sleep, timeout};

use self::rsync::{Holders, Pass};
use super::holder::{self, MOVE_OPERATION};
use super::{Claim, claim_named};
use crate::operations::runner::{Run, Step, StepError, StepResult};
use crate::storage::swap_all;

const DEFAULT_MAX_STOP_SECONDS: u32 = 900;
/// A copy that took longer is repeated before the pods stop, to catch up with their writes.
const CATCH_UP_AFTER: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const CHANGED: &str = "a PVC was changed or deleted during the move";

pub(crate) fn steps(scheduler: SchedulerOptions) -> Vec<Step> {
    vec![
        Step::new("Plan", move |run| check(run, scheduler.clone())),
        Step::new("Stage", stage).undo(holder::remove),
        Step::new("Copy", copy),
        Step::new("Stop", stop).undo(holder::release),
        Step::new("Verify", verify),
        Step::new("Switch", switch).commits(),
        Step::new("Release", holder::release),
        Step::new("CleanUp", clean_up),
    ]
}

fn spec(run: &Run) -> StepResult<&Move> {
    let Work::MoveVolumes(spec) = run.work() else { return Err(StepError::failed("not a move")) };
    Ok(spec)
}

fn target(run: &Run) -> &str {
    spec(run).map_or("", |spec| &spec.node)
}

/// Each PVC that moves, with the name of its staging PVC.
fn transfers(run: &Run) -> Vec<(Source, String)> {
    let names = (0..).map(|number| format!("{}-{number}", holder::object_name(run)));
    run.status().sources.into_iter().zip(names).collect()
}

async fn check(run: Run, scheduler: SchedulerOptions) -> StepResult {
    plan::plan(&run, &scheduler).await?;
    stop_pods(&run, true).await?;
    if run.status().sources.is_empty() || spec(&run)?.dry_run == Some(true) {
        return Err(StepError::NothingToDo);
    }
    run.set(|status| status.node = Some(target(&run).to_owned()));
    Ok(())
}

async fn stage(run: Run) -> StepResult {
    for (source, staging) in transfers(&run) {
        holders(&run, &source, &staging).await?;
    }
    Ok(())
}

/// Provides a staging PVC whose volume is certain to be new, because rsync deletes what it finds there.
async fn provision(run: &Run, claim: &Claim, name: &str) -> StepResult {
    let staging = holder::staging(run, claim, name).await?;
    let volume = storage::volume_of(&staging).unwrap_or_default();
    let Some(found) = run.context().get::<PersistentVolume>("", volume) else {
        return Err(StepError::Retry(format!("the PVC {name} has no volume yet; see its Events")));
    };
    let is_new = volume.strip_prefix("pvc-") == staging.metadata.uid.as_deref();
    if is_new && volume_access::local_node(&found) == Some(target(run)) {
        return Ok(());
    }
    let node = target(run);
    Err(StepError::Failed(format!(
        "the PVC's StorageClass gave the PV {volume}, which is not a new volume on node {node}"
    )))
}

/// Provides the running holder pods of a PVC and of its staging PVC.
async fn holders<'a>(run: &'a Run, source: &'a Source, staging: &str) -> StepResult<Holders<'a>> {
    let claim = claim_named(run, &source.claim)?;
    check_not_lost(run, source)?;
    run.wait(|| Box::pin(provision(run, &claim, staging))).await?;
    let (from, to) = (format!("{staging}-from"), format!("{staging}-to"));
    let (namespace, operation, node) =
        (run.namespace(), MOVE_OPERATION, Some(source.node.as_str()));
    let reader =
        Holder { namespace, name: &from, claim: &source.claim, operation, node, read_only: true };
    let writer =
        Holder { name: &to, claim: staging, node: Some(target(run)), read_only: false, ..reader };
    let holders = Holders { run, claim: &source.claim, source: from.clone(), target: to.clone() };
    Box::pin(start_holder(run, &claim, reader, 0)).await?;
    let is_kept = !run.is_repeated() && run.context().get::<Pod>(namespace, &to).is_some();
    let bytes = if is_kept { 1 } else { holders.needed_bytes().await?.max(1) };
    Box::pin(start_holder(run, &claim, writer, bytes)).await?;
    Ok(holders)
}

/// The copy of a lost volume would pass for its data.
fn check_not_lost(run: &Run, source: &Source) -> StepResult {
    let volume = run.context().get::<PersistentVolume>("", &source.volume);
    let Some(loss) = volume.and_then(|volume| volume_identity::loss(&volume)) else {
        return Ok(());
    };
    Err(StepError::Failed(format!(
        "cannot move the PVC {}: {loss}; see `quorate status`",
        source.claim
    )))
}

/// The node of a new pod first reserves `bytes` for its volume.
async fn start_holder(run: &Run, owner: &Claim, holder: Holder<'_>, bytes: u64) -> StepResult {
    let (context, name) = (run.context(), holder.name);
    let find = || context.get::<Pod>(run.namespace(), name);
    // The rsync of a broken stream may still be writing.
    if let Some(old) = find().filter(|_| run.is_repeated()) {
        context.remove(&kinds::POD, &old.metadata).await?;
        let stopping = || Err(StepError::Retry(format!("pod {name} has not stopped")));
        run.wait(|| async { if find().is_some() { stopping() } else { Ok(()) } }).await?;
    }
    let mut wanted = volume_access::holder_pod(&holder);
    let annotations = wanted.metadata.annotations.get_or_insert_default();
    annotations.insert(HOST_TOOLS.to_owned(), RSYNC.to_owned());
    annotations.insert(RESCUE.to_owned(), bytes.to_string());
    wanted.metadata.owner_references = Some(vec![pod::controller_reference(owner)]);
    let started = run.wait(|| async {
        match holder::running(run, &wanted).await {
            Err(StepError::Retry(why)) if find().is_some_and(|it| is_stuck(&it)) => {
                Err(StepError::Failed(why))
            }
            other => other,
        }
    });
    let why = match started.await {
        Err(StepError::Failed(why)) if why.contains("violates PodSecurity") => format!(
            "rsync must run as root to keep the files' owners; label the namespace {} with \
             pod-security.kubernetes.io/enforce=baseline for the move",
            run.namespace()
        ),
        // Its node has restarted, or is away. The next attempt waits for it, and replaces the pod.
        Err(StepError::Failed(why)) if find().is_some_and(|it| !pod::is_active(&it)) => {
            return Err(StepError::Retry(why));
        }
        Err(StepError::Failed(why)) => why,
        other => return other.map(drop),
    };
    let (claim, node) = (holder.claim, holder.node.unwrap_or_default());
    Err(StepError::Failed(format!("failed to mount the PVC {claim} on node {node}: {why}")))
}

/// Whether a container cannot be created, for example because its node lacks rsync or disk space.
fn is_stuck(object: &Pod) -> bool {
    pod::container_statuses(object)
        .filter_map(|status| status.state.as_ref()?.waiting.as_ref()?.reason.as_deref())
        .any(|reason| reason != "ContainerCreating")
}

async fn copy(run: Run) -> StepResult {
    for (source, staging) in transfers(&run) {
        let (holders, start) = (holders(&run, &source, &staging).await?, Instant::now());
        holders.copy(Pass::Live).await?;
        if start.elapsed() >= CATCH_UP_AFTER {
            holders.copy(Pass::Live).await?;
        }
        // This leaves little to flush while the pods are stopped.
        holders.flush().await?;
        run.note(format!("Copied {}", source.claim));
    }
    Ok(())
}

/// Runs `work` within what is left of the time for which the pods may be stopped.
async fn while_stopped(run: &Run, work: impl Future<Output = StepResult>) -> StepResult {
    let limit =
        Duration::from_secs(spec(run)?.timeout_seconds.unwrap_or(DEFAULT_MAX_STOP_SECONDS).into());
    let spent = run.status().stop_time.map(|since| time::timestamp().duration_since(since.0));
    let left =
        limit.saturating_sub(spent.and_then(|spent| spent.try_into().ok()).unwrap_or_default());
    let expired =
        |_| Err(StepError::Failed(format!("the pods were stopped for --max-stop {limit:?}")));
    timeout(left, Box::pin(work)).await.unwrap_or_else(expired)
}

/// Keeps new pods off the PVCs, and waits until the agent has confirmed that none is left.
async fn stop(run: Run) -> StepResult {
    for source in run.status().sources {
        let claim = claim_named(&run, &source.claim)?;
        let is_free = hold_of(&claim).is_none_or(|hold| hold == MOVE_OPERATION);
        if !is_free || storage::volume_of(&claim) != Some(&source.volume) {
            return Err(StepError::failed(CHANGED));
        }
        holder::hold(&run, &claim).await?;
    }
    run.set(|status| status.stop_time = status.stop_time.take().or(Some(time::now())));
    if stop_pods(&run, false).await? {
        return Ok(());
    }
    run.doing("stopping the pods");
    let stopped = async {
        while !stop_pods(&run, false).await? {
            sleep(POLL_INTERVAL).await;
        }
        run.note("Stopped the pods");
        Ok(())
    };
    while_stopped(&run, stopped).await
}

/// Evicts or deletes the PVCs' pods. Returns whether there were none.
async fn stop_pods(run: &Run, dry_run: bool) -> StepResult<bool> {
    let (context, namespace) = (run.context(), run.namespace());
    let names: Vec<String> = run.status().sources.into_iter().map(|source| source.claim).collect();
    let mut pods = context.list::<Pod>(Some(namespace));
    pods.retain(|object| volume_access::is_placed_user(object, &names));
    let are_gone = pods.is_empty();
    pods.retain(|object| !pod::is_deleting(object));
    if let Some(why) = pods.iter().find_map(|object| plan::unstoppable(object)) {
        return Err(StepError::Failed(why));
    }
    for object in pods {
        let name = object.metadata.name.as_deref().unwrap_or_default();
        // Without a grace period, the pod would be gone before its containers have stopped.
        let own = object.spec.as_ref().and_then(|spec| spec.termination_grace_period_seconds);
        let (uid, grace_seconds) = (object.metadata.uid.clone(), (own == Some(0)).then_some(1));
        let options = DeleteOptions {
            uid,
            grace_seconds,
            dry_run,
            fence: Some(context.term()),
            ..DeleteOptions::default()
        };
        let stopped = match spec(run)?.force {
            Some(true) => {
                Box::pin(context.registry().delete(&kinds::POD, namespace, name, &options)).await
            }
            _ => Box::pin(context.registry().evict(namespace, name, &options)).await,
        };
        match stopped {
            Err(error) if error.reason() == "TooManyRequests" => {
                return Err(StepError::Failed(format!(
                    "cannot stop pod {name}: {}; `quorate volume move --disable-eviction` ignores \
                     PodDisruptionBudgets",
                    error.to_string().trim_end_matches('.')
                )));
            }
            Err(error) if !error.is_not_found() && !error.is_conflict() => return Err(error.into()),
            _ => {}
        }
    }
    Ok(are_gone)
}

async fn verify(run: Run) -> StepResult {
    let verified = async {
        for (source, staging) in transfers(&run) {
            let holders = holders(&run, &source, &staging).await?;
            holders.finish().await?;
            holders.flush().await?;
            check_not_lost(&run, &source)?;
            run.note(format!("Verified {}", source.claim));
        }
        Ok(())
    };
    while_stopped(&run, verified).await
}

/// Also deletes the evicted pods of ReplicaSets, which would keep the old data on their full node.
async fn clean_up(run: Run) -> StepResult {
    let sources = run.status().sources;
    for object in run.context().list::<Pod>(Some(run.namespace())) {
        let reason = object.status.as_ref().and_then(|status| status.reason.as_deref());
        if reason == Some("Evicted")
            && pod::controller_of(&object.metadata).is_some_and(|it| it.kind == "ReplicaSet")
            && sources.iter().any(|source| volume_access::is_user(&object, &source.claim))
        {
            run.context().remove(&kinds::POD, &object.metadata).await?;
        }
    }
    holder::remove(run).await
}

async fn switch(run: Run) -> StepResult {
    let (context, to) = (run.context(), target(&run));
    let swap = |(source, staging): (Source, String)| Swap {
        claim: source.claim,
        from: source.volume,
        staging,
    };
    let swaps: Vec<Swap> = transfers(&run).into_iter().map(swap).collect();
    if !swap_all(context, run.namespace(), MOVE_OPERATION, &swaps, false).await? {
        return Err(StepError::Aborted(CHANGED.to_owned()));
    }
    run.note(format!("Switched to node {to}"));
    for Source { claim, volume, node, .. } in run.status().sources {
        run.report(format!("persistentvolumeclaim/{claim} moved to node {to}"));
        let old = context.get::<PersistentVolume>("", &volume).and_then(|old| old.spec.clone());
        if old
            .is_some_and(|spec| spec.persistent_volume_reclaim_policy.as_deref() != Some("Delete"))
        {
            run.report(format!("kept the old data on node {node}: PV {volume} is retained"));
        }
    }
    Ok(())
}

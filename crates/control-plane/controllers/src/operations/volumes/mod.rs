//! Operations on volumes: backups, restores and moves, and what they share.

pub(super) mod backup;
mod holder;
mod record;
pub(super) mod relocate;
pub(super) mod repository;
pub(super) mod restore;
pub(super) mod schedule;
#[cfg(any(test, feature = "testing"))]
#[allow(clippy::unwrap_used)]
pub mod testing;
pub(super) mod undo;

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod, Secret};
use quorate_objects::node_features::{self, Feature};
use quorate_objects::own::operation::{Operation, Source, Type, Work};
use quorate_objects::volume_backup::task::{Action, Outcome, Task};
use quorate_objects::volume_backup::{Destination, Repository, SECRET};
use quorate_objects::{kinds, node, own, pod, storage, volume_protection};
use quorate_registry::ObjectEvent;
use quorate_registry::remote::VolumeAgents;

pub use self::record::{StoredRecord, restore_key, version};
pub use self::restore::obstacle;
use super::runner::{Run, StepError, StepResult, unfinished};
use crate::framework::context::Context;
use crate::framework::queue::Key;
pub use crate::storage::swap_all;

const TASK_POLL_INTERVAL: Duration = Duration::from_millis(500);
const MAX_ERROR_CHARS: usize = 1000;

type Claim = PersistentVolumeClaim;

fn namespace_of(claim: &Claim) -> &str {
    claim.metadata.namespace.as_deref().unwrap_or_default()
}

fn name_of(claim: &Claim) -> &str {
    claim.metadata.name.as_deref().unwrap_or_default()
}

fn volume_of(context: &Context, claim: &Claim) -> Option<Arc<PersistentVolume>> {
    context.get("", storage::volume_of(claim)?)
}

/// The node that has the PVC's data, if only one has.
fn node_of(context: &Context, claim: &Claim) -> Option<String> {
    let volume = volume_of(context, claim)?;
    volume_protection::home_node(&volume).map(str::to_owned)
}

/// The node that an operation will work on, as far as that is known before it starts.
pub(super) fn likely_node(context: &Context, operation: &Operation) -> Option<String> {
    let work = &operation.spec.work;
    let claim = context.get::<Claim>(operation.namespace(), work.claims().first()?)?;
    let named = match work {
        Work::RestoreVolume(restore) => restore.node.clone(),
        Work::MoveVolumes(relocation) => Some(relocation.node.clone()),
        _ => None,
    };
    named.or_else(|| node_of(context, &claim))
}

/// The unfinished operations on a PVC.
#[must_use]
pub fn operations_on(context: &Context, claim: &Claim) -> Vec<Arc<Operation>> {
    let mut all = unfinished(context, Some(namespace_of(claim)));
    all.retain(|one| one.spec.work.claims().iter().any(|name| name == name_of(claim)));
    all
}

/// The keys of the PVCs that an event of a PVC, a VolumeBackup or an Operation is about.
#[must_use]
pub fn claim_keys(event: &ObjectEvent) -> Vec<Key> {
    let Some(object) = &event.object else { return Vec::new() };
    let kind = &kinds::PERSISTENT_VOLUME_CLAIM;
    let key = |name: &str| Key::new(kind, object.namespace(), name);
    if *object.kind == own::operation::KIND {
        let found = object.typed::<Operation>();
        return found.iter().flat_map(|it| it.spec.work.claims()).map(|name| key(name)).collect();
    }
    Vec::from_iter(
        [kind, &own::volume_backup::KIND].contains(&object.kind).then(|| key(object.name())),
    )
}

/// A PVC as an operation finds it.
#[must_use]
pub fn source_of(context: &Context, claim: &Claim) -> Source {
    Source {
        claim: name_of(claim).to_owned(),
        uid: claim.metadata.uid.clone().unwrap_or_default(),
        volume: storage::volume_of(claim).unwrap_or_default().to_owned(),
        node: node_of(context, claim).unwrap_or_default(),
    }
}

/// The PVC of this name, unless it has been recreated since the operation began.
fn find_claim(run: &Run, name: &str) -> Option<Arc<Claim>> {
    let known = run.status().sources.into_iter().find(|source| source.claim == name);
    let claim = run.context().get::<Claim>(run.namespace(), name)?;
    known.is_none_or(|source| claim.metadata.uid == Some(source.uid)).then_some(claim)
}

/// [`find_claim`], for a step that cannot go on without it. Only a backup takes a terminating PVC.
fn claim_named(run: &Run, name: &str) -> StepResult<Arc<Claim>> {
    let claim = find_claim(run, name).filter(|claim| {
        claim.metadata.deletion_timestamp.is_none() || run.operation.is(Type::BackUpVolume)
    });
    claim.ok_or_else(|| {
        StepError::Aborted(format!("the PVC {name} does not exist, or is being deleted"))
    })
}

/// The name of a backup's or a restore's PVC.
fn claim_name(run: &Run) -> &str {
    run.work().claims().first().map_or("", String::as_str)
}

fn only_claim(run: &Run) -> StepResult<Arc<Claim>> {
    claim_named(run, claim_name(run))
}

fn is_block(claim: &Claim) -> bool {
    claim.spec.as_ref().and_then(|spec| spec.volume_mode.as_deref()) == Some("Block")
}

fn destination(context: &Context) -> StepResult<Destination> {
    let missing = "no destination is set; ask an administrator to run `quorate volume configure`";
    let secret = context.get::<Secret>(SECRET.0, SECRET.1).ok_or(StepError::failed(missing))?;
    Destination::of(&secret)
        .map_err(|why| StepError::Failed(format!("the destination is invalid: {why}")))
}

/// [`destination`], for a step that changes a repository.
fn writable_destination(context: &Context) -> StepResult<Destination> {
    let refusal = "the destination is read-only; see `quorate volume configure`";
    Some(destination(context)?).filter(|it| !it.read_only).ok_or(StepError::failed(refusal))
}

fn ready_node(context: &Context, name: &str) -> StepResult<Arc<Node>> {
    Err(StepError::Failed(match context.get::<Node>("", name) {
        None => format!("node {name} does not exist"),
        Some(found) if !node::is_ready(&found) => format!("node {name} is not ready"),
        Some(found) => return Ok(found),
    }))
}

/// Whether the node can run restic, which a hollow one cannot.
fn makes_backups(node: &Node) -> bool {
    node_features::supports(node, Feature::VolumeBackups)
}

/// Checks that the node can run a task now.
fn check_node(context: &Context, name: &str) -> StepResult {
    if makes_backups(&*ready_node(context, name)?) {
        return Ok(());
    }
    Err(StepError::Failed(format!("the agent of node {name} does not support volume backups")))
}

fn agents(run: &Run) -> StepResult<Arc<dyn VolumeAgents>> {
    run.context()
        .registry()
        .volume_agents()
        .ok_or(StepError::retry("the API server is not running"))
}

/// What a task needs: a running pod, the PVC that it mounts, the repository and the action.
type TaskInputs = (Arc<Pod>, Arc<Claim>, Repository, Action);

/// Has the pod's agent run the operation's task, and waits for it. The agent knows a task by its ID,
/// so this can be repeated.
async fn run_task<F>(run: &Run, doing: &str, inputs: impl Fn() -> F + Sync) -> StepResult<Outcome>
where
    F: Future<Output = StepResult<TaskInputs>>,
{
    let task = || async {
        let (object, claim, repository, action) = Box::pin(inputs()).await?;
        let task = Task {
            claim_uid: claim.metadata.uid.clone().unwrap_or_default(),
            id: run.status().id,
            namespace: run.namespace().to_owned(),
            pod: object.metadata.name.clone().unwrap_or_default(),
            pod_uid: object.metadata.uid.clone().unwrap_or_default(),
            claim: name_of(&claim).to_owned(),
            repository,
            action,
        };
        Ok((pod::node_name(&object).unwrap_or_default().to_owned(), task))
    };
    run_on_node(run, doing, task).await
}

/// [`run_task`], for a node and its task.
async fn run_on_node<F>(run: &Run, doing: &str, task: impl Fn() -> F + Sync) -> StepResult<Outcome>
where
    F: Future<Output = StepResult<(String, Task)>>,
{
    let poll = || async {
        let (node, task) = task().await?;
        let reply = agents(run)?.poll(&node, &task).await;
        let reply =
            reply.map_err(|why| StepError::Retry(format!("failed to reach node {node}: {why}")))?;
        Ok(reply.map(|outcome| {
            let why =
                outcome.error.as_deref().or((!outcome.succeeded).then_some("no reason was given"));
            Outcome { error: why.map(|why| format!("on node {node}: {why}")), ..outcome }
        }))
    };
    loop {
        if let Some(outcome) = run.wait(&poll).await? {
            return Ok(outcome);
        }
        run.doing(doing);
        tokio::time::sleep(TASK_POLL_INTERVAL).await;
    }
}

#[cfg(test)]
#[path = "volumes_test.rs"]
mod tests;

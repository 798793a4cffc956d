//! The temporary objects of an operation: holder pods and staging PVCs, which are named after the
//! operation's ID and owned by the PVC that they are for, and its holds.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{
    Capabilities, Node, PersistentVolume, Pod, SeccompProfile, SecurityContext,
};
use quorate_objects::own::operation::Work;
use quorate_objects::volume_access::{self, HOLD, Holder};
use quorate_objects::volume_backup::RESTORE_OPERATION;
use quorate_objects::volume_identity::Loss;
use quorate_objects::{Typed, kinds, node, pod, storage};
use quorate_registry::{Object, WriteOptions};

use super::{Claim, find_claim, name_of, namespace_of};
use crate::framework::context::Context;
use crate::framework::error::ControllerError;
use crate::operations::runner::{Run, StepError, StepResult};
use crate::storage::retained;

pub(super) const MOVE_OPERATION: &str = "move";
const NOBODY: i64 = 65_534;

/// The label of the operation's objects, and the name of its hold.
fn label(run: &Run) -> &'static str {
    match run.work() {
        Work::RestoreVolume(_) | Work::UndoRestore { .. } => RESTORE_OPERATION,
        Work::MoveVolumes(_) => MOVE_OPERATION,
        _ => "backup",
    }
}

pub(super) fn object_name(run: &Run) -> String {
    format!("volume-{}-{:08x}", label(run), run.status().id)
}

/// Keeps all but the operation's own pods from starting on the PVC.
pub(super) async fn hold(run: &Run, claim: &Claim) -> StepResult {
    let hold = |now: &mut Claim| {
        let annotations = now.metadata.annotations.get_or_insert_default();
        let before = annotations.insert(HOLD.to_owned(), label(run).to_owned());
        before.as_deref() != Some(label(run)) && now.metadata.uid == claim.metadata.uid
    };
    Ok(modify(run.context(), claim, hold).await?)
}

/// Removes the operation's holds.
pub(super) async fn release(run: Run) -> StepResult {
    for name in run.work().claims() {
        let Some(claim) = find_claim(&run, name) else { continue };
        let release = |now: &mut Claim| {
            now.metadata.annotations.get_or_insert_default().remove(HOLD).as_deref()
                == Some(label(&run))
        };
        modify(run.context(), &claim, release).await?;
    }
    Ok(())
}

async fn modify(
    context: &Context,
    claim: &Claim,
    change: impl FnMut(&mut Claim) -> bool + Send,
) -> Result<(), ControllerError> {
    let (options, namespace) = (WriteOptions::fenced(context.term()), namespace_of(claim));
    let write =
        context.registry().modify(Claim::kind(), namespace, name_of(claim), &options, change);
    context.noted(Box::pin(write).await)?;
    context.caught_up().await
}

/// The PVC's holder pods and staging PVCs.
pub(super) fn temporary(context: &Context, claim: &Claim) -> Vec<Arc<Object>> {
    let uid = claim.metadata.uid.as_deref().unwrap_or_default();
    let mut owned = context.registry().cache().by_owner(namespace_of(claim), uid);
    owned.retain(|one| {
        !one.is_deleting() && volume_access::operation_of(one.meta.labels.as_ref()).is_some()
    });
    owned
}

/// Deletes temporary objects. `retain` keeps the data of the staging PVCs.
pub(super) async fn delete(
    context: &Context,
    all: Vec<Arc<Object>>,
    retain: bool,
) -> Result<(), ControllerError> {
    for object in all {
        if retain && *object.kind == kinds::PERSISTENT_VOLUME_CLAIM {
            let staging = object.typed::<Claim>()?;
            let volume = storage::volume_of(&staging)
                .and_then(|name| context.get::<PersistentVolume>("", name));
            if let Some(volume) = volume.filter(|volume| storage::is_bound_to(volume, &staging)) {
                Box::pin(context.update(&retained(PersistentVolume::clone(&volume)))).await?;
            }
        }
        Box::pin(context.remove(object.kind, &object.meta)).await?;
    }
    Ok(())
}

/// Deletes the operation's objects.
pub(super) async fn remove(run: Run) -> StepResult {
    if run.is_inherited() {
        run.note("Warning: any volume that it had created is kept as a Released PV, and may have the newest data");
    }
    for name in run.work().claims() {
        if let Some(claim) = find_claim(&run, name) {
            delete(run.context(), temporary(run.context(), &claim), run.is_inherited()).await?;
        }
    }
    Ok(())
}

/// The staging PVC for `claim`, which is created on the operation's node if it is missing.
pub(super) async fn staging(run: &Run, claim: &Claim, name: &str) -> StepResult<Arc<Claim>> {
    let node = run.status().node;
    let mut wanted = volume_access::staging_claim(claim, name, label(run), node.as_deref());
    wanted.metadata.owner_references = Some(vec![pod::controller_reference(claim)]);
    let found = get_or_create(run, &wanted).await?;
    if found.metadata.deletion_timestamp.is_some() {
        return Err(StepError::Failed(format!("PVC {name} was deleted")));
    }
    Ok(found)
}

/// The holder pod `wanted`, which is created if it is missing. [`StepError::Retry`] until it runs.
pub(super) async fn running(run: &Run, wanted: &Pod) -> StepResult<Arc<Pod>> {
    let object = get_or_create(run, wanted).await?;
    let name = wanted.metadata.name.as_deref().unwrap_or_default();
    let has_begun = pod::phase(&object) == "Running";
    // In a rebuilt cluster, the lost nodes look ready at first.
    let is_lost = |name: &&str| {
        run.context()
            .get::<Node>("", name)
            .is_none_or(|found| !has_begun && !node::is_ready(&found))
    };
    let loss = storage::claims_of(&object).find_map(|(_, name)| {
        Loss::of_claim(&*run.context().get::<Claim>(run.namespace(), &name)?)
    });
    if let Some(loss) = loss {
        Err(StepError::Failed(format!("{loss}; see `quorate status`")))
    } else if !pod::is_active(&object) {
        Err(StepError::Failed(format!("pod {name}, which mounts the volume, was stopped")))
    } else if let Some(node) = pod::node_name(&object).filter(is_lost) {
        Err(StepError::Failed(format!("node {node} is not ready")))
    } else if has_begun {
        Ok(object)
    } else {
        Err(StepError::Retry(format!("pod {name} has not started: {}", why_pending(&object))))
    }
}

/// The pod through which an agent's task reaches `mounted`.
pub(super) fn task_pod(run: &Run, claim: &Claim, mounted: &Claim) -> Pod {
    let mut object = volume_access::holder_pod(&Holder {
        namespace: run.namespace(),
        name: &object_name(run),
        claim: name_of(mounted),
        operation: label(run),
        node: run.status().node.as_deref(),
        read_only: true,
    });
    object.metadata.owner_references = Some(vec![pod::controller_reference(claim)]);
    // The agent does the work, so the pod can meet the restricted Pod Security Standard.
    let security = SecurityContext {
        allow_privilege_escalation: Some(false),
        capabilities: Some(Capabilities { add: None, drop: Some(vec!["ALL".to_owned()]) }),
        run_as_non_root: Some(true),
        run_as_user: Some(NOBODY),
        seccomp_profile: Some(SeccompProfile {
            type_: "RuntimeDefault".to_owned(),
            localhost_profile: None,
        }),
        ..SecurityContext::default()
    };
    for container in &mut object.spec.get_or_insert_default().containers {
        container.security_context = Some(security.clone());
    }
    object
}

fn why_pending(object: &Pod) -> String {
    let waiting = pod::container_statuses(object)
        .find_map(|status| status.state.as_ref()?.waiting.as_ref()?.message.clone());
    let unscheduled = || pod::condition(object, "PodScheduled")?.message.clone();
    waiting.or_else(unscheduled).unwrap_or_else(|| "its node has not reported it".to_owned())
}

async fn get_or_create<T: Typed>(run: &Run, wanted: &T) -> StepResult<Arc<T>> {
    let name = wanted.metadata().name.as_deref().unwrap_or_default();
    if let Some(found) = run.context().get::<T>(run.namespace(), name) {
        return Ok(found);
    }
    match Box::pin(run.context().create(wanted)).await {
        // A quota or a policy refuses it.
        Err(ControllerError::Other(why)) => {
            Err(StepError::Failed(format!("failed to create a {}: {why}", T::kind().kind)))
        }
        made => Ok(made?.typed::<T>()?),
    }
}

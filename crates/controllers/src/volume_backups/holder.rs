//! The objects of a job: its holder pod and, for a restore, its staging PVC. Both are named after
//! the job, and owned by the PVC that it is for.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{
    Capabilities, PersistentVolumeClaim, Pod, SeccompProfile, SecurityContext,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use quorate_objects::volume_access::{self, Holder};
use quorate_objects::volume_backup::{Job, RESTORE_OPERATION, Stage};
use quorate_objects::{Typed, kinds, pod};
use quorate_registry::Propagation;

use super::{Progress, name_of, namespace_of};
use crate::framework::context::Context;
use crate::framework::error::ControllerError;

const BACKUP_OPERATION: &str = "backup";
const NOBODY: i64 = 65_534;

fn operation(job: &Job) -> &'static str {
    if job.stage == Stage::BackingUp { BACKUP_OPERATION } else { RESTORE_OPERATION }
}

pub(super) fn object_name(job: &Job) -> String {
    format!("volume-{}-{:08x}", operation(job), job.id)
}

/// Deletes the objects of the PVC's jobs other than `current`.
pub(super) async fn remove_leftovers(
    context: &Context,
    claim: &PersistentVolumeClaim,
    current: Option<&Job>,
) -> Result<(), ControllerError> {
    let kept = current.map(object_name);
    let is_left = |meta: &ObjectMeta| {
        let operation = volume_access::operation_of(meta.labels.as_ref());
        matches!(operation, Some(BACKUP_OPERATION | RESTORE_OPERATION))
            && meta.name != kept
            && meta.deletion_timestamp.is_none()
    };
    for object in context.owned::<Pod>(&claim.metadata) {
        if is_left(&object.metadata) {
            context.delete(&kinds::POD, &object.metadata, None, Propagation::Background).await?;
        }
    }
    for object in context.owned::<PersistentVolumeClaim>(&claim.metadata) {
        if is_left(&object.metadata) {
            let kind = &kinds::PERSISTENT_VOLUME_CLAIM;
            context.delete(kind, &object.metadata, None, Propagation::Background).await?;
        }
    }
    Ok(())
}

/// The job's staging PVC, or else why it has none yet.
pub(super) async fn staging(
    context: &Context,
    claim: &PersistentVolumeClaim,
    job: &Job,
) -> Result<Arc<PersistentVolumeClaim>, Progress> {
    let name = object_name(job);
    match context.get::<PersistentVolumeClaim>(namespace_of(claim), &name) {
        Some(found) if found.metadata.deletion_timestamp.is_none() => Ok(found),
        Some(_) => Err(Progress::failed(format!("PVC {name} was deleted"))),
        None => {
            let node = job.node.as_deref();
            let mut staging = volume_access::staging_claim(claim, &name, RESTORE_OPERATION, node);
            staging.metadata.owner_references = Some(vec![pod::controller_reference(claim)]);
            create(context, &staging).await
        }
    }
}

/// The job's running holder pod, which mounts `mounted`, or else why it has none yet.
pub(super) async fn holder(
    context: &Context,
    claim: &PersistentVolumeClaim,
    mounted: &PersistentVolumeClaim,
    job: &Job,
) -> Result<Arc<Pod>, Progress> {
    let name = object_name(job);
    let object = match context.get::<Pod>(namespace_of(claim), &name) {
        Some(found) => found,
        None => create(context, &new_pod(claim, mounted, job)).await?,
    };
    if !pod::is_active(&object) {
        Err(Progress::failed(format!("pod {name}, which mounts the volume, was stopped")))
    } else if pod::phase(&object) == "Running" {
        Ok(object)
    } else {
        Err(Progress::Stalled(format!("pod {name} did not start: {}", why_pending(&object))))
    }
}

fn new_pod(claim: &PersistentVolumeClaim, mounted: &PersistentVolumeClaim, job: &Job) -> Pod {
    let mut object = volume_access::holder_pod(&Holder {
        namespace: namespace_of(claim),
        name: &object_name(job),
        claim: name_of(mounted),
        operation: operation(job),
        node: job.node.as_deref(),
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

async fn create<T: Typed>(context: &Context, object: &T) -> Result<Arc<T>, Progress> {
    let failed = |why: String| format!("failed to create a {}: {why}", T::kind().kind);
    match context.create(object).await {
        Ok(made) => made.typed::<T>().map_err(|error| Progress::failed(failed(error.to_string()))),
        // A quota or a policy refuses it.
        Err(ControllerError::Other(why)) => Err(Progress::failed(failed(why))),
        Err(error) => Err(Progress::Stalled(failed(error.to_string()))),
    }
}

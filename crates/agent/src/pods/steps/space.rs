//! Disk reservations for what starting a container writes, and for the target of a move.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use quorate_objects::volume_access::{HOLDER_PATH, rescue_bytes};
use quorate_resources::ballast;
use quorate_resources::eviction::ranking::is_critical;
use quorate_resources::reservation::{Reservation, UNRESERVED_BYTES};
use quorate_resources::storage::tree_usage;
use quorate_runtime::footprint::Footprint;
use quorate_runtime::{ContainerSpec, ImageInfo, Role};
use tracing::warn;

use crate::pods::context::{Context, StepError};
use crate::pods::events::Recorder;
use crate::pods::volumes::image::are_kept;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

fn refused(cause: impl std::fmt::Display) -> StepError {
    StepError::failed("CreateContainerError", cause)
}

/// Lets the engine create a holder pod's containers on a full disk.
pub(super) async fn make_room(context: &Context, pod: &Pod) {
    if let Some(data_dir) = context.data_dir.as_deref().filter(|_| rescue_bytes(pod).is_some()) {
        ballast::release_if_full(data_dir).await;
    }
}

/// Reserves what the engine copies from the image for a new container.
pub(super) async fn for_start(
    context: &Context,
    pod: &Pod,
    spec: &ContainerSpec,
    image: &ImageInfo,
    is_restart: bool,
) -> Result<Vec<Reservation>, StepError> {
    let mut held = Vec::new();
    let is_exempt = is_restart || is_critical(pod) || rescue_bytes(pod).is_some();
    let Some(engine) = context.host.image_dir().filter(|_| !is_exempt) else { return Ok(held) };
    let short = |error| {
        context.pulled.report_shortage();
        refused(error)
    };
    if context.host.copies_layers {
        let copies = context.host.container_footprint(Footprint::of_bytes(image.bytes));
        held.push(context.disk.reserve_files(engine, copies).await.map_err(short)?);
    }
    let mut binds: Vec<_> = spec.binds.iter().filter(|bind| bind.populate).cloned().collect();
    let empty = quorate_host::spawn_blocking(move || {
        binds.retain(|bind| {
            !bind.source.path().read_dir().is_ok_and(|mut all| all.next().is_some())
        });
        binds
    });
    let empty = empty.await.map_err(refused)?;
    let Some(first) = empty.first() else { return Ok(held) };
    let paths: Vec<String> = empty.iter().map(|bind| bind.target.clone()).collect();
    let measured = context.runtime.measure_in_image(&spec.pod.uid, image, &paths).await;
    let amount = measured.map_err(refused)?;
    // Volumes that outlive their pods add up, however small they are.
    if amount.bytes > UNRESERVED_BYTES || are_kept(Some(pod)) {
        // Only root can look into the engine's directory.
        let place = first.source.path().ancestors().find(|it| it.exists()).unwrap_or(engine);
        held.push(context.disk.reserve_files(place, amount).await.map_err(short)?);
    }
    Ok(held)
}

/// Reserves what a move has yet to write through its holder pod. The returned task keeps that for as
/// long as the pod is active, and stops the pod if the disk's reserve shrinks all the same.
pub(super) async fn for_move(
    context: &Arc<Context>,
    pod: &Pod,
    spec: &ContainerSpec,
) -> Result<Option<impl Future<Output = ()> + Send + use<>>, StepError> {
    let wanted = rescue_bytes(pod).filter(|bytes| *bytes > 0 && context.host.local);
    let bind = spec.binds.iter().find(|bind| bind.target == HOLDER_PATH);
    let Some((bytes, bind)) = wanted.zip(bind) else { return Ok(None) };
    let volume = bind.source.path().to_owned();
    let measured = quorate_host::spawn_blocking(move || {
        Some((volume.ancestors().find(|it| it.exists())?.to_owned(), tree_usage(&volume).bytes))
    });
    // A driver's volume has no directory here.
    let Some((place, copied)) = measured.await.map_err(refused)? else { return Ok(None) };
    let left = bytes.saturating_sub(copied).max(1);
    let reservation = context.disk.reserve(&place, left).await.map_err(refused)?;
    let (context, own) = (Arc::clone(context), spec.pod.clone());
    Ok(Some(async move {
        let guarded = context.disk.guard(&place, until_ended(&context, &own.uid)).await;
        drop(reservation);
        let Err(why) = guarded else { return };
        Recorder::new(&context, own.clone()).warning(None, "Killing", why.to_string());
        let records = context.runtime.list(Some(&own.uid)).await.unwrap_or_default();
        for record in records {
            if record.role != Role::Sandbox
                && let Err(error) = context.runtime.stop(&record.id, Duration::ZERO).await
            {
                warn!(pod = %own, %error, "failed to stop a move that fills the disk");
            }
        }
    }))
}

async fn until_ended(context: &Context, uid: &str) {
    let is_active = || {
        let objects = context.objects.read();
        let found = objects.pods().find(|it| it.metadata.uid.as_deref() == Some(uid));
        found.is_some_and(|it| quorate_objects::pod::is_active(it))
    };
    while is_active() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

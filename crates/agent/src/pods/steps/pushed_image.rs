//! Provides a container's image from those that were pushed to its namespace. No registry is
//! involved, so `imagePullPolicy` does not apply.

use std::time::Duration;

use k8s_openapi::api::core::v1::{Container, Pod};
use quorate_objects::volume_access::HOLDER_IMAGE;
use quorate_runtime::{ContainerInfo, ImageInfo, Role, RuntimeError};
use tracing::debug;

use crate::images::{LoadError, Pushed, PushedImages};
use crate::node::architecture;
use crate::pods::context::{Context, StepError};
use crate::pods::events::Recorder;

/// Attempts before a failure is reported, so that the loss of one master or node delays a pod only
/// briefly.
const ATTEMPTS: usize = 3;
const SYNC_TIMEOUT: Duration = Duration::from_secs(120);
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// An image's name in the engine, and its details.
type Local = (String, ImageInfo);

/// The engine's name and the details of the container's image; `None` if it is not a pushed one.
/// `previous` is the container's last instance.
pub(super) async fn ensure(
    context: &Context,
    pod: &Pod,
    container: &Container,
    role: Role,
    previous: Option<&ContainerInfo>,
    events: &Recorder,
) -> Result<Option<Local>, StepError> {
    let name = container.image.as_deref().unwrap_or_default();
    // A push must not replace the image of holder pods, which have exemptions.
    let Some(images) = context.images.as_ref().filter(|_| name != HOLDER_IMAGE) else {
        return Ok(None);
    };
    let catalog = context.objects.read().image_catalog(pod);
    let Some(catalog) = catalog.filter(|it| it.resolve(name).is_some()) else { return Ok(None) };
    let part = Some((role, container.name.as_str()));
    let Some(image) = Pushed::resolve(&catalog, name) else {
        let message = format!(
            "image \"{name}\" was not pushed for this node's architecture, {}; push it for that \
             too, or give the pod a nodeSelector for kubernetes.io/arch",
            architecture()
        );
        return fall_back(context, container, role, previous, events, message).await.map(Some);
    };
    if let Some(found) = find(context, &image).await? {
        context.pulled.record_use(&found.0);
        let text = format!("Container image \"{name}\" already present on machine");
        events.normal(part, "Pulled", text);
        return Ok(Some(found));
    }
    events.normal(part, "Pulling", format!("Pulling image \"{name}\" from the cluster"));
    let begun = tokio::time::Instant::now();
    let error = match provide(context, images, &image).await {
        Ok(found) => {
            let took = begun.elapsed().as_secs_f64();
            let text = format!("Successfully pulled image \"{name}\" in {took:.3}s");
            events.normal(part, "Pulled", text);
            return Ok(Some(found));
        }
        Err(error) => error,
    };
    let message = format!("failed to pull image \"{name}\" from the cluster: {error}");
    fall_back(context, container, role, previous, events, message).await.map(Some)
}

/// Reports that the image is out of reach, as without masters. A tag that has moved to such an image
/// must not keep a container from restarting.
async fn fall_back(
    context: &Context,
    container: &Container,
    role: Role,
    previous: Option<&ContainerInfo>,
    events: &Recorder,
    message: String,
) -> Result<Local, StepError> {
    let name = container.image.as_deref().unwrap_or_default();
    let part = Some((role, container.name.as_str()));
    if let Some(previous) = previous.filter(|previous| previous.image == name)
        && let Ok(Some(found)) = context.runtime.image(&previous.image_id).await
    {
        events.warning(part, "Failed", format!("{message}; restarting with the previous image"));
        return Ok((found.id.clone(), found));
    }
    events.warning(part, "Failed", message.clone());
    Err(StepError::Failed { reason: "ErrImagePull", message })
}

/// Looks for the image in the engine. In Docker's classic store its digest is its ID, so it is also
/// found on the machine that built it.
async fn find(context: &Context, image: &Pushed) -> Result<Option<Local>, RuntimeError> {
    let name = image.local_name();
    if let Some(found) = context.runtime.image(&name).await? {
        return Ok(Some((name, found)));
    }
    let found = context.runtime.image(image.digest.as_str()).await?;
    Ok(found.filter(|it| it.id == image.digest.as_str()).map(|it| (it.id.clone(), it)))
}

async fn provide(
    context: &Context,
    images: &PushedImages,
    image: &Pushed,
) -> Result<Local, LoadError> {
    let lock = images.lock_of(image);
    let _guard = lock.lock().await;
    for _ in 1..ATTEMPTS {
        match Box::pin(load(context, images, image)).await {
            Ok(found) => return Ok(found),
            Err(error @ LoadError::NoSpace(_)) => {
                context.pulled.report_shortage();
                return Err(error);
            }
            Err(error) => debug!(digest = %image.digest, %error, "failed to load a pushed image"),
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
    Box::pin(load(context, images, image)).await
}

async fn load(
    context: &Context,
    images: &PushedImages,
    image: &Pushed,
) -> Result<Local, LoadError> {
    // Another pod may have loaded it while this one waited.
    if let Some(found) = find(context, image).await? {
        return Ok(found);
    }
    let archive = images.archive(&context.node_name, image).await?;
    let permit = images.loads.acquire().await;
    let mut reserved = None;
    if let Some(engine) = context.host.image_dir() {
        let amount = images.footprint(image, &context.host).await?;
        reserved = Some(context.disk.reserve_files(engine, amount).await?);
    }
    context.runtime.load_image(archive).await?;
    // Docker does not sync the layers, and would keep them truncated after a power cut.
    if let Some(engine) = context.host.image_dir().map(std::path::Path::to_owned) {
        let sync =
            move || std::fs::File::open(engine).map(|directory| nix::unistd::syncfs(&directory));
        let _ = tokio::time::timeout(SYNC_TIMEOUT, quorate_host::spawn_blocking(sync)).await;
    }
    drop((permit, reserved));
    context.pulled.record_pull(&image.local_name()).await;
    let found = find(context, image).await?;
    found.ok_or(LoadError::Missing)
}

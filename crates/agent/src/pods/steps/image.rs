//! Image name validation and image pulls.

use k8s_openapi::api::core::v1::{Container, Pod};
use quorate_objects::image_name;
use quorate_resources::eviction::ranking::is_critical;
use quorate_runtime::{ContainerInfo, ImageError, ImageInfo, PullPolicy, Role, RuntimeError};

use super::{lost_secrets, pushed_image};
use crate::images;
use crate::pods::context::{Context, StepError};
use crate::pods::events::Recorder;
use crate::pods::{pull_secrets, resolve};

/// Provides a container's image: the one that was pushed to the pod's namespace under its name, or
/// else a local or pulled one. Returns the engine's name for a pushed image, and the details.
pub(super) async fn ensure_image(
    context: &Context,
    pod: &Pod,
    container: &Container,
    role: Role,
    previous: Option<&ContainerInfo>,
    events: &Recorder,
) -> Result<(Option<String>, ImageInfo), StepError> {
    match pushed_image::ensure(context, pod, container, role, previous, events).await? {
        Some((name, found)) => Ok((Some(name), found)),
        None => Ok((None, pull(context, pod, container, role, previous, events).await?)),
    }
}

/// Pulls a container's image if its pull policy requires that, and returns the image's details.
async fn pull(
    context: &Context,
    pod: &Pod,
    container: &Container,
    role: Role,
    previous: Option<&ContainerInfo>,
    events: &Recorder,
) -> Result<ImageInfo, StepError> {
    let image = container.image.clone().unwrap_or_default();
    let part = Some((role, container.name.as_str()));
    let policy = resolve::pull_policy(container);
    let invalid = |problem: &str| {
        let message = format!("invalid image name \"{image}\": {problem}");
        events.warning(part, "InspectFailed", message.clone());
        StepError::Failed { reason: "InvalidImageName", message }
    };
    if context.runtime.runs_processes() {
        image_name::check(&image).map_err(invalid)?;
    }
    let before = match context.runtime.image(&image).await {
        Err(RuntimeError::Failed(problem)) => return Err(invalid(&problem)),
        other => other?,
    };
    if before.as_ref().is_some_and(|found| images::is_private(&found.names)) {
        return Err(invalid(
            "a pushed image is named by its tag, in the namespace it was pushed to",
        ));
    }
    context.pulled.record_use(&image);
    let is_restart = previous.is_some_and(|previous| previous.image == image);
    // Inherited variables include the old image's ENV, which would override a newer one's.
    let keeps_image = is_restart
        && (lacks_login(context, pod) || lost_secrets::must_inherit(context, pod, container));
    let refreshes = policy == PullPolicy::Always && !keeps_image;
    if let Some(found) = before.as_ref().filter(|_| !refreshes) {
        let text = format!("Container image \"{image}\" already present on machine");
        events.normal(part, "Pulled", text);
        return Ok(found.clone());
    }
    let failed = |error: ImageError| {
        let reason = match &error {
            ImageError::NeverPull(_) => "ErrImageNeverPull",
            ImageError::Pull { .. } => "ErrImagePull",
            ImageError::Runtime(error) => return StepError::Runtime(error.clone()),
        };
        let name = if reason == "ErrImagePull" { "Failed" } else { reason };
        events.warning(part, name, error.to_string());
        StepError::Failed { reason, message: error.to_string() }
    };
    if policy == PullPolicy::Never {
        return Err(failed(ImageError::NeverPull(image)));
    }
    events.normal(part, "Pulling", format!("Pulling image \"{image}\""));
    let begun = tokio::time::Instant::now();
    let secrets = pull_secrets::find(pod, &image, &context.lookup());
    let pulling = context.runtime.pull_image(&image, &secrets.credentials);
    // No registry says what an image takes when it is unpacked.
    let guarded = match context.host.image_dir().filter(|_| !is_critical(pod)) {
        Some(engine) => context.disk.guard(engine, pulling).await,
        None => Ok(pulling.await),
    };
    let pulled = match guarded {
        Ok(pulled) => pulled,
        Err(why) => {
            context.pulled.report_shortage();
            let error = failed(ImageError::Pull { image, message: why.to_string() });
            return before.filter(|_| is_restart).ok_or(error);
        }
    };
    if matches!(pulled, Err(ImageError::Pull { .. })) && !secrets.problems.is_empty() {
        let remedy = if lacks_login(context, pod) {
            "this node has rebooted, and waits for a master to send it again"
        } else {
            "create it with `quorate create secret docker-registry`"
        };
        let message = format!("{}; {remedy}", secrets.problems.join("; "));
        events.warning(part, "FailedToRetrieveImagePullSecret", message);
    }
    pulled.map_err(failed)?;
    // The pull added an image if there was none before, or if the tag has moved.
    let after = context.runtime.image(&image).await?.unwrap_or_default();
    if before.is_none_or(|before| before.id != after.id) {
        context.pulled.record_pull(&image).await;
    }
    let took = begun.elapsed().as_secs_f64();
    events.normal(part, "Pulled", format!("Successfully pulled image \"{image}\" in {took:.3}s"));
    Ok(after)
}

/// Whether one of the pod's `imagePullSecrets` was lost in a reboot.
fn lacks_login(context: &Context, pod: &Pod) -> bool {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let mut secrets = pod.spec.iter().flat_map(|spec| spec.image_pull_secrets.iter().flatten());
    secrets.any(|secret| context.objects.read().has_lost_secret(namespace, &secret.name))
}

//! Image name validation and image pulls.

use k8s_openapi::api::core::v1::{Container, Pod};

use crate::assignments::SharedLookup;
use crate::pods::context::{Context, StepError};
use crate::pods::events::Recorder;
use crate::pods::{pull_secrets, resolve};
use crate::runtime::{ImageError, ImageInfo, PullPolicy, Role, RuntimeError};

const MAX_TAG_BYTES: usize = 128;
const MAX_REPOSITORY_BYTES: usize = 255;
const MIN_DIGEST_DIGITS: usize = 32;

/// Pulls a container's image if its pull policy requires that, and returns the image's details.
pub(super) async fn ensure_image(
    context: &Context,
    pod: &Pod,
    container: &Container,
    role: Role,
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
        check_name(&image).map_err(invalid)?;
    }
    let before = match context.runtime.image(&image).await {
        Err(RuntimeError::Failed(problem)) => return Err(invalid(&problem)),
        other => other?,
    };
    context.pulled.record_use(&image);
    if let Some(found) = before.as_ref().filter(|_| policy != PullPolicy::Always) {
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
    let secrets = pull_secrets::find(pod, &image, &SharedLookup(context.objects.clone()));
    let pulled = context.runtime.pull_image(&image, &secrets.credentials).await;
    if matches!(pulled, Err(ImageError::Pull { .. })) && !secrets.problems.is_empty() {
        let remedy = "create it with `kubectl create secret docker-registry`";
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

/// Checks a reference of the form `[registry/]repository[:tag][@digest]`.
fn check_name(image: &str) -> Result<(), &'static str> {
    let mut name = image;
    if let Some((before, digest)) = name.split_once('@') {
        let digits = digest.split_once(':').map_or("", |(_, digits)| digits);
        if digits.len() < MIN_DIGEST_DIGITS || !digits.chars().all(|c| c.is_ascii_hexdigit()) {
            return Err("the digest must be an algorithm, a colon and hexadecimal digits");
        }
        name = before;
    }
    if let Some((before, tag)) = name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')) {
        if !consists_of(tag, "_.-") || tag.starts_with(['.', '-']) || tag.len() > MAX_TAG_BYTES {
            return Err("the tag must be 1 to 128 letters, digits, '_', '.' or '-'");
        }
        name = before;
    }
    let is_registry =
        |first: &str| first.contains(['.', ':']) || first.chars().any(|c| c.is_ascii_uppercase());
    if let Some((registry, rest)) = name.split_once('/').filter(|(first, _)| is_registry(first)) {
        if !consists_of(registry, "_.-:[]") || registry.ends_with(':') {
            return Err("the registry must be a host name with an optional port, without a scheme");
        }
        name = rest;
    }
    if name.len() > MAX_REPOSITORY_BYTES || !name.split('/').all(is_path_component) {
        return Err("the repository must be lowercase letters and digits, joined by / . _ or -");
    }
    Ok(())
}

/// Whether `text` is non-empty and contains only ASCII letters, digits and characters from `other`.
fn consists_of(text: &str, other: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || other.contains(c))
}

fn is_path_component(text: &str) -> bool {
    let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let separator = |part: &str| matches!(part, "." | "_" | "__") || part.chars().all(|c| c == '-');
    text.starts_with(plain) && text.ends_with(plain) && text.split(plain).all(separator)
}

#[cfg(test)]
#[path = "image_test.rs"]
mod tests;

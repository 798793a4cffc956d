//! Variants in the local Docker: builds of an image for other architectures.
//!
//! Docker's classic store has one architecture per tag, so a variant has a tag of its own. That
//! contains the ID of its image, which keeps it from being pushed with a later build.

use quorate_objects::image_name;

use super::docker;
use crate::error::{CliError, Result};

const MARKER: &str = ".variant-";

/// The tag of the variant of `image`, whose ID is `id`.
pub fn tag(image: &str, id: &str, architecture: &str) -> String {
    let id = id.trim_start_matches("sha256:");
    format!("{}{MARKER}{id:.12}-{architecture}", image_name::tagged(image))
}

/// The architectures for which the image has a variant, sorted.
pub async fn architectures(image: &str, id: &str) -> Result<Vec<String>> {
    let (prefix, tags) = (tag(image, id, ""), of_all_builds(image).await?);
    let mut found: Vec<String> =
        tags.iter().filter_map(|it| it.strip_prefix(&prefix)).map(str::to_owned).collect();
    found.sort();
    Ok(found)
}

/// Makes the local image `variant` a variant of `image`.
pub(super) async fn add(image: &str, variant: &str) -> Result<()> {
    let platform = async |name: &str| docker::inspect(name, "{{.Os}}/{{.Architecture}}").await;
    let (own, other) = (platform(image).await?, platform(variant).await?);
    let Some(architecture) = other.strip_prefix("linux/").filter(|_| other != own) else {
        return Err(CliError::local(format!(
            "--variant {variant} is for {other}, and {image} for {own}; name a Linux image of \
             another architecture"
        )));
    };
    let id = docker::image_id(image).await?;
    retag(variant, &tag(image, &id, architecture)).await?;
    prune(image, &id).await
}

/// `docker tag`.
pub async fn retag(image: &str, name: &str) -> Result<()> {
    docker::image(&["tag", "--", image, name]).await.map(drop)
}

/// Removes the tags of the variants of earlier builds.
pub async fn prune(image: &str, id: &str) -> Result<()> {
    let current = tag(image, id, "");
    for earlier in of_all_builds(image).await?.iter().filter(|it| !it.starts_with(&current)) {
        // A container may still use it, and the next build tries again.
        let _ = docker::image(&["rm", "--", earlier]).await;
    }
    Ok(())
}

async fn of_all_builds(image: &str) -> Result<Vec<String>> {
    let prefix = format!("{}{MARKER}", image_name::tagged(image));
    let filter = format!("--filter=reference={prefix}*");
    let listed = docker::image(&["ls", &filter, "--format={{.Repository}}:{{.Tag}}"]).await?;
    Ok(listed.lines().filter(|line| line.starts_with(&prefix)).map(str::to_owned).collect())
}

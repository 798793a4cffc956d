//! Origin of this machine's images: a registry, or a build, load or tag here.
//!
//! The other modules take an image without digests for this machine's own, as in Docker's classic
//! store. The containerd store gives every image a digest, so this removes those of no registry.

use quorate_cli::commands::image;
use quorate_compose::translate::ImagePin;

use super::image_choice::DeployedImage;
use crate::docker::{LocalImage, is_among};

/// What the review has found out about this machine's image.
#[derive(Clone, Debug)]
pub struct Origin {
    /// Its ID, if it is in no registry.
    pub own: Option<String>,
    /// Whether it arrived after the deploy.
    pub is_newer: bool,
}

impl Origin {
    /// Corrects a later inspection. `is_pushed`: whether the cluster has an image of that name.
    pub fn apply(&self, local: &mut LocalImage, is_pushed: bool) {
        // BuildKit marks any image as pulled once it is the base of a build. That must not keep a
        // new build from replacing a pushed one, for which no registry is asked.
        let replaces = is_pushed && self.is_newer && local.has_unproven_digest();
        if replaces || self.own.as_ref() == Some(&local.id) {
            local.digests.clear();
        }
    }
}

/// An image that this command has just built.
pub fn built(image: LocalImage) -> LocalImage {
    if image.has_unproven_digest() { LocalImage { digests: Vec::new(), ..image } } else { image }
}

/// Removes the digests of an image that is not from the repository of `name`.
pub async fn verify(
    name: &str,
    local: &mut LocalImage,
    deployed: Option<&DeployedImage>,
    is_buildable: bool,
) {
    let is_pulled = match is_from_registry(name, local, deployed, is_buildable) {
        Some(known) => known,
        None => match Box::pin(image::repositories(name)).await {
            Ok(repositories) => is_among(name, &repositories),
            Err(error) => {
                let problem = error.message();
                eprintln!("warning: assuming that this machine's {name} was pulled: {problem}");
                true
            }
        },
    };
    if !is_pulled {
        local.digests.clear();
    }
}

/// None if only an export of the image tells.
fn is_from_registry(
    name: &str,
    local: &LocalImage,
    deployed: Option<&DeployedImage>,
    is_buildable: bool,
) -> Option<bool> {
    if !local.has_unproven_digest() {
        return Some(!local.digests.is_empty());
    }
    if let Some(same) = deployed.filter(|one| one.is(local)) {
        return Some(matches!(&same.pin, ImagePin::Digest(pin) if pin.ends_with(&local.id)));
    }
    if is_buildable && local.fetched.is_none() {
        return Some(false);
    }
    local.repositories.as_deref().map(|repositories| is_among(name, repositories))
}

#[cfg(test)]
#[path = "image_origin_test.rs"]
mod tests;

//! Deploys a release. The leader applies and records it; for a user whose role does not cover
//! releases, this process drives the same engine.

mod cluster;
pub mod commit;
mod driver;
mod follow;
pub mod history;
pub mod preview;

use quorate_cli::error::{CliError, Result};
use quorate_client::Object;
use quorate_objects::Typed as _;
use quorate_objects::own::release::{Contents, Release, Spec};
use serde_json::Value;

pub use self::driver::start;
use self::history::History;
use crate::deployed::{Deployed, random_suffix};

/// Returns once the release runs.
pub async fn deploy(deployed: &Deployed, spec: &Spec) -> Result<()> {
    match Box::pin(submit(deployed, spec)).await {
        Err(error) if history::is_not_allowed(&error) => {}
        submitted => return Box::pin(follow::follow(deployed, submitted?)).await,
    }
    eprintln!(
        "warning: this deploy is not recorded, and stops if this command is killed: your role must \
         allow `create` and `list` of releases.quorate.dev; ask an administrator"
    );
    history::wait_until_idle(deployed).await?;
    Box::pin(driver::deploy(deployed, spec)).await
}

async fn submit(deployed: &Deployed, spec: &Spec) -> Result<Release> {
    // Whoever may not list releases could not follow this one.
    History::read(deployed).await?;
    let mut release = Release { spec: spec.clone(), ..Release::default() };
    // With `generateName`, a repeated request could deploy twice.
    release.metadata.name = Some(format!("release-{}{}", random_suffix(), random_suffix()));
    release.metadata.namespace = Some(deployed.namespace.clone());
    Ok(deployed.create(&release.to_value()?).await?.typed()?)
}

/// The services of these stored objects.
pub fn running(objects: &[Object]) -> Contents {
    quorate_release::capture(&Vec::from_iter(objects.iter().map(|one| one.value.clone())))
}

/// The project's objects, as the engine reads them.
pub async fn live(deployed: &Deployed) -> Result<Vec<Value>> {
    let read = Box::pin(quorate_release::read(deployed, &deployed.project)).await;
    read.map_err(|error| CliError::local(error.to_string()))
}

//! Deploys a release. The leader applies and records it; where that is not possible, this process
//! drives the same engine.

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
use self::history::{History, NoHistory};
use crate::deployed::{Deployed, random_suffix};

/// Returns once the release runs, and says why it was not recorded, if it was not.
pub async fn deploy(deployed: &Deployed, spec: &Spec) -> Result<Option<NoHistory>> {
    let why = match Box::pin(submit(deployed, spec)).await {
        Ok(release) => return Box::pin(follow::follow(deployed, release)).await.map(|()| None),
        Err(error) => NoHistory::of(&error).ok_or(error)?,
    };
    eprintln!("warning: this deploy is not recorded, and stops if this command is killed: {why}");
    history::wait_until_idle(deployed).await?;
    Box::pin(driver::deploy(deployed, spec)).await.map(|()| Some(why))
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

//! Releases of Compose projects: the controller that gives each its operation, the steps of that
//! operation, and retention. `quorate-release` decides what a deploy writes.

mod deploy;
mod neighbours;
mod retention;

use std::sync::Arc;

use async_trait::async_trait;
use quorate_objects::own::operation::{self, Operation, Phase, Work};
use quorate_objects::own::release::{KIND, Release};
use quorate_objects::pod;
use quorate_registry::ObjectEvent;

pub use self::deploy::deploy_steps;
pub(super) use self::retention::Retention;
use super::runner::cancel;
use crate::framework::{Context, Controller, ControllerError, Key, Requeue, key_of};

/// Followed by the release's UID. The name links the two, because a client can edit owner references.
const OPERATION_PREFIX: &str = "deploy-";

fn uid(release: &Release) -> &str {
    release.metadata.uid.as_deref().unwrap_or_default()
}

/// Creates the operation of an unfinished release, and cancels that of a deleted one.
pub(super) struct Releases(pub Arc<Context>);

#[async_trait]
impl Controller for Releases {
    fn name(&self) -> &'static str {
        "release"
    }

    fn keys_for_event(&self, event: &ObjectEvent) -> Vec<Key> {
        let Some(object) = &event.object else { return Vec::new() };
        if *object.kind == operation::KIND
            && let Some(uid) = object.name().strip_prefix(OPERATION_PREFIX)
        {
            let all = self.0.registry().cache().list(&KIND, Some(object.namespace()));
            return all.iter().filter(|one| one.uid() == uid).map(|one| key_of(one)).collect();
        }
        Vec::from_iter((*object.kind == KIND).then(|| key_of(object)))
    }

    fn all_keys(&self) -> Vec<Key> {
        self.0.keys(&KIND)
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, ControllerError> {
        let context = &self.0;
        let found = context.find::<Release>(key);
        let Some(release) = found.filter(|one| !one.status.phase.is_finished()) else {
            return Ok(Requeue::Done);
        };
        let name = format!("{OPERATION_PREFIX}{}", uid(&release));
        match context.get::<Operation>(&key.namespace, &name) {
            // A rebuild of the cluster ends operations without running their steps.
            Some(operation) if operation.status.phase.is_finished() => {
                let why = operation.status.error.as_deref().unwrap_or("its operation has ended");
                let fail = |now: &mut Release| {
                    let is_open = uid(now) == uid(&release) && !now.status.phase.is_finished();
                    now.status.phase = Phase::Failed;
                    now.status.error = Some(format!("error: {why}\nNo service was taken back."));
                    is_open
                };
                Box::pin(context.change_status(&key.namespace, &key.name, fail)).await?;
            }
            Some(operation) if release.metadata.deletion_timestamp.is_some() => {
                cancel(context, &operation).await?;
            }
            Some(_) => {}
            None => {
                let work = Work::Deploy { project: release.spec.project.clone() };
                let mut operation = Operation::new(&key.namespace, work);
                operation.metadata.name = Some(name.clone());
                operation.metadata.owner_references =
                    Some(vec![pod::controller_reference(&*release)]);
                Box::pin(context.create(&operation)).await?;
            }
        }
        if release.status.operation.is_none() {
            let link = |now: &mut Release| {
                now.status.operation = Some(name.clone());
                uid(now) == uid(&release)
            };
            Box::pin(context.change_status(&key.namespace, &key.name, link)).await?;
        }
        Ok(Requeue::Done)
    }
}

#[cfg(test)]
#[path = "releases_test.rs"]
mod tests;

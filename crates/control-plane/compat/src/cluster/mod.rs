//! The old forms of state that concern no volume.

mod acme;
#[cfg(test)]
mod cluster_test;

use std::sync::Arc;

use futures::{StreamExt as _, TryStreamExt as _};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use quorate_controllers::framework::{Context, Controller, ControllerError};
use quorate_controllers::{MANAGED_BY, SLICE_MANAGER};
use quorate_objects::kinds;
use quorate_registry::{Consistency, DeleteOptions, Object, RegistryError, WriteOptions};

/// The `managed-by` value of all EndpointSlices before cluster version 4.
const OLD_SLICE_MANAGER: &str = "endpointslice-controller.quorate.dev";
/// Before cluster version 4, a drill's faults were Leases in `kube-system` with this prefix.
const FAULT_PREFIX: &str = "quorate-fault.";
const CONCURRENT_WRITES: usize = 32;

pub(crate) async fn migrate(context: &Context) -> Result<(), ControllerError> {
    let (registry, cache) = (context.registry(), context.registry().cache());
    let mut slices = cache.list(&kinds::ENDPOINT_SLICE, None);
    slices.retain(|it| it.labels().get(MANAGED_BY).is_some_and(|by| by == OLD_SLICE_MANAGER));
    let mut faults = cache.list(&kinds::LEASE, Some("kube-system"));
    faults.retain(|lease| lease.name().starts_with(FAULT_PREFIX));
    let config = acme::first_config(context);
    if slices.is_empty() && faults.is_empty() && config.is_none() {
        return Ok(());
    }
    // A webhook's pods may be waiting for the controllers, which wait for this.
    let options = WriteOptions { skip_plugins: true, ..WriteOptions::fenced(context.term()) };
    if let Some(config) = config {
        skip_refusal(Box::pin(registry.create_typed(&config, &options)).await)?;
    }
    let relabels: Vec<_> = slices.iter().map(|slice| relabel(context, slice, &options)).collect();
    futures::stream::iter(relabels).buffer_unordered(CONCURRENT_WRITES).try_collect::<()>().await?;
    // A fault ends with its record, so no drill outlasts the migration.
    let options =
        DeleteOptions { fence: Some(context.term()), skip_plugins: true, ..Default::default() };
    for lease in faults {
        let deleted = registry.delete(lease.kind, lease.namespace(), lease.name(), &options);
        skip_refusal(Box::pin(deleted).await)?;
    }
    Ok(registry.sync_cache(Consistency::Linearizable).await?)
}

pub(crate) fn adapters(context: &Arc<Context>) -> Vec<Arc<dyn Controller>> {
    vec![Arc::new(acme::AcmeConfigMap { context: Arc::clone(context) })]
}

/// Hands a slice to the EndpointSlice controller, which corrects the value on a mirrored one.
async fn relabel(
    context: &Context,
    old: &Object,
    options: &WriteOptions,
) -> Result<(), ControllerError> {
    let change = |slice: &mut EndpointSlice| {
        let labels = slice.metadata.labels.get_or_insert_default();
        labels.insert(MANAGED_BY.to_owned(), SLICE_MANAGER.to_owned());
        true
    };
    let written = context.registry().modify(old.kind, old.namespace(), old.name(), options, change);
    skip_refusal(Box::pin(written).await)
}

/// Logs an error that a retry would not cure, so that one bad object cannot stop the controllers.
fn skip_refusal<T>(result: Result<T, RegistryError>) -> Result<(), ControllerError> {
    let Err(error) = result else { return Ok(()) };
    let is_undecided = matches!(error, RegistryError::Fenced(_) | RegistryError::OutcomeUnknown(_));
    if is_undecided || error.retryable() || error.is_conflict() {
        return Err(error.into());
    }
    tracing::warn!(%error, "failed to migrate an object");
    Ok(())
}

//! Devices of device plugins, for a container that is about to start.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{Container, Pod};
use quorate_devices::{DevicePlugins, Start};
use quorate_objects::pod::is_active;
use quorate_runtime::ContainerSpec;

use crate::pods::context::{Context, NO_DEVICES, StepError};
use crate::pods::events::Recorder;

/// Fails while the container must wait for devices. That is retried often, so it precedes the pull.
pub(super) async fn check(
    context: &Context,
    pod: &Pod,
    container: &Container,
) -> Result<(), StepError> {
    let Some(plugins) = plugins_for(context, container) else { return Ok(()) };
    let records = context.runtime.list(None).await?;
    let start = Start { pod, container, records: &records, active: &active_pods(context) };
    plugins.check(&start).map_err(|error| StepError::failed(NO_DEVICES, error))
}

/// Adds the devices that the container asks for to its spec.
pub(super) async fn provide(
    context: &Context,
    pod: &Pod,
    container: &Container,
    spec: &mut ContainerSpec,
) -> Result<(), StepError> {
    let Some(plugins) = plugins_for(context, container) else { return Ok(()) };
    let records = context.runtime.list(None).await?;
    let active = active_pods(context);
    let start = Start { pod, container, records: &records, active: &active };
    let edits = plugins.allocate(&start, context.host.cdi).await;
    let edits = edits.map_err(|error| StepError::failed("CreateContainerError", error))?;
    if let Some(key) = edits.ignored.first() {
        let message = format!("A device plugin's annotations, such as {key:.317}, are ignored");
        let part = Some((spec.role, spec.name.as_str()));
        Recorder::new(context, spec.pod.clone()).warning(part, "DeviceAnnotationsIgnored", message);
    }
    edits.apply(spec);
    Ok(())
}

fn plugins_for<'a>(context: &'a Context, container: &Container) -> Option<&'a DevicePlugins> {
    context.devices.as_deref().filter(|_| !quorate_devices::wanted(container).is_empty())
}

fn active_pods(context: &Context) -> BTreeSet<String> {
    let objects = context.objects.read();
    objects.pods().filter(|pod| is_active(pod)).filter_map(|pod| pod.metadata.uid.clone()).collect()
}

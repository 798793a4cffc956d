//! Devices of device plugins, for a container that is about to start.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{Container, Pod};
use quorate_devices::Start;
use quorate_objects::pod::is_active;
use quorate_runtime::ContainerSpec;

use crate::pods::context::{Context, NO_DEVICES, StepError};
use crate::pods::events::Recorder;

/// Adds the devices that the container asks for to its spec.
pub(super) async fn provide(
    context: &Context,
    pod: &Pod,
    container: &Container,
    spec: &mut ContainerSpec,
) -> Result<(), StepError> {
    let Some(plugins) = &context.devices else { return Ok(()) };
    if quorate_devices::wanted(container).is_empty() {
        return Ok(());
    }
    let records = context.runtime.list(None).await?;
    let active = active_pods(context);
    let start = Start { pod, container, records: &records, active: &active };
    let edits = plugins.allocate(&start, context.host.cdi).await;
    let edits = edits.map_err(|error| StepError::failed(NO_DEVICES, error))?;
    if let Some(key) = edits.ignored.first() {
        let message = format!("A device plugin's annotations, such as {key:.317}, are ignored");
        let part = Some((spec.role, spec.name.as_str()));
        Recorder::new(context, spec.pod.clone()).warning(part, "DeviceAnnotationsIgnored", message);
    }
    edits.apply(spec);
    Ok(())
}

fn active_pods(context: &Context) -> BTreeSet<String> {
    let objects = context.objects.read();
    objects.pods().filter(|pod| is_active(pod)).filter_map(|pod| pod.metadata.uid.clone()).collect()
}

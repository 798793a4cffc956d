//! Container stops, with their preStop hooks and grace periods.

use std::collections::HashMap;
use std::time::Duration;

use futures::future::join_all;
use k8s_openapi::api::core::v1::Pod;
use quorate_resources::freezer;
use quorate_runtime::{ContainerInfo, Role, RuntimeError};
use tracing::warn;

use super::{find_container, target};
use crate::pods::context::Context;
use crate::pods::events::Recorder;
use crate::pods::probe;
use crate::pods::probe_results::ProbeFailure;

/// Minimum grace period left after a preStop hook or after stopping other containers.
pub const MIN_GRACE: Duration = Duration::from_secs(2);

/// The failed liveness and startup probes, by container id.
pub type FailedProbes = HashMap<String, ProbeFailure>;

/// Stops containers concurrently, each after its preStop hook. The hook counts against the grace
/// period.
///
/// # Errors
/// If the runtime fails.
pub async fn stop_all(
    context: &Context,
    pod: Option<&Pod>,
    records: &[ContainerInfo],
    ids: &[String],
    grace: Duration,
    why: &FailedProbes,
) -> Result<(), RuntimeError> {
    let stops = ids.iter().map(|id| Box::pin(stop_one(context, pod, records, id, grace, why)));
    join_all(stops).await.into_iter().collect()
}

async fn stop_one(
    context: &Context,
    pod: Option<&Pod>,
    records: &[ContainerInfo],
    id: &str,
    grace: Duration,
    why: &FailedProbes,
) -> Result<(), RuntimeError> {
    freezer::interrupt(id);
    let mut grace = why.get(id).and_then(|failure| failure.grace).unwrap_or(grace);
    let begun = tokio::time::Instant::now();
    let record = records.iter().find(|record| record.id == *id);
    if record.is_some_and(|record| record.role == Role::Sandbox) {
        // Kill a sandbox at once: it does not exit on its stop signal, and has nothing to finish.
        return context.runtime.stop(id, Duration::ZERO).await;
    }
    let of = record.map(|record| (Recorder::new(context, record.pod.clone()), record));
    if let Some((events, record)) = &of {
        let text = why.get(id).map_or_else(
            || format!("Stopping container {}", record.container),
            |failure| format!("{}, will be restarted", failure.message),
        );
        events.normal(Some((record.role, &record.container)), "Killing", text);
    }
    if let (Some(pod), Some((events, record))) = (pod, &of)
        && let Some(container) = find_container(pod, record.role, &record.container)
        && let Some(hook) = container.lifecycle.as_ref().and_then(|l| l.pre_stop.clone())
        && context.runtime.runs_processes()
        && !grace.is_zero()
    {
        let target = target(context, container, record, records);
        let failed = |text: String| {
            let part = Some((record.role, record.container.as_str()));
            events.warning(part, "FailedPreStopHook", text.clone());
            warn!(pod = %record.pod, error = text, "preStop hook failed");
        };
        match tokio::time::timeout(grace, probe::hook(&target, &hook)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => failed(error),
            Err(_) => failed("preStop hook did not finish within the grace period".to_owned()),
        }
        grace = grace.saturating_sub(begun.elapsed()).max(MIN_GRACE);
    }
    context.runtime.stop(id, grace).await
}

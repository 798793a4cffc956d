//! What `down` and `stop` share: the order in which services stop, and the wait for their pods.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_cli::error::{CliError, Result};
use quorate_cli::json;
use quorate_cli::output::progress::Progress;
use quorate_client::{DeleteOptions, Object};
use quorate_objects::compose::DEPENDS_ON_ANNOTATION;
use tokio::time::{Instant, sleep};

use super::claims;
use super::deployed::{Deployed, POLL_INTERVAL, annotation, is_terminating, service_name};

/// How long pods and volumes may take to go, beyond the pods' grace periods.
pub const REMOVAL_TIMEOUT: Duration = Duration::from_secs(120);

/// The services that a workload depended on when it was deployed.
pub fn dependencies(workload: &Object) -> impl Iterator<Item = &str> {
    let services = annotation(&workload.value, DEPENDS_ON_ANNOTATION);
    services.into_iter().flat_map(|services| services.split(','))
}

/// Groups workloads so that each is stopped after those that depended on it when they were
/// deployed.
pub fn waves(mut rest: Vec<&Object>) -> Vec<Vec<&Object>> {
    let mut waves = Vec::new();
    while !rest.is_empty() {
        let needed: BTreeSet<&str> = rest.iter().copied().flat_map(dependencies).collect();
        let (later, wave): (Vec<&Object>, Vec<&Object>) =
            rest.into_iter().partition(|workload| needed.contains(service_name(workload)));
        if wave.is_empty() {
            waves.push(later);
            break;
        }
        waves.push(wave);
        rest = later;
    }
    waves
}

/// Waits until none of the project's pods is awaited. `timeout` shortens their grace periods.
pub async fn wait_for_pods(
    deployed: &Deployed,
    is_awaited: impl Fn(&Object) -> bool,
    timeout: Option<Duration>,
    progress: &mut Progress,
) -> Result<()> {
    let start = Instant::now();
    // Without any grace, a pod would be forgotten while its container still runs.
    let grace = timeout.map(|time| u32::try_from(time.as_secs()).unwrap_or(u32::MAX).max(1));
    let mut lost_nodes = BTreeSet::new();
    loop {
        let mut pods = deployed.list(&["Pod"]).await?;
        pods.retain(&is_awaited);
        let Some(first) = pods.first() else { return Ok(()) };
        let own_grace = json::int(&first.value, "/spec/terminationGracePeriodSeconds");
        let allowed = Duration::from_secs(own_grace.unsigned_abs()).saturating_add(REMOVAL_TIMEOUT);
        if start.elapsed() > allowed {
            return Err(CliError::local(format!(
                "pod {} on node {} has not stopped; check `quorate status`, and run the command \
                 again",
                first.name,
                json::text(&first.value, "/spec/nodeName")
            )));
        }
        for node in pods.iter().filter(|pod| claims::is_lost(pod)).map(claims::node_name) {
            if lost_nodes.insert(node.to_owned()) {
                progress.note(&format!(
                    "node {node} is unreachable and cannot confirm that its pods have stopped; \
                     if it is gone for good, run `quorate delete node {node}`"
                ));
            }
        }
        for pod in pods.iter().filter(|pod| is_terminating(pod)) {
            let current = json::int(&pod.value, "/metadata/deletionGracePeriodSeconds");
            if grace.is_some_and(|grace| i64::from(grace) < current) {
                let options = DeleteOptions { grace_seconds: grace, ..DeleteOptions::default() };
                deployed.delete_with(pod, options).await?;
            }
        }
        let names: BTreeSet<&str> = pods.iter().map(service_name).collect();
        progress.waiting(&format!("stopping {}", Vec::from_iter(names).join(", ")));
        sleep(POLL_INTERVAL).await;
    }
}

//! The warnings of `status` about a drill's active faults, which may explain its other findings.

use quorate_client::ClusterFile;
use quorate_client::v1::{ActiveFault, FaultFilter};

use super::client;
use super::report::Report;

const MAX_WARNINGS: usize = 5;

/// Empty without a quorum, and from an older leader.
pub async fn warnings(file: &ClusterFile, report: &Report) -> Vec<String> {
    let list = async {
        let leader = report.masters.iter().find(|it| report.quorum && it.name == report.leader)?;
        let client = client(&leader.url, file.tls().ok()?.as_ref()).ok()?;
        client.list_faults(FaultFilter::default()).await.ok()
    };
    let faults = list.await.unwrap_or_default().faults;
    let active = faults.iter().filter(|it| it.failure.is_empty());
    active.filter_map(describe).take(MAX_WARNINGS).collect()
}

fn describe(active: &ActiveFault) -> Option<String> {
    let fault = active.fault.as_ref()?;
    let target = format!("{}/{}", fault.namespace, fault.target);
    Some(format!(
        "a drill by {} is running {} on {}: `quorate chaos list` shows all faults, and `quorate chaos \
         stop` heals them",
        active.user,
        fault.kind,
        target.trim_start_matches('/')
    ))
}

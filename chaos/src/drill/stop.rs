//! `quorate chaos list` and `quorate chaos stop`.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_client::{Client, v1};
use quorate_objects::fault::CONFIRM_TIMEOUT;
use quorate_objects::time;
use tokio::time::{Instant, sleep};

use super::Access;

pub const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// By then, the masters have given up on a machine that does not report.
pub const HEAL_TIMEOUT: Duration = Duration::from_secs(20);

pub fn title(active: &v1::ActiveFault) -> String {
    let fault = active.fault.clone().unwrap_or_default();
    let target = format!("{}/{}", fault.namespace, fault.target);
    format!("{} of {}", fault.kind, target.trim_start_matches('/'))
}

fn connect(access: &Access) -> Result<(Client, v1::FaultFilter)> {
    let namespace = access.namespace.clone().unwrap_or_default();
    Ok((access.connect()?.0, v1::FaultFilter { namespace, ..v1::FaultFilter::default() }))
}

pub(crate) async fn list(access: &Access) -> Result<()> {
    let (client, filter) = connect(access)?;
    let faults = client.list_faults(filter).await?.faults;
    if faults.is_empty() {
        eprintln!("No fault is active.");
    }
    for active in faults {
        let state = match (active.failure.as_str(), active.stopping) {
            ("", true) => "stopping".to_owned(),
            ("", false) => format!(
                "{} s left",
                (active.ends_ms - time::timestamp().as_millisecond()).max(0) / 1_000
            ),
            (failure, _) => format!("over: {failure}"),
        };
        let drill = active.fault.as_ref().map_or("", |fault| &fault.drill);
        println!(
            "{} by {} in drill {drill}, on node {}: {state}",
            title(&active),
            active.user,
            active.node
        );
    }
    Ok(())
}

pub(crate) async fn stop(access: &Access) -> Result<()> {
    let (client, filter) = connect(access)?;
    let healed = heal(&client, filter).await?;
    healed.iter().for_each(|title| println!("healed {title}"));
    println!("Stopped the faults and drills that you may stop.");
    Ok(())
}

/// Stops the matching faults, and waits for their machines. Returns the titles of those that were active.
pub async fn heal(client: &Client, filter: v1::FaultFilter) -> Result<Vec<String>> {
    let stopped = match client.stop_faults(filter.clone()).await {
        Err(error) if error.is_not_found() || error.code == quorate_client::Code::PermissionDenied => return Err(error.into()),
        other => other.with_context(|| {
            format!("failed to stop the faults; each heals at its deadline, or after {CONFIRM_TIMEOUT:?} without a quorum")
        })?,
    };
    let active: Vec<_> = stopped.faults.into_iter().filter(|it| it.failure.is_empty()).collect();
    let deadline = Instant::now() + HEAL_TIMEOUT;
    loop {
        let mut left = client.list_faults(filter.clone()).await?.faults;
        left.retain(|it| active.iter().any(|stopped| stopped.fault == it.fault));
        if left.iter().all(|it| !it.failure.is_empty()) || Instant::now() > deadline {
            let problems: Vec<_> =
                left.iter().map(|it| format!("{}: {}", title(it), it.failure)).collect();
            ensure!(
                problems.is_empty(),
                "not all faults ended on request; see `quorate status`: {}",
                problems.join("; ")
            );
            return Ok(active.iter().map(title).collect());
        }
        sleep(POLL_INTERVAL).await;
    }
}

//! Explains why a service is not up, with its pod's last warning and log lines.

use std::fmt::Write as _;
use std::time::Duration;

use quorate_cli::context::list_all;
use quorate_cli::json::text;
use quorate_cli::resource;
use quorate_client::v1::LogOptions;
use quorate_client::{ListOptions, Object};
use quorate_compose::translate::{Workload, WorkloadKind};
use quorate_objects::time;
use tokio::time::timeout;

use super::health::{Problem, Severity, main_status};
use crate::deployed::Deployed;
use crate::printable;

const LOG_LINES: i64 = 10;
const LOG_BYTES: u64 = 8192;
const LOG_TIMEOUT: Duration = Duration::from_secs(5);

/// A message of several lines that begins with "service NAME". Details that cannot be read are left
/// out.
pub async fn explain(
    deployed: &Deployed,
    workload: &Workload,
    problem: Option<&Problem<'_>>,
    timed_out: Option<Duration>,
) -> String {
    let unfinished = match workload.kind {
        WorkloadKind::Job => "has not completed",
        _ => "has not finished its rollout",
    };
    let what = problem.map_or_else(|| unfinished.to_owned(), |problem| printable(&problem.text));
    let mut message = format!("service {} {what}", workload.service);
    if let Some(limit) = timed_out {
        let limit = time::duration(i64::try_from(limit.as_secs()).unwrap_or(i64::MAX));
        let _ = write!(message, " (timed out after {limit}; see --wait-timeout)");
    }
    message.push_str(&evidence(deployed, workload, problem).await);
    if let Some(pod) = problem.and_then(|problem| problem.pod) {
        let _ = write!(message, "\n  {}", remedy(workload, pod));
    }
    message
}

/// The last warning and log lines of a problem's pod, each after a line break.
pub async fn evidence(
    deployed: &Deployed,
    workload: &Workload,
    problem: Option<&Problem<'_>>,
) -> String {
    let mut lines = String::new();
    let what = problem.map(|problem| printable(&problem.text)).unwrap_or_default();
    let pod = problem.and_then(|problem| problem.pod);
    let subject = pod.map_or(&workload.name, |pod| &pod.name);
    let is_unhealthy = problem.is_some_and(|problem| problem.severity == Severity::NotHealthy);
    let warning = last_warning(deployed, subject).await;
    let is_news = |warning: &String| !what.contains(warning.trim_start_matches("Error: "));
    if let Some(warning) = warning.filter(is_news) {
        let label = if is_unhealthy { "last check" } else { "last warning" };
        let _ = write!(lines, "\n  {label}: {warning}");
    }
    let Some(pod) = pod else { return lines };
    let log = timeout(LOG_TIMEOUT, last_lines(deployed, pod)).await.ok().flatten();
    if let Some(log) = log.filter(|log| !log.trim().is_empty()) {
        let _ = write!(lines, "\n  last log lines of pod {}:", pod.name);
        for line in log.lines() {
            let _ = write!(lines, "\n    {}", printable(line));
        }
    }
    lines
}

fn remedy(workload: &Workload, pod: &Object) -> String {
    let status = main_status(&pod.value);
    let target = format!("-n {} {}", pod.namespace, pod.name);
    if text(status, "/state/waiting/reason").contains("Image") {
        return if workload.build.is_some() {
            "Check `quorate image ls`, and run `quorate compose up --build` to push the image again."
        } else {
            "Check the image's name, and `docker login` on the node if it is private."
        }
        .to_owned();
    }
    if text(&pod.value, "/spec/nodeName").is_empty() {
        return format!("For details, run `quorate why {target}`.");
    }
    if workload.kind != WorkloadKind::Job && status["lastState"]["terminated"]["exitCode"] == 0 {
        return "If it is meant to run once, give it `restart: \"no\"`.".to_owned();
    }
    format!("For details, run `quorate describe pod {target}`.")
}

/// The newest Warning event about the object with this name, other than a back-off.
async fn last_warning(deployed: &Deployed, name: &str) -> Option<String> {
    let options = ListOptions {
        namespace: deployed.namespace.clone(),
        fields: format!("involvedObject.name={name},type=Warning"),
        ..ListOptions::default()
    };
    let kind = resource::by_name("events").ok()?;
    let (_, events) = list_all(&deployed.client, kind, options).await.ok()?;
    let telling = events.iter().filter(|event| event.value["reason"] != "BackOff");
    telling
        .max_by_key(|event| event.revision)
        .map(|event| printable(text(&event.value, "/message")))
}

async fn last_lines(deployed: &Deployed, pod: &Object) -> Option<String> {
    let options = LogOptions {
        container: text(&pod.value, "/spec/containers/0/name").to_owned(),
        tail_lines: LOG_LINES,
        limit_bytes: LOG_BYTES,
        ..LogOptions::default()
    };
    let mut stream = deployed.client.logs(&pod.namespace, &pod.name, options).await.ok()?;
    let mut log = Vec::new();
    while let Ok(Some(chunk)) = stream.next().await {
        log.extend_from_slice(&chunk);
    }
    Some(String::from_utf8_lossy(&log).into_owned())
}

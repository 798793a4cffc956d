//! Explains why a service is not up, with its pod's last warning and log lines.

use std::fmt::Write as _;

use quorate_objects::own::release::Service;
use quorate_objects::rollback;
use serde_json::Value;

use crate::cluster::Cluster;
use crate::health::{Problem, Severity, main_status};
use crate::object::{annotation, int, is_job, list, name, printable, text};
use crate::progress::shorten;

const LOG_LINES: usize = 10;
const LINE_BYTES: usize = 300;

/// What a Deployment's controller does about a failure of this update (`failure_action: rollback`).
#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    Nothing,
    /// It would roll back, so its verdict is worth waiting for.
    Watching,
    /// It has, for this reason.
    RolledBack(String),
}

impl Verdict {
    pub fn of(stored: Option<&Value>, generation: i64) -> Self {
        let Some(stored) = stored else { return Self::Nothing };
        if let Some(why) = rollback::since(stored, generation) {
            return Self::RolledBack(printable(&why));
        }
        let watches =
            |one: &Value| one["type"] == rollback::CONDITION && one["reason"] == rollback::WATCHING;
        let is_open = int(stored, "/metadata/generation")
            > int(stored, "/status/observedGeneration")
            || list(stored, "/status/conditions").iter().any(watches);
        if is_open && annotation(stored, rollback::ANNOTATION) == Some("true") {
            Self::Watching
        } else {
            Self::Nothing
        }
    }
}

/// A message of several lines that begins with "service NAME". Details that cannot be read are left
/// out.
pub async fn explain(
    cluster: &impl Cluster,
    service: &Service,
    problem: Option<&Problem<'_>>,
    remark: &str,
) -> String {
    let what = match problem {
        Some(problem) => printable(&problem.text),
        None if is_job(&service.workload) => "has not completed".to_owned(),
        None => "has not finished its rollout".to_owned(),
    };
    let evidence = evidence(cluster, service, problem).await;
    let mut message = format!("service {} {what}{remark}{evidence}", service.name);
    if let Some(pod) = problem.and_then(|problem| problem.pod) {
        let _ = write!(message, "\n  {}", remedy(service, pod));
    }
    message
}

/// The last warning and log lines of a problem's pod, each after a line break.
pub async fn evidence(
    cluster: &impl Cluster,
    service: &Service,
    problem: Option<&Problem<'_>>,
) -> String {
    let mut lines = String::new();
    let what = problem.map(|problem| printable(&problem.text)).unwrap_or_default();
    let pod = problem.and_then(|problem| problem.pod);
    let is_unhealthy = problem.is_some_and(|problem| problem.severity == Severity::NotHealthy);
    let subject = name(pod.unwrap_or(&service.workload));
    let warning = cluster.last_warning(subject).await.unwrap_or_default();
    let warning = printable(shorten(&warning, 2 * LINE_BYTES));
    if !what.contains(warning.trim_start_matches("Error: ")) {
        let label = if is_unhealthy { "last check" } else { "last warning" };
        let _ = write!(lines, "\n  {label}: {warning}");
    }
    let Some(pod) = pod else { return lines };
    let log = cluster.last_lines(pod).await.unwrap_or_default();
    if !log.trim().is_empty() {
        let _ = write!(lines, "\n  last log lines of pod {subject}:");
        for line in log.lines().skip(log.lines().count().saturating_sub(LOG_LINES)) {
            let _ = write!(lines, "\n    {}", printable(shorten(line, LINE_BYTES)));
        }
    }
    lines
}

fn remedy(service: &Service, pod: &Value) -> String {
    let status = main_status(pod);
    let target = format!("-n {} {}", text(pod, "/metadata/namespace"), name(pod));
    if text(status, "/state/waiting/reason").contains("Image") {
        return if service.built {
            "Check `quorate image ls`, and run `quorate compose up --build` to push the image again."
        } else {
            "Check the image's name, and `docker login` on the node if it is private."
        }
        .to_owned();
    }
    if text(pod, "/spec/nodeName").is_empty() {
        return format!("While the pod exists, `quorate why {target}` has details.");
    }
    let exit = status.pointer("/state/terminated").unwrap_or(&status["lastState"]["terminated"]);
    if !is_job(&service.workload) && exit["exitCode"] == 0 {
        return "If it is meant to run once, give it `restart: \"no\"`.".to_owned();
    }
    format!("For its whole log, run `quorate logs {target}`, with --archived once the pod is gone.")
}

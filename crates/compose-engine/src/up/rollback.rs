//! Follows the rollback of a Deployment whose update has failed (`failure_action: rollback`).

use std::time::Duration;

use quorate_cli::json::{int, list, text};
use quorate_client::Object;
use quorate_compose::translate::Workload;
use quorate_objects::rollback;
use serde_json::Value;
use tokio::time::Instant;

use super::explain::evidence;
use super::health::{Health, Severity};
use crate::deployed::{Deployed, annotation};
use crate::printable;

/// How often a failing pod's log is read, because a rollback deletes the pod.
const EVIDENCE_INTERVAL: Duration = Duration::from_secs(2);

/// What the cluster does about a failure of this update.
#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    NotRequested,
    /// It would roll back, so its verdict is worth waiting for.
    Watching,
    /// It will not, for this reason.
    Impossible(String),
    /// It has; the message begins with "service NAME".
    RolledBack(String),
}

/// One service's update.
#[derive(Debug, Default)]
pub struct Rollback {
    generation: Option<i64>,
    /// The last warning and log lines of a failing pod, and when they were read.
    evidence: String,
    read_at: Option<Instant>,
}

impl Rollback {
    pub fn since(generation: Option<i64>) -> Self {
        Self { generation, ..Self::default() }
    }

    pub async fn observe(
        &mut self,
        deployed: &Deployed,
        workload: &Workload,
        health: &Health<'_>,
        objects: &[Object],
    ) -> Verdict {
        let stored = objects.iter().find(|o| o.kind == "Deployment" && o.name == workload.name);
        let Some(stored) = stored else { return Verdict::NotRequested };
        let verdict = self.verdict(&workload.service, &stored.value);
        let problem = health.worst().filter(|problem| problem.severity > Severity::Pending);
        let is_due = self.read_at.is_none_or(|time| time.elapsed() >= EVIDENCE_INTERVAL);
        if verdict == Verdict::Watching && problem.is_some() && is_due {
            let found = evidence(deployed, workload, problem).await;
            self.read_at = Some(Instant::now());
            if !found.is_empty() {
                self.evidence = found;
            }
        }
        verdict
    }

    fn verdict(&self, service: &str, deployment: &Value) -> Verdict {
        if let Some(why) = self.generation.and_then(|first| rollback::since(deployment, first)) {
            let (why, evidence) = (printable(&why), &self.evidence);
            return Verdict::RolledBack(format!("service {service} failed. {why}{evidence}"));
        }
        if annotation(deployment, rollback::ANNOTATION) != Some("true") {
            return Verdict::NotRequested;
        }
        if int(deployment, "/metadata/generation") > int(deployment, "/status/observedGeneration") {
            return Verdict::Watching;
        }
        let mut conditions = list(deployment, "/status/conditions").iter();
        match conditions.find(|one| one["type"] == rollback::CONDITION) {
            Some(found) if found["reason"] == rollback::WATCHING => Verdict::Watching,
            Some(found) => Verdict::Impossible(printable(text(found, "/message"))),
            None => Verdict::Impossible(
                "no earlier revision was healthy, or the masters run an earlier release."
                    .to_owned(),
            ),
        }
    }
}

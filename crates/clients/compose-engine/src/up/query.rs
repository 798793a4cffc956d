//! Requests that a node answers in the status of a probe pod; see `quorate_objects::compose_probe`.

use std::time::Duration;

use quorate_cli::json::{list, text};
use quorate_client::Object;
use quorate_objects::compose_probe::ANSWERED;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::probe::{outcome, remove};
use crate::claims::node_name;
use crate::deployed::{Deployed, POLL_INTERVAL};
use crate::error::ProbeError;
use crate::printable;

pub struct Query<'a> {
    pub deployed: &'a Deployed,
    pub timeout: Duration,
    /// How long the pod may be unschedulable.
    pub scheduling_timeout: Duration,
}

/// The node, and its answer.
type Answer = Result<(String, Value), ProbeError>;

impl Query<'_> {
    /// Runs the pod. The objects in `owned` exist as long as it does.
    pub async fn ask(&self, pod: &Value, owned: Vec<Value>) -> Answer {
        let pod = self.deployed.create(pod).await?;
        let answer = Box::pin(self.follow(&pod, owned)).await;
        remove(self.deployed, &pod, answer.is_ok()).await;
        answer
    }

    async fn follow(&self, probe: &Object, owned: Vec<Value>) -> Answer {
        for mut object in owned {
            object["metadata"]["ownerReferences"] =
                json!([{"apiVersion": "v1", "kind": "Pod", "name": probe.name, "uid": probe.uid}]);
            self.deployed.create(&object).await?;
        }
        let start = Instant::now();
        loop {
            let pod = self.deployed.refresh(probe).await?.ok_or(ProbeError::Deleted)?;
            let waiting = &pod.value["status"]["containerStatuses"][0]["state"]["waiting"];
            let (node, message) = (node_name(&pod), text(waiting, "/message"));
            let problem = match outcome(&pod) {
                _ if waiting["reason"] == ANSWERED => match serde_json::from_str(message) {
                    Ok(answer) => return Ok((node.to_owned(), answer)),
                    Err(_) => Some(format!("the answer of node {node} is too long")),
                },
                Some(Ok(_)) => Some(format!("node {node} started the probe instead of answering")),
                Some(Err(ProbeError::Unschedulable)) => {
                    let conditions = list(&pod.value, "/status/conditions").iter();
                    let why: String = conditions.map(|one| text(one, "/message")).collect();
                    (start.elapsed() >= self.scheduling_timeout)
                        .then(|| format!("no suitable node is available: {why}"))
                }
                Some(Err(problem)) => return Err(problem),
                None => (start.elapsed() >= self.timeout)
                    .then(|| format!("its probe pod timed out. {message}")),
            };
            if let Some(problem) = problem {
                return Err(ProbeError::Other(printable(problem.trim_end())));
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

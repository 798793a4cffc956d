//! Claims floating addresses at a hosting provider whose network ignores ARP, by running the pool's
//! address command for each address of this node.

use std::pin::pin;
use std::time::Instant;

use tokio::sync::watch;
use tracing::{debug, warn};

use super::program::Programs;
use super::schedule::{Requests, Schedule};
use super::{Assigned, MAX_PROBLEMS, TICK};

/// The task's inputs and outputs.
pub struct Provider {
    /// This cluster's ID.
    pub cluster: String,
    pub assigned: watch::Receiver<Option<Assigned>>,
    pub has_leader: watch::Receiver<bool>,
    /// Errors for the addresses that could not be claimed.
    pub problems: watch::Sender<Vec<String>>,
}

impl Provider {
    /// Runs until it is dropped, or its inputs are.
    pub async fn run(mut self) {
        self.run_with(&Programs::default()).await;
    }

    /// Runs one command at a time, because providers lock a server during a change.
    async fn run_with(&mut self, programs: &Programs) -> Option<()> {
        let mut schedule = Schedule::default();
        loop {
            self.sync(&mut schedule);
            let Some((ip, request)) = schedule.start(Instant::now()) else {
                self.changed().await?;
                continue;
            };
            let mut run = pin!(programs.run(&request.command, ip));
            while schedule.allows(ip, &request) {
                tokio::select! {
                    result = &mut run => {
                        let error = result.err().map(|error| error.to_string());
                        debug!(%ip, ?error, "ran address command");
                        schedule.finish(ip, &request, error, Instant::now());
                        break;
                    }
                    changed = self.changed() => changed?,
                }
                self.sync(&mut schedule);
            }
        }
    }

    /// Waits for new input or the next tick. `None` if the agent has stopped.
    async fn changed(&mut self) -> Option<()> {
        tokio::select! {
            changed = self.assigned.changed() => changed.ok(),
            changed = self.has_leader.changed() => changed.ok(),
            () = tokio::time::sleep(TICK) => Some(()),
        }
    }

    /// Passes the inputs to the schedule, and publishes the problems.
    fn sync(&mut self, schedule: &mut Schedule) {
        // Read first, so that the assignments are at least as new.
        let has_leader = *self.has_leader.borrow_and_update();
        let assigned = self.assigned.borrow_and_update().clone();
        let requests = assigned.filter(|it| it.confirmed).map(|it| it.requests).unwrap_or_default();
        let cluster = self.cluster.as_str();
        let (own, foreign): (Requests, Requests) =
            requests.into_iter().partition(|(_, request)| request.command.cluster() == cluster);
        schedule.update(own, has_leader, Instant::now());
        let refused = foreign.into_keys().map(|ip| {
            format!(
                "floating address {ip} is not announced: the pool is that of another cluster. If \
                 this one replaces it, set clusterID to {cluster} in ConfigMap \
                 kube-system/load-balancer-pool"
            )
        });
        // The health rules know a failed claim by these words.
        let failed = schedule
            .errors()
            .map(|(ip, why)| format!("floating address {ip} is not claimed: {why}"));
        let problems: Vec<String> = failed.chain(refused).take(MAX_PROBLEMS).collect();
        for problem in problems.iter().filter(|p| !self.problems.borrow().contains(p)) {
            warn!(error = problem, "failed to claim a floating address");
        }
        self.problems.send_if_modified(|old| std::mem::replace(old, problems) != *old);
    }
}

#[cfg(test)]
#[path = "provider_test.rs"]
mod tests;

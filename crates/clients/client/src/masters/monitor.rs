//! Health monitor: tracks which masters exist and which are usable, for the local API load balancer.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};
use tonic::Code;

use super::losses::{Losses, Round};
use super::membership::Membership;
use crate::transport::pool::PROBE_AFTER;
use crate::transport::probe::{LOST_AFTER_MS, Verdict, is_lost};
use crate::v1::StatusResponse;
use crate::{Client, ClientError};

pub(super) const HEALTH_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How long connections stay with a failed master while no other is healthy.
const LAST_RESORT_TIMEOUT: Duration = Duration::from_secs(10);
/// A master that lags by more log entries draws no clients from those of a lower priority.
const MAX_LAG: u64 = 4096;

/// How usable a master is, the best first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Health {
    /// Also the state before the first check.
    #[default]
    Healthy,
    /// It has stalled, or the leader has lost it. Only work that can move without loss leaves it.
    Suspect,
    /// It does not respond, or has an alarm with which it serves nothing.
    Failed,
}

/// What is known about a master.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MasterState {
    /// The latest verdict.
    pub health: Health,
    /// Its connections should be closed: another master is healthy, and it has been silent, failed
    /// or suspect for a second or more. Probes are too quick to tell a stall from a failure.
    pub is_lost: bool,
    /// New connections avoid it: a master with a higher leader priority is healthy and up to date.
    pub is_outranked: bool,
}

/// Monitors the masters while [`Self::run`] is polled.
pub struct Monitor {
    /// A client of all members.
    client: watch::Sender<Client>,
    states: watch::Sender<BTreeMap<String, MasterState>>,
    traffic: Notify,
}

impl Monitor {
    /// The client's attempt timeout is the silence after which a master has failed.
    #[must_use]
    pub fn new(client: Client) -> Self {
        let all =
            client.endpoints().iter().map(|url| (address(url), MasterState::default())).collect();
        Self {
            client: watch::Sender::new(client),
            states: watch::Sender::new(all),
            traffic: Notify::new(),
        }
    }

    /// Never returns. `changed` gets the members' URLs whenever they change.
    pub async fn run(&self, changed: impl FnMut(&[String])) {
        tokio::join!(self.check_health(changed), self.probe_while_in_use());
    }

    /// The masters by `host:port`, in a fixed order.
    #[must_use]
    pub fn masters(&self) -> Vec<(String, MasterState)> {
        self.states.borrow().clone().into_iter().collect()
    }

    /// Calls `report` with the `host:port` of the [lost](MasterState::is_lost) and the
    /// [outranked](MasterState::is_outranked) masters whenever they change. Never returns.
    pub async fn report_avoided(&self, mut report: impl FnMut(&[String], &[String])) {
        let mut states = self.states.subscribe();
        states.mark_changed();
        let mut reported: (Vec<String>, Vec<String>) = Default::default();
        while states.changed().await.is_ok() {
            let all = self.masters();
            let select = |holds: fn(&MasterState) -> bool| -> Vec<String> {
                all.iter().filter(|(_, state)| holds(state)).map(|(at, _)| at.clone()).collect()
            };
            let avoided = (select(|state| state.is_lost), select(|state| state.is_outranked));
            if avoided != reported {
                report(&avoided.0, &avoided.1);
                reported = avoided;
            }
        }
    }

    /// Reports that a client has sent something, so that the masters are probed soon.
    pub fn note_traffic(&self) {
        self.traffic.notify_one();
    }

    /// Lowers a master's health until its next check. Returns whether it was better.
    pub fn demote(&self, address: &str, health: Health) -> bool {
        self.states.send_if_modified(|states| {
            let state = states.get_mut(address).filter(|state| state.health < health);
            state.map(|state| state.health = health).is_some()
        })
    }

    /// Resolves when a master fails. One that has failed already must first recover, and one that was
    /// removed closes its connections itself.
    pub async fn fails(&self, address: &str) {
        let has_failed = |states: &BTreeMap<String, MasterState>| {
            states.get(address).is_some_and(|state| state.health == Health::Failed)
        };
        // The sender lives as long as `self`.
        let mut states = self.states.subscribe();
        let _ = states.wait_for(|states| !has_failed(states)).await;
        let _ = states.wait_for(has_failed).await;
    }

    /// Resolves when a connection to a master should be closed. If all have failed, they or this
    /// machine are more likely overloaded than dead, and new connections would only add to that.
    pub async fn is_abandoned(&self, address: &str) {
        let stays_failed = async {
            loop {
                self.fails(address).await;
                let recovers = self.until(address, |state| state.health != Health::Failed);
                if timeout(LAST_RESORT_TIMEOUT, recovers).await.is_err() {
                    return;
                }
            }
        };
        tokio::select! {
            () = self.until(address, |state| state.is_lost) => {}
            () = stays_failed => {}
        }
    }

    async fn until(&self, address: &str, holds: fn(&MasterState) -> bool) {
        let mut states = self.states.subscribe();
        let _ = states.wait_for(|states| states.get(address).is_some_and(holds)).await;
    }

    /// Resolves when work that can move should leave a master: a healthier one can take over.
    pub async fn is_superseded(&self, address: &str) {
        let mut states = self.states.subscribe();
        let has_better = states.wait_for(|states| {
            let own = states.get(address).map_or(Health::Suspect, |state| state.health);
            states.values().any(|other| other.health < own)
        });
        let _ = has_better.await;
    }

    /// Probes a master after each `silence`, for a caller that waits for it, and demotes it when it has
    /// stalled. Never returns.
    pub async fn probe(&self, master: &str, silence: Duration) {
        loop {
            sleep(silence).await;
            let pool = Arc::clone(&self.client.borrow().pool);
            let index = pool.iter().position(|known| address(&known.url) == master);
            let Some(index) = index else { return pending().await };
            if pool.is_unreachable(index, Verdict::Stalled).await
                && self.demote(master, Health::Suspect)
            {
                tracing::info!(address = master, "master has stalled; moving its requests");
            }
        }
    }

    /// Finds a frozen or cut-off master sooner than the health check times out. It runs only after
    /// clients have sent something, because most nodes' load balancers are idle.
    async fn probe_while_in_use(&self) {
        loop {
            self.traffic.notified().await;
            sleep(PROBE_AFTER).await;
            let pool = &Arc::clone(&self.client.borrow().pool);
            let probes = pool.iter().enumerate().map(|(index, master)| async move {
                let address = address(&master.url);
                let health = self.states.borrow().get(&address).map(|state| state.health);
                if health != Some(Health::Failed)
                    && pool.is_unreachable(index, Verdict::Failed).await
                    && self.demote(&address, Health::Failed)
                {
                    tracing::warn!(address, "master is frozen or unreachable; avoiding it");
                }
            });
            join_all(probes).await;
        }
    }

    async fn check_health(&self, mut changed: impl FnMut(&[String])) {
        // Not the client itself: once replaced, it would stay connected with an old certificate.
        let given = self.client.borrow().endpoints();
        let mut members = BTreeSet::new();
        // That of the first master to answer.
        let mut cluster_id = None;
        let mut losses = Losses::default();
        loop {
            let client = self.client.borrow().clone();
            let (mut answers, round) = Round::measure(Box::pin(client.statuses())).await;
            for status in answers.iter_mut().filter_map(|(_, answer)| answer.as_mut().ok()) {
                client.pool.settings.localize(&mut status.members);
            }
            self.publish(losses.mark(judge(&answers), &still_replicating(&answers), round));
            let statuses: Vec<_> =
                answers.into_iter().filter_map(|(_, answer)| answer.ok()).collect();
            if let Some(status) = statuses.first() {
                let id = cluster_id.get_or_insert_with(|| status.cluster_id.clone());
                let next = next_members(&members, &Membership::new(id, &statuses));
                if next != members {
                    members = next;
                    changed(&members.iter().cloned().collect::<Vec<_>>());
                    self.client.send_replace(follow(&given, client, &members));
                }
            }
            sleep(HEALTH_CHECK_INTERVAL).await;
        }
    }

    fn publish(&self, new: BTreeMap<String, MasterState>) {
        let has_failed = |state: &MasterState| state.health == Health::Failed;
        self.states.send_if_modified(|states| {
            for (address, state) in &new {
                match (states.get(address).map(has_failed), has_failed(state)) {
                    (Some(false), true) => {
                        tracing::warn!(address, "master failed its health check")
                    }
                    (Some(true), false) => tracing::info!(address, "master is healthy again"),
                    _ => {}
                }
                if state.is_lost && states.get(address).is_some_and(|old| !old.is_lost) {
                    tracing::warn!(address, "master cannot serve; closing its connections");
                }
            }
            std::mem::replace(states, new) != *states
        });
    }
}

/// The masters whose check has failed, but which the leader has not lost.
fn still_replicating(answers: &[(String, Result<StatusResponse, ClientError>)]) -> Vec<String> {
    let statuses = || answers.iter().filter_map(|(_, answer)| answer.as_ref().ok());
    let found = answers.iter().filter(|(url, answer)| {
        answer.is_err() && !statuses().any(|other| is_lost(&other.members, url, LOST_AFTER_MS))
    });
    found.map(|(url, _)| address(url)).collect()
}

/// The states that one round of health checks shows.
fn judge(
    answers: &[(String, Result<StatusResponse, ClientError>)],
) -> BTreeMap<String, MasterState> {
    let statuses = || answers.iter().filter_map(|(_, answer)| answer.as_ref().ok());
    let is_fatal = |alarm: &String| alarm == "CORRUPT" || alarm == "DISK_STALLED";
    let states = answers.iter().map(|(url, answer)| {
        let health = match answer {
            Ok(status) if status.alarms.iter().any(is_fatal) => Health::Failed,
            Err(error) if error.code == Code::Unavailable => Health::Failed,
            _ if statuses().any(|other| is_lost(&other.members, url, LOST_AFTER_MS)) => {
                Health::Suspect
            }
            // A master that refuses the check is alive.
            _ => Health::Healthy,
        };
        (address(url), MasterState { health, ..MasterState::default() })
    });
    let mut states: Vec<_> = states.collect();
    let lags = |name: &str| {
        statuses().flat_map(|it| &it.members).any(|it| it.name == name && it.lag > Some(MAX_LAG))
    };
    let serving = answers.iter().zip(&states).filter_map(|((_, answer), (_, state))| {
        answer.as_ref().ok().filter(|it| state.health == Health::Healthy && !lags(&it.name))
    });
    let highest = serving.filter_map(priority).max();
    for ((_, answer), (_, state)) in answers.iter().zip(&mut states) {
        let own = answer.as_ref().ok().and_then(priority);
        state.is_outranked = own.is_some() && own < highest;
    }
    states.into_iter().collect()
}

/// A master's leader priority, unless it has yet to join.
fn priority(status: &StatusResponse) -> Option<u32> {
    Some(status.members.iter().find(|member| member.name == status.name)?.priority())
}

fn next_members(known: &BTreeSet<String>, membership: &Membership) -> BTreeSet<String> {
    let named: BTreeSet<String> = membership.members().map(|m| m.client_url.clone()).collect();
    let all: BTreeSet<String> = known.union(&named).cloned().collect();
    if membership.may_remove_from(all.len()) { named } else { all }
}

/// A client of the masters that were given, and of the members.
fn follow(given: &[String], present: Client, members: &BTreeSet<String>) -> Client {
    let urls: BTreeSet<String> = members.iter().chain(given).cloned().collect();
    if present.endpoints().into_iter().collect::<BTreeSet<_>>() == urls {
        return present;
    }
    present.with_endpoints(&Vec::from_iter(urls), present.options.clone()).unwrap_or_else(|error| {
        tracing::warn!(%error, "failed to update the list of masters; keeping the old one");
        present
    })
}

/// `https://host:port/` without scheme and slash.
fn address(url: &str) -> String {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    rest.trim_end_matches('/').to_owned()
}

#[cfg(test)]
#[path = "monitor_test.rs"]
mod tests;

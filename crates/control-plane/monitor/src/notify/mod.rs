//! The task that keeps the history and sends notifications. It runs on every master.

mod channel;
mod delivery;
mod leader;
mod message;
mod plan;
mod refusals;
mod survivor;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_health::control_plane::codes::{
    NO_QUORUM, NOTIFICATION_FAILING, NOTIFICATION_LOST, VOTE_WITHHELD,
};
use quorate_health::receivers::{Receivers, SECRET};
use quorate_health::{Finding, Health, Subject};
use quorate_objects::time;
use quorate_store::SharedStore;
use tokio::time::timeout;

use self::channel::Channel;
pub use self::delivery::Sender;
use self::leader::{Leader, WRITE_TIMEOUT};
use self::survivor::Announced;
use crate::history::entry::Stage;
use crate::history::outage::{OutageFile, Outages};
use crate::history::storage;
use crate::rounds::{Monitor, Report};

const INTERVAL: Duration = Duration::from_secs(1);

/// Runs until it is dropped.
pub async fn run(monitor: Arc<Monitor>, store: SharedStore, sender: Sender, data_dir: PathBuf) {
    let (mut file, mut outages) = OutageFile::open(&data_dir).await;
    outages.restart(&store.status().name, time::timestamp().as_second());
    let announced = Announced::serve(&sender.registry);
    let mut notifier = Notifier { store, sender, outages, leader: None, channels: BTreeMap::new() };
    loop {
        let (report, receivers) = (monitor.latest(), notifier.sender.receivers());
        Box::pin(notifier.step(&report, &receivers, time::timestamp().as_second())).await;
        monitor.set_own_findings("notifications", notifier.findings(&receivers));
        announced.set(notifier.outages.ongoing.as_ref());
        file.update(&notifier.outages);
        quorate_host::tick(INTERVAL).await;
    }
}

struct Notifier {
    store: SharedStore,
    sender: Sender,
    outages: Outages,
    leader: Option<Leader>,
    /// By the name of the receiver.
    channels: BTreeMap<String, Channel>,
}

impl Notifier {
    async fn step(&mut self, report: &Report, receivers: &Receivers, now: i64) {
        let status = self.store.status();
        if !status.knows_itself() {
            return;
        }
        self.outages.stamp(now);
        let ready = status.leadership.ready;
        self.leader.take_if(|leader| Some(leader.term) != ready);
        if let Some(term) = ready
            && self.leader.is_none()
        {
            match Leader::begin(&self.store, term, now).await {
                Ok(leader) => self.leader = Some(leader),
                Err(error) => tracing::warn!(%error, "failed to read the health history"),
            }
        }
        self.configure(receivers);
        self.collect(now).await;

        if report.verdict.health == Health::Unavailable {
            let found = report.verdict.findings.iter().find(|it| it.is(&NO_QUORUM)).cloned();
            let finding = found.unwrap_or_else(|| {
                NO_QUORUM.finding(Subject::cluster(), "there is no leader with a quorum")
            });
            // Starting more masters may not help then.
            let finding = match report.verdict.findings.iter().find(|it| it.is(&VOTE_WITHHELD)) {
                Some(withheld) => finding.with_remedy(&withheld.cause),
                None => finding,
            };
            self.outages.extend(&status.name, finding, now);
            if let Some(outage) = &mut self.outages.ongoing {
                outage.note_missing(&report.verdict);
                survivor::announce(outage, &report.verdict, &self.sender, &mut self.channels).await;
            }
            return;
        }
        if report.is_current {
            self.outages.finish();
            self.submit_outage().await;
        }
        if let Some(leader) = &mut self.leader {
            leader.record(report, &self.sender.registry, receivers, now);
            leader.save(&self.store).await;
            leader.send(report, &self.sender, &mut self.channels, now);
        }
    }

    /// A receiver that has changed starts without backoff.
    fn configure(&mut self, receivers: &Receivers) {
        self.channels.retain(|name, channel| {
            matches!(receivers.get(name), Some(Ok(receiver)) if *receiver == channel.receiver)
        });
        for (name, receiver) in receivers {
            if let Ok(receiver) = receiver {
                self.channels.entry(name.clone()).or_insert_with(|| Channel::new(receiver.clone()));
            }
        }
    }

    /// Records the outcomes of the requests that have ended.
    async fn collect(&mut self, now: i64) {
        for (name, channel) in &mut self.channels {
            let Some((message, sent)) = channel.outcome().await else { continue };
            let ledger = self.leader.as_mut().map(|leader| &mut leader.ledger);
            match sent {
                Ok(()) => {
                    channel.refusals.record_acceptance(&message);
                    if let Some(outage) = &mut self.outages.ongoing
                        && survivor::message(outage).key == message.key
                    {
                        outage.stages.insert(name.clone(), Stage::Fired);
                    }
                    if let Some(ledger) = ledger {
                        ledger.header.failing.remove(name);
                        plan::acknowledge(ledger, name, &message, now);
                    }
                }
                Err(error) => {
                    tracing::warn!(receiver = %name, %error, "failed to send a notification");
                    let Some(ledger) = ledger else { continue };
                    ledger.header.failing.insert(name.clone(), error.to_string());
                    if error.is_refusal() && channel.refusals.record_refusal(&message) {
                        let count = message.findings.len();
                        tracing::warn!(receiver = %name, count, "dropped a refused notification");
                        let cause = format!(
                            "a message to the receiver {name}, about {count} finding(s), was dropped: {error}"
                        );
                        ledger.header.lost.insert(name.clone(), (now, cause));
                        plan::acknowledge(ledger, name, &message, now);
                    }
                }
            }
        }
    }

    async fn submit_outage(&mut self) {
        let Some(outage) = self.outages.finished.last() else { return };
        let submitted = timeout(WRITE_TIMEOUT, storage::submit(&self.store, outage)).await;
        if matches!(submitted, Ok(Ok(()))) {
            self.outages.finished.pop();
        }
    }

    fn findings(&self, receivers: &Receivers) -> Vec<Finding> {
        let Some(leader) = &self.leader else { return Vec::new() };
        let subject = || Subject::new("Secret", SECRET.0, SECRET.1);
        let failing = receivers.iter().filter_map(|(name, receiver)| {
            let error = match receiver {
                Ok(_) => leader.ledger.header.failing.get(name)?.clone(),
                Err(invalid) => invalid.to_string(),
            };
            let cause = format!("the receiver {name} cannot be notified: {error}");
            Some(NOTIFICATION_FAILING.finding(subject(), cause))
        });
        let lost = leader.ledger.header.lost.values();
        failing
            .chain(lost.map(|(_, cause)| NOTIFICATION_LOST.finding(subject(), cause.clone())))
            .collect()
    }
}

#[cfg(test)]
mod delivery_test;
#[cfg(test)]
mod failover_test;

//! The leader's part: it records the history, and sends what follows from it.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_health::Subject;
use quorate_health::receivers::{Format, Receivers};
use quorate_objects::kinds;
use quorate_objects::own::operation::{self, Operation};
use quorate_objects::own::release::{self, Release};
use quorate_registry::Registry;
use quorate_store::{SharedStore, StoreError, Term};
use tokio::time::{Instant, timeout};

use super::channel::Channel;
use super::delivery::Sender;
use super::message::{Message, State};
use super::plan::Plan;
use crate::history::joins::Joins;
use crate::history::ledger::{Ledger, MORE, Present};
use crate::history::storage;
use crate::rounds::Report;

pub(super) const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long messages wait for the history to be saved. After that, a repeat is better than silence.
const UNSAVED_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a new leader waits for a current verdict before it records any.
const VERDICT_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a lost message is a finding.
const LOST_SECONDS: i64 = 3600;

/// Lives for one term.
pub(super) struct Leader {
    pub term: Term,
    pub ledger: Ledger,
    saved: Ledger,
    present: Present,
    joins: Joins,
    elected_at: Instant,
    unsaved_since: Option<Instant>,
}

impl Leader {
    pub async fn begin(store: &SharedStore, term: Term, now: i64) -> Result<Self, StoreError> {
        let saved = storage::load(store).await?;
        let mut ledger = saved.clone();
        ledger.record_election(&store.status().name, term, now);
        let (present, elected_at) = (Present::new(), Instant::now());
        Ok(Self {
            term,
            ledger,
            saved,
            present,
            joins: Joins::default(),
            elected_at,
            unsaved_since: None,
        })
    }

    pub fn record(
        &mut self,
        report: &Report,
        registry: &Registry,
        receivers: &Receivers,
        now: i64,
    ) {
        let is_current = report.is_current && report.at >= self.elected_at;
        if !is_current && self.elected_at.elapsed() < VERDICT_TIMEOUT {
            return;
        }
        let findings = self.joins.excuse(&report.verdict, now);
        self.present = self.ledger.record_findings(&findings, is_current, now);
        if is_current {
            let is_removed = |Subject { kind, name, .. }: &Subject| match kind.as_str() {
                "Master" => report.verdict.masters.iter().all(|it| it.name != *name),
                "Node" => name != MORE && registry.cache().get(&kinds::NODE, "", name).is_none(),
                _ => false,
            };
            self.ledger.record_removals(is_removed, now);
            self.ledger.record_swaps(&report.verdict.masters, now);
            let objects = registry.cache().list(&operation::KIND, None);
            let operations = objects.iter().filter_map(|object| object.typed::<Operation>().ok());
            let release_of = |operation: &Operation| {
                let owners = operation.metadata.owner_references.as_ref()?;
                let owner = owners.iter().find(|owner| owner.kind == release::KIND.kind)?;
                let object =
                    registry.cache().get(&release::KIND, operation.namespace(), &owner.name)?;
                object.typed::<Release>().ok()
            };
            self.ledger.record_operations(&operations.collect::<Vec<_>>(), release_of, now);
            self.ledger.header.failing.retain(|name, _| receivers.contains_key(name));
            self.ledger.header.lost.retain(|name, (at, _)| {
                receivers.contains_key(name) && (now - *at).abs() < LOST_SECONDS
            });
            for entry in self.ledger.entries.values_mut() {
                entry.stages.retain(|name, _| receivers.contains_key(name));
            }
        }
        for (name, receiver) in receivers {
            if let Ok(receiver) = receiver
                && receiver.format != Format::Heartbeat
            {
                let (after, present) = (i64::from(receiver.after_seconds), &self.present);
                Plan { receiver: name, after, present, now }.mark_due(&mut self.ledger);
            }
        }
    }

    pub async fn save(&mut self, store: &SharedStore) {
        let error = match timeout(WRITE_TIMEOUT, self.try_save(store)).await {
            Ok(Ok(())) => {
                self.unsaved_since = None;
                return;
            }
            Ok(Err(error)) => error.to_string(),
            Err(elapsed) => elapsed.to_string(),
        };
        if self.unsaved_since.is_none() {
            tracing::warn!(%error, "failed to save the health history; retrying");
            self.unsaved_since = Some(Instant::now());
        }
    }

    async fn try_save(&mut self, store: &SharedStore) -> Result<(), StoreError> {
        let outages = storage::outages(store).await?;
        for outage in &outages {
            outage.record(&mut self.ledger);
        }
        self.ledger.trim();
        storage::save(store, self.term, &self.ledger, &mut self.saved, &outages).await
    }

    /// Starts each receiver's next request. The previous one has been saved by then, so a new leader
    /// repeats at most one.
    pub fn send(
        &self,
        report: &Report,
        sender: &Sender,
        channels: &mut BTreeMap<String, Channel>,
        now: i64,
    ) {
        if self.unsaved_since.is_some_and(|since| since.elapsed() < UNSAVED_TIMEOUT) {
            return;
        }
        for (name, channel) in channels.iter_mut().filter(|(_, channel)| channel.is_ready()) {
            let message = if channel.receiver.format == Format::Heartbeat {
                report
                    .is_current
                    .then(|| Message::new(State::Heartbeat, now.to_string(), Vec::new()))
            } else {
                let plan =
                    Plan { receiver: name, after: channel.after(), present: &self.present, now };
                channel.refusals.prune(&self.ledger);
                [false, true].into_iter().find_map(|was_refused| {
                    let is_wanted = |id: &str| channel.refusals.contains(id) == was_refused;
                    plan.next(&self.ledger, is_wanted, |state| channel.is_throttled(state))
                })
            };
            if let Some(message) = message {
                channel.start(sender, message);
            }
        }
    }
}

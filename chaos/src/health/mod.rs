//! Health recorder: collects the masters' verdicts and notifications for the health checkers. The
//! simulator uses it too.
//!
//! One fault can hide or imitate another, so a fault is judged only if it hits a cluster without
//! findings, and is alone.

mod effect;
mod receiver;

use std::time::Duration;

use anyhow::Result;
use futures::future::join_all;
use quorate_client::{Client, ClientError, DeleteOptions, v1};
use quorate_host::Bound;
use quorate_objects::kinds;
use quorate_testkit::wait_for;
use serde_json::json;
use tokio::time::sleep;

use crate::evidence::health::{Calm, Healed, HealthHistory, LastingFault, Reported, VerdictSample};
use crate::history::{Clock, Nanos, nanos};
use crate::objects::ensure_created;
pub use effect::Effect;
use effect::NAMING_TIMEOUT;
use receiver::Receiver;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Timeout for the findings of a healed cluster to end, and for a write to it.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);
/// Several of the masters' rounds of observation.
const CALM_PERIOD: Duration = Duration::from_secs(10);
/// How long a finding lasts before it is sent.
const NOTIFY_AFTER_SECONDS: u64 = 1;
/// The Secret that lists the receivers.
const NAMESPACE: &str = "kube-system";
const SECRET: &str = "quorate-notifications";

/// A master's name, and a client of that master alone.
pub type Master = (String, Client);

/// Records a [`HealthHistory`].
pub struct HealthRecorder {
    clock: Clock,
    receiver: Option<Receiver>,
    /// The past events that the cluster reports, if it is known to have no other finding.
    baseline: Option<Vec<Reported>>,
    history: HealthHistory,
}

impl HealthRecorder {
    #[must_use]
    pub fn new(clock: Clock) -> Self {
        Self { clock, receiver: None, baseline: None, history: HealthHistory::default() }
    }

    /// Waits until no finding is left. Records nothing if an earlier wait has failed.
    pub async fn wait_healed(&mut self, masters: &[Master], after: &str) {
        self.baseline = None;
        if self.history.healed.last().is_some_and(|last| !last.leftovers().is_empty()) {
            return;
        }
        let deadline = self.time_in(RECOVERY_TIMEOUT);
        loop {
            let mut healed = Healed { after: after.to_owned(), ..Healed::default() };
            let answers = join_all(masters.iter().map(|it| sample(it, self.clock, true))).await;
            for ((name, _), answer) in masters.iter().zip(answers) {
                match answer {
                    Ok(sample) => healed.samples.push(sample),
                    Err(error) => healed.errors.push(format!("{name} gave no verdict: {error}")),
                }
            }
            if healed.leftovers().is_empty() {
                let past_events = healed.samples.iter().flat_map(|it| it.findings.iter().cloned());
                self.baseline = Some(past_events.collect());
            }
            if self.baseline.is_some() || self.clock.now() > deadline {
                self.history.healed.push(healed);
                return;
            }
            repeat_failed_backups(masters, &healed).await;
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Adds a receiver on `socket` to a cluster that [`Self::wait_healed`] has found without any
    /// finding, and waits out a calm period. `late_ms` then returns the test machine's longest stall.
    pub async fn stay_calm(
        &mut self,
        client: &Client,
        socket: Bound,
        late_ms: impl FnOnce() -> u64,
    ) -> Result<()> {
        if !self.baseline.as_ref().is_some_and(Vec::is_empty) {
            return Ok(());
        }
        let url = format!("http://{}/", socket.local_addr()?);
        self.receiver = Some(Receiver::start(socket.register()?, self.clock));
        let receiver = json!({"url": url, "afterSeconds": NOTIFY_AFTER_SECONDS});
        let secret = json!({
            "apiVersion": "v1",
            "kind": "Secret",
            "metadata": {"namespace": NAMESPACE, "name": SECRET},
            "stringData": {"chaos": receiver.to_string()},
        });
        ensure_created(client, "the receiver is added", RECOVERY_TIMEOUT, &secret).await?;
        sleep(CALM_PERIOD).await;
        self.history.calm = Some(Calm { until: self.clock.now(), late_ms: late_ms() });
        Ok(())
    }

    /// Follows a fault that has just begun: until it is named or overdue, and then for `hold`. It also
    /// waits for the receiver's first notification. Unless [`Self::wait_healed`] has succeeded since
    /// the last fault, it only waits for `hold`.
    pub async fn follow(
        &mut self,
        masters: &[Master],
        title: &str,
        effect: Effect,
        victims: &[String],
        hold: Duration,
    ) {
        let Some(before) = self.baseline.take() else { return sleep(hold).await };
        let names: Vec<&str> = masters.iter().map(|(name, _)| name.as_str()).collect();
        let tolerance = effect.tolerance(masters.len(), victims.len()).unwrap_or(0);
        let mut fault = LastingFault {
            title: title.to_owned(),
            from: self.clock.now(),
            deadline: self.time_in(effect.timeout()),
            expected: effect.expected(&names, victims),
            tolerance: u32::try_from(tolerance).unwrap_or(u32::MAX),
            before,
            samples: Vec::new(),
        };
        while fault.missing().is_some() && self.clock.now() <= fault.deadline {
            poll(masters, self.clock, &mut fault).await;
        }
        let (held, overdue) = (self.time_in(hold), self.time_in(NAMING_TIMEOUT));
        loop {
            poll(masters, self.clock, &mut fault).await;
            let is_silent = self.receiver.as_ref().is_some_and(|it| it.received().is_empty());
            if self.clock.now() >= held && (!is_silent || self.clock.now() >= overdue) {
                break;
            }
        }
        self.history.faults.push(fault);
    }

    /// Removes the receiver from the cluster, if one was added.
    pub async fn remove_receiver(&self, client: &Client) -> Result<()> {
        if self.receiver.is_none() {
            return Ok(());
        }
        let options = DeleteOptions::default();
        let delete = async || match client.delete(&kinds::SECRET, NAMESPACE, SECRET, &options).await
        {
            Err(error) if !error.is_not_found() => Err(error.into()),
            _ => Ok(()),
        };
        Box::pin(wait_for("the receiver is removed", RECOVERY_TIMEOUT, delete)).await.map(drop)
    }

    /// Returns what has been recorded so far.
    #[must_use]
    pub fn history(&self) -> HealthHistory {
        let notifications = self.receiver.as_ref().map(Receiver::received).unwrap_or_default();
        HealthHistory { notifications, ..self.history.clone() }
    }

    fn time_in(&self, duration: Duration) -> Nanos {
        self.clock.now().saturating_add(nanos(duration))
    }
}

/// A backup that a fault has failed is reported until the next one, which may be hours away.
async fn repeat_failed_backups(masters: &[Master], healed: &Healed) {
    for (name, client) in masters {
        let is_its_own = |it: &Reported| it.code == "BackupFailing" && it.subject == *name;
        if healed.samples.iter().any(|sample| sample.findings.iter().any(is_its_own)) {
            // If it fails again, the finding stays.
            drop(Box::pin(client.create_backup()).await);
        }
    }
}

/// Reads the periodic verdicts, because metrics and notifications depend on those.
async fn poll(masters: &[Master], clock: Clock, fault: &mut LastingFault) {
    sleep(POLL_INTERVAL).await;
    let mut requests = Vec::new();
    for master in masters {
        if fault.expected.iter().any(|expected| expected.master == master.0) {
            requests.push(sample(master, clock, false));
        }
    }
    fault.samples.extend(join_all(requests).await.into_iter().flatten());
}

async fn sample(
    master: &Master,
    clock: Clock,
    refresh: bool,
) -> Result<VerdictSample, ClientError> {
    let (name, client) = master;
    let verdict = Box::pin(client.verdict(v1::VerdictRequest { refresh })).await?;
    let findings = verdict.findings.into_iter().filter(|finding| finding.severity != "info");
    let findings = findings.map(|it| Reported { code: it.code, subject: it.name, cause: it.cause });
    Ok(VerdictSample {
        at: clock.now(),
        master: name.clone(),
        tolerance: verdict.tolerance,
        findings: findings.collect(),
    })
}

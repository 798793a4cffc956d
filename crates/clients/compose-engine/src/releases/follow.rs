//! Follows a release that the leader applies. Ctrl-C cancels it; any other end of the command does not.

use std::time::Duration;

use quorate_cli::error::{CliError, Result};
use quorate_objects::own::operation::Phase;
use quorate_objects::own::release::Release;
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep};

use super::driver::{CANCELLING, OUTAGE_TIMEOUT, Printer, way_back};
use super::history::{self, History, QUEUE_TIMEOUT, progress_of};
use crate::deployed::{Deployed, POLL_INTERVAL};

/// A release that is pending for this long is reported as queued.
const QUEUED_AFTER: Duration = Duration::from_secs(2);

struct Follower<'a> {
    deployed: &'a Deployed,
    /// As it was last read.
    release: Release,
    printer: Printer,
    /// The user has interrupted, and the operation is not cancelled yet.
    must_cancel: bool,
}

pub async fn follow(deployed: &Deployed, release: Release) -> Result<()> {
    let mut interrupts = signal(SignalKind::interrupt())?;
    let mut follower =
        Follower { deployed, release, printer: Printer::default(), must_cancel: false };
    tokio::select! {
        result = Box::pin(follower.run()) => return result,
        _ = interrupts.recv() => {}
    }
    follower.printer.screen.note(CANCELLING);
    follower.must_cancel = true;
    tokio::select! {
        result = Box::pin(follower.run()) => result,
        _ = interrupts.recv() => Err(left_running("interrupted")),
    }
}

fn left_running(why: &str) -> CliError {
    CliError::local(format!(
        "{why}\nThe leader finishes or undoes the deploy; see `quorate compose history`."
    ))
}

impl Follower<'_> {
    async fn run(&mut self) -> Result<()> {
        let (deployed, fields) = (self.deployed, format!("metadata.name={}", self.release.name()));
        let timeout = self.release.spec.timeout_seconds.unwrap_or_default();
        let stall_timeout = QUEUE_TIMEOUT + Duration::from_secs(timeout.into());
        let (mut answered_at, mut changed_at) = (Instant::now(), Instant::now());
        let mut is_queued = false;
        while !self.release.status.phase.is_finished() {
            self.cancel().await;
            sleep(POLL_INTERVAL).await;
            let found = match history::list(&deployed.client, &deployed.namespace, &fields).await {
                Ok(mut found) => found.pop(),
                Err(error) if error.is("Forbidden") || answered_at.elapsed() >= OUTAGE_TIMEOUT => {
                    return Err(left_running(&error.message()));
                }
                Err(_) => continue,
            };
            let found = found.ok_or_else(|| left_running("the release was deleted"))?;
            answered_at = Instant::now();
            if found.status != self.release.status {
                changed_at = answered_at;
            }
            self.release = found;
            let progress = progress_of(&self.release);
            self.printer.show(&progress)?;
            if self.printer.is_newly_mixed(&progress) {
                let advice = self.way_back().await;
                self.printer.screen.note(&advice);
            }
            if changed_at.elapsed() >= stall_timeout {
                return Err(left_running("timed out waiting for the deploy"));
            }
            let is_pending = self.release.status.phase == Phase::Pending;
            if is_pending && !is_queued && changed_at.elapsed() >= QUEUED_AFTER {
                is_queued = true;
                self.report_queue().await;
            }
        }
        self.conclude().await
    }

    async fn cancel(&mut self) {
        let operation = self.release.status.operation.as_deref();
        let Some(name) = operation.filter(|_| self.must_cancel) else { return };
        let patch = json!({"spec": {"cancel": true}});
        if let Err(error) = self.deployed.patch("Operation", name, &patch).await {
            self.printer.screen.note(&format!("warning: not cancelled: {}", error.message()));
        }
        self.must_cancel = false;
    }

    async fn report_queue(&mut self) {
        let history = History::read(self.deployed).await.unwrap_or_default();
        let other = history.unfinished().filter(|one| one.name() != self.release.name());
        let what =
            other.map_or_else(|| "the leader to start the deploy".to_owned(), history::in_progress);
        self.printer.screen.note(&format!("waiting for {what}"));
    }

    async fn conclude(&mut self) -> Result<()> {
        let status = &self.release.status;
        if status.phase == Phase::Succeeded {
            self.printer.screen.step(&format!("release {} deployed", status.number));
            return Ok(());
        }
        let mut report =
            status.error.clone().unwrap_or_else(|| "error: the deploy was cancelled".to_owned());
        if !progress_of(&self.release).held.is_empty() {
            report = format!("{report}\n{}", self.way_back().await);
        }
        Err(CliError::Plain(report))
    }

    /// The advice that ends a mixed state.
    async fn way_back(&self) -> String {
        let history = History::read(self.deployed).await.unwrap_or_default();
        let previous =
            history.succeeded().find(|one| one.status.number < self.release.status.number);
        way_back(self.deployed, &progress_of(&self.release), previous.map(|one| one.status.number))
    }
}

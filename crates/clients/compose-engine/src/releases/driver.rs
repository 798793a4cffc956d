//! Drives the deploy engine in this process, and prints its progress.

use std::time::Duration;

use futures::FutureExt as _;
use quorate_cli::error::{CliError, Result};
use quorate_cli::output::progress::Progress as Screen;
use quorate_cli::output::{hints, print};
use quorate_objects::own::release::{Contents, Spec};
use quorate_objects::time;
use quorate_release::{Engine, LineKind, Next, Outcome, POLL_INTERVAL, Progress, capture};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::{Instant, sleep};

use crate::deployed::Deployed;

/// A command stops waiting when its requests have failed for this long.
pub const OUTAGE_TIMEOUT: Duration = Duration::from_secs(60);
pub const CANCELLING: &str =
    "interrupted; cancelling the deploy. Press Ctrl-C again to stop waiting";

/// Prints each line of the engine's log once.
#[derive(Default)]
pub struct Printer {
    pub screen: Screen,
    /// Standard output belongs to the command of `run`.
    hides_objects: bool,
    printed: usize,
    /// How many held services have been reported.
    held: usize,
}

impl Printer {
    pub fn show(&mut self, progress: &Progress) -> Result<()> {
        for line in progress.log.iter().skip(self.printed) {
            self.screen.clear();
            match line.kind {
                LineKind::Step => self.screen.step(&line.text),
                LineKind::Note => match line.text.strip_prefix("Warning: ") {
                    Some(warning) => hints::warn(warning),
                    None => self.screen.note(&line.text),
                },
                LineKind::Object if self.hides_objects => {}
                LineKind::Object => print::line(&line.text)?,
            }
        }
        self.printed = self.printed.max(progress.log.len());
        if let Some(text) = progress.waiting() {
            self.screen.waiting(&text);
        }
        Ok(())
    }

    /// Whether another service keeps its new version, and the report is still to come.
    pub fn is_newly_mixed(&mut self, progress: &Progress) -> bool {
        let reported = std::mem::replace(&mut self.held, progress.held.len());
        self.held > reported && progress.outcome().is_none()
    }
}

/// The advice that ends a mixed state. `previous` is the last successful release, if one is recorded.
pub fn way_back(deployed: &Deployed, progress: &Progress, previous: Option<u32>) -> String {
    let compose = format!("quorate compose -p {} -n {}", deployed.project, deployed.namespace);
    let command = match previous {
        Some(number) => format!("`{compose} rollback {number}`"),
        None => format!("`{compose} up` with the previous files"),
    };
    format!("To take {} back too, run {command}.", progress.held.join(", "))
}

/// Starts services for `start`, `restart` and `run`. It deletes nothing, and never goes back.
pub async fn start(deployed: &Deployed, spec: &Spec) -> Result<()> {
    let printer = Printer { hides_objects: true, ..Printer::default() };
    Box::pin(drive(deployed, spec, &Contents::default(), printer, None)).await
}

/// Deploys without history. A failure or Ctrl-C brings back what runs now.
pub async fn deploy(deployed: &Deployed, spec: &Spec) -> Result<()> {
    let before = capture(&super::live(deployed).await?);
    let interrupts = signal(SignalKind::interrupt())?;
    Box::pin(drive(deployed, spec, &before, Printer::default(), Some(interrupts))).await
}

async fn drive(
    deployed: &Deployed,
    spec: &Spec,
    before: &Contents,
    mut printer: Printer,
    mut interrupts: Option<Signal>,
) -> Result<()> {
    let engine = Engine { cluster: deployed, spec, before };
    let mut progress = Progress::default();
    let (mut answered_at, mut is_cancelled) = (Instant::now(), false);
    let abandoned = |why: &str| {
        CliError::local(format!(
            "{why}\nWhat was applied stays; run the command again to continue."
        ))
    };
    loop {
        if interrupts.as_mut().is_some_and(|signal| signal.recv().now_or_never().is_some()) {
            if is_cancelled {
                return Err(abandoned("interrupted"));
            }
            is_cancelled = true;
            printer.screen.note(CANCELLING);
            progress.cancel("the deploy was cancelled");
        }
        let next = Box::pin(engine.step(&mut progress, time::timestamp())).await;
        printer.show(&progress)?;
        if printer.is_newly_mixed(&progress) {
            printer.screen.note(&way_back(deployed, &progress, None));
        }
        if next.is_ok() {
            answered_at = Instant::now();
        }
        match next {
            Ok(Next::Done(Outcome::Succeeded)) => return Ok(()),
            Ok(Next::Done(_)) => break,
            Ok(Next::Again) => {}
            Err(error) if answered_at.elapsed() >= OUTAGE_TIMEOUT => {
                return Err(abandoned(&error.to_string()));
            }
            Ok(Next::Wait) | Err(_) => sleep(POLL_INTERVAL).await,
        }
    }
    let mut report = progress.report();
    if !progress.held.is_empty() {
        report = format!("{report}\n{}", way_back(deployed, &progress, None));
    }
    Err(CliError::Plain(report))
}

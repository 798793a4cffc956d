//! Follows a one-off pod from its creation to its exit code, and deletes it when it has to go.

use std::process::ExitCode;
use std::time::Duration;

use quorate_cli::error::{CliError, Result};
use quorate_cli::json::{int, text};
use quorate_cli::output::progress::Progress;
use quorate_cli::terminal::{self, StreamOptions};
use quorate_client::v1::AttachOptions;
use quorate_client::{DeleteOptions, Object};
use quorate_release::STUCK_TIMEOUT;
use quorate_release::health::{Severity, main_status, pod_problem};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::{Instant, sleep};

use crate::claims::{is_lost, node_name};
use crate::deployed::{Deployed, POLL_INTERVAL, has_ended};
use crate::exec::exit_code;
use crate::printable;

/// The signals that stop the command. They are caught from before the pod exists.
pub struct Interrupts {
    hangup: Signal,
    interrupt: Signal,
    terminate: Signal,
}

impl Interrupts {
    pub fn catch() -> Result<Self> {
        Ok(Self {
            hangup: signal(SignalKind::hangup())?,
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
        })
    }

    /// Waits for a signal, and returns the exit code that a shell gives to it.
    async fn next(&mut self) -> ExitCode {
        tokio::select! {
            _ = self.hangup.recv() => ExitCode::from(129),
            _ = self.interrupt.recv() => ExitCode::from(130),
            _ = self.terminate.recv() => ExitCode::from(143),
        }
    }
}

/// A one-off pod that has been created.
pub struct Session<'a> {
    pub deployed: &'a Deployed,
    pub pod: &'a Object,
    /// How long its container may take to start.
    pub timeout: Duration,
}

impl Session<'_> {
    /// Waits until the container has started. Returns an exit code if its command cannot be run or
    /// a signal came first; then, and on failure, the pod is deleted.
    pub async fn detach(&self, interrupts: &mut Interrupts) -> Result<Option<ExitCode>> {
        let result = tokio::select! {
            started = Box::pin(self.wait_until_started()) => started,
            code = interrupts.next() => Ok(Some(code)),
        };
        if !matches!(result, Ok(None)) {
            self.delete(interrupts).await;
        }
        result
    }

    /// Connects to the container until it exits.
    pub async fn run(
        &self,
        streams: StreamOptions,
        remove: bool,
        interrupts: &mut Interrupts,
    ) -> Result<ExitCode> {
        if let Some(code) = self.detach(interrupts).await? {
            return Ok(code);
        }
        let (result, remove) = tokio::select! {
            result = Box::pin(self.follow(streams)) => (result, remove),
            // Deleting the pod is the only way to send its container a signal.
            code = interrupts.next() => (Ok(code), true),
        };
        match &result {
            Ok(_) if !remove => {}
            Ok(_) | Err(CliError::BrokenPipe) => self.delete(interrupts).await,
            // A migration should not be cut short because a master has failed.
            Err(error) => {
                let Object { namespace, name, .. } = self.pod;
                return Err(CliError::local(format!(
                    "lost contact with the command: {}\n  It may still be running. See `quorate \
                     logs -n {namespace} {name}`, and then `quorate delete -n {namespace} pod {name}`.",
                    error.message()
                )));
            }
        }
        result
    }

    async fn current(&self) -> Result<Object> {
        let deleted = || CliError::local(format!("the pod {} was deleted", self.pod.name));
        self.deployed.refresh(self.pod).await?.ok_or_else(deleted)
    }

    async fn wait_until_started(&self) -> Result<Option<ExitCode>> {
        let (start, mut stuck_since, mut progress) = (Instant::now(), None, Progress::new());
        loop {
            let pod = self.current().await?;
            let failed =
                |why: &str| CliError::local(format!("pod {} {}", pod.name, printable(why)));
            let state = &main_status(&pod.value)["state"];
            if state["terminated"]["reason"] == "StartError" {
                let why = text(state, "/terminated/message");
                progress.note(&format!("error: pod {} cannot start: {}", pod.name, printable(why)));
                return Ok(Some(ExitCode::from(start_error_code(why))));
            }
            if state["running"].is_object() || state["terminated"].is_object() {
                return Ok(None);
            }
            if has_ended(&pod) {
                let why = text(&pod.value, "/status/message");
                return Err(failed(&format!("has failed: {why}")));
            }
            let (severity, why) = pod_problem(&pod.value)
                .map_or((Severity::Pending, "has not started".to_owned()), |p| {
                    (p.severity, p.text)
                });
            stuck_since =
                (severity == Severity::Stuck).then(|| stuck_since.unwrap_or_else(Instant::now));
            if severity == Severity::Fatal
                || stuck_since.is_some_and(|t| t.elapsed() >= STUCK_TIMEOUT)
            {
                return Err(failed(&why));
            }
            if start.elapsed() >= self.timeout {
                return Err(failed(&format!("{why} (timed out; see --wait-timeout)")));
            }
            progress.waiting(&format!("pod {} {why}", pod.name));
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Copies the container's output, and returns its exit code. The command sets how long it takes.
    async fn follow(&self, streams: StreamOptions) -> Result<ExitCode> {
        let (client, Object { namespace, name, .. }) = (&self.deployed.client, self.pod);
        let container = text(&self.pod.value, "/spec/containers/0/name").to_owned();
        let StreamOptions { stdin, tty } = streams;
        let options = AttachOptions { container, stdin, stdout: true, stderr: !tty, tty };
        terminal::join(client.attach(namespace, name, options).await?, streams).await?;
        loop {
            let pod = self.current().await?;
            if let Some(exit) = main_status(&pod.value).pointer("/state/terminated") {
                if exit["reason"] == "OOMKilled" {
                    eprintln!("The command ran out of memory.");
                }
                return Ok(exit_code(int(exit, "/exitCode")));
            }
            if is_lost(&pod) || has_ended(&pod) {
                return Err(CliError::local(format!("node {} reports no exit", node_name(&pod))));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Deletes the pod, and waits out its grace period unless another signal cuts that short. The
    /// command's exit code matters more than a failure of this.
    async fn delete(&self, interrupts: &mut Interrupts) {
        let (deployed, pod) = (self.deployed, self.pod);
        let mut progress = Progress::new();
        progress.waiting(&format!("deleting pod {}", pod.name));
        let graceful = Box::pin(async {
            deployed.delete(pod).await?;
            deployed.wait_until_gone(pod).await
        });
        let at_once = DeleteOptions { grace_seconds: Some(1), ..DeleteOptions::default() };
        let result = tokio::select! {
            result = graceful => result,
            _ = interrupts.next() => deployed.delete_with(pod, at_once).await,
        };
        if let Err(error) = result {
            progress
                .note(&format!("warning: {}; `quorate compose down` deletes it", error.message()));
        }
    }
}

/// The exit code of `docker run`: 127 if the command does not exist, 126 if it cannot be executed,
/// and 125 for any other failure. Docker tells them apart only in its message.
fn start_error_code(message: &str) -> u8 {
    match message.split_once("exec: ").map(|(_, cause)| cause) {
        Some(cause) if cause.contains("not found") || cause.contains("no such file") => 127,
        Some(_) => 126,
        None => 125,
    }
}

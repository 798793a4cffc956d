//! Takes one operation to its end: forward through its steps, or back through their undos.
//!
//! Invariant: a step begins only after the status that names it is stored.

use std::panic::AssertUnwindSafe;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt as _;
use quorate_objects::own::operation::{Operation, Phase, Status};
use quorate_objects::time;
use quorate_registry::Consistency;
use quorate_store::SKIPPED_REVISIONS;
use tokio::time::{Instant, sleep};

use super::step::{Action, CANCELLED, INHERITED, Run, Step, StepError, StepResult, shortened};
use super::{OperationOptions, journal};

const FIRST_RETRY: Duration = Duration::from_millis(100);
const MAX_RETRY: Duration = Duration::from_secs(5);
/// Attempts at a step of an operation that can still be undone: about 15 s of backoff.
const MAX_ATTEMPTS: u32 = 9;
const CANCEL_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How often the progress within a step is stored, if it has changed.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);

pub(super) async fn execute(run: &Run, options: &OperationOptions) {
    let found = options.procedures.iter().find(|(type_, _)| run.operation.is(*type_));
    let (steps, status) = (found.map_or(&[][..], |(_, steps)| steps), run.status());
    let position =
        steps.iter().position(|step| status.step.as_ref().is_none_or(|at| at == step.name));
    let Some(mut index) = position else {
        let text = "this master does not know the operation's type or step; upgrade it";
        run.set(|status| status.step_error = Some(text.to_owned()));
        save(run).await;
        // It keeps its locks.
        return std::future::pending().await;
    };
    if status.phase == Phase::Pending {
        run.set(|status| (status.id, status.start_time) = (rand::random(), Some(time::now())));
    }
    let error = if !status.committed && predates_restore(run) {
        Some(INHERITED.to_owned())
    } else if status.phase == Phase::Undoing {
        Some(status.error.unwrap_or_default())
    } else {
        let outcome = forward(run, options, steps, &mut index).await;
        outcome.err().filter(|error| *error != StepError::NothingToDo).map(shortened)
    };
    let phase = match error.as_deref() {
        None => Phase::Succeeded,
        Some(CANCELLED) => Phase::Cancelled,
        Some(_) => Phase::Failed,
    };
    if phase != Phase::Succeeded {
        run.set(|status| (status.error, status.committed) = (error.clone(), false));
        for step in steps[..=index].iter().rev() {
            let Some(undo) = &step.undo else { continue };
            enter(run, Phase::Undoing, Some(step)).await;
            // An undo is retried until it succeeds.
            drop(supervise(run, options, &format!("Undo{}", step.name), undo).await);
        }
    }
    run.set(|status| status.completion_time = Some(time::now()));
    enter(run, phase, None).await;
    let (namespace, name) = (run.namespace(), run.operation.name());
    tracing::info!(namespace, name, ?phase, error, "operation finished");
}

/// Whether the operation was last written before an offline restore, which skips revisions. The
/// machines may be far ahead of its status.
fn predates_restore(run: &Run) -> bool {
    let written =
        run.operation.metadata.resource_version.as_ref().and_then(|text| text.parse().ok());
    let now = run.context().registry().cache().revision();
    written.is_some_and(|written| now.saturating_sub(written) >= SKIPPED_REVISIONS)
}

/// Leaves `index` at the step that has failed.
async fn forward(
    run: &Run,
    options: &OperationOptions,
    steps: &[Step],
    index: &mut usize,
) -> StepResult {
    while let Some(step) = steps.get(*index) {
        if is_cancelled(run) || !enter(run, Phase::Running, Some(step)).await {
            return Err(StepError::failed(CANCELLED));
        }
        supervise(run, options, step.name, &step.run).await?;
        run.repeated.store(false, Ordering::Relaxed);
        *index += 1;
    }
    Ok(())
}

fn can_give_up(status: &Status) -> bool {
    !status.committed && status.phase != Phase::Undoing
}

fn is_cancelled(run: &Run) -> bool {
    let now = || run.context().get::<Operation>(run.namespace(), run.operation.name());
    can_give_up(&run.status()) && now().is_none_or(|now| now.is_cancelled())
}

/// Returns false if a cancellation came before the commit.
async fn enter(run: &Run, phase: Phase, step: Option<&Step>) -> bool {
    run.set(|status| {
        (status.phase, status.step) = (phase, step.map(|step| step.name.to_owned()));
        (status.message, status.step_error) = (None, None);
        status.committed |= phase == Phase::Running && step.is_some_and(|step| step.commits);
    });
    save(run).await
}

/// A deposed leader stays here until it is stopped.
async fn save(run: &Run) -> bool {
    loop {
        match journal::save(run.context(), &run.operation, &run.status()).await {
            Ok(is_saved) => return is_saved,
            Err(error) if error.is_benign() => {}
            Err(error) => tracing::warn!(%error, "failed to store an operation's status; retrying"),
        }
        sleep(SAVE_INTERVAL).await;
    }
}

/// Runs an action, while storing its progress and watching for a cancellation.
async fn supervise(
    run: &Run,
    options: &OperationOptions,
    name: &str,
    action: &Action,
) -> StepResult {
    let (mut saved, mut saved_at) = (run.status(), Instant::now());
    let watch = async {
        while !is_cancelled(run) {
            if saved_at.elapsed() >= SAVE_INTERVAL && saved != run.status() {
                (saved, saved_at) = (run.status(), Instant::now());
                save(run).await;
            }
            sleep(CANCEL_POLL_INTERVAL).await;
        }
    };
    tokio::select! {
        biased;
        result = retry(run, options, name, action) => result,
        () = watch => Err(StepError::failed(CANCELLED)),
    }
}

async fn retry(run: &Run, options: &OperationOptions, name: &str, action: &Action) -> StepResult {
    let (mut attempts, mut delay) = (0_u32, FIRST_RETRY);
    loop {
        let attempt = AssertUnwindSafe(async {
            run.context().registry().sync_cache(Consistency::Linearizable).await?;
            action(run.clone()).await?;
            options.after_step.as_ref().map_or(Ok(()), |hook| hook(run.operation.name(), name))
        });
        let panicked = |_| Err(StepError::failed("the step panicked"));
        let Err(error) = attempt.catch_unwind().await.unwrap_or_else(panicked) else {
            return Ok(());
        };
        attempts = attempts.saturating_add(1);
        let status = run.status();
        let is_final = match error {
            StepError::Retry(_) => can_give_up(&status) && attempts >= MAX_ATTEMPTS,
            StepError::Failed(_) => can_give_up(&status),
            StepError::Aborted(_) | StepError::NothingToDo => true,
        };
        if is_final {
            return Err(error);
        }
        run.set(|status| status.step_error = Some(shortened(error)));
        run.repeated.store(true, Ordering::Relaxed);
        sleep(delay).await;
        delay = (delay * 2).min(MAX_RETRY);
    }
}

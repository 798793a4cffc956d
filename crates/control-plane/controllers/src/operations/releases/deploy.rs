//! The steps of a deploy.
//!
//! Invariant: a release is numbered and concluded while its operation holds the project's lock.

use std::sync::Arc;

use quorate_objects::own::operation::Phase;
use quorate_objects::own::release::{Contents, KIND, Release, Service, Status};
use quorate_objects::time;
use quorate_registry::{RegistryError, Warnings, WriteOptions};
use quorate_release::{
    Cluster, Engine, Error, Line, LineKind, Next, Outcome, POLL_INTERVAL, Progress,
};
use quorate_store::Term;
use serde::Deserialize as _;
use serde_json::json;
use tokio::sync::Mutex;
use tokio::time::sleep;

use super::{OPERATION_PREFIX, neighbours, uid};
use crate::operations::runner::{Run, Step, StepError, StepResult};

/// With the limit on its spec, this leaves a release room for its progress.
const MAX_BEFORE_BYTES: usize = 512 << 10;
const MAX_ERROR_CHARS: usize = 16 << 10;
const MAX_WARNINGS: usize = 50;
const WARNING: &str = "Warning: ";

/// Opens a release's namespace as its author. The term fences the writes, and admission's warnings go
/// to the last argument.
type Connect<C> = Arc<dyn Fn(&Release, Term, Warnings) -> C + Send + Sync>;

/// The steps of the type Deploy. They reach the project's objects only through `connect`.
#[must_use]
pub fn deploy_steps<C: Cluster + Send + 'static>(
    connect: impl Fn(&Release, Term, Warnings) -> C + Send + Sync + 'static,
) -> Vec<Step> {
    let connect: Connect<C> = Arc::new(connect);
    let (forward, back) = (Arc::clone(&connect), Arc::clone(&connect));
    let turns = Arc::default();
    vec![
        Step::new("Record", move |run| record(run, Arc::clone(&connect), Arc::clone(&turns)))
            .undo(conclude),
        Step::new("Apply", move |run| apply(run, Arc::clone(&forward)))
            .undo(move |run| go_back(run, Arc::clone(&back))),
        Step::new("Finish", conclude).commits(),
    ]
}

/// The operation's release, unless that has ended, or was deleted before its turn.
fn unfinished(run: &Run) -> StepResult<Option<Arc<Release>>> {
    let wanted = run.operation.name().strip_prefix(OPERATION_PREFIX);
    let all = run.context().registry().cache().list(&KIND, Some(run.namespace()));
    let found = all.iter().find(|object| Some(object.uid()) == wanted);
    let release = found.map(|object| object.typed::<Release>()).transpose()?;
    Ok(release.filter(|one| !one.status.phase.is_finished()))
}

fn required(run: &Run) -> StepResult<Arc<Release>> {
    unfinished(run)?.ok_or_else(|| StepError::failed("its release was deleted or has ended"))
}

async fn store(
    run: &Run,
    release: &Release,
    change: impl Fn(&mut Status) + Send + Sync,
) -> StepResult {
    let edit = |now: &mut Release| {
        change(&mut now.status);
        uid(now) == uid(release)
    };
    Box::pin(run.context().change_status(release.namespace(), release.name(), edit)).await?;
    Ok(())
}

fn progress_of(release: &Release) -> StepResult<Progress> {
    let stored = Option::<Progress>::deserialize(&release.status.progress);
    let unreadable =
        |error| StepError::failed(format!("failed to read the release's progress: {error}"));
    stored.map(Option::unwrap_or_default).map_err(unreadable)
}

/// Numbers the release, and stores what it would go back to.
async fn record<C: Cluster + Send>(
    run: Run,
    connect: Connect<C>,
    turns: Arc<Mutex<()>>,
) -> StepResult {
    let release = required(&run)?;
    if release.status.before.is_some() {
        return Ok(());
    }
    // Held until the release counts as begun, so that of two simultaneous ones the second sees the first.
    let admit = || async {
        let turn = turns.lock().await;
        neighbours::check(&run, &release).map(|()| turn)
    };
    let _turn = Box::pin(run.wait(admit)).await?;
    let cluster = connect(&release, run.context().term(), Warnings::default());
    let before = match Box::pin(quorate_release::read(&cluster, &release.spec.project)).await {
        Ok(live) => quorate_release::capture(&live),
        Err(Error::Temporary(why)) => return Err(StepError::Retry(why)),
        Err(Error::Refused(why)) => return Err(StepError::Failed(why)),
    };
    let size = json!(before).to_string().len();
    if size > MAX_BEFORE_BYTES {
        return Err(StepError::Failed(format!(
            "the project's objects have {size} bytes, and the limit is {MAX_BEFORE_BYTES}; split the project"
        )));
    }
    let mut earlier = run.context().list::<Release>(Some(run.namespace()));
    earlier.retain(|one| one.spec.project == release.spec.project && one.status.number > 0);
    let latest = earlier.into_iter().max_by_key(|one| one.status.number);
    let mut number = latest.as_ref().map_or(0, |one| one.status.number) + 1;
    if !is_recorded(&before, latest.as_deref())
        && Box::pin(adopt(&run, &release, &before, number)).await?
    {
        number += 1;
    }
    let begin = |status: &mut Status| {
        (status.number, status.phase) = (number, Phase::Running);
        status.before = Some(before.clone());
    };
    store(&run, &release, begin).await
}

/// Whether the newest release accounts for every service that runs. It does not after a deploy without
/// history, or a restore in place.
fn is_recorded(running: &Contents, latest: Option<&Release>) -> bool {
    let known = match latest.map(|one| (one, &one.status.before)) {
        Some((one, Some(before))) if one.status.phase == Phase::Succeeded => {
            quorate_release::contents(&one.spec, before).services
        }
        // A failed release may have left either version of a service.
        Some((one, _)) => one.all_services().cloned().collect(),
        None => Vec::new(),
    };
    running.services.iter().all(|service| known.iter().any(|one| is_same(one, service)))
}

fn is_same(a: &Service, b: &Service) -> bool {
    a.label() == b.label()
        && a.workload["spec"]["template"]["spec"] == b.workload["spec"]["template"]["spec"]
}

/// Records what runs as a release of its own. Returns whether that has taken `number`.
async fn adopt(run: &Run, next: &Release, running: &Contents, number: u32) -> StepResult<bool> {
    let status = Status { number, adopted: true, phase: Phase::Succeeded, ..Status::default() };
    let mut adopted = Release { status, ..Release::default() };
    adopted.metadata.name = Some(format!("adopted-{}", uid(next)));
    adopted.metadata.namespace.clone_from(&next.metadata.namespace);
    adopted.metadata.labels.clone_from(&next.metadata.labels);
    adopted.spec.project.clone_from(&next.spec.project);
    adopted.spec.services.clone_from(&running.services);
    adopted.spec.shared.clone_from(&running.shared);
    let options = WriteOptions::fenced(run.context().term());
    match Box::pin(run.context().registry().create_typed(&adopted, &options)).await {
        Ok(_) => Ok(true),
        // By an earlier attempt, so `number` already comes after it.
        Err(RegistryError::AlreadyExists { .. }) => Ok(false),
        // The deploy may be what repairs these objects.
        Err(RegistryError::Invalid(why)) => {
            run.note(format!("what ran before is missing from the history: {why}"));
            Ok(false)
        }
        Err(error) => Err(error.into()),
    }
}

async fn apply<C: Cluster + Send>(run: Run, connect: Connect<C>) -> StepResult {
    let release = required(&run)?;
    let mut progress = progress_of(&release)?;
    if Box::pin(drive(&run, &release, connect, &mut progress)).await? == Outcome::Succeeded {
        run.set(|status| status.committed = true);
        return Ok(());
    }
    // The rest quotes the application's logs, which do not belong in notifications.
    let report = progress.report();
    Err(StepError::failed(report.lines().next().unwrap_or_default().trim_start_matches("error: ")))
}

async fn go_back<C: Cluster + Send>(run: Run, connect: Connect<C>) -> StepResult {
    let Some(release) = unfinished(&run)? else { return Ok(()) };
    // Without true progress, nothing tells which services have already started on their data.
    let Some(mut progress) = progress_of(&release).ok().filter(|_| !run.is_inherited()) else {
        run.set(|status| status.partly_undone = true);
        return Ok(());
    };
    progress.cancel(&run.status().error.unwrap_or_default());
    let outcome = Box::pin(drive(&run, &release, connect, &mut progress)).await?;
    run.set(|status| status.partly_undone = outcome == Outcome::PartlyUndone);
    Ok(())
}

/// Runs the engine to its end. A round begins only after the previous one's progress is stored.
async fn drive<C: Cluster + Send>(
    run: &Run,
    release: &Release,
    connect: Connect<C>,
    progress: &mut Progress,
) -> StepResult<Outcome> {
    let warnings = Warnings::collecting();
    let cluster = connect(release, run.context().term(), warnings.clone());
    let before = release.status.before.clone().unwrap_or_default();
    let engine = Engine { cluster: &cluster, spec: &release.spec, before: &before };
    let mut stored = progress_of(release)?;
    loop {
        let next = Box::pin(engine.step(progress, time::timestamp())).await;
        log_warnings(&mut progress.log, warnings.take());
        if *progress != stored {
            stored = progress.clone();
            let phase = if stored.is_undoing() { Phase::Undoing } else { Phase::Running };
            store(run, release, |status| (status.phase, status.progress) = (phase, json!(stored)))
                .await?;
        }
        if run.status().held != progress.held {
            record_held(run, release, &progress.held);
        }
        run.doing(progress.waiting().unwrap_or_default());
        run.set(|status| status.step_error = next.as_ref().err().map(ToString::to_string));
        match next {
            Ok(Next::Done(outcome)) => return Ok(outcome),
            Ok(Next::Again) => {}
            Ok(Next::Wait) | Err(_) => sleep(POLL_INTERVAL).await,
        }
    }
}

/// Makes the mixed state a finding while the other services are still going back.
fn record_held(run: &Run, release: &Release, held: &[String]) {
    let mut all = run.context().list::<Release>(Some(run.namespace()));
    all.retain(|one| {
        one.spec.project == release.spec.project && one.status.phase == Phase::Succeeded
    });
    let previous = all.iter().map(|one| one.status.number).max().map(|number| number.to_string());
    run.set(|status| {
        (status.partly_undone, status.held, status.previous) = (true, held.to_vec(), previous);
    });
}

fn log_warnings(log: &mut Vec<Line>, warnings: Vec<String>) {
    for warning in warnings {
        let text = format!("{WARNING}{warning}");
        let count = log.iter().filter(|line| line.text.starts_with(WARNING)).count();
        if count < MAX_WARNINGS && log.iter().all(|line| line.text != text) {
            log.push(Line { kind: LineKind::Note, text });
        }
    }
}

/// Records the outcome. The engine's verdict counts, because a cancellation can come too late.
async fn conclude(run: Run) -> StepResult {
    let Some(release) = unfinished(&run)? else { return Ok(()) };
    let (progress, status) = (progress_of(&release).unwrap_or_default(), run.status());
    let why = status.error.unwrap_or_default();
    let error = match progress.outcome() {
        Some(Outcome::Succeeded) => None,
        Some(_) => Some(progress.report().chars().take(MAX_ERROR_CHARS).collect::<String>()),
        None if status.partly_undone => Some(format!("error: {why}\nNo service was taken back.")),
        None => Some(format!("error: {why}\nNothing was changed.")),
    };
    let phase = match error {
        None => Phase::Succeeded,
        Some(_) if run.was_cancelled() => Phase::Cancelled,
        Some(_) => Phase::Failed,
    };
    store(&run, &release, |status| (status.phase, status.error) = (phase, error.clone())).await
}

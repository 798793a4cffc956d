//! Starts an Operation, and prints its progress until it has finished.

use std::time::Duration;

use quorate_client::{Client, ListOptions, PatchOptions, PatchType, WriteOptions};
use quorate_objects::Typed as _;
use quorate_objects::own::operation::{KIND, Operation, Phase, Status, Work};
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::error::{CliError, Result};
use crate::output::print;
use crate::output::progress::Progress;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The command stops waiting when the masters do not answer, or a step that must succeed keeps failing,
/// for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
const CANCELLED: &str = "interrupted; the operation is cancelled";

/// [`attempt`], for which an operation that was undone is an error.
pub(crate) async fn run(client: &Client, namespace: &str, work: Work) -> Result<()> {
    let status = Box::pin(attempt(client, namespace, work)).await?;
    status.error.map_or(Ok(()), |why| Err(CliError::local(why)))
}

/// Follows the unfinished operation with this spec, or else a new one. Ctrl-C cancels it.
pub(crate) async fn attempt(client: &Client, namespace: &str, work: Work) -> Result<Status> {
    let operation = match Box::pin(start(client, namespace, work)).await {
        Ok(operation) => operation,
        // An old cluster's own error, an unknown kind, would only confuse.
        Err(error) => return crate::skew::check(client).await.and(Err(error)),
    };
    tokio::select! {
        status = Box::pin(follow(client, &operation)) => status,
        _ = tokio::signal::ctrl_c() => Err(match cancel(client, &operation).await {
            Ok(()) => left_running(&operation, CANCELLED),
            Err(error) => left_running(&operation, &format!("not cancelled: {}", error.message())),
        }),
    }
}

fn left_running(operation: &Operation, why: &str) -> CliError {
    let (namespace, name) = (operation.namespace(), operation.name());
    let command = format!("quorate get -n {namespace} operation/{name}");
    let next = match operation.spec.work {
        Work::Upgrade { .. } => "What was restarted stays upgraded, and the same command continues",
        Work::Reboot(_) if why == CANCELLED => {
            "A reboot that has begun goes on, and no other begins"
        }
        Work::Reboot(_) => {
            "The leader continues unless it is cancelled, and a reboot that has begun goes on"
        }
        _ => "The leader finishes or undoes it",
    };
    CliError::local(format!("{why}\n{next}; see `{command}`."))
}

pub(crate) async fn unfinished(client: &Client, namespace: &str) -> Result<Vec<Operation>> {
    let options = ListOptions { namespace: namespace.to_owned(), ..ListOptions::default() };
    let mut all = Box::pin(client.list_as::<Operation>(&options)).await?;
    all.retain(|one| !one.status.phase.is_finished() && !one.is_cancelled());
    Ok(all)
}

pub(crate) async fn cancel(client: &Client, operation: &Operation) -> Result<()> {
    let (patch, options) = (json!({"spec": {"cancel": true}}), PatchOptions::default());
    let (namespace, name) = (operation.namespace(), operation.name());
    Box::pin(client.patch(&KIND, namespace, name, PatchType::Merge, &patch, &options)).await?;
    Ok(())
}

async fn start(client: &Client, namespace: &str, work: Work) -> Result<Operation> {
    let mut others = unfinished(client, namespace).await?.into_iter();
    if let Some(same) = others.find(|one| one.spec.work == work && one.status.error.is_none()) {
        eprintln!("following operation/{}, which is in progress", same.name());
        return Ok(same);
    }
    let new = Operation::new(namespace, work).to_value()?;
    Ok(client.create(&new, &WriteOptions::default()).await?.typed()?)
}

async fn follow(client: &Client, operation: &Operation) -> Result<Status> {
    let (mut progress, mut last, mut fine_at) =
        (Progress::new(), Status::default(), Instant::now());
    // With fewer than three voters, no master answers during a reboot.
    let work = &operation.spec.work;
    let reboot_seconds = work.timeout_seconds().filter(|_| work.reboots()).unwrap_or_default();
    let stall_timeout = STALL_TIMEOUT.max(Duration::from_secs(reboot_seconds.into()));
    loop {
        let read = client.get_as::<Operation>(operation.namespace(), operation.name()).await;
        let trouble = match read {
            Err(error) if error.is_not_found() => {
                let outcome = if last.committed {
                    "has finished"
                } else {
                    "is undone unless it was committed just before"
                };
                return Err(CliError::local(format!("the operation was deleted, and {outcome}")));
            }
            Err(error) => Some(error.message),
            Ok(Operation { status, spec, .. }) => {
                for line in status.log.iter().skip(last.log.len()) {
                    progress.clear();
                    match line.result {
                        true => print::line(&line.text)?,
                        false if !spec.work.claims().is_empty() => progress.step(&line.text),
                        false => progress.note(&line.text),
                    }
                }
                if let Some(why) = status.step_error.as_ref().filter(|_| last.step_error.is_none())
                {
                    progress.note(&format!("warning: {why}; retrying"));
                }
                if status.phase == Phase::Pending && status.message != last.message {
                    progress.note(status.message.as_deref().unwrap_or_default());
                }
                last = status.clone();
                if status.phase.is_finished() {
                    return Ok(status);
                }
                let doing = [&status.message, &status.step_error, &status.step];
                progress.waiting(doing.into_iter().find_map(Option::as_deref).unwrap_or("queued"));
                status.step_error.filter(|_| status.committed || status.phase == Phase::Undoing)
            }
        };
        match trouble {
            Some(why) if fine_at.elapsed() >= stall_timeout => {
                return Err(left_running(operation, &why));
            }
            Some(_) => {}
            None => fine_at = Instant::now(),
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// A duration for `timeoutSeconds`.
pub(crate) fn seconds(duration: Duration) -> Option<u32> {
    Some(duration.as_secs().try_into().unwrap_or(u32::MAX))
}

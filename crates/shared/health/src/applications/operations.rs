//! Operations that are stuck or have failed.

use quorate_objects::own::operation::{Operation, Phase, Work};

use super::{about, codes, items};
use crate::model::{Finding, Observations, Subject};

pub(super) fn finding(operation: &Operation, observed: &Observations) -> Option<Finding> {
    let status = &operation.status;
    // A command shows the failure of its own operation, whose name is generated. But `quorate reboot`
    // may have ended with its machine.
    let is_unseen = status.phase == Phase::Failed
        && (operation.metadata.generate_name.is_none() || !status.machines.is_empty());
    let (code, text) = if is_unseen {
        if is_reboot_completed(operation, observed) {
            return None;
        }
        let why = status.error.as_deref().unwrap_or_default();
        (&codes::OPERATION_FAILED, format!("has failed: {why}"))
    } else {
        (&codes::OPERATION_STUCK, format!("is stuck: {}", status.step_error.as_ref()?))
    };
    Some(about(code, &Subject::of(operation), &text))
}

/// Whether later reboots have taken the machines that the error of `failed` names as the rest, or
/// else the one at which it stopped.
fn is_reboot_completed(failed: &Operation, observed: &Observations) -> bool {
    let is_rebooted = |name: &String| {
        items(&observed.operations).any(|one| {
            let Work::Reboot(spec) = &one.spec.work else { return false };
            let is_selected =
                spec.all == Some(true) || spec.machines.iter().flatten().any(|it| it == name);
            is_selected
                && spec.required != Some(true)
                && one.spec.work.reboots()
                && succeeded_after(one, failed)
        })
    };
    match failed.status.machines.as_slice() {
        [] => false,
        [last] => is_rebooted(last),
        [_, rest @ ..] => rest.iter().all(is_rebooted),
    }
}

fn succeeded_after(later: &Operation, failed: &Operation) -> bool {
    let times = later.status.start_time.as_ref().zip(failed.status.completion_time.as_ref());
    later.status.phase == Phase::Succeeded && times.is_some_and(|(start, end)| start.0 >= end.0)
}

/// The deploys that have left their project between two releases, until a later one succeeds.
pub(super) fn incomplete_deploys(observed: &Observations) -> Vec<Finding> {
    let all = || items(&observed.operations);
    let finding = |failed: &Operation| {
        let project = failed.spec.work.project()?;
        let is_repaired = all().any(|one| {
            (one.namespace(), &one.spec.work) == (failed.namespace(), &failed.spec.work)
                && succeeded_after(one, failed)
        });
        (!is_repaired).then(|| incomplete(failed, project))
    };
    all().filter(|one| one.status.partly_undone).filter_map(finding).collect()
}

fn incomplete(failed: &Operation, project: &str) -> Finding {
    let status = &failed.status;
    let mut text = format!("has left the project {project} between two releases");
    if !status.held.is_empty() {
        text = format!("{text}, with the new version of {}", status.held.join(", "));
    }
    if let Some(why) = &status.error {
        text = format!("{text}: {why}");
    }
    let finding = about(&codes::DEPLOY_INCOMPLETE, &Subject::of(failed), &text);
    let Some(number) = &status.previous else { return finding };
    finding.with_remedy(format!(
        "deploy again, or run `quorate compose -p {project} -n {} rollback {number}`; to accept \
         it, delete the operation",
        failed.namespace()
    ))
}

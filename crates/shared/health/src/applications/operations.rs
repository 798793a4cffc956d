//! Operations that are stuck or have failed.

use quorate_objects::own::operation::{Operation, Phase};

use super::{about, codes, items};
use crate::model::{Finding, Observations, Subject};

pub(super) fn finding(operation: &Operation) -> Option<Finding> {
    let status = &operation.status;
    // A command shows the failure of its own operation, whose name is generated. But `quorate reboot`
    // may have ended with its machine.
    let is_unseen = status.phase == Phase::Failed
        && (operation.metadata.generate_name.is_none() || !status.machines.is_empty());
    let (code, text) = if is_unseen {
        let why = status.error.as_deref().unwrap_or_default();
        (&codes::OPERATION_FAILED, format!("has failed: {why}"))
    } else {
        (&codes::OPERATION_STUCK, format!("is stuck: {}", status.step_error.as_ref()?))
    };
    Some(about(code, &Subject::of(operation), &text))
}

/// The deploys that have left their project between two releases, until a later one succeeds.
pub(super) fn incomplete_deploys(observed: &Observations) -> Vec<Finding> {
    let all = || items(&observed.operations);
    let finding = |failed: &Operation| {
        let (project, status) = (failed.spec.work.project()?, &failed.status);
        let is_repaired = all().any(|one| {
            let times = one.status.start_time.as_ref().zip(status.completion_time.as_ref());
            (one.namespace(), &one.spec.work) == (failed.namespace(), &failed.spec.work)
                && one.status.phase == Phase::Succeeded
                && times.is_some_and(|(start, end)| start.0 >= end.0)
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

//! Operations that are stuck or have failed.

use quorate_objects::own::operation::{Operation, Phase};

use super::{about, codes, items};
use crate::model::{Finding, Observations, Subject};

pub(super) fn finding(operation: &Operation) -> Option<Finding> {
    let status = &operation.status;
    // A command shows the failure of its own operation, whose name is generated.
    let is_unseen = status.phase == Phase::Failed && operation.metadata.generate_name.is_none();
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
        let (project, ended) =
            (failed.spec.work.project()?, failed.status.completion_time.as_ref()?);
        let is_repaired = all().any(|one| {
            (one.namespace(), &one.spec.work) == (failed.namespace(), &failed.spec.work)
                && one.status.phase == Phase::Succeeded
                && one.status.start_time.as_ref().is_some_and(|start| start.0 >= ended.0)
        });
        let why = failed.status.error.as_deref().unwrap_or_default();
        let text = format!("has left the project {project} between two releases: {why}");
        (!is_repaired).then(|| about(&codes::DEPLOY_INCOMPLETE, &Subject::of(failed), &text))
    };
    all().filter(|one| one.status.partly_undone).filter_map(finding).collect()
}

//! The check that no other project runs on a release's data directories. The engine cannot make it,
//! because it sees only one namespace.

use quorate_objects::compose::PROJECT_LABEL;
use quorate_objects::kinds;
use quorate_objects::own::release::{Release, Service};
use quorate_release::object::{is_live_pod, label, owner};
use quorate_release::written_directories;
use serde_json::{Value, json};

use crate::operations::runner::{Run, StepError, StepResult};

/// Fails if another project writes to a directory or is about to, and asks for a retry while one is
/// stopping. The error does not name that project, which the release's author may not see.
pub(super) fn check(run: &Run, release: &Release) -> StepResult {
    let cache = run.context().registry().cache();
    let mut stored = cache.list(&kinds::POD, None);
    stored.extend(cache.list(&kinds::DEPLOYMENT, None));
    stored.retain(|one| one.labels().contains_key(PROJECT_LABEL));
    let mut begun = run.context().list::<Release>(None);
    begun.retain(|one| one.status.before.is_some() && !one.status.phase.is_finished());
    for service in release.spec.services.iter().filter(|one| is_sole_writer(one)) {
        let present = stored.iter().filter(|one| one.mentions(service.label()));
        let planned = begun.iter().flat_map(|one| one.all_services());
        let namesakes = planned.filter(|one| one.label() == service.label());
        let mut objects: Vec<Value> = present.map(|one| one.value()).collect();
        objects.extend(namesakes.map(|one| one.workload.clone()));
        check_service(release, service, &objects)?;
    }
    Ok(())
}

fn is_sole_writer(service: &Service) -> bool {
    let spec = &service.workload["spec"];
    (spec["replicas"] == 1 || spec["parallelism"] == 1)
        && !service.must_complete
        && !service.shares_data
        && !written_directories(&service.workload).is_empty()
}

/// `objects` are pods and workloads.
fn check_service(release: &Release, service: &Service, objects: &[Value]) -> StepResult {
    let (name, wanted) = (&service.name, written_directories(&service.workload));
    let (mut running, mut stopping) = (None, None);
    for object in objects.iter().filter(|one| owner(one) == service.label() && may_write(one)) {
        let is_pod = object["kind"] == "Pod";
        let workload = if is_pod { &json!({"spec": {"template": object}}) } else { object };
        let written = written_directories(workload);
        let Some((_, path)) = written.iter().find(|one| wanted.contains(one)) else { continue };
        let is_own = object["metadata"]["namespace"] == release.namespace()
            && label(object, PROJECT_LABEL) == Some(release.spec.project.as_str());
        let path = path.display();
        match (is_own, is_pod && !is_live_pod(object)) {
            (true, false) => return Ok(()),
            (true, true) => {}
            (false, false) => {
                running = Some(StepError::Failed(format!(
                    "{name} would start on {path}, which another project now writes to; give it \
                     another path. If both are meant to share the data, run `quorate compose up \
                     --data-node {name}=NODE`"
                )));
            }
            (false, true) => {
                stopping = Some(StepError::Retry(format!(
                    "{name} cannot start until a pod of another project has stopped writing to {path}"
                )));
            }
        }
    }
    running.or(stopping).map_or(Ok(()), Err)
}

fn may_write(object: &Value) -> bool {
    if object["kind"] == "Pod" {
        return !matches!(object["status"]["phase"].as_str(), Some("Succeeded" | "Failed"));
    }
    object["spec"]["replicas"] != 0 && object["metadata"]["deletionTimestamp"].is_null()
}

#[cfg(test)]
#[path = "neighbours_test.rs"]
mod tests;

//! Pod and container lookup: resolves arguments such as `POD` or `deploy/NAME` to pods, and picks
//! the container.

use std::time::Duration;

use quorate_client::{Client, Object};
use quorate_objects::{Kind, kinds};
use tokio::time::{Instant, sleep};

use crate::context::{Context, Selectors};
use crate::error::{CliError, Result};
use crate::{json, resource};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Names a pod's default container, when it has several.
const DEFAULT_CONTAINER: &str = "kubectl.kubernetes.io/default-container";

/// The pod that `POD`, `pod/NAME` or `TYPE/NAME` means; of several the one that is most likely
/// to be of use.
pub async fn one(context: &Context, client: &Client, what: &str) -> Result<Object> {
    let (kind, object) = named(context, client, what).await?;
    if kind.kind == "Pod" {
        return Ok(object);
    }
    let mut found = of(client, kind, &object).await?;
    found.sort_by_key(|pod| {
        let running = json::text(&pod.value, "/status/phase") == "Running";
        (!running, !json::condition(&pod.value, "Ready"))
    });
    let total = found.len();
    let pod = found.into_iter().next().ok_or_else(|| {
        CliError::local(format!("{} has no pods yet", resource::reference(kind, &object.name)))
    })?;
    if total > 1 {
        eprintln!("Found {total} pods, using pod/{}", pod.name);
    }
    Ok(pod)
}

/// All pods that it means.
pub async fn all_of(context: &Context, client: &Client, what: &str) -> Result<Vec<Object>> {
    let (kind, object) = named(context, client, what).await?;
    if kind.kind == "Pod" { Ok(vec![object]) } else { of(client, kind, &object).await }
}

async fn named(context: &Context, client: &Client, what: &str) -> Result<(&'static Kind, Object)> {
    let (kind, name) = what.split_once('/').unwrap_or(("pods", what));
    let kind = resource::by_name(kind)?;
    Ok((kind, client.get(kind, context.namespace(), name).await?))
}

/// Pods of a deployment, replica set, job or service.
async fn of(client: &Client, kind: &Kind, owner: &Object) -> Result<Vec<Object>> {
    let pointer = match kind.kind {
        "Service" | "ReplicationController" => "/spec/selector",
        _ => "/spec/selector/matchLabels",
    };
    let labels = json::pairs(&owner.value, pointer, "=").join(",");
    if labels.is_empty() {
        return Err(CliError::local(format!("cannot find pods of a {}", kind.singular)));
    }
    Selectors::of_labels(labels).list(client, &kinds::POD, &owner.namespace).await
}

/// Names of all containers of a pod.
pub fn containers(pod: &Object) -> Vec<String> {
    ["/spec/initContainers", "/spec/containers", "/spec/ephemeralContainers"]
        .iter()
        .flat_map(|pointer| json::list(&pod.value, pointer))
        .map(|container| json::text(container, "/name").to_owned())
        .collect()
}

/// The container that is wanted, or the pod's default, which is then said.
pub fn container(pod: &Object, wanted: Option<&str>) -> Result<String> {
    let all = containers(pod);
    if let Some(name) = wanted {
        if all.iter().any(|known| known == name) {
            return Ok(name.to_owned());
        }
        return Err(CliError::local(format!(
            "container {name} is not valid for pod {}: it has {}",
            pod.name,
            all.join(", ")
        )));
    }
    let main = json::list(&pod.value, "/spec/containers");
    if let Some(name) = pod.value["metadata"]["annotations"][DEFAULT_CONTAINER].as_str() {
        return Ok(name.to_owned());
    }
    let name = main.first().map(|c| json::text(c, "/name").to_owned()).unwrap_or_default();
    if main.len() > 1 {
        eprintln!("Defaulted container {name:?} out of: {}", all.join(", "));
    }
    Ok(name)
}

/// Waits until a container has begun to run, whether it has ended since or not.
pub async fn wait_started(
    client: &Client,
    namespace: &str,
    pod: &str,
    container: &str,
    limit: Duration,
) -> Result<Object> {
    let deadline = Instant::now() + limit;
    loop {
        let object = client.get(&kinds::POD, namespace, pod).await?;
        let statuses = ["containerStatuses", "initContainerStatuses", "ephemeralContainerStatuses"];
        let mut statuses =
            statuses.iter().flat_map(|list| json::list(&object.value, &format!("/status/{list}")));
        let status = statuses.find(|status| json::text(status, "/name") == container);
        let states = ["/state/running", "/state/terminated", "/lastState/terminated"];
        let begun =
            status.is_some_and(|status| states.iter().any(|it| status.pointer(it).is_some()));
        if begun || Instant::now() >= deadline {
            return Ok(object);
        }
        sleep(POLL_INTERVAL).await;
    }
}

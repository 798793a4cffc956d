//! Image probes: pods whose command does not exist. A probe's node pulls the image with the pod's
//! and its own credentials, creates the container, and reports the digest and the volumes in the
//! pod's status. So the CLI needs neither Docker nor access to the registry.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_cli::json::{condition, list, text};
use quorate_client::Object;
use quorate_compose::translate::Workload;
use quorate_objects::compose::PROBE_LABEL;
use quorate_release::health::main_status;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::data::State;
use crate::claims::{is_lost, node_name};
use crate::deployed::{Deployed, POLL_INTERVAL, has_ended, random_suffix, service_of};
use crate::docker::digest_in;
use crate::error::ProbeError;
use crate::printable;

pub const CONCURRENT_PROBES: usize = 8;
const PROBE_COMMAND: &str = "/quorate-image-probe";
/// A pull that takes longer is announced.
const ANNOUNCE_AFTER: Duration = Duration::from_secs(5);

/// The path and the Docker volume of each `VOLUME` for which a pod's spec has no mount.
pub fn reported(pod: &Object) -> impl Iterator<Item = (&str, &str)> {
    let mounts = list(main_status(&pod.value), "/volumeMounts").iter();
    mounts.map(|mount| (text(mount, "/mountPath").trim_end_matches('/'), text(mount, "/name")))
}

/// What a node knows about an image.
#[derive(Clone, Debug)]
pub struct Report {
    /// `REPOSITORY@DIGEST`, or the ID of an image that is from no registry.
    pub image_id: String,
    pub volumes: BTreeSet<String>,
}

impl Report {
    /// The name with the image's digest in that repository, if it has one.
    pub fn reference(&self, name: &str) -> Option<String> {
        digest_in(name, &self.image_id).map(|digest| format!("{name}@{digest}"))
    }
}

pub struct Prober<'a> {
    pub deployed: &'a Deployed,
    pub state: &'a State,
    /// How long a probe may take; none if there are to be no probes.
    pub timeout: Option<Duration>,
}

impl Prober<'_> {
    pub fn may_probe(&self, workload: &Workload) -> bool {
        self.timeout.is_some() && workload.object["spec"]["replicas"] != 0
    }

    /// Probes a service's image with an `imagePullPolicy`.
    ///
    /// # Errors
    /// Why the probe has found nothing.
    pub async fn run(&self, workload: &Workload, policy: &str) -> Result<Report, ProbeError> {
        let mut pod = probe_pod(workload, &self.deployed.project, policy);
        self.prefer_own_node(workload, &mut pod["spec"]);
        let pod = self.deployed.create(&pod).await?;
        let result = self.follow(&pod).await;
        remove(self.deployed, &pod, result.is_ok()).await;
        result
    }

    /// The service will need the image on its node, which may also be the only one that has it.
    pub fn prefer_own_node(&self, workload: &Workload, spec: &mut Value) {
        let own = self.state.pods.iter().filter(|pod| service_of(pod) == Some(&workload.name));
        if let Some(node) = own.filter(|pod| condition(&pod.value, "Ready")).map(node_name).min() {
            prefer_node(spec, node);
        }
    }

    async fn follow(&self, probe: &Object) -> Result<Report, ProbeError> {
        let (start, mut announced) = (Instant::now(), false);
        while Some(start.elapsed()) < self.timeout {
            let pod = self.deployed.refresh(probe).await?.ok_or(ProbeError::Deleted)?;
            if let Some(result) = outcome(&pod) {
                return result;
            }
            if !announced && start.elapsed() >= ANNOUNCE_AFTER {
                let image = text(&pod.value, "/spec/containers/0/image");
                eprintln!("Pulling {image} on node {}", node_name(&pod));
                announced = true;
            }
            sleep(POLL_INTERVAL).await;
        }
        Err(ProbeError::Timeout)
    }
}

/// Deletes a probe, and waits for that if its node has answered. The next `up` or `down` deletes one
/// that is left.
pub async fn remove(deployed: &Deployed, probe: &Object, has_answered: bool) {
    if deployed.delete(probe).await.is_ok() && has_answered {
        let _ = deployed.wait_until_gone(probe).await;
    }
}

/// None while the probe is under way.
pub fn outcome(pod: &Object) -> Option<Result<Report, ProbeError>> {
    let status = main_status(&pod.value);
    if status["containerID"].is_string() {
        let volumes = reported(pod).map(|(path, _)| path.to_owned()).collect();
        return Some(Ok(Report { image_id: text(status, "/imageID").to_owned(), volumes }));
    }
    let mut conditions = list(&pod.value, "/status/conditions").iter();
    let problem = match text(status, "/state/waiting/reason") {
        _ if conditions.any(|one| one["type"] == "PodScheduled" && one["status"] == "False") => {
            ProbeError::Unschedulable
        }
        _ if is_lost(pod) => ProbeError::NodeLost(printable(node_name(pod))),
        _ if has_ended(pod) => ProbeError::Other(printable(text(&pod.value, "/status/message"))),
        "" | "ContainerCreating" => return None,
        reason => ProbeError::Other(printable(
            status["state"]["waiting"]["message"].as_str().unwrap_or(reason),
        )),
    };
    Some(Err(problem))
}

/// A pod that is admitted and placed like the service's, but has no mounts and runs nothing.
pub fn probe_pod(workload: &Workload, project: &str, policy: &str) -> Value {
    let template = &workload.object["spec"]["template"]["spec"];
    let mut container =
        json!({"name": "probe", "command": [PROBE_COMMAND], "imagePullPolicy": policy});
    for field in ["image", "securityContext", "resources"] {
        if let Some(value) = template["containers"][0].get(field) {
            container[field] = value.clone();
        }
    }
    // It has to fit beside the service's pods. A quota only demands that requests are stated.
    if let Some(Value::Object(requests)) = container.pointer_mut("/resources/requests") {
        requests.values_mut().for_each(|amount| *amount = json!("0"));
    }
    let mut spec = json!({
        "containers": [container],
        "restartPolicy": "Never",
        "automountServiceAccountToken": false,
        "terminationGracePeriodSeconds": 1,
    });
    for field in ["nodeSelector", "securityContext"] {
        if let Some(value) = template.get(field) {
            spec[field] = value.clone();
        }
    }
    if let Some(affinity) = template["affinity"].get("nodeAffinity") {
        spec["affinity"]["nodeAffinity"] = affinity.clone();
    }
    json!({"apiVersion": "v1", "kind": "Pod", "spec": spec, "metadata": {
        "name": format!("{}-image-probe-{}", workload.name, random_suffix()),
        "namespace": workload.object["metadata"]["namespace"],
        "labels": {PROBE_LABEL: project},
    }})
}

fn prefer_node(spec: &mut Value, node: &str) {
    let here = json!({"key": "metadata.name", "operator": "In", "values": [node]});
    spec["affinity"]["nodeAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"] =
        json!([{"weight": 100, "preference": {"matchFields": [here]}}]);
}

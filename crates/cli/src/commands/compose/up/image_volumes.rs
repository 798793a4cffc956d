//! Finds the `VOLUME`s of the services' images, which need a PVC before the first container starts.
//!
//! An image that the local Docker lacks is inspected by a *probe*: a pod whose command does not exist.
//! Its node pulls the image, creates the container, and reports the volumes in the pod's status.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::{StreamExt as _, stream};
use quorate_client::Object;
use quorate_compose::translate::{
    IMAGE_VOLUMES_ANNOTATION, ImageVolumes, MOUNT_ANNOTATION, Workload,
};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::data::State;
use super::health::main_status;
use super::host::docker;
use super::nodes::without_image_volumes;
use crate::commands::compose::claims::node_name;
use crate::commands::compose::deployed::{
    Deployed, POLL_INTERVAL, PROBE_LABEL, annotation, is_workload, service_of,
};
use crate::error::Result;
use crate::json::{list, name, text};

const CONCURRENT_INSPECTIONS: usize = 8;
const PROBE_COMMAND: &str = "/quorate-image-probe";

/// The path and the Docker volume of each `VOLUME` for which a pod's spec has no mount.
pub fn reported(pod: &Object) -> impl Iterator<Item = (&str, &str)> {
    let mounts = list(main_status(&pod.value), "/volumeMounts").iter();
    mounts.map(|mount| (normal(text(mount, "/mountPath")), text(mount, "/name")))
}

fn normal(path: &str) -> &str {
    path.trim_end_matches('/')
}

fn image_of(workload: &Workload) -> &str {
    text(&workload.object, "/spec/template/spec/containers/0/image")
}

/// The inputs of the search.
pub struct Inspector<'a> {
    pub deployed: &'a Deployed,
    pub state: &'a State,
    /// The project's stored objects.
    pub existing: &'a [Object],
    /// The IDs of locally built images.
    pub image_ids: &'a BTreeMap<String, String>,
    /// How long a probe may take; none if there are to be no probes.
    pub probe_timeout: Option<Duration>,
}

impl Inspector<'_> {
    /// The volumes by service. A one-off service that is known to end keeps nothing.
    pub async fn run(&self, workloads: &[&Workload]) -> Result<BTreeMap<String, ImageVolumes>> {
        if self.probe_timeout.is_some() {
            self.deployed.delete_probes().await?;
        }
        let earlier = without_image_volumes(self.state.nodes());
        let searches =
            workloads.iter().filter(|one| !one.must_complete).map(|one| self.search(one, &earlier));
        let found: Vec<_> = stream::iter(searches).buffered(CONCURRENT_INSPECTIONS).collect().await;
        Ok(found.into_iter().collect())
    }

    /// `earlier` names the nodes whose agents do not report image volumes.
    async fn search(&self, workload: &Workload, earlier: &[&str]) -> (String, ImageVolumes) {
        let image = image_of(workload);
        let image = self.image_ids.get(image).map_or(image, String::as_str);
        let is_own = |object: &&Object| service_of(object) == Some(&workload.name);
        let pods: Vec<&Object> = self.state.pods.iter().filter(is_own).collect();
        let mut known = self.recorded(workload, image);
        // An earlier agent would delete the volumes with the pod that the new claims replace.
        if known.is_none() && !pods.iter().any(|pod| earlier.contains(&node_name(pod))) {
            known = match inspect_locally(image).await {
                None => self.probe(workload, earlier).await,
                found => found,
            };
        }
        let mut volumes = match known {
            Some(paths) => ImageVolumes { image: image.to_owned(), paths },
            // Whatever has a claim must stay mounted.
            None => {
                let claims = self.existing.iter().filter(is_own);
                let paths = claims.filter_map(|claim| annotation(&claim.value, MOUNT_ANNOTATION));
                ImageVolumes { image: String::new(), paths: paths.map(str::to_owned).collect() }
            }
        };
        // The tag may lead to another image on the node.
        let same = pods
            .iter()
            .filter(|p| text(&p.value, "/spec/containers/0/image") == image_of(workload));
        volumes.paths.extend(same.flat_map(|pod| reported(pod)).map(|(path, _)| path.to_owned()));
        volumes.paths.retain(|path| path.starts_with('/'));
        (workload.service.clone(), volumes)
    }

    /// What an earlier run found for this image.
    fn recorded(&self, workload: &Workload, image: &str) -> Option<BTreeSet<String>> {
        let mut stored = self.existing.iter().filter(|object| is_workload(object));
        let stored = stored.find(|object| object.name == workload.name)?;
        let record = annotation(&stored.value, IMAGE_VOLUMES_ANNOTATION)?;
        let mut record: Value = serde_json::from_str(record).ok()?;
        (record["image"] == image).then(|| serde_json::from_value(record["paths"].take()).ok())?
    }

    async fn probe(&self, workload: &Workload, earlier: &[&str]) -> Option<BTreeSet<String>> {
        let deadline = Instant::now() + self.probe_timeout?;
        if workload.object["spec"]["replicas"] == 0 {
            return None;
        }
        let pod = probe_pod(workload, &self.deployed.project, earlier);
        let result = self.run_probe(&pod, deadline).await;
        // The next `up` or `down` deletes a probe that is left.
        if let Ok(Some(pod)) = self.deployed.get("Pod", name(&pod)).await
            && self.deployed.delete(&pod).await.is_ok()
            && Instant::now() < deadline
        {
            let _ = self.deployed.wait_until_gone(&pod).await;
        }
        let problem = match result {
            Ok(Ok(paths)) => return Some(paths),
            Ok(Err(problem)) => problem,
            Err(error) => error.message(),
        };
        eprintln!(
            "warning: [DATA] failed to inspect the image of {}: {problem}; if it declares a VOLUME, \
             that is deleted with the pod until `quorate compose up` has run again",
            workload.service
        );
        None
    }

    /// The image's volumes, or why the probe has not found them.
    async fn run_probe(
        &self,
        pod: &Value,
        deadline: Instant,
    ) -> Result<Result<BTreeSet<String>, String>> {
        self.deployed.create(pod).await?;
        while Instant::now() < deadline {
            let Some(pod) = self.deployed.get("Pod", name(pod)).await? else {
                return Ok(Err("its pod was deleted".to_owned()));
            };
            let status = main_status(&pod.value);
            let mut conditions = list(&pod.value, "/status/conditions").iter();
            match text(status, "/state/waiting/reason") {
                _ if status["containerID"].is_string() => {
                    return Ok(Ok(reported(&pod).map(|(path, _)| path.to_owned()).collect()));
                }
                _ if conditions
                    .any(|one| one["type"] == "PodScheduled" && one["status"] == "False") =>
                {
                    return Ok(Err(
                        "no suitable node of release 0.3 or later is available".to_owned()
                    ));
                }
                "" | "ContainerCreating" => sleep(POLL_INTERVAL).await,
                reason => return Ok(Err(reason.to_owned())),
            }
        }
        Ok(Err("the pull timed out".to_owned()))
    }
}

async fn inspect_locally(image: &str) -> Option<BTreeSet<String>> {
    let config = docker(&["image", "inspect", "--format", "{{json .Config}}", "--", image]).await?;
    let config: Value = serde_json::from_str(&config).ok()?;
    let paths = config["Volumes"].as_object().into_iter().flatten();
    Some(paths.map(|(path, _)| normal(path).to_owned()).collect())
}

/// A pod that is admitted and placed like the service's, but has no mounts and runs nothing. It
/// avoids the `earlier` nodes.
fn probe_pod(workload: &Workload, project: &str, earlier: &[&str]) -> Value {
    let template = &workload.object["spec"]["template"]["spec"];
    let mut container = json!({"name": "probe", "command": [PROBE_COMMAND]});
    for field in ["image", "imagePullPolicy", "securityContext", "resources"] {
        if let Some(value) = template["containers"][0].get(field) {
            container[field] = value.clone();
        }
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
    avoid_nodes(&mut spec, earlier);
    json!({"apiVersion": "v1", "kind": "Pod", "spec": spec, "metadata": {
        "name": format!("{}-image-probe", workload.name),
        "namespace": workload.object["metadata"]["namespace"],
        "labels": {PROBE_LABEL: project},
    }})
}

/// Keeps a pod off the named nodes. A service's node affinity has at most one required term.
fn avoid_nodes(spec: &mut Value, nodes: &[&str]) {
    if nodes.is_empty() {
        return;
    }
    let affinity = &mut spec["affinity"]["nodeAffinity"];
    let required = &mut affinity["requiredDuringSchedulingIgnoredDuringExecution"];
    let mut term = required["nodeSelectorTerms"].get(0).cloned().unwrap_or_default();
    let avoid =
        |node: &&str| json!({"key": "metadata.name", "operator": "NotIn", "values": [node]});
    term["matchFields"] = nodes.iter().map(avoid).collect();
    required["nodeSelectorTerms"] = json!([term]);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn avoiding_nodes_keeps_placement() {
        let spec = |term: Value| {
            json!({"affinity": {"nodeAffinity": {
                "requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]},
            }}})
        };
        let fields = json!([{"key": "metadata.name", "operator": "NotIn", "values": ["old"]}]);
        let labels = json!([{"key": "disk", "operator": "Exists"}]);
        let mut free = json!({});
        avoid_nodes(&mut free, &[]);
        assert_eq!(free, json!({}));
        avoid_nodes(&mut free, &["old"]);
        assert_eq!(free, spec(json!({"matchFields": fields})));
        let mut placed = spec(json!({"matchExpressions": labels}));
        avoid_nodes(&mut placed, &["old"]);
        assert_eq!(placed, spec(json!({"matchExpressions": labels, "matchFields": fields})));
    }
}

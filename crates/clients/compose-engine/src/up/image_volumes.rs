//! Finds the `VOLUME`s of the services' images, which need a PVC before the first container starts.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt as _, stream};
use quorate_cli::json::text;
use quorate_client::Object;
use quorate_compose::translate::{
    IMAGE_VOLUMES_ANNOTATION, ImagePin, ImageVolumes, MOUNT_ANNOTATION, Workload,
};
use serde_json::Value;

use super::images::Resolved;
use super::probe::{CONCURRENT_PROBES, Prober, reported};
use crate::deployed::{PULL_POLICY, annotation, image_of, is_workload, service_of};
use crate::error::ProbeError;

pub struct Inspector<'a> {
    pub prober: &'a Prober<'a>,
    /// The project's stored objects.
    pub existing: &'a [Object],
    /// What has been learned about the images, by service.
    pub resolved: &'a BTreeMap<String, Resolved>,
}

impl Inspector<'_> {
    /// The volumes by service, for workloads whose images are pinned. A one-off service that is known
    /// to end keeps nothing.
    pub async fn run(&self, workloads: &[&Workload]) -> BTreeMap<String, ImageVolumes> {
        let searches =
            workloads.iter().filter(|one| !one.must_complete).map(|one| self.search(one));
        stream::iter(searches).buffered(CONCURRENT_PROBES).collect().await
    }

    async fn search(&self, workload: &Workload) -> (String, ImageVolumes) {
        let resolved = self.resolved.get(&workload.service);
        let image = match resolved.and_then(|one| one.pin.as_ref()) {
            Some(ImagePin::Recorded(id)) => id.as_str(),
            _ => image_of(workload),
        };
        let is_own = |object: &&Object| service_of(object) == Some(&workload.name);
        let pods: Vec<&Object> = self.prober.state.pods.iter().filter(is_own).collect();
        let known = match self.recorded(workload, image) {
            None => self.inspect(workload, resolved).await,
            recorded => recorded,
        };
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

    async fn inspect(
        &self,
        workload: &Workload,
        resolved: Option<&Resolved>,
    ) -> Option<BTreeSet<String>> {
        let found = match resolved.and_then(|one| one.volumes.clone()) {
            Some(found) => found,
            None if self.prober.may_probe(workload) => {
                let report = self.prober.run(workload, text(&workload.object, PULL_POLICY)).await;
                report.map(|report| report.volumes)
            }
            None => return None,
        };
        let warn = |problem: &ProbeError| {
            eprintln!(
                "warning: [DATA] failed to inspect the image of {}: {problem}; if it declares a \
                 VOLUME, that is deleted with the pod until `quorate compose up` has run again",
                workload.service
            );
        };
        found.inspect_err(warn).ok()
    }
}

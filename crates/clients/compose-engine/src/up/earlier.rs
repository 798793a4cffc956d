//! What earlier commands have left of a project's data, outside its own objects: restored PVCs,
//! retained PVs, and the volumes and pods that it had under other names. No I/O.

use std::collections::BTreeSet;
use std::path::Path;

use quorate_cli::json::{int, list, name, text};
use quorate_client::Object;
use quorate_compose::Project;
use quorate_compose::translate::{
    Application, DataGroup, MOUNT_ANNOTATION, Workload, service_label,
};
use quorate_objects::compose::{PROJECT_LABEL, is_data_path};
use quorate_objects::k8s_openapi::api::core::v1::PersistentVolume;
use quorate_objects::volume_identity::Identity;
use quorate_objects::{storage, volume_access};
use quorate_release::stopped;
use serde_json::Value;

use crate::claims::{is_placed, node_of, pinned_path};
use crate::deployed::{
    VOLUME, annotation, has_ended, is_terminating, label, service_name, service_of,
};
use crate::error::LocateError;
use crate::volumes::{Kept, kept_by_file};

/// The rest of the cluster, as far as the user may list it.
#[derive(Default)]
pub struct Earlier {
    /// The value of this project's label.
    pub project: String,
    pub namespace: String,
    /// The PVCs of all projects.
    pub claims: Vec<Object>,
    /// The pods of all projects.
    pub pods: Vec<Object>,
    pub volumes: Vec<PersistentVolume>,
}

fn project_of(object: &Object) -> &str {
    label(&object.value, PROJECT_LABEL).unwrap_or_default()
}

/// The command line that selects an object's project.
fn command_for(object: &Object) -> String {
    format!("quorate compose -p {} -n {}", project_of(object), object.namespace)
}

pub fn is_live(pod: &Object) -> bool {
    !is_terminating(pod) && !has_ended(pod)
}

impl Earlier {
    fn is_own(&self, object: &Object) -> bool {
        object.namespace == self.namespace && project_of(object) == self.project
    }

    /// The other projects that pin a directory, each with its node.
    pub fn pins(&self, directory: &Path) -> Vec<(&str, &str)> {
        let others = self.claims.iter().filter(|pin| !self.is_own(pin));
        let same = others.filter(|pin| pinned_path(pin) == Some(directory));
        same.filter_map(|pin| Some((project_of(pin), node_of(pin)?))).collect()
    }

    fn namesakes<'a>(&'a self, claim: &'a str) -> impl Iterator<Item = &'a Object> {
        self.claims.iter().filter(move |one| {
            one.name == claim
                && one.namespace != self.namespace
                && is_placed(one)
                && !is_terminating(one)
        })
    }

    /// For a claim without data: the PV that is reserved for it, if any.
    ///
    /// # Errors
    /// If its data is where the claim cannot reach it.
    pub fn reserved(&self, claim: &str) -> Result<Option<&PersistentVolume>, LocateError> {
        let mut retained = None;
        for volume in self.volumes.iter().filter(|one| one.metadata.deletion_timestamp.is_none()) {
            let Some(owner) = storage::claim_ref(volume).filter(|owner| {
                owner.name.as_deref() == Some(claim)
                    && owner.namespace.as_ref() == Some(&self.namespace)
            }) else {
                continue;
            };
            // Adoption finds such a volume again.
            if storage::is_adopted(volume) {
                continue;
            }
            if owner.uid.as_deref().is_none_or(str::is_empty) {
                return Ok(Some(volume));
            }
            let policy =
                volume.spec.as_ref().and_then(|it| it.persistent_volume_reclaim_policy.as_deref());
            if policy == Some("Retain") && Identity::of(volume).superseded.is_none() {
                let created = volume.metadata.creation_timestamp.as_ref().map(|time| time.0);
                retained = retained.max(volume.metadata.name.clone().map(|name| (created, name)));
            }
        }
        if let Some((_, volume)) = retained {
            return Err(LocateError::Retained { claim: claim.to_owned(), volume });
        }
        match self.namesakes(claim).find(|one| project_of(one) != self.project) {
            None => Ok(None),
            Some(other) => Err(LocateError::OtherNamespace {
                claim: claim.to_owned(),
                namespace: other.namespace.clone(),
                command: command_for(other),
            }),
        }
    }

    /// Whether a move or a restore has replaced this adopted Docker volume.
    pub fn is_superseded(&self, name: &str, node: &str) -> bool {
        self.volumes.iter().any(|one| {
            storage::docker_volume(one).is_some_and(|docker| docker.name == name)
                && volume_access::local_node(one) == Some(node)
                && Identity::of(one).superseded.is_some()
        })
    }

    /// Checks that a service with one replica is not running already, under an earlier name of its
    /// own or of its project. `stays` says whether a service is an orphan that is not being removed.
    pub fn check_renamed(
        &self,
        workload: &Workload,
        stays: impl Fn(&str) -> bool,
    ) -> Result<(), LocateError> {
        let spec = &workload.object["spec"];
        let replicas = || self.pods.iter().filter(|pod| is_live(pod) && service_of(pod).is_some());
        let is_namesake = |pod: &Object| service_of(pod) == Some(&workload.name);
        let is_single = int(spec, "/replicas") + int(spec, "/parallelism") == 1;
        if !is_single
            || workload.must_complete
            || replicas().any(|pod| self.is_own(pod) && is_namesake(pod))
        {
            return Ok(());
        }
        let own = mounts(&spec["template"]["spec"], &self.namespace);
        let twin = replicas().find(|pod| {
            let is_earlier =
                if self.is_own(pod) { stays(service_name(pod)) } else { is_namesake(pod) };
            is_earlier && !own.is_disjoint(&mounts(&pod.value["spec"], &pod.namespace))
        });
        let Some(twin) = twin else { return Ok(()) };
        let remedy = if self.is_own(twin) {
            "quorate compose up --remove-orphans".to_owned()
        } else {
            format!("{} down", command_for(twin))
        };
        let other = format!("{} of project {}", service_name(twin), project_of(twin));
        Err(LocateError::Renamed { service: workload.service.clone(), other, remedy })
    }

    /// Checks that no other project has taken over the data of a stopped service with one replica.
    pub fn check_resumed(&self, stored: &Object) -> Result<(), LocateError> {
        let Some(patch) = stopped::resume(&stored.value) else { return Ok(()) };
        let spec = &stored.value["spec"];
        let is_single = int(&patch, "/spec/replicas") + int(spec, "/parallelism") == 1;
        let own = mounts(&spec["template"]["spec"], &self.namespace);
        let twin =
            self.pods.iter().filter(|pod| !has_ended(pod) && !self.is_own(pod)).find(|pod| {
                service_of(pod) == service_of(stored)
                    && !own.is_disjoint(&mounts(&pod.value["spec"], &pod.namespace))
            });
        let Some(twin) = twin.filter(|_| is_single) else { return Ok(()) };
        let service = service_name(stored).to_owned();
        Err(LocateError::TakenOver { service, command: command_for(twin) })
    }

    /// For a claim that starts empty, as it would in Docker Compose: where its user may expect data from.
    pub fn hint(&self, project: &Project, group: &DataGroup, claim: &str) -> Option<String> {
        if let Some(other) = self.namesakes(claim).next() {
            let namespace = &other.namespace;
            return Some(format!(
                "volume {claim} starts empty; `-n {namespace}` selects the one in that namespace"
            ));
        }
        let target = group.anonymous.iter().find(|one| one.claim == claim).map(|one| &*one.target);
        let mut own = self.claims.iter().filter(|one| self.is_own(one) && is_placed(one));
        let unused = own.find(|one| match service_of(one) {
            Some(service) => {
                !defines(project, service) && annotation(&one.value, MOUNT_ANNOTATION) == target
            }
            None => {
                target.is_none()
                    && pinned_path(one).is_none()
                    && kept_by_file(project, &one.name) == Some(Kept::Orphan)
            }
        })?;
        Some(format!(
            "volume {claim} starts empty, and no service uses the volume {0} any longer; if that has \
             the data, mount it as a volume with `external: true` and `name: {0}`",
            unused.name
        ))
    }
}

/// Whether the file has a service with this name or label.
pub fn defines(project: &Project, service: &str) -> bool {
    let mut names = project.services.keys().chain(project.disabled_services.keys());
    names.any(|name| name == service || service_label(name) == service)
}

/// The source, subPath and target of each writable mount of persistent data.
fn mounts<'a>(pod: &'a Value, namespace: &str) -> BTreeSet<(String, &'a str, &'a str)> {
    let all = list(pod, "/containers/0/volumeMounts").iter();
    let found = all.filter(|mount| mount["readOnly"] != true).filter_map(|mount| {
        let volume = list(pod, "/volumes").iter().find(|one| one["name"] == mount["name"])?;
        let path = volume["hostPath"]["path"].as_str().filter(|path| is_data_path(Path::new(path)));
        let claim = volume["persistentVolumeClaim"]["claimName"].as_str();
        let source =
            claim.map(|claim| format!("{namespace}/{claim}")).or(path.map(str::to_owned))?;
        Some((source, text(mount, "/subPath"), text(mount, "/mountPath")))
    });
    found.collect()
}

/// Reconciles the file's PVCs with the stored ones, which keep their size, access modes and project.
/// One that `volume restore` created is shown with the annotations that it is about to get.
pub fn take_over(application: &mut Application, claims: &mut [Object]) {
    let supporting = application.workloads.iter_mut().flat_map(|one| &mut one.supporting);
    for wanted in
        application.shared.iter_mut().chain(supporting).filter(|one| one["kind"] == VOLUME)
    {
        let stored = claims.iter_mut().find(|one| one.name == name(wanted) && !is_terminating(one));
        let Some(stored) = stored else { continue };
        for field in ["accessModes", "resources"] {
            wanted["spec"][field] = stored.value["spec"][field].clone();
        }
        if let Some(project) = label(&stored.value, PROJECT_LABEL) {
            wanted["metadata"]["labels"][PROJECT_LABEL] = project.into();
            continue;
        }
        for (key, value) in wanted["metadata"]["annotations"].as_object().into_iter().flatten() {
            stored.value["metadata"]["annotations"][key] = value.clone();
        }
    }
}

#[cfg(test)]
#[path = "earlier_test.rs"]
mod tests;

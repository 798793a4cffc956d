//! Findings about what is stored only on the lost machines: volumes, host directories and images.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use quorate_objects::pushed_image::Catalog;
use quorate_objects::volume_protection::{PINNED_PATH, Protection};
use quorate_objects::{image_name, pod, storage, time};
use quorate_registry::StoredCatalog;

use super::finding::{Finding, FindingKind};
use super::replacement::Displaced;
use super::timetable::{Blocker, Cause};
use super::workloads::workload_of;
use super::{Forecaster, Loss};
use crate::nodes::mobility;

/// Where volumes and images are.
pub(super) struct Locations {
    /// The PVCs that few nodes can reach, with those nodes.
    claims: Vec<(Protection, BTreeSet<String>)>,
    /// The nodes that run each image that has no registry digest.
    local_images: HashMap<String, BTreeSet<String>>,
}

/// The pod's images that Docker did not pull from a registry.
fn local_images(object: &Pod) -> impl Iterator<Item = String> {
    let local = pod::container_statuses(object).filter(|it| it.image_id.starts_with("sha256:"));
    local.map(|status| image_name::tagged(&status.image))
}

impl Locations {
    /// Leaves out the PVCs that more than `most` nodes can reach.
    pub fn find(cluster: &Forecaster, most: usize) -> Self {
        let context = &cluster.context;
        let no_labels = BTreeMap::new();
        let locate = |state: Protection| {
            let claim = context.get::<PersistentVolumeClaim>(&state.namespace, &state.name)?;
            let volume = context.get::<PersistentVolume>("", storage::volume_of(&claim)?)?;
            storage::node_affinity(&volume)?;
            let reaching = cluster.nodes.iter().filter(|(name, node)| {
                storage::reaches(&volume, name, node.metadata.labels.as_ref().unwrap_or(&no_labels))
            });
            let nodes: BTreeSet<String> = reaching.map(|it| it.0.clone()).take(most + 1).collect();
            (1..=most).contains(&nodes.len()).then_some((state, nodes))
        };
        let claims = context.registry().cache().volume_protection();
        let mut images = HashMap::<String, BTreeSet<String>>::new();
        for object in context.list::<Pod>(None) {
            for image in local_images(&object) {
                images.entry(image).or_default().extend(pod::node_name(&object).map(str::to_owned));
            }
        }
        Self { claims: claims.into_iter().filter_map(locate).collect(), local_images: images }
    }

    pub fn findings(
        &self,
        cluster: &Forecaster,
        loss: &Loss<'_>,
        all: &[Displaced],
    ) -> Vec<Finding> {
        let lost = self.claims.iter().filter(|(_, nodes)| nodes.is_subset(loss.machines));
        let mut findings: Vec<Finding> = lost.map(|(state, _)| claim_finding(state)).collect();
        let mut seen = BTreeSet::new();
        let mut catalogs = HashMap::new();
        for one in all.iter().filter(|one| one.cause == Cause::NodeLost) {
            if one.replaced == Err(Blocker::DaemonSet) {
                continue;
            }
            let workload = workload_of(&cluster.context, &one.pod);
            let paths = one.pod.spec.iter().flat_map(mobility::host_data);
            let paths = paths.filter(|path| !is_pinned(cluster, &one.pod, path));
            let mut own: Vec<Finding> = paths.map(|path| path_finding(&workload, path)).collect();
            // Only a replacement needs the image.
            if one.replaced.is_ok() {
                let namespace = one.pod.metadata.namespace.as_deref().unwrap_or_default();
                let catalog = catalogs.entry(namespace).or_insert_with(|| {
                    StoredCatalog::load(cluster.context.registry().cache(), namespace)?
                        .read()
                        .ok()?
                });
                let check =
                    |image: String| self.image_finding(loss, catalog.as_ref(), &workload, &image);
                own.extend(local_images(&one.pod).filter_map(check));
            }
            own.retain(|finding| seen.insert((finding.object.clone(), finding.message.clone())));
            findings.extend(own);
        }
        findings
    }

    fn image_finding(
        &self,
        loss: &Loss<'_>,
        catalog: Option<&Catalog>,
        workload: &str,
        image: &str,
    ) -> Option<Finding> {
        let finding =
            |message, remedy| Finding::new(FindingKind::Image, workload.into(), message, remedy);
        let pushed = catalog.map(|catalog| catalog.resolve_all(image)).unwrap_or_default();
        if !pushed.is_empty() {
            return pushed.iter().any(|one| one.nodes.is_subset(loss.machines)).then(|| {
                let message = format!("the cluster stores the image {image} only there");
                finding(message, "keep a copy elsewhere, to run `quorate image push` again")
                    .critical()
            });
        }
        self.local_images.get(image)?.is_subset(loss.machines).then(|| {
            let message = format!(
                "the image {image} is not from a registry, and no other node runs it: a replacement \
                 starts only where it has been loaded"
            );
            finding(message, "store it in the cluster with `quorate image push`")
        })
    }
}

fn claim_finding(state: &Protection) -> Finding {
    let object = format!("{}/persistentvolumeclaim/{}", state.namespace, state.name);
    let finding =
        |message: &str, remedy| Finding::new(FindingKind::Data, object.clone(), message, remedy);
    match state.last_backup {
        None => Finding {
            // The schedule `off` accepts the risk.
            critical: state.unprotected,
            ..finding(
                "its data is only there, and has no backup",
                "back it up with `quorate volume schedule`, or use replicated storage (docs/storage.md)",
            )
        },
        Some(_) if state.backup_on_node => finding(
            "its data is only there, and its backups are in a directory of that node",
            "choose S3 or a network share with `quorate volume configure`",
        )
        .critical(),
        Some(made) => {
            let age = time::duration((time::timestamp().as_second() - made).max(0));
            finding(
                &format!("its data is only there; writes since its backup of {age} ago are lost"),
                "after the loss, run `quorate volume restore`",
            )
        }
    }
}

/// Whether one of the pod's PVCs stands for the path, and so has its finding.
fn is_pinned(cluster: &Forecaster, object: &Pod, path: &str) -> bool {
    let namespace = object.metadata.namespace.as_deref().unwrap_or_default();
    let claims = storage::claims_of(object)
        .filter_map(|(_, name)| cluster.context.get::<PersistentVolumeClaim>(namespace, &name));
    let mut pinned =
        claims.filter_map(|claim| claim.metadata.annotations.as_ref()?.get(PINNED_PATH).cloned());
    pinned.any(|directory| std::path::Path::new(path).starts_with(directory))
}

fn path_finding(workload: &str, path: &str) -> Finding {
    let message = format!("what it has written to the host's {path} is only there");
    let remedy =
        "keep that data in a PVC, which can be backed up (docs/reference/volume-backups.md)";
    Finding::new(FindingKind::Data, workload.to_owned(), message, remedy).critical()
}

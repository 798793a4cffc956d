//! Attachment planner: decides which VolumeAttachments to create and delete, and why pods wait.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{
    CSIPersistentVolumeSource, Node, PersistentVolume, PersistentVolumeClaim, Pod,
};
use k8s_openapi::api::storage::v1::{
    CSIDriver, CSINode, VolumeAttachment, VolumeAttachmentSource, VolumeAttachmentSpec,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use quorate_objects::node::{OUT_OF_SERVICE, is_out_of_service};
use quorate_objects::{Typed, csi, fencing, kinds, node, pod, storage};
use quorate_registry::{Cache, Object};

/// How far the attachment of a pod's volume is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    Attaching,
    /// Holds the message for the pod's Event.
    Blocked(String),
    Attached,
}

/// The progress of one volume of one pod.
pub(super) struct Report {
    pub pod: Arc<Pod>,
    pub volume: String,
    pub progress: Progress,
}

/// The writes that bring the VolumeAttachments in line with the pods.
#[derive(Default)]
pub(super) struct Plan {
    pub attach: Vec<VolumeAttachment>,
    /// Each with the version of its Node that the decision is based on.
    pub detach: Vec<(Arc<VolumeAttachment>, Option<Arc<Node>>)>,
    pub reports: Vec<Report>,
}

/// The pods that need one volume on one node.
struct Demand<'a> {
    volume: &'a PersistentVolume,
    source: &'a CSIPersistentVolumeSource,
    node: &'a Node,
    pods: Vec<&'a Arc<Pod>>,
}

/// The objects that a plan depends on.
///
/// Invariant: all are from one revision. A Node older than the pods could lack the `volumesInUse`
/// entry of a pod that has been force-deleted since.
pub(super) struct Planner {
    volumes: BTreeMap<String, Arc<PersistentVolume>>,
    attachments: BTreeMap<String, Arc<VolumeAttachment>>,
    nodes: BTreeMap<String, Arc<Node>>,
    csi_nodes: BTreeMap<String, Arc<CSINode>>,
    drivers: BTreeMap<String, Arc<CSIDriver>>,
    /// The PVCs that are bound to a CSI volume, by the PV's name.
    claims: HashMap<String, Arc<PersistentVolumeClaim>>,
    pods: Vec<Arc<Pod>>,
}

fn by_name<T: Typed>(objects: &[Arc<Object>]) -> BTreeMap<String, Arc<T>> {
    let typed = |object: &Arc<Object>| Some((object.name().to_owned(), object.typed().ok()?));
    objects.iter().filter_map(typed).collect()
}

fn name_of(meta: &ObjectMeta) -> &str {
    meta.name.as_deref().unwrap_or_default()
}

/// Whether the name has the form of [`csi::attachment_name`]. Other attachments belong to clients.
fn is_managed(name: &str) -> bool {
    let digest = name.strip_prefix("csi-").unwrap_or_default();
    digest.len() == 64 && digest.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Whether the node reports the attachment's volume as in use. The PV may be gone.
fn is_in_use(object: &Node, attachment: &str) -> bool {
    let entries = object.status.iter().flat_map(|status| status.volumes_in_use.iter().flatten());
    entries.filter_map(|entry| entry.strip_prefix(csi::VOLUME_PREFIX)?.split_once('^')).any(
        |(driver, handle)| {
            let source = CSIPersistentVolumeSource {
                driver: driver.to_owned(),
                volume_handle: handle.to_owned(),
                ..CSIPersistentVolumeSource::default()
            };
            csi::attachment_name(&source, name_of(&object.metadata)) == attachment
        },
    )
}

impl Planner {
    pub(super) fn read(cache: &Cache) -> Self {
        let all = [
            &kinds::PERSISTENT_VOLUME,
            &kinds::VOLUME_ATTACHMENT,
            &kinds::NODE,
            &kinds::CSI_NODE,
            &kinds::CSI_DRIVER,
            &kinds::PERSISTENT_VOLUME_CLAIM,
            &kinds::POD,
        ];
        let [volumes, attachments, nodes, csi_nodes, drivers, claims, pods] =
            cache.read(|view| all.map(|kind| view.iter(kind, None).cloned().collect::<Vec<_>>()));
        let mut volumes = by_name::<PersistentVolume>(&volumes);
        volumes.retain(|_, volume| csi::source(volume).is_some());
        let (mut bound, mut namespaces) = (HashMap::new(), HashSet::new());
        for object in &claims {
            if let Ok(claim) = object.typed::<PersistentVolumeClaim>()
                && let Some(name) = storage::volume_of(&claim)
                && volumes.get(name).is_some_and(|volume| storage::is_bound_to(volume, &claim))
            {
                namespaces.insert(object.namespace());
                bound.insert(name.to_owned(), Arc::clone(&claim));
            }
        }
        let pods = pods.iter().filter(|object| {
            namespaces.contains(object.namespace())
                && (object.mentions("claimName") || object.mentions("ephemeral"))
        });
        Self {
            volumes,
            attachments: by_name(&attachments),
            nodes: by_name(&nodes),
            csi_nodes: by_name(&csi_nodes),
            drivers: by_name(&drivers),
            claims: bound,
            pods: pods.filter_map(|object| object.typed::<Pod>().ok()).collect(),
        }
    }

    pub(super) fn plan(&self) -> Plan {
        let demands = self.demands();
        let mut plan = Plan::default();
        for (name, attachment) in &self.attachments {
            if !demands.contains_key(name) && self.may_detach(name, attachment) {
                let node = self.nodes.get(&attachment.spec.node_name).cloned();
                plan.detach.push((Arc::clone(attachment), node));
            }
        }
        let mut holders = Holders::of(self);
        // Of several nodes that wait for one volume, the one with the oldest pod gets it.
        let mut demands: Vec<_> = demands.into_iter().collect();
        demands.sort_by_key(|(_, demand)| {
            let created = |object: &&Arc<Pod>| Some(object.metadata.creation_timestamp.as_ref()?.0);
            demand.pods.iter().filter_map(created).min()
        });
        for (name, mut demand) in demands {
            // A terminating pod keeps its attachment, but needs no new one.
            demand.pods.retain(|object| !pod::is_deleting(object));
            if demand.pods.is_empty() {
                continue;
            }
            let progress = if let Some(attachment) = self.attachments.get(&name) {
                progress_of(attachment)
            } else if let Some(why) = self.obstacle(&demand, &holders) {
                Progress::Blocked(why)
            } else {
                holders.add(demand.source, name_of(&demand.node.metadata));
                plan.attach.push(new_attachment(name, &demand));
                Progress::Attaching
            };
            plan.reports.extend(demand.pods.iter().map(|object| Report {
                pod: Arc::clone(object),
                volume: name_of(&demand.volume.metadata).to_owned(),
                progress: progress.clone(),
            }));
        }
        plan
    }

    fn needs_attachment(&self, driver: &str) -> bool {
        csi::needs_attachment(self.drivers.get(driver).map(Arc::as_ref))
    }

    /// The attachments that pods need, by name.
    fn demands(&self) -> BTreeMap<String, Demand<'_>> {
        let mut by_claim: HashMap<_, &PersistentVolume> = HashMap::new();
        for (volume, claim) in &self.claims {
            let key = (claim.metadata.namespace.as_deref(), name_of(&claim.metadata).to_owned());
            if let Some(volume) = self.volumes.get(volume) {
                by_claim.insert(key, Arc::as_ref(volume));
            }
        }
        let mut demands = BTreeMap::new();
        for object in self.pods.iter().filter(|object| !pod::is_terminal(object)) {
            let Some(node) = pod::node_name(object).and_then(|name| self.nodes.get(name)) else {
                continue;
            };
            if pod::is_deleting(object) && is_out_of_service(node) {
                continue;
            }
            for (_, claim) in storage::claims_of(object) {
                if let Some(&volume) = by_claim.get(&(object.metadata.namespace.as_deref(), claim))
                    && let Some(source) = csi::source(volume)
                    && self.needs_attachment(&source.driver)
                {
                    let name = csi::attachment_name(source, name_of(&node.metadata));
                    let new = || Demand { volume, source, node, pods: Vec::new() };
                    demands.entry(name).or_insert_with(new).pods.push(object);
                }
            }
        }
        demands
    }

    /// Whether an attachment that no pod needs can go. Silence of its node is never enough, because
    /// a container may still be writing.
    fn may_detach(&self, name: &str, attachment: &VolumeAttachment) -> bool {
        let spec = &attachment.spec;
        let Some(volume) = &spec.source.persistent_volume_name else { return false };
        if !is_managed(name) || attachment.metadata.deletion_timestamp.is_some() {
            return false;
        }
        let Some(object) = self.nodes.get(&spec.node_name) else { return true };
        // It was created while the driver's CSIDriver was missing, and no attacher will act on it.
        let needless = !self.needs_attachment(&spec.attacher) && !csi::is_attached(attachment);
        let is_disk = self.volumes.get(volume).is_none_or(|volume| csi::is_disk(volume));
        let fenced = !node::is_ready(object)
            && (!is_disk || csi::is_revocable(attachment))
            && self
                .claims
                .get(volume)
                .is_some_and(|claim| fencing::was_fenced_on(&claim.metadata, &spec.node_name));
        needless || fenced || is_out_of_service(object) || !is_in_use(object, name)
    }

    /// Why the attachment cannot be created yet.
    fn obstacle(&self, demand: &Demand<'_>, holders: &Holders<'_>) -> Option<String> {
        let (volume, here) = (name_of(&demand.volume.metadata), name_of(&demand.node.metadata));
        let driver = &demand.source.driver;
        if is_out_of_service(demand.node) {
            return Some(format!(
                "Cannot attach volume \"{volume}\": node {here} is out of service"
            ));
        }
        if self.csi_nodes.get(here).is_none_or(|one| csi::registration(one, driver).is_none()) {
            return Some(format!(
                "Cannot attach volume \"{volume}\": the CSI driver {driver} is not registered on \
                 node {here}; check the driver's pod on that node"
            ));
        }
        if csi::is_multi_node(demand.volume) {
            return None;
        }
        let other = holders.other(demand.source, here)?;
        let remedy = match self.nodes.get(other) {
            Some(object) if !node::is_ready(object) && !is_out_of_service(object) => format!(
                ", which is not ready. If that machine is powered off, run `kubectl taint node \
                 {other} {OUT_OF_SERVICE}=nodeshutdown:NoExecute`"
            ),
            _ => "; waiting until its pods there have stopped and it is detached".to_owned(),
        };
        Some(format!(
            "Multi-Attach error for volume \"{volume}\": it is attached to node {other}{remedy}"
        ))
    }
}

/// The nodes to which each volume is, or may be, attached. A volume is identified by its driver and
/// handle, because several PVs can name it.
struct Holders<'a> {
    nodes: HashMap<String, Vec<&'a str>>,
    /// Attachments whose PV is gone, so that only their name identifies the volume.
    orphans: Vec<&'a VolumeAttachment>,
}

impl<'a> Holders<'a> {
    fn of(planner: &'a Planner) -> Self {
        let mut holders = Self { nodes: HashMap::new(), orphans: Vec::new() };
        for attachment in planner.attachments.values() {
            let name = attachment.spec.source.persistent_volume_name.as_ref();
            match name.and_then(|name| csi::source(planner.volumes.get(name)?)) {
                Some(source) => holders.add(source, &attachment.spec.node_name),
                None => holders.orphans.push(attachment),
            }
        }
        holders
    }

    fn add(&mut self, source: &CSIPersistentVolumeSource, node: &'a str) {
        self.nodes.entry(csi::unique_name(source)).or_default().push(node);
    }

    /// A node other than `here` that holds the volume.
    fn other(&self, source: &CSIPersistentVolumeSource, here: &str) -> Option<&'a str> {
        let known = self.nodes.get(&csi::unique_name(source)).into_iter().flatten().copied();
        let orphans = self.orphans.iter().copied().filter(|orphan| {
            csi::attachment_name(source, &orphan.spec.node_name) == name_of(&orphan.metadata)
        });
        known.chain(orphans.map(|orphan| orphan.spec.node_name.as_str())).find(|node| *node != here)
    }
}

fn progress_of(attachment: &VolumeAttachment) -> Progress {
    if csi::is_attached(attachment) {
        return Progress::Attached;
    }
    let volume = attachment.spec.source.persistent_volume_name.as_deref().unwrap_or_default();
    let step = if attachment.metadata.deletion_timestamp.is_some() { "Detach" } else { "Attach" };
    csi::attachment_error(attachment).map_or(Progress::Attaching, |error| {
        Progress::Blocked(format!("AttachVolume.{step} failed for volume \"{volume}\": {error}"))
    })
}

fn new_attachment(name: String, demand: &Demand<'_>) -> VolumeAttachment {
    VolumeAttachment {
        metadata: ObjectMeta { name: Some(name), ..ObjectMeta::default() },
        spec: VolumeAttachmentSpec {
            attacher: demand.source.driver.clone(),
            node_name: name_of(&demand.node.metadata).to_owned(),
            source: VolumeAttachmentSource {
                persistent_volume_name: demand.volume.metadata.name.clone(),
                ..VolumeAttachmentSource::default()
            },
        },
        status: None,
    }
}

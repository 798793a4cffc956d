//! PVC and PersistentVolume logic: which volume can satisfy a PVC, what the built-in provisioner
//! can create, and which Docker volume holds the data. Pure functions, shared by the provisioner,
//! the scheduler, the API server and the agent.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    CSIPersistentVolumeSource, NFSVolumeSource, NodeSelector, NodeSelectorRequirement,
    NodeSelectorTerm, ObjectReference, PersistentVolume, PersistentVolumeClaim,
    PersistentVolumeSpec, Pod, VolumeNodeAffinity,
};
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as ApiQuantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::Selector;
use crate::domain::affinity;
use crate::domain::volume_identity::{IDENTITY, Identity};
use crate::values::quantity;

/// The provisioner of Docker volumes on nodes, and the driver in the volumes that it makes.
pub const PROVISIONER: &str = "docker.quorate.dev";
/// The driver in PVs that name a Docker volume driver or options. Earlier agents do not know it, so
/// they refuse such a PV instead of creating a plain local volume for it.
pub const DRIVER_VOLUME: &str = "driver.docker.quorate.dev";
/// Annotation of a shared PV: the node that deletes it, in place of the one it was provisioned for.
pub const CLEANUP_NODE: &str = "quorate.dev/cleanup-node";
/// Annotation of a PV and its PVC: the Docker volume, which existed before them.
pub const ADOPTED: &str = "quorate.dev/adopted";
/// Annotation that lets `fsGroup` change a file system that others may use too. It is set on a PV, on
/// a StorageClass for its new PVs, or on a pod for its inline `nfs` volumes.
pub const APPLY_FS_GROUP: &str = "quorate.dev/apply-fs-group";
/// Of classes whose volumes an administrator makes.
pub const NO_PROVISIONER: &str = "kubernetes.io/no-provisioner";
/// The class that every cluster has.
pub const LOCAL_CLASS: &str = "local";
/// Marks the class that claims without one get.
pub const DEFAULT_CLASS: &str = "storageclass.kubernetes.io/is-default-class";
/// By which the scheduler tells whoever makes a claim's volume the node of its first pod.
pub const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
/// Annotations of a PVC that name the external provisioner that is to create its volume. Old
/// provisioners know only the second.
pub const STORAGE_PROVISIONER: [&str; 2] =
    ["volume.kubernetes.io/storage-provisioner", "volume.beta.kubernetes.io/storage-provisioner"];
/// Who made a volume.
pub const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";
/// A claim was bound once: without its volume it is lost, not pending.
pub const BIND_COMPLETED: &str = "pv.kubernetes.io/bind-completed";
/// Keeps a claim as long as a pod uses it.
pub const CLAIM_PROTECTION: &str = "kubernetes.io/pvc-protection";
/// Keeps a volume as long as a claim has it.
pub const VOLUME_PROTECTION: &str = "kubernetes.io/pv-protection";
/// Keeps a volume's object until its node has removed the data.
pub const DATA_FINALIZER: &str = "quorate.dev/docker-volume";
/// The attribute of a volume that says on which node its data is.
const NODE: &str = "node";
/// The label by which volumes stay on their node.
pub(super) const HOSTNAME: &str = "kubernetes.io/hostname";

/// StorageClass parameters, which are also the attributes of a [`DRIVER_VOLUME`].
const DRIVER: &str = "driver";
const OPTION_PREFIX: &str = "option.";
const SHARED: &str = "shared";
const SUBDIRECTORY: &str = "subdirectory";
const DEVICE_PARAMETER: &str = "option.device";
/// File system types whose device is a path that may name a subdirectory.
const NETWORK_TYPES: [&str; 4] = ["ceph", "cifs", "nfs", "nfs4"];

/// How Docker provides a volume. The default is a directory on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VolumeDriver {
    /// The volume plugin; none: Docker's local driver.
    pub name: Option<String>,
    /// Options of the driver.
    pub options: BTreeMap<String, String>,
    /// Every node reaches the same data.
    pub shared: bool,
}

impl VolumeDriver {
    /// Reads a class's parameters or a PV's attributes. Skips what [`parameter_errors`] reports.
    fn parse(parameters: Option<&BTreeMap<String, String>>) -> Self {
        let get = |key: &str| parameters.and_then(|all| all.get(key));
        let options = parameters.into_iter().flatten().filter_map(|(key, value)| {
            let option = key.strip_prefix(OPTION_PREFIX).filter(|option| !option.is_empty())?;
            Some((option.to_owned(), value.clone()))
        });
        let name = get(DRIVER).filter(|name| !name.is_empty() && *name != "local").cloned();
        let mut driver = Self { name, options: options.collect(), shared: false };
        driver.shared = get(SHARED).is_some_and(|value| value == "true")
            && (driver.name.is_some() || driver.mounts_device());
        driver
    }

    /// The local driver's settings for an NFS export.
    ///
    /// # Errors
    /// When the server's name would be read as further mount options.
    pub fn nfs(source: &NFSVolumeSource, mount_options: &[String]) -> Result<Self, String> {
        let server = source.server.trim_start_matches('[').trim_end_matches(']');
        if !server.chars().all(|c| c.is_ascii_alphanumeric() || ".-_:".contains(c)) {
            return Err(format!("nfs.server {server:?} must be a host name or an IP address"));
        }
        let options = BTreeMap::from([
            ("type".to_owned(), "nfs".to_owned()),
            ("device".to_owned(), format!(":{}", source.path)),
            ("o".to_owned(), format!("addr={server}")),
        ]);
        let mut driver = Self { name: None, options, shared: true };
        driver.add_mount_options(mount_options);
        if source.read_only == Some(true) {
            driver.add_mount_options(&["ro".to_owned()]);
        }
        Ok(driver)
    }

    /// Whether the local driver mounts an existing file system, which then takes mount options.
    #[must_use]
    pub fn mounts_device(&self) -> bool {
        self.name.is_none() && self.options.contains_key("device")
    }

    /// Whether a directory below the device can be mounted in its place.
    fn has_subdirectories(&self) -> bool {
        let option = |name: &str| self.options.get(name).map_or("", String::as_str);
        let is_bind = option("o").split(',').any(|one| one == "bind" || one == "rbind");
        self.shared && self.mounts_device() && (is_bind || NETWORK_TYPES.contains(&option("type")))
    }

    /// Appends to the local driver's mount options.
    pub fn add_mount_options(&mut self, added: &[String]) {
        for option in added {
            let all = self.options.entry("o".to_owned()).or_default();
            if !all.is_empty() {
                all.push(',');
            }
            all.push_str(option);
        }
    }
}

/// The parameters of a class of the built-in provisioner that cannot be honoured, each with why.
#[must_use]
pub fn parameter_errors(class: &StorageClass) -> Vec<(&str, &'static str)> {
    if class.provisioner != PROVISIONER {
        return Vec::new();
    }
    let driver = VolumeDriver::parse(class.parameters.as_ref());
    let problem = |key: &str, value: &str| match key {
        DRIVER => value.is_empty().then_some("must name a Docker volume driver"),
        SHARED if value == "true" => (!driver.shared)
            .then_some("a directory on one node cannot be shared; set driver or option.device"),
        SUBDIRECTORY if value == "true" => (!driver.has_subdirectories()).then_some(
            "requires shared: \"true\" and an option.device that is mounted with option.o: bind, \
             or with the option.type nfs, nfs4, cifs or ceph",
        ),
        SHARED | SUBDIRECTORY => (value != "false").then_some("must be \"true\" or \"false\""),
        _ if key.len() > OPTION_PREFIX.len() && key.starts_with(OPTION_PREFIX) => None,
        _ => Some("unknown parameter; use driver, option.NAME, shared or subdirectory"),
    };
    let parameters = class.parameters.iter().flatten();
    parameters.filter_map(|(key, value)| Some((key.as_str(), problem(key, value)?))).collect()
}

/// How Docker provides the data of a [`docker_volume`].
#[must_use]
pub fn driver_of(volume: &PersistentVolume) -> VolumeDriver {
    let csi = volume.spec.as_ref().and_then(|spec| spec.csi.as_ref());
    let csi = csi.filter(|csi| csi.driver == DRIVER_VOLUME);
    VolumeDriver::parse(csi.and_then(|csi| csi.volume_attributes.as_ref()))
}

/// For a PV that has its own directory in a shared file system: how to mount the parent directory,
/// and the name in it.
#[must_use]
pub fn subdirectory_of(volume: &PersistentVolume) -> Option<(VolumeDriver, &str)> {
    let spec = volume.spec.as_ref()?;
    let csi = spec.csi.as_ref()?;
    let mut parent = driver_of(volume);
    if csi.volume_attributes.as_ref()?.get(SUBDIRECTORY)? != "true" || !parent.has_subdirectories()
    {
        return None;
    }
    // The name of a directory that will be deleted must be one that the provisioner makes.
    let name = csi.volume_handle.as_str();
    let device = parent.options.get_mut("device")?;
    if !name.starts_with("pvc-") || device.rsplit_once('/')?.1 != name {
        return None;
    }
    device.truncate(device.len() - name.len());
    parent.add_mount_options(spec.mount_options.as_deref().unwrap_or_default());
    Some((parent, name))
}

/// Whether the object has the annotation [`APPLY_FS_GROUP`].
#[must_use]
pub fn allows_fs_group(meta: &ObjectMeta) -> bool {
    let value = meta.annotations.as_ref().and_then(|all| all.get(APPLY_FS_GROUP));
    value.is_some_and(|value| value == "true")
}

/// Whether the PV names a Docker volume that existed before it.
#[must_use]
pub fn is_adopted(volume: &PersistentVolume) -> bool {
    volume.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(ADOPTED))
}

/// A pod's claims: name of the volume, name of the claim. Those that are made for the pod are
/// called after it.
pub fn claims_of(pod: &Pod) -> impl Iterator<Item = (&str, String)> {
    let pod_name = pod.metadata.name.as_deref().unwrap_or_default();
    pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten()).filter_map(move |volume| {
        let claim = match &volume.persistent_volume_claim {
            Some(source) => source.claim_name.clone(),
            None => volume.ephemeral.as_ref().map(|_| format!("{pod_name}-{}", volume.name))?,
        };
        Some((volume.name.as_str(), claim))
    })
}

/// The claim's class; none and "" are told apart: "" wants a volume without a class.
#[must_use]
pub fn class_of(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.spec.as_ref()?.storage_class_name.as_deref()
}

/// The volume that the claim names.
#[must_use]
pub fn volume_of(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.spec.as_ref()?.volume_name.as_deref().filter(|name| !name.is_empty())
}

/// Is it the class of claims that name none?
#[must_use]
pub fn is_default(class: &StorageClass) -> bool {
    let annotations = class.metadata.annotations.as_ref();
    annotations.and_then(|all| all.get(DEFAULT_CLASS)).is_some_and(|value| value == "true")
}

/// Of several default classes, the newest, as in Kubernetes.
pub fn default_class<'a>(classes: impl Iterator<Item = &'a StorageClass>) -> Option<&'a str> {
    let created = |class: &&StorageClass| {
        let created = class.metadata.creation_timestamp.as_ref().map(|time| time.0);
        (created, std::cmp::Reverse(class.metadata.name.clone()))
    };
    classes.filter(|class| is_default(class)).max_by_key(created)?.metadata.name.as_deref()
}

/// Does the volume wait for the claim's first pod, to be made where that runs?
#[must_use]
pub fn waits_for_pod(class: &StorageClass) -> bool {
    class.volume_binding_mode.as_deref() == Some("WaitForFirstConsumer")
}

/// Whether a program outside the control plane creates the class's volumes.
#[must_use]
pub fn is_external(class: &StorageClass) -> bool {
    class.provisioner != PROVISIONER && class.provisioner != NO_PROVISIONER
}

/// May only one pod use the claim?
#[must_use]
pub fn is_for_one_pod(claim: &PersistentVolumeClaim) -> bool {
    let spec = claim.spec.as_ref();
    spec.and_then(|spec| spec.access_modes.as_ref())
        .is_some_and(|modes| modes.iter().any(|mode| mode == "ReadWriteOncePod"))
}

fn modes(claim: &PersistentVolumeClaim) -> &[String] {
    claim.spec.as_ref().and_then(|spec| spec.access_modes.as_deref()).unwrap_or_default()
}

fn is_block(mode: Option<&String>) -> bool {
    mode.is_some_and(|mode| mode == "Block")
}

/// Bytes that the claim asks for.
#[must_use]
pub fn requested(claim: &PersistentVolumeClaim) -> i64 {
    let resources = claim.spec.as_ref().and_then(|spec| spec.resources.as_ref());
    let requests = resources.and_then(|resources| resources.requests.as_ref());
    requests.and_then(|requests| requests.get("storage")).map_or(0, quantity::bytes)
}

/// Bytes that the volume has.
#[must_use]
pub fn capacity(volume: &PersistentVolume) -> i64 {
    let capacity = volume.spec.as_ref().and_then(|spec| spec.capacity.as_ref());
    capacity.and_then(|capacity| capacity.get("storage")).map_or(0, quantity::bytes)
}

/// Whether the PVC's volume is to be filled from a snapshot, another PVC or a populator.
#[must_use]
pub fn has_data_source(claim: &PersistentVolumeClaim) -> bool {
    claim.spec.iter().any(|spec| spec.data_source.is_some() || spec.data_source_ref.is_some())
}

/// Why the built-in provisioner cannot create a volume for the PVC, and how to fix that.
#[must_use]
pub fn unprovisionable_reason(
    claim: &PersistentVolumeClaim,
    class: &StorageClass,
) -> Option<String> {
    if class.provisioner != PROVISIONER {
        return None;
    }
    let spec = claim.spec.as_ref()?;
    let shared = modes(claim).iter().find(|mode| !mode.starts_with("ReadWriteOnce"));
    if let Some(mode) = shared.filter(|_| !VolumeDriver::parse(class.parameters.as_ref()).shared) {
        return Some(format!(
            "{PROVISIONER} cannot provide access mode {mode}: its volumes are on one node; use \
             ReadWriteOnce or ReadWriteOncePod, or a StorageClass with the parameter shared"
        ));
    }
    if is_block(spec.volume_mode.as_ref()) {
        return Some(format!("{PROVISIONER} cannot provide volumeMode Block; use Filesystem"));
    }
    if spec.selector.is_some() {
        return Some(format!(
            "{PROVISIONER} cannot provision a PVC that has a selector; remove the selector"
        ));
    }
    if has_data_source(claim) {
        return Some(format!(
            "{PROVISIONER} cannot populate a volume from a dataSource; remove it"
        ));
    }
    let topologies = class.allowed_topologies.as_ref().is_some_and(|list| !list.is_empty());
    let text = "does not support allowedTopologies in a StorageClass; use node affinity on the pod";
    topologies.then(|| format!("{PROVISIONER} {text}"))
}

/// May the claim have this volume, as far as the two say? (Whether it is free, and on the right
/// node, is another question.)
#[must_use]
pub fn suits(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> bool {
    let (Some(has), Some(wants)) = (&volume.spec, &claim.spec) else { return false };
    let class = |name: &Option<String>| name.clone().unwrap_or_default();
    let offered = has.access_modes.as_deref().unwrap_or_default();
    let labels = volume.metadata.labels.as_ref();
    let selected = wants.selector.as_ref().is_none_or(|selector| {
        Selector::from_label_selector(selector).is_ok_and(|s| s.matches_labels(labels))
    });
    volume.metadata.deletion_timestamp.is_none()
        && class(&has.storage_class_name) == class(&wants.storage_class_name)
        && class(&has.volume_attributes_class_name) == class(&wants.volume_attributes_class_name)
        && modes(claim).iter().all(|mode| offered.contains(mode))
        && is_block(has.volume_mode.as_ref()) == is_block(wants.volume_mode.as_ref())
        && capacity(volume) >= requested(claim)
        && selected
}

/// Is the volume free for the claim: nobody's, or meant for it?
#[must_use]
pub fn is_free_for(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> bool {
    let Some(reference) = claim_ref(volume) else { return true };
    let meta = &claim.metadata;
    let uid = reference.uid.as_ref().filter(|uid| !uid.is_empty());
    reference.namespace == meta.namespace
        && reference.name == meta.name
        && uid.is_none_or(|uid| meta.uid.as_ref() == Some(uid))
}

/// The claim that the volume is or shall be bound to.
#[must_use]
pub fn claim_ref(volume: &PersistentVolume) -> Option<&ObjectReference> {
    volume.spec.as_ref()?.claim_ref.as_ref()
}

/// Is it this very claim that the volume is bound to?
#[must_use]
pub fn is_bound_to(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> bool {
    let uid = claim.metadata.uid.as_ref().filter(|uid| !uid.is_empty());
    uid.is_some() && claim_ref(volume).and_then(|reference| reference.uid.as_ref()) == uid
}

/// A reference to the claim.
#[must_use]
pub fn reference_to(claim: &PersistentVolumeClaim) -> ObjectReference {
    ObjectReference {
        api_version: Some("v1".to_owned()),
        kind: Some("PersistentVolumeClaim".to_owned()),
        namespace: claim.metadata.namespace.clone(),
        name: claim.metadata.name.clone(),
        uid: claim.metadata.uid.clone(),
        ..ObjectReference::default()
    }
}

/// What the volume asks of its node.
#[must_use]
pub fn node_affinity(volume: &PersistentVolume) -> Option<&NodeSelector> {
    volume.spec.as_ref()?.node_affinity.as_ref()?.required.as_ref()
}

/// May the volume be used on a node of this name and these labels?
#[must_use]
pub fn reaches(volume: &PersistentVolume, node: &str, labels: &BTreeMap<String, String>) -> bool {
    node_affinity(volume).is_none_or(|selector| {
        let mut terms = selector.node_selector_terms.iter();
        terms.any(|term| affinity::matches_term(term, node, labels))
    })
}

/// The volume that our provisioner makes for a claim on a node: a Docker volume of the same name.
/// Its name is made of the claim's uid, so that it is made once.
#[must_use]
pub fn provision(
    claim: &PersistentVolumeClaim,
    class: &StorageClass,
    node: &str,
) -> PersistentVolume {
    let spec = claim.spec.clone().unwrap_or_default();
    let name = format!("pvc-{}", claim.metadata.uid.as_deref().unwrap_or_default());
    let size = spec.resources.and_then(|r| r.requests).and_then(|mut r| r.remove("storage"));
    let here = NodeSelectorRequirement {
        key: HOSTNAME.to_owned(),
        operator: "In".to_owned(),
        values: Some(vec![node.to_owned()]),
    };
    let term = NodeSelectorTerm { match_expressions: Some(vec![here]), match_fields: None };
    let driver = VolumeDriver::parse(class.parameters.as_ref());
    let plain = driver == VolumeDriver::default();
    let mut attributes = class.parameters.clone().filter(|_| !plain).unwrap_or_default();
    attributes.insert(NODE.to_owned(), node.to_owned());
    // The device names the subdirectory, so that an earlier agent cannot mount its parent instead.
    if attributes.get(SUBDIRECTORY).is_some_and(|value| value == "true")
        && driver.has_subdirectories()
        && let Some(device) = attributes.get_mut(DEVICE_PARAMETER)
    {
        *device = format!("{}/{name}", device.trim_end_matches('/'));
    }
    let mut annotations = BTreeMap::from([(PROVISIONED_BY.to_owned(), PROVISIONER.to_owned())]);
    annotations.insert(IDENTITY.to_owned(), Identity::unused().encode());
    if allows_fs_group(&class.metadata) {
        annotations.insert(APPLY_FS_GROUP.to_owned(), "true".to_owned());
    }
    PersistentVolume {
        metadata: ObjectMeta {
            name: Some(name.clone()),
            annotations: Some(annotations),
            finalizers: Some(vec![VOLUME_PROTECTION.into(), DATA_FINALIZER.into()]),
            ..ObjectMeta::default()
        },
        spec: Some(PersistentVolumeSpec {
            access_modes: spec.access_modes,
            capacity: Some(BTreeMap::from([(
                "storage".to_owned(),
                size.unwrap_or_else(|| ApiQuantity("0".into())),
            )])),
            claim_ref: Some(reference_to(claim)),
            csi: Some(CSIPersistentVolumeSource {
                driver: if plain { PROVISIONER } else { DRIVER_VOLUME }.to_owned(),
                volume_handle: name,
                volume_attributes: Some(attributes),
                ..CSIPersistentVolumeSource::default()
            }),
            mount_options: class.mount_options.clone(),
            node_affinity: (!driver.shared).then_some(VolumeNodeAffinity {
                required: Some(NodeSelector { node_selector_terms: vec![term] }),
            }),
            persistent_volume_reclaim_policy: class.reclaim_policy.clone(),
            storage_class_name: class.metadata.name.clone(),
            volume_mode: spec.volume_mode,
            ..PersistentVolumeSpec::default()
        }),
        status: None,
    }
}

/// A Docker volume on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DockerVolume<'a> {
    /// Its name.
    pub name: &'a str,
    /// The node that has it or, if it is shared, deletes it; empty when the volume does not say.
    pub node: &'a str,
}

/// The Docker volume that holds the data of a volume, when one does.
#[must_use]
pub fn docker_volume(volume: &PersistentVolume) -> Option<DockerVolume<'_>> {
    let csi = volume
        .spec
        .as_ref()?
        .csi
        .as_ref()
        .filter(|csi| [PROVISIONER, DRIVER_VOLUME].contains(&csi.driver.as_str()))?;
    let chosen = volume.metadata.annotations.as_ref().and_then(|all| all.get(CLEANUP_NODE));
    let chosen = chosen.filter(|_| driver_of(volume).shared);
    let node = chosen.or(csi.volume_attributes.as_ref().and_then(|all| all.get(NODE)));
    Some(DockerVolume { name: &csi.volume_handle, node: node.map_or("", String::as_str) })
}

fn has_finalizer(meta: &ObjectMeta, finalizer: &str) -> bool {
    meta.finalizers.iter().flatten().any(|one| one == finalizer)
}

/// The data that a node is to remove now: that of a volume which is being deleted, which no claim
/// has any more, and which says that its data shall go with it.
#[must_use]
pub fn data_to_remove(volume: &PersistentVolume) -> Option<DockerVolume<'_>> {
    let meta = &volume.metadata;
    let policy = volume.spec.as_ref()?.persistent_volume_reclaim_policy.as_deref();
    let doomed = meta.deletion_timestamp.is_some()
        && policy == Some("Delete")
        && has_finalizer(meta, DATA_FINALIZER)
        && !has_finalizer(meta, VOLUME_PROTECTION);
    docker_volume(volume).filter(|_| doomed)
}

#[cfg(test)]
#[path = "storage_test.rs"]
mod tests;

//! Finds a pod's CSI volumes: PVCs that are bound to a CSI driver's PV, and inline `csi` volumes.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{
    CSIPersistentVolumeSource, CSIVolumeSource, PersistentVolume, PersistentVolumeClaim, Pod,
};
use quorate_assignments::SharedLookup;
use quorate_csi::{PodVolume, VolumeKind, sha256};
use quorate_objects::{csi, storage};

use crate::pods::volumes::paths::uid_of;
use crate::pods::volumes::{disk, volumes_of};

const READ_WRITE_ONCE: &str = "ReadWriteOnce";

pub(super) struct Source {
    /// Its names in `spec.volumes`: several, if they refer to one PVC.
    pub names: Vec<String>,
    pub volume: PodVolume,
    pub origin: Origin,
}

pub(super) enum Origin {
    Persistent(Box<Binding>),
    Inline(CSIVolumeSource),
}

pub(super) struct Binding {
    pub claim: Arc<PersistentVolumeClaim>,
    pub volume: Arc<PersistentVolume>,
    pub csi: CSIPersistentVolumeSource,
}

/// Whether the pod's PVC of this name is bound to the PV of a CSI driver.
pub fn serves(lookup: &SharedLookup, pod: &Pod, claim: &str) -> bool {
    binding(lookup, pod, claim).is_some()
}

fn binding(lookup: &SharedLookup, pod: &Pod, claim: &str) -> Option<Binding> {
    let claim = lookup.claim(pod.metadata.namespace.as_deref()?, claim)?;
    let volume = lookup.volume(storage::volume_of(&claim)?)?;
    let csi = csi::source(&volume).filter(|_| storage::is_bound_to(&volume, &claim))?.clone();
    Some(Binding { claim, volume, csi })
}

pub(super) fn of_pod(lookup: &SharedLookup, pod: &Pod) -> Vec<Source> {
    let mut sources: Vec<Source> = Vec::new();
    for (name, claim) in storage::claims_of(pod) {
        let Some(binding) = binding(lookup, pod, &claim) else { continue };
        let volume = persistent(pod, name, &binding);
        if let Some(same) = sources.iter_mut().find(|source| source.volume.name == volume.name) {
            same.names.push(name.to_owned());
            same.volume.read_only &= volume.read_only;
        } else {
            let origin = Origin::Persistent(Box::new(binding));
            sources.push(Source { names: vec![name.to_owned()], volume, origin });
        }
    }
    for entry in volumes_of(pod) {
        let Some(inline) = &entry.csi else { continue };
        let volume = PodVolume {
            pod: uid_of(pod).to_owned(),
            name: entry.name.clone(),
            driver: inline.driver.clone(),
            handle: format!("csi-{}", sha256(&format!("{}{}", uid_of(pod), entry.name))),
            kind: VolumeKind::Inline,
            access_mode: READ_WRITE_ONCE.to_owned(),
            fs_type: inline.fs_type.clone().unwrap_or_default(),
            fs_group: disk::fs_group(pod),
            read_only: inline.read_only == Some(true),
            ..PodVolume::default()
        };
        let origin = Origin::Inline(inline.clone());
        sources.push(Source { names: vec![entry.name.clone()], volume, origin });
    }
    sources
}

fn persistent(pod: &Pod, name: &str, Binding { claim, volume, csi }: &Binding) -> PodVolume {
    let spec = volume.spec.as_ref();
    let is_block = spec.and_then(|spec| spec.volume_mode.as_deref()) == Some("Block");
    let entry = volumes_of(pod).find(|entry| entry.name == name);
    let in_pod = entry.and_then(|entry| entry.persistent_volume_claim.as_ref()?.read_only);
    PodVolume {
        pod: uid_of(pod).to_owned(),
        name: volume.metadata.name.clone().unwrap_or_default(),
        driver: csi.driver.clone(),
        handle: csi.volume_handle.clone(),
        kind: if is_block { VolumeKind::Block } else { VolumeKind::Filesystem },
        // A call names one access mode. The kubelet also takes the first.
        access_mode: access_modes(volume).next().unwrap_or(READ_WRITE_ONCE).to_owned(),
        fs_type: csi.fs_type.clone().unwrap_or_default(),
        mount_options: spec.and_then(|spec| spec.mount_options.clone()).unwrap_or_default(),
        fs_group: disk::fs_group(pod),
        read_only: csi.read_only == Some(true) || in_pod == Some(true),
        bytes: csi::claim_capacity(claim),
    }
}

pub(super) fn access_modes(volume: &PersistentVolume) -> impl Iterator<Item = &str> {
    volume.spec.iter().flat_map(|spec| spec.access_modes.iter().flatten()).map(String::as_str)
}

impl Source {
    /// Whether the agent gives the volume's files to the pod's `fsGroup`, under a CSIDriver's
    /// `fsGroupPolicy`.
    pub fn takes_fs_group(&self, policy: Option<&str>) -> bool {
        let volume = &self.volume;
        if volume.fs_group.is_none() || volume.read_only || volume.kind == VolumeKind::Block {
            return false;
        }
        match (policy, &self.origin) {
            (Some("File"), _) => true,
            (Some("None"), _) => false,
            _ if volume.fs_type.is_empty() => false,
            (_, Origin::Inline(_)) => true,
            (_, Origin::Persistent(binding)) => {
                access_modes(&binding.volume).any(|mode| mode.starts_with(READ_WRITE_ONCE))
            }
        }
    }
}

//! Change: what a leader's message altered, so that only the affected components react.

use std::collections::BTreeSet;

use k8s_openapi::api::discovery::v1::EndpointSlice;

use super::Key;

/// EndpointSlice label that names the owning Service.
const SERVICE_NAME_LABEL: &str = "kubernetes.io/service-name";

/// The parts of the cache that a message changed.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct Change {
    /// Pods were added, updated or removed.
    pub pods: bool,
    /// ConfigMaps, Secrets or PVCs changed.
    pub configs: bool,
    /// PersistentVolumes, CSIDrivers, VolumeAttachments or the Node's volumes in use changed.
    pub volumes: bool,
    /// Services changed, or the endpoints of any of them may have.
    pub services: bool,
    /// The Services whose EndpointSlices changed.
    pub endpoints: BTreeSet<Key>,
    pub node: bool,
    pub routes: bool,
    /// NetworkPolicies or their peers changed.
    pub policies: bool,
    /// [`super::Assignments::is_confirmed`] became true with this message.
    pub confirmed: bool,
}

impl Change {
    pub(super) fn note_slice(&mut self, slice: Option<&EndpointSlice>) {
        let service = slice.and_then(service_of);
        self.endpoints.extend(service.map(|(namespace, name)| (namespace.into(), name.into())));
    }
}

/// The namespace and name of the Service that a slice belongs to.
#[must_use]
pub fn service_of(slice: &EndpointSlice) -> Option<(&str, &str)> {
    let name = slice.metadata.labels.as_ref()?.get(SERVICE_NAME_LABEL)?;
    Some((slice.metadata.namespace.as_deref().unwrap_or_default(), name))
}

//! Restore scope: which store keys are rolled back, and what happens to writes that race with it.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_encryption::ACTIVE_KEY;
use quorate_objects::service_account::{KEY_NAMESPACE, KEY_SECRET};
use quorate_registry::remote::FRONT_PROXY_SECRET;
use quorate_store::{KeyRange, RestoreRequest, Revision};

/// Plaintext values by store key.
pub(super) type Values = BTreeMap<Bytes, Bytes>;

pub(super) const POD_CIDR: &str = "/registry-alloc/cidr/pod-cidr";
pub(super) const SERVICE_CIDR: &str = "/registry-alloc/cidr/service-cidr";

pub(super) const CLUSTER_ROLE_BINDINGS: &str = "clusterrolebindings.rbac.authorization.k8s.io";
pub(super) const CRDS: &str = "customresourcedefinitions.apiextensions.k8s.io";
pub(super) const LEASES: &str = "leases.coordination.k8s.io";
pub(super) const PODS: &str = "pods";
pub(super) const ROLE_BINDINGS: &str = "rolebindings.rbac.authorization.k8s.io";
pub(super) const VOLUMES: &str = "persistentvolumes";

/// The keys that describe the machines and their credentials, and are never rolled back.
pub(super) fn kept() -> Vec<KeyRange> {
    let (namespace, front_proxy) = FRONT_PROXY_SECRET;
    vec![
        KeyRange::prefix("\0"),
        KeyRange::prefix("/registry-alloc/cidr/"),
        all_of("nodes"),
        all_of("events"),
        KeyRange::prefix("/registry/secrets/kube-system/bootstrap-token-"),
        KeyRange::single(format!("/registry/secrets/{KEY_NAMESPACE}/{KEY_SECRET}")),
        KeyRange::single(format!("/registry/secrets/{namespace}/{front_proxy}")),
        KeyRange::single("/registry/configmaps/kube-system/extension-apiserver-authentication"),
        KeyRange::single("/registry/endpoints/default/kubernetes"),
        KeyRange::single("/registry/endpointslices.discovery.k8s.io/default/kubernetes"),
    ]
}

/// Whether `key` is in none of the `kept` ranges.
pub(super) fn is_restored(kept: &[KeyRange], key: &[u8]) -> bool {
    !kept.iter().any(|range| range.contains(key))
}

/// The command that commits changes computed at `base_revision`.
pub(super) fn request(base_revision: Revision, checksum: u64) -> RestoreRequest {
    // Undoing a racing write to these is not safe, so the plan is computed again: it could expose
    // plaintext, orphan custom resources, revive a revoked user's binding or lose a volume.
    let mut guarded = Vec::from([CRDS, CLUSTER_ROLE_BINDINGS, ROLE_BINDINGS, VOLUMES].map(all_of));
    guarded.push(KeyRange::single(ACTIVE_KEY));
    // Agents keep reporting pod statuses, and applications keep renewing their Leases.
    let updatable = vec![all_of(PODS), all_of(LEASES)];
    RestoreRequest { base_revision, checksum, guarded, kept: kept(), updatable }
}

fn all_of(resource: &str) -> KeyRange {
    KeyRange::prefix(key(resource, ""))
}

/// The resource and the `[NAMESPACE/]NAME` of an object's key. It needs no table of kinds, because a
/// snapshot may hold custom resources that this master does not know.
pub(super) fn split(key: &[u8]) -> Option<(&str, &str)> {
    std::str::from_utf8(key).ok()?.strip_prefix("/registry/")?.split_once('/')
}

/// The reverse of [`split`].
pub(super) fn key(resource: &str, name: &str) -> String {
    format!("/registry/{resource}/{name}")
}

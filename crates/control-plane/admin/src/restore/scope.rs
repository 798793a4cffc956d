//! Restore scope: which store keys are rolled back, and what happens to writes that race with it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_encryption::ACTIVE_KEY;
use quorate_health::receivers;
use quorate_objects::pushed_image::backup::RECORD_PREFIX;
use quorate_objects::pushed_image::{CATALOG_NAMESPACE, CATALOG_PREFIX};
use quorate_objects::service_account::{KEY_NAMESPACE, KEY_SECRET};
use quorate_objects::{OnRestore, acme, kinds, pod_network};
use quorate_registry::remote::FRONT_PROXY_SECRET;
use quorate_store::{KeyRange, RestoreRequest, Revision, StagedChange};

/// Plaintext values by store key.
pub(super) type Values = BTreeMap<Bytes, Bytes>;

pub(super) const POD_CIDR: &str = "/registry-alloc/cidr/pod-cidr";
pub(super) const SERVICE_CIDR: &str = "/registry-alloc/cidr/service-cidr";

pub(super) const ALLOCATIONS: &str = "/registry-alloc/";
/// Beyond this many keys, a partial restore guards their prefixes, to keep its command small.
const MAX_GUARDED_KEYS: usize = 500;

pub(super) const ACCOUNTS: &str = "serviceaccounts";
pub(super) const CLAIMS: &str = "persistentvolumeclaims";
pub(super) const CLUSTER_ROLE_BINDINGS: &str = "clusterrolebindings.rbac.authorization.k8s.io";
pub(super) const CRDS: &str = "customresourcedefinitions.apiextensions.k8s.io";
pub(super) const LEASES: &str = "leases.coordination.k8s.io";
pub(super) const NAMESPACES: &str = "namespaces";
pub(super) const PODS: &str = "pods";
pub(super) const QUOTAS: &str = "resourcequotas";
pub(super) const ROLE_BINDINGS: &str = "rolebindings.rbac.authorization.k8s.io";
pub(super) const SERVICES: &str = "services";
pub(super) const VOLUMES: &str = "persistentvolumes";

pub(super) const CRON_JOBS: &str = "cronjobs.batch";
pub(super) const DAEMON_SETS: &str = "daemonsets.apps";
pub(super) const DEPLOYMENTS: &str = "deployments.apps";
pub(super) const JOBS: &str = "jobs.batch";
pub(super) const REPLICA_SETS: &str = "replicasets.apps";
pub(super) const STATEFUL_SETS: &str = "statefulsets.apps";
/// The resources that have a pod template, owners first.
pub(super) const WORKLOADS: [&str; 7] = [
    DEPLOYMENTS,
    CRON_JOBS,
    STATEFUL_SETS,
    DAEMON_SETS,
    REPLICA_SETS,
    "replicationcontrollers",
    JOBS,
];

/// The keys that describe the machines and their credentials, and are never rolled back.
pub(super) fn kept() -> Vec<KeyRange> {
    let (namespace, front_proxy) = FRONT_PROXY_SECRET;
    let mut kept = vec![
        KeyRange::prefix("\0"),
        KeyRange::prefix("/registry-alloc/cidr/"),
        KeyRange::prefix("/registry/secrets/kube-system/bootstrap-token-"),
        KeyRange::single(format!("/registry/secrets/{KEY_NAMESPACE}/{KEY_SECRET}")),
        KeyRange::single(format!("/registry/secrets/{namespace}/{front_proxy}")),
        KeyRange::single("/registry/configmaps/kube-system/extension-apiserver-authentication"),
        // A restore must not silence a cluster, or give a rehearsal the original's receivers.
        KeyRange::single(format!(
            "/registry/secrets/{}/{}",
            receivers::SECRET.0,
            receivers::SECRET.1
        )),
        // The Stops of drills, and the faults in a snapshot of cluster version 3.
        KeyRange::prefix(key(LEASES, "kube-system/quorate-fault")),
        // These say which images are on the nodes' disks and in their backups.
        catalogs(),
        KeyRange::prefix(format!("/registry/configmaps/{CATALOG_NAMESPACE}/{RECORD_PREFIX}")),
        // The leader derives these from the Services and the cluster's CIDR.
        KeyRange::single("/registry/servicecidrs.networking.k8s.io/kubernetes"),
        KeyRange::single("/registry/endpoints/default/kubernetes"),
        KeyRange::single("/registry/endpointslices.discovery.k8s.io/default/kubernetes"),
    ];
    let kinds = kinds().into_iter().filter(|kind| kind.on_restore == OnRestore::Keep);
    kept.extend(kinds.map(|kind| all_of(&kind.resource())));
    kept
}

/// The keys of the image catalogs, to which a restore only adds.
pub(super) fn catalogs() -> KeyRange {
    KeyRange::prefix(format!("/registry/configmaps/{CATALOG_NAMESPACE}/{CATALOG_PREFIX}"))
}

/// The keys of the cluster's security settings, which roll back only if they are named.
pub(super) fn settings() -> [String; 2] {
    let network = (pod_network::SETTINGS_NAMESPACE, pod_network::SETTINGS_NAME);
    [network, (acme::NAMESPACE, acme::SETTINGS)]
        .map(|(namespace, name)| key("configmaps", &format!("{namespace}/{name}")))
}

/// Whether `key` is in none of the `kept` ranges.
pub(super) fn is_restored(kept: &[KeyRange], key: &[u8]) -> bool {
    !kept.iter().any(|range| range.contains(key))
}

/// The command that commits changes computed at `base_revision`, still without their checksum.
pub(super) fn request(base_revision: Revision) -> RestoreRequest {
    // Undoing a racing write to these is not safe, so the plan is computed again: it could expose
    // plaintext, orphan custom resources, revive a revoked user's binding or lose a volume.
    let mut guarded = Vec::from([CRDS, CLUSTER_ROLE_BINDINGS, ROLE_BINDINGS, VOLUMES].map(all_of));
    guarded.push(KeyRange::single(ACTIVE_KEY));
    guarded.extend(settings().map(KeyRange::single));
    // Agents keep reporting pod statuses, and applications keep renewing their Leases.
    let updatable = vec![all_of(PODS), all_of(LEASES)];
    RestoreRequest { base_revision, checksum: 0, guarded, kept: kept(), updatable }
}

/// Like [`request`] for a part of the cluster: no racing write is undone. The plan is computed
/// again if one touches a namespace, or a pod, Service or allocation that `changes` would overwrite.
pub(super) fn partial_request(base_revision: Revision, changes: &[StagedChange]) -> RestoreRequest {
    let is_guarded = |key: &&Bytes| {
        key.starts_with(ALLOCATIONS.as_bytes()) || [PODS, SERVICES].contains(&resource(key))
    };
    let keys: BTreeSet<&Bytes> = changes.iter().map(|one| &one.key).filter(is_guarded).collect();
    let mut guarded = request(base_revision).guarded;
    guarded.push(all_of(NAMESPACES));
    if keys.len() <= MAX_GUARDED_KEYS {
        guarded.extend(keys.into_iter().cloned().map(KeyRange::single));
    } else {
        let parent = |key: &Bytes| {
            key.slice(..key.iter().rposition(|byte| *byte == b'/').map_or(0, |at| at + 1))
        };
        let prefixes: BTreeSet<Bytes> = keys.into_iter().map(parent).collect();
        guarded.extend(prefixes.into_iter().map(KeyRange::prefix));
    }
    RestoreRequest { base_revision, guarded, kept: vec![KeyRange::all()], ..Default::default() }
}

fn all_of(resource: &str) -> KeyRange {
    KeyRange::prefix(key(resource, ""))
}

/// The resource and the `[NAMESPACE/]NAME` of an object's key. It needs no table of kinds, because a
/// snapshot may hold custom resources that this master does not know.
pub(super) fn split(key: &[u8]) -> Option<(&str, &str)> {
    std::str::from_utf8(key).ok()?.strip_prefix("/registry/")?.split_once('/')
}

/// The resource of an object's key; empty for other keys.
pub(super) fn resource(key: &[u8]) -> &str {
    split(key).map_or("", |(resource, _)| resource)
}

/// The namespace of an object's key, if it has one.
pub(super) fn namespace(key: &[u8]) -> Option<&str> {
    Some(split(key)?.1.split_once('/')?.0)
}

/// An object's key as messages show it: `deployments.apps shop/web`.
pub(super) fn describe(key: &[u8]) -> String {
    match split(key) {
        Some((resource, name)) => format!("{resource} {name}"),
        None => key.escape_ascii().to_string(),
    }
}

/// The reverse of [`split`].
pub(super) fn key(resource: &str, name: &str) -> String {
    format!("/registry/{resource}/{name}")
}

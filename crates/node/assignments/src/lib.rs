//! Assignment cache: the pods that the leader has assigned to this node and the objects they need.
//! It is persisted, so that the node keeps working without a control plane and across agent
//! restarts. By default, Secrets are persisted in memory only (`secrets.rs`).

mod change;
pub mod fence;
mod holding;
pub mod policies;
mod record;
pub mod secrets;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{
    ConfigMap, Node, PersistentVolume, PersistentVolumeClaim, Pod, Secret, Service,
};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::storage::v1::{CSIDriver, VolumeAttachment};
use quorate_fs_util::replace_file_with;
use quorate_node_fs::PRIVATE_FILE_MODE;
use quorate_objects::pod_network::{Encryption, SETTINGS_NAME, SETTINGS_NAMESPACE};
use quorate_objects::pushed_image::{CATALOG_NAMESPACE, Catalog, catalog_name};
use quorate_proto::v1;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use tracing::{error, warn};

pub use self::change::{Change, service_of};
use self::fence::{Fence, Rejection};
use self::policies::Policies;
use self::record::Record;
use self::secrets::SecretId;

/// Name of the file in the data directory.
pub const FILE: &str = "assignments.json";

/// Namespace and name.
pub type Key = (String, String);

#[derive(Debug, Default, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRoute {
    pub address: String,
    /// The node's pod CIDR.
    pub range: String,
    /// The node's WireGuard public key; empty without encryption.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub public_key: String,
    /// Whether the node is Ready and runs the network check.
    #[serde(default)]
    pub answers_checks: bool,
}

/// Routes to other nodes, by node name.
pub type NodeRoutes = BTreeMap<String, NodeRoute>;

/// An object, both as received and decoded.
#[derive(Debug, Clone)]
struct CachedObject<T> {
    typed: Arc<T>,
    /// Shared, because every save copies all objects while it holds the lock.
    record: Arc<Record>,
}

fn find<T>(map: &BTreeMap<Key, CachedObject<T>>, namespace: &str, name: &str) -> Option<Arc<T>> {
    map.get(&(namespace.to_owned(), name.to_owned())).map(|held| held.typed.clone())
}

/// All objects that this node needs.
#[derive(Debug, Default, Clone)]
pub struct Assignments {
    fence: Fence,
    confirmed: bool,
    pods: BTreeMap<Key, CachedObject<Pod>>,
    node: Option<CachedObject<Node>>,
    services: BTreeMap<Key, CachedObject<Service>>,
    slices: BTreeMap<Key, CachedObject<EndpointSlice>>,
    config_maps: BTreeMap<Key, CachedObject<ConfigMap>>,
    secrets: BTreeMap<Key, CachedObject<Secret>>,
    /// Secrets whose content was lost in a reboot. Cleared when a leader has sent the complete
    /// assignments.
    lost_secrets: BTreeSet<SecretId>,
    /// The ClusterConfig's `keepSecretsOnNodes`, as a leader last sent it.
    keeps_secrets: bool,
    ipv6_ingress: bool,
    claims: BTreeMap<Key, CachedObject<PersistentVolumeClaim>>,
    volumes: BTreeMap<Key, CachedObject<PersistentVolume>>,
    csi_drivers: BTreeMap<Key, CachedObject<CSIDriver>>,
    attachments: BTreeMap<Key, CachedObject<VolumeAttachment>>,
    routes: NodeRoutes,
    policies: Option<Arc<Policies>>,
}

/// The format of `assignments.json`.
#[derive(Serialize, Deserialize)]
struct Stored<T> {
    #[serde(flatten)]
    fence: Fence,
    objects: Vec<T>,
    #[serde(default)]
    routes: NodeRoutes,
    #[serde(default)]
    policies: Option<Policies>,
    /// The identities of the cached Secrets. Only the kept ones are also among `objects`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    secrets: BTreeSet<SecretId>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    keeps_secrets: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    ipv6_ingress: bool,
}

impl Assignments {
    /// Reads the stored cache. Missing or corrupt objects are skipped, and the leader sends them
    /// again.
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn load(path: &Path) -> io::Result<Self> {
        let text = match std::fs::read(path) {
            Ok(text) => text,
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(Self::default()),
            Err(e) => return Err(e),
        };
        let stored: Stored<Box<RawValue>> = match serde_json::from_slice(&text) {
            Ok(stored) => stored,
            Err(error) => {
                error!(path = %path.display(), %error, "discarded damaged assignment cache");
                return Ok(Self::default());
            }
        };
        drop(text);
        let mut all = Self { fence: stored.fence, routes: stored.routes, ..Self::default() };
        all.policies = stored.policies.map(Arc::new);
        for record in
            stored.objects.into_iter().filter_map(|json| Record::parse(json.get().as_bytes()))
        {
            all.put(record, &mut Change::default());
        }
        all.keeps_secrets = stored.keeps_secrets;
        all.ipv6_ingress = stored.ipv6_ingress;
        // Earlier releases stored all Secrets among the objects.
        let on_disk = !all.secrets.is_empty() && !all.keeps_secrets;
        all.lost_secrets = stored.secrets;
        for secret in secrets::load(path) {
            if all.lost_secrets.remove(&SecretId::of(&secret)) {
                all.put(secret, &mut Change::default());
            }
        }
        if on_disk && let Err(error) = all.save(path) {
            warn!(%error, "failed to move stored Secrets from the disk to memory");
        }
        Ok(all)
    }

    /// Persists the cache. Blocks on disk I/O.
    ///
    /// # Errors
    /// If a write fails.
    pub fn save(&self, path: &Path) -> io::Result<()> {
        let (contents, mut objects): (Vec<&Record>, Vec<&Record>) =
            self.records().partition(|record| record.header.kind == "Secret");
        objects.extend(secrets::to_keep(self));
        let in_memory = secrets::save(path, &contents);
        let ids = contents.into_iter().map(SecretId::of);
        let stored = Stored {
            secrets: ids.chain(self.lost_secrets.iter().cloned()).collect(),
            keeps_secrets: self.keeps_secrets,
            ipv6_ingress: self.ipv6_ingress,
            fence: self.fence.clone(),
            objects,
            routes: self.routes.clone(),
            policies: self.policies.as_deref().cloned(),
        };
        replace_file_with(path, PRIVATE_FILE_MODE, |file| Ok(serde_json::to_writer(file, &stored)?))
            .and(in_memory)
    }

    /// Whether the node held this Secret before a reboot and has not received it again.
    #[must_use]
    pub fn has_lost_secret(&self, namespace: &str, name: &str) -> bool {
        self.lost_secrets.iter().any(|id| id.namespace == namespace && id.name == name)
            && !self.secrets.contains_key(&(namespace.to_owned(), name.to_owned()))
    }

    /// Checks that a message is from the leader of this node's cluster; see [`Fence::check`].
    ///
    /// # Errors
    /// If the message is stale or comes from another cluster.
    pub fn check(&mut self, message: &v1::Assignments) -> Result<(), Rejection> {
        let node = self.node.as_ref().and_then(|node| node.typed.metadata.uid.as_deref());
        self.fence.check(message, node)
    }

    /// Applies a leader's message to the cache.
    ///
    /// # Errors
    /// If [`Self::check`] rejects the message. No object changes in that case.
    pub fn apply(&mut self, message: v1::Assignments) -> Result<Change, Rejection> {
        self.check(&message)?;
        self.fence.advance(&message);
        let complete = message.full || message.complete;
        let mut change = Change { confirmed: complete && !self.confirmed, ..Change::default() };
        self.confirmed |= complete;
        self.keeps_secrets = message.keep_secrets;
        self.ipv6_ingress = message.ipv6_ingress;
        if complete && !self.lost_secrets.is_empty() {
            self.lost_secrets.clear();
            change.configs = true;
        }
        if message.full {
            let kind = |o: &v1::Object| o.kind.as_ref().map(|k| k.kind.clone()).unwrap_or_default();
            let keep = message.set.iter().map(|o| (kind(o), (o.namespace.clone(), o.name.clone())));
            self.retain(&keep.collect(), &mut change);
        }
        let routes = message.routes.into_iter().filter_map(|encoded| {
            let route = <v1::NodeRoute as prost::Message>::decode(encoded);
            route.inspect_err(|error| warn!(%error, "failed to decode a route")).ok()
        });
        change.routes = self.take_routes(routes.collect(), complete);
        change.policies = self.take_policies(message.policies, complete);
        for key in message.removed {
            self.remove(&key, &mut change);
        }
        for record in message.set.into_iter().filter_map(|object| Record::parse(&object.json)) {
            self.put(record, &mut change);
        }
        Ok(change)
    }

    /// Updates the routes to other nodes, or replaces them if `all` is set. Returns whether any
    /// changed.
    fn take_routes(&mut self, routes: Vec<v1::NodeRoute>, all: bool) -> bool {
        if routes.is_empty() && !all {
            return false;
        }
        let before = self.routes.clone();
        if all {
            self.routes.clear();
        }
        for v1::NodeRoute { node, address, pod_cidr: range, public_key, answers_checks } in routes {
            if range.is_empty() {
                self.routes.remove(&node);
            } else {
                self.routes.insert(node, NodeRoute { address, range, public_key, answers_checks });
            }
        }
        self.routes != before
    }

    /// Updates the policies, or replaces them if `all` is set. Returns whether anything changed.
    fn take_policies(&mut self, changes: Option<v1::NetworkPolicies>, all: bool) -> bool {
        let before = self.policies.clone();
        if all {
            self.policies = Some(Arc::default());
        } else if changes.is_none() {
            return false;
        }
        Arc::make_mut(self.policies.get_or_insert_default()).apply(changes.unwrap_or_default());
        self.policies != before
    }

    /// All objects, as received.
    fn records(&self) -> impl Iterator<Item = &Record> {
        fn each<T>(map: &BTreeMap<Key, CachedObject<T>>) -> impl Iterator<Item = &Record> {
            map.values().map(|held| &*held.record)
        }
        each(&self.pods)
            .chain(self.node.iter().map(|held| &*held.record))
            .chain(each(&self.services))
            .chain(each(&self.slices))
            .chain(each(&self.config_maps))
            .chain(each(&self.secrets))
            .chain(each(&self.claims))
            .chain(each(&self.volumes))
            .chain(each(&self.csi_drivers))
            .chain(each(&self.attachments))
    }

    fn retain(&mut self, keep: &BTreeSet<(String, Key)>, change: &mut Change) {
        fn one<T>(
            map: &mut BTreeMap<Key, CachedObject<T>>,
            kind: &str,
            keep: &BTreeSet<(String, Key)>,
        ) -> bool {
            let before = map.len();
            map.retain(|key, _| keep.contains(&(kind.to_owned(), key.clone())));
            map.len() != before
        }
        change.pods |= one(&mut self.pods, "Pod", keep);
        change.services |= one(&mut self.services, "Service", keep);
        change.services |= one(&mut self.slices, "EndpointSlice", keep);
        change.configs |= one(&mut self.config_maps, "ConfigMap", keep);
        change.configs |= one(&mut self.secrets, "Secret", keep);
        change.configs |= one(&mut self.claims, "PersistentVolumeClaim", keep);
        change.volumes |= one(&mut self.volumes, "PersistentVolume", keep);
        change.volumes |= one(&mut self.csi_drivers, "CSIDriver", keep);
        change.volumes |= one(&mut self.attachments, "VolumeAttachment", keep);
    }

    fn remove(&mut self, removed: &v1::ObjectKey, change: &mut Change) {
        let key = (removed.namespace.clone(), removed.name.clone());
        let kind = removed.kind.as_ref().map(|k| k.kind.as_str()).unwrap_or_default();
        match kind {
            "Pod" => {
                // The pod may already have been recreated under the same name.
                let same = self.pods.get(&key).is_some_and(|held| {
                    removed.uid.is_empty() || held.typed.metadata.uid.as_ref() == Some(&removed.uid)
                });
                change.pods |= same && self.pods.remove(&key).is_some();
            }
            "Service" => change.services |= self.services.remove(&key).is_some(),
            "EndpointSlice" => {
                change.note_slice(self.slices.remove(&key).map(|held| held.typed).as_deref())
            }
            "ConfigMap" => change.configs |= self.config_maps.remove(&key).is_some(),
            "Secret" => change.configs |= self.secrets.remove(&key).is_some(),
            "PersistentVolumeClaim" => change.configs |= self.claims.remove(&key).is_some(),
            "PersistentVolume" => change.volumes |= self.volumes.remove(&key).is_some(),
            "CSIDriver" => change.volumes |= self.csi_drivers.remove(&key).is_some(),
            "VolumeAttachment" => change.volumes |= self.attachments.remove(&key).is_some(),
            _ => {}
        }
    }

    fn put(&mut self, record: Record, change: &mut Change) {
        fn decode<T: DeserializeOwned>(record: Record) -> Option<CachedObject<T>> {
            let name = &record.header.metadata.name;
            let typed = serde_json::from_slice(record.json())
                .inspect_err(|error| warn!(%error, name, "failed to decode assigned object"));
            Some(CachedObject { typed: Arc::new(typed.ok()?), record: Arc::new(record) })
        }
        fn insert<T: DeserializeOwned>(
            map: &mut BTreeMap<Key, CachedObject<T>>,
            record: Record,
            flag: &mut bool,
        ) {
            let key = record.key();
            if map.get(&key).is_some_and(|present| present.record.json() == record.json()) {
                return;
            }
            let Some(held) = decode(record) else { return };
            *flag = true;
            map.insert(key, held);
        }
        match record.header.kind.as_str() {
            "Pod" => insert(&mut self.pods, record, &mut change.pods),
            "Service" => insert(&mut self.services, record, &mut change.services),
            "EndpointSlice" => {
                let (key, mut changed) = (record.key(), false);
                let old = self.slices.get(&key).map(|held| Arc::clone(&held.typed));
                insert(&mut self.slices, record, &mut changed);
                if changed {
                    change.note_slice(old.as_deref());
                    change.note_slice(self.slices.get(&key).map(|held| &*held.typed));
                }
            }
            "ConfigMap" => insert(&mut self.config_maps, record, &mut change.configs),
            "Secret" => insert(&mut self.secrets, record, &mut change.configs),
            "PersistentVolumeClaim" => insert(&mut self.claims, record, &mut change.configs),
            "PersistentVolume" => insert(&mut self.volumes, record, &mut change.volumes),
            "CSIDriver" => insert(&mut self.csi_drivers, record, &mut change.volumes),
            "VolumeAttachment" => insert(&mut self.attachments, record, &mut change.volumes),
            "Node" => {
                if let Some(held) = decode::<Node>(record) {
                    let in_use = |node: &Node| node.status.as_ref()?.volumes_in_use.clone();
                    change.volumes |= self.node().and_then(in_use) != in_use(&held.typed);
                    change.node = true;
                    self.node = Some(held);
                }
            }
            // Ignore unknown kinds, which a newer master may send.
            _ => {}
        }
    }

    /// The fence that a leader's messages are checked against.
    #[must_use]
    pub fn fence(&self) -> &Fence {
        &self.fence
    }

    /// Whether a ready leader has sent the complete assignments since the agent started. Until then
    /// the cache dates from the previous run, and its pods may have been replaced on other nodes.
    #[must_use]
    pub fn is_confirmed(&self) -> bool {
        self.confirmed
    }

    pub fn pods(&self) -> impl Iterator<Item = &Arc<Pod>> {
        self.pods.values().map(|held| &held.typed)
    }

    #[must_use]
    pub fn pod(&self, namespace: &str, name: &str) -> Option<Arc<Pod>> {
        find(&self.pods, namespace, name)
    }

    #[must_use]
    pub fn node(&self) -> Option<&Node> {
        self.node.as_ref().map(|held| &*held.typed)
    }

    #[must_use]
    pub fn csi_driver(&self, name: &str) -> Option<Arc<CSIDriver>> {
        find(&self.csi_drivers, "", name)
    }

    #[must_use]
    pub fn volume_attachment(&self, name: &str) -> Option<Arc<VolumeAttachment>> {
        find(&self.attachments, "", name)
    }

    /// The node's pod CIDR, once it has been allocated.
    #[must_use]
    pub fn pod_cidr(&self) -> Option<String> {
        let spec = self.node.as_ref()?.typed.spec.as_ref()?;
        spec.pod_cidr.clone().filter(|cidr| !cidr.is_empty())
    }

    #[must_use]
    pub fn routes(&self) -> NodeRoutes {
        self.routes.clone()
    }

    /// The ClusterConfig's `ipv6.ingress`, as a leader last sent it.
    #[must_use]
    pub fn ipv6_ingress(&self) -> bool {
        self.ipv6_ingress
    }

    /// Whether pod traffic between machines is encrypted.
    #[must_use]
    pub fn encryption(&self) -> Encryption {
        let key = (SETTINGS_NAMESPACE.to_owned(), SETTINGS_NAME.to_owned());
        Encryption::of(self.config_maps.get(&key).map(|held| &*held.typed))
    }

    /// The images that were pushed to a pod's namespace.
    #[must_use]
    pub fn image_catalog(&self, pod: &Pod) -> Option<Catalog> {
        let name = catalog_name(pod.metadata.namespace.as_deref()?);
        let stored = self.config_maps.get(&(CATALOG_NAMESPACE.to_owned(), name.clone()))?;
        let catalog = Catalog::from_config_map(&stored.typed);
        catalog.inspect_err(|error| warn!(name, %error, "failed to read an image catalog")).ok()
    }

    /// The NetworkPolicies that select the node's pods; `None` until a leader has sent assignments.
    #[must_use]
    pub fn policies(&self) -> Option<Arc<Policies>> {
        self.policies.clone()
    }

    #[must_use]
    pub fn service(&self, key: &Key) -> Option<&Service> {
        self.services.get(key).map(|held| &*held.typed)
    }

    #[must_use]
    pub fn services(&self) -> Vec<Arc<Service>> {
        self.services.values().map(|held| held.typed.clone()).collect()
    }

    /// The PersistentVolumes of the node's pods, and those whose data the node must delete.
    #[must_use]
    pub fn volumes(&self) -> Vec<Arc<PersistentVolume>> {
        self.volumes.values().map(|held| held.typed.clone()).collect()
    }

    #[must_use]
    pub fn slices(&self) -> Vec<Arc<EndpointSlice>> {
        self.slices.values().map(|held| held.typed.clone()).collect()
    }
}

/// Assignments shared between tasks; the lock is held only for a lookup.
pub type SharedAssignments = Arc<parking_lot::RwLock<Assignments>>;

/// Resolves a pod's references to other objects.
pub struct SharedLookup(pub SharedAssignments);

impl SharedLookup {
    pub fn config_map(&self, namespace: &str, name: &str) -> Option<Arc<ConfigMap>> {
        find(&self.0.read().config_maps, namespace, name)
    }

    pub fn secret(&self, namespace: &str, name: &str) -> Option<Arc<Secret>> {
        find(&self.0.read().secrets, namespace, name)
    }

    pub fn claim(&self, namespace: &str, name: &str) -> Option<Arc<PersistentVolumeClaim>> {
        find(&self.0.read().claims, namespace, name)
    }

    pub fn volume(&self, name: &str) -> Option<Arc<PersistentVolume>> {
        find(&self.0.read().volumes, "", name)
    }

    pub fn services(&self, namespace: &str) -> Vec<Service> {
        let all = self.0.read();
        let own = all.services.iter().filter(|((ns, _), _)| ns == namespace);
        own.map(|(_, held)| held.typed.as_ref().clone()).collect()
    }
}

#[cfg(test)]
#[path = "assignments_test.rs"]
mod tests;

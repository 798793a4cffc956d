//! Volume index: tracks PVCs, PVs and StorageClasses, and derives the nodes on which a pod's
//! volumes can be used.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{
    NodeSelector, PersistentVolume, PersistentVolumeClaim, TopologySelectorTerm,
};
use k8s_openapi::api::storage::v1::StorageClass;
use quorate_objects::storage::{self, SELECTED_NODE};
use quorate_objects::volume_access;
use quorate_objects::{Selector, csi};

use super::csi::CsiIndex;
use super::{NodeInfo, PodKey, matches_selector};
use crate::reason::Reason;
use crate::requirements::PodRequirements;

/// A constraint that a pod's PVCs put on its node.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum VolumeRule {
    /// The pod must run on this node.
    Node(String),
    /// The node must satisfy a PV's node affinity.
    Affinity(NodeSelector),
    /// Each of these PVCs needs a distinct existing PV that is usable on the node.
    Volumes(Vec<UnprovisionedClaim>),
    /// The node must run this CSI driver, and stay within its volume limit with these PVCs.
    Driver(String, Vec<ClaimKey>),
    /// The node must match one of a StorageClass's `allowedTopologies`.
    Topology(Vec<TopologySelectorTerm>),
    /// The node must be in one of the topologies that have enough free storage.
    Capacity(Vec<Arc<Selector>>),
    /// The provisioner has rejected these nodes.
    Rejected(HashSet<String>),
}

/// A PVC whose StorageClass has no provisioner, so that it needs an existing PV.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct UnprovisionedClaim {
    claim: String,
    /// Candidate PVs, smallest first.
    volumes: Vec<AvailableVolume>,
}

#[derive(Clone, Debug, PartialEq)]
struct AvailableVolume {
    name: String,
    /// The PV's node affinity; `None` allows any node.
    place: Option<NodeSelector>,
}

/// Matches each PVC to a distinct PV on the node. Returns (PVC, PV) name pairs, or `None` if a PVC
/// is left without one.
pub(crate) fn assign<'a>(
    claims: &'a [UnprovisionedClaim],
    node: &NodeInfo,
) -> Option<Vec<(&'a str, &'a str)>> {
    let here =
        |volume: &&AvailableVolume| volume.place.as_ref().is_none_or(|s| matches_selector(s, node));
    let mut taken: HashSet<&str> = HashSet::new();
    let mut assigned = Vec::new();
    for UnprovisionedClaim { claim, volumes } in claims {
        let mut names = volumes.iter().filter(here).map(|volume| volume.name.as_str());
        assigned.push((claim.as_str(), names.find(|name| taken.insert(*name))?));
    }
    Some(assigned)
}

/// A PVC that must be annotated with the node of its first pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ClaimBinding {
    pub claim: String,
    /// The existing PV to reserve, if the PVC is not dynamically provisioned.
    pub volume: Option<String>,
}

/// The node and PV chosen for a PVC, until the watch cache shows them.
#[derive(Clone, Debug)]
struct AssumedBinding {
    /// The pod for which the choice was made.
    pod: PodKey,
    node: String,
    volume: Option<String>,
}

/// A PVC's namespace and name.
pub(crate) type ClaimKey = (String, String);

/// All PVCs, PVs and StorageClasses.
#[derive(Clone, Debug, Default)]
pub(crate) struct VolumeIndex {
    claims: HashMap<ClaimKey, PersistentVolumeClaim>,
    volumes: HashMap<String, PersistentVolume>,
    classes: HashMap<String, StorageClass>,
    /// Assumed bindings that the watch cache does not show yet.
    chosen: HashMap<ClaimKey, AssumedBinding>,
    /// The assigned pods that use each PVC.
    users: HashMap<ClaimKey, HashSet<PodKey>>,
    /// The nodes that a provisioner has rejected for an unbound PVC, by removing `selected-node`.
    /// Scores are deterministic, so the same node would otherwise be selected forever.
    rejected: HashMap<ClaimKey, HashSet<String>>,
    pub csi: CsiIndex,
}

/// The PVC's `selected-node` annotation.
fn node_of(claim: &PersistentVolumeClaim) -> Option<&String> {
    let annotations = claim.metadata.annotations.as_ref()?;
    annotations.get(SELECTED_NODE).filter(|node| !node.is_empty())
}

impl VolumeIndex {
    /// Adds or updates a PVC.
    pub fn set_claim(&mut self, object: &PersistentVolumeClaim) {
        let meta = &object.metadata;
        let key =
            (meta.namespace.clone().unwrap_or_default(), meta.name.clone().unwrap_or_default());
        if node_of(object).is_some() || storage::volume_of(object).is_some() {
            self.chosen.remove(&key);
        }
        if storage::volume_of(object).is_some() {
            self.rejected.remove(&key);
        } else if node_of(object).is_none()
            && self.external_class(object).is_some()
            && let Some(node) = self.claims.get(&key).and_then(node_of).cloned()
        {
            self.rejected.entry(key.clone()).or_default().insert(node);
        }
        self.claims.insert(key, object.clone());
    }

    pub fn remove_claim(&mut self, namespace: &str, name: &str) {
        let key = (namespace.to_owned(), name.to_owned());
        self.claims.remove(&key);
        self.rejected.remove(&key);
        self.chosen.remove(&key);
    }

    /// Adds or updates a PV.
    pub fn set_volume(&mut self, object: &PersistentVolume) {
        let name = object.metadata.name.clone().unwrap_or_default();
        self.volumes.insert(name, object.clone());
    }

    pub fn remove_volume(&mut self, name: &str) {
        self.volumes.remove(name);
    }

    /// Adds or updates a StorageClass, or removes it if `class` is `None`.
    pub fn set_class(&mut self, name: &str, class: Option<StorageClass>) {
        match class {
            Some(class) => self.classes.insert(name.to_owned(), class),
            None => self.classes.remove(name),
        };
    }

    /// Adds (`placed`) or removes a pod as a user of its PVCs.
    pub fn note_user(&mut self, pod: &PodKey, needs: &PodRequirements, placed: bool) {
        if is_holder(needs) {
            return;
        }
        for name in &needs.claims {
            let key = (needs.namespace.clone(), name.clone());
            let users = self.users.entry(key.clone()).or_default();
            if placed {
                users.insert(pod.clone());
            } else {
                users.remove(pod);
            }
            if users.is_empty() {
                self.users.remove(&key);
            }
        }
    }

    /// The constraints that the pod's PVCs put on its node.
    ///
    /// # Errors
    /// If no node can work: a PVC is missing, cannot be provisioned, is unbound despite Immediate
    /// binding, or is ReadWriteOncePod and in use.
    pub fn rules(&self, pod: &PodKey, needs: &PodRequirements) -> Result<Vec<VolumeRule>, Reason> {
        let mut rules = Vec::new();
        let mut wanting = Vec::new();
        let mut drivers: BTreeMap<&str, Vec<ClaimKey>> =
            needs.inline_drivers.iter().map(|driver| (driver.as_str(), Vec::new())).collect();
        for (name, key) in keys(needs) {
            let claim = self.claims.get(&key).filter(|c| c.metadata.deletion_timestamp.is_none());
            let missing = || Reason::Claim(format!("persistentvolumeclaim \"{name}\" not found"));
            let claim = claim.ok_or_else(missing)?;
            if let Some(why) = volume_access::holds_back(claim, Some(&needs.labels)) {
                return Err(Reason::Claim(why));
            }
            let others =
                |users: &HashSet<PodKey>| !is_holder(needs) && users.iter().any(|user| user != pod);
            if storage::is_for_one_pod(claim) && self.users.get(&key).is_some_and(others) {
                return Err(Reason::ClaimInUse);
            }
            if let Some(driver) = self.driver_of(claim) {
                drivers.entry(driver).or_default().push(key.clone());
            }
            if let Some(volume) = storage::volume_of(claim) {
                let missing = || Reason::Claim(format!("persistentvolume \"{volume}\" not found"));
                let volume = self.volumes.get(volume).ok_or_else(missing)?;
                rules.extend(storage::node_affinity(volume).cloned().map(VolumeRule::Affinity));
            } else if self.is_made(claim)? {
                let chosen = self.chosen.get(&key).map(|chosen| &chosen.node);
                match node_of(claim).or(chosen) {
                    Some(node) => rules.push(VolumeRule::Node(node.clone())),
                    None => rules.extend(self.provisioner_rules(&key, claim)),
                }
            } else {
                // Ignore any node selected earlier: it may have no PV left.
                wanting.push(UnprovisionedClaim {
                    claim: name.clone(),
                    volumes: self.free(&key, claim)?,
                });
            }
        }
        if !wanting.is_empty() {
            // The PVC with the fewest candidates picks first.
            wanting.sort_by_key(|one| one.volumes.len());
            rules.push(VolumeRule::Volumes(wanting));
        }
        let of_driver = |(driver, claims): (&str, _)| VolumeRule::Driver(driver.to_owned(), claims);
        rules.extend(drivers.into_iter().map(of_driver));
        Ok(rules)
    }

    /// The PVC's StorageClass, if it has an external provisioner.
    fn external_class(&self, claim: &PersistentVolumeClaim) -> Option<&StorageClass> {
        self.classes.get(storage::class_of(claim)?).filter(|class| storage::is_external(class))
    }

    /// The CSI driver that serves the PVC, or will provision it.
    fn driver_of(&self, claim: &PersistentVolumeClaim) -> Option<&str> {
        match storage::volume_of(claim) {
            Some(volume) => Some(csi::source(self.volumes.get(volume)?)?.driver.as_str()),
            None => Some(self.external_class(claim)?.provisioner.as_str())
                .filter(|name| self.csi.is_driver(name)),
        }
    }

    /// The PVCs of a pod that count against a CSI driver's volume limit.
    pub fn claims_of_driver(&self, needs: &PodRequirements, driver: &str) -> Vec<ClaimKey> {
        let served = |key: &ClaimKey| {
            self.claims.get(key).and_then(|claim| self.driver_of(claim)) == Some(driver)
        };
        keys(needs).map(|(_, key)| key).filter(served).collect()
    }

    /// Where an external provisioner can create the volume of a PVC that has no node yet.
    fn provisioner_rules(&self, key: &ClaimKey, claim: &PersistentVolumeClaim) -> Vec<VolumeRule> {
        let Some(class) = self.external_class(claim) else { return Vec::new() };
        let name = class.metadata.name.as_deref().unwrap_or_default();
        let capacity = self.csi.with_capacity(&class.provisioner, name, storage::requested(claim));
        let topologies = class.allowed_topologies.clone().filter(|terms| !terms.is_empty());
        let rules = [
            topologies.map(VolumeRule::Topology),
            capacity.map(VolumeRule::Capacity),
            self.rejected.get(key).cloned().map(VolumeRule::Rejected),
        ];
        rules.into_iter().flatten().collect()
    }

    /// What the pod waits for before it is bound to `node`, if an external provisioner has yet to
    /// create one of its volumes. The provisioner may reject the node, and a binding is final.
    pub fn provisioning(&self, needs: &PodRequirements, node: &str) -> Option<String> {
        keys(needs).find_map(|(name, key)| {
            let claim =
                self.claims.get(&key).filter(|claim| storage::volume_of(claim).is_none())?;
            let provisioner = &self.external_class(claim)?.provisioner;
            Some(format!(
                "waiting for {provisioner} to provision persistentvolumeclaim \"{name}\" for node \
                 {node}; see the PVC's Events"
            ))
        })
    }

    /// Lets the pod's PVCs try the rejected nodes again, once no other node is left.
    pub fn retry_rejected(&mut self, needs: &PodRequirements) {
        for (_, key) in keys(needs) {
            self.rejected.remove(&key);
        }
    }

    /// Whether the PVC is dynamically provisioned once its node is known. If not, it needs an
    /// existing PV.
    fn is_made(&self, claim: &PersistentVolumeClaim) -> Result<bool, Reason> {
        let immediate =
            || Reason::Claim("pod has unbound immediate PersistentVolumeClaims".to_owned());
        let name = storage::class_of(claim).filter(|name| !name.is_empty());
        let name = name.ok_or_else(immediate)?;
        let Some(class) = self.classes.get(name) else {
            let text = format!("storageclass.storage.k8s.io \"{name}\" not found");
            return Err(Reason::Claim(text));
        };
        if let Some(why) = storage::unprovisionable_reason(claim, class) {
            return Err(Reason::Claim(why));
        }
        if !storage::waits_for_pod(class) {
            return Err(immediate());
        }
        Ok(class.provisioner != storage::NO_PROVISIONER)
    }

    /// The PVs available to a PVC, smallest first. If one is already reserved for it, only that
    /// one.
    fn free(
        &self,
        key: &ClaimKey,
        claim: &PersistentVolumeClaim,
    ) -> Result<Vec<AvailableVolume>, Reason> {
        let others = self.chosen.iter().filter(|(other, _)| *other != key);
        let taken: HashSet<&String> = others.filter_map(|(_, one)| one.volume.as_ref()).collect();
        let own = self.chosen.get(key).and_then(|chosen| chosen.volume.as_ref());
        let free = self.volumes.iter().filter(|(name, volume)| {
            storage::suits(volume, claim)
                && storage::is_free_for(volume, claim)
                && !taken.contains(*name)
        });
        let mut free: Vec<(&String, &PersistentVolume)> = free.collect();
        let is_own = |(name, volume): &(&String, &PersistentVolume)| {
            storage::claim_ref(volume).is_some() || own.is_some_and(|own| own == *name)
        };
        if free.iter().any(is_own) {
            free.retain(is_own);
        }
        if free.is_empty() {
            return Err(Reason::NoVolume);
        }
        free.sort_by_key(|(name, volume)| (storage::capacity(volume), *name));
        let free = free.into_iter().map(|(name, volume)| AvailableVolume {
            name: name.clone(),
            place: storage::node_affinity(volume).cloned(),
        });
        Ok(free.collect())
    }

    /// Assumes `node` for the pod's unbound PVCs. Returns the PVCs to annotate.
    pub fn choose(
        &mut self,
        pod: &PodKey,
        needs: &PodRequirements,
        node: &NodeInfo,
    ) -> Vec<ClaimBinding> {
        // The node passed these rules during filtering, so they are satisfiable.
        let rules = self.rules(pod, needs).unwrap_or_default();
        let wanting = rules.iter().find_map(|rule| match rule {
            VolumeRule::Volumes(claims) => assign(claims, node),
            _ => None,
        });
        let volumes: HashMap<&str, &str> = wanting.into_iter().flatten().collect();
        let mut choices = Vec::new();
        for (name, key) in keys(needs) {
            let volume = volumes.get(name.as_str()).map(|volume| (*volume).to_owned());
            let untold = |claim: &PersistentVolumeClaim| {
                node_of(claim).is_none() && storage::volume_of(claim).is_none()
            };
            if volume.is_none() && !self.claims.get(&key).is_some_and(untold) {
                continue;
            }
            let (pod, node) = (pod.clone(), node.name.to_string());
            self.chosen.insert(key, AssumedBinding { pod, node, volume: volume.clone() });
            choices.push(ClaimBinding { claim: name.clone(), volume });
        }
        choices
    }

    /// Drops the pod's assumed bindings after a failed write.
    pub fn forget(&mut self, pod: &PodKey) {
        self.chosen.retain(|_, chosen| chosen.pod != *pod);
    }
}

/// Whether the pod only gives access to a PVC's content, and so does not count as its user.
fn is_holder(needs: &PodRequirements) -> bool {
    volume_access::operation_of(Some(&needs.labels)).is_some()
}

/// The pod's PVCs, deduplicated, because a pod may mount one several times.
fn keys(needs: &PodRequirements) -> impl Iterator<Item = (&String, ClaimKey)> {
    let names: BTreeSet<&String> = needs.claims.iter().collect();
    names.into_iter().map(move |name| (name, (needs.namespace.clone(), name.clone())))
}

#[cfg(test)]
#[path = "volumes_test.rs"]
mod tests;

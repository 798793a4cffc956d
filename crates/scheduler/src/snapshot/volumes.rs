//! Volume index: tracks PVCs, PVs and StorageClasses, and derives the nodes on which a pod's
//! volumes can be used.

use std::collections::{BTreeSet, HashMap, HashSet};

use k8s_openapi::api::core::v1::{NodeSelector, PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::StorageClass;
use quorate_objects::storage::{self, SELECTED_NODE};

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

type ClaimKey = (String, String);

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
        self.claims.insert(key, object.clone());
    }

    pub fn remove_claim(&mut self, namespace: &str, name: &str) {
        let key = (namespace.to_owned(), name.to_owned());
        self.claims.remove(&key);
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
        for (name, key) in keys(needs) {
            let claim = self.claims.get(&key).filter(|c| c.metadata.deletion_timestamp.is_none());
            let missing = || Reason::Claim(format!("persistentvolumeclaim \"{name}\" not found"));
            let claim = claim.ok_or_else(missing)?;
            let others = |users: &HashSet<PodKey>| users.iter().any(|user| user != pod);
            if storage::is_for_one_pod(claim) && self.users.get(&key).is_some_and(others) {
                return Err(Reason::ClaimInUse);
            }
            if let Some(volume) = storage::volume_of(claim) {
                let missing = || Reason::Claim(format!("persistentvolume \"{volume}\" not found"));
                let volume = self.volumes.get(volume).ok_or_else(missing)?;
                rules.extend(storage::node_affinity(volume).cloned().map(VolumeRule::Affinity));
            } else if self.is_made(claim)? {
                let chosen = self.chosen.get(&key).map(|chosen| &chosen.node);
                rules.extend(node_of(claim).or(chosen).cloned().map(VolumeRule::Node));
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
        Ok(rules)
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

/// The pod's PVCs, deduplicated, because a pod may mount one several times.
fn keys(needs: &PodRequirements) -> impl Iterator<Item = (&String, ClaimKey)> {
    let names: BTreeSet<&String> = needs.claims.iter().collect();
    names.into_iter().map(move |name| (name, (needs.namespace.clone(), name.clone())))
}

#[cfg(test)]
#[path = "volumes_test.rs"]
mod tests;

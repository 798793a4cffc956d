//! Decides whether PVCs can be moved to a node, so that their pods will run there afterwards.

use std::collections::{BTreeMap, BTreeSet};

use quorate_client::{Client, ListOptions};
use quorate_compose::translate::PIN_ANNOTATION;
use quorate_objects::k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use quorate_objects::k8s_openapi::api::core::v1::{
    Node, PersistentVolume, PersistentVolumeClaim, Pod, PodSpec,
};
use quorate_objects::k8s_openapi::api::storage::v1::StorageClass;
use quorate_objects::k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use quorate_objects::node_features::{self, Feature};
use quorate_objects::{Selector, Typed, affinity, node, pod, quantity, storage, volume_access};

use crate::context::list_all;
use crate::error::Result;

const HOSTNAME: &str = "kubernetes.io/hostname";

/// Lists objects in all pages. An empty namespace means all.
pub async fn list<T: Typed>(client: &Client, namespace: &str, fields: &str) -> Result<Vec<T>> {
    let (namespace, fields) = (namespace.to_owned(), fields.to_owned());
    let options = ListOptions { namespace, fields, ..ListOptions::default() };
    let objects = list_all(client, T::kind(), options).await?.1;
    objects.iter().map(|object| Ok(object.typed()?)).collect()
}

pub fn name_of(meta: &ObjectMeta) -> &str {
    meta.name.as_deref().unwrap_or_default()
}

/// The node of a PV whose data belongs to that PV alone, and is on that node alone.
pub fn local_node(volume: &PersistentVolume) -> Option<&str> {
    let driver = storage::driver_of(volume);
    let node = storage::docker_volume(volume)?.node;
    (!driver.shared && !driver.mounts_device() && !node.is_empty()).then_some(node)
}

/// Why a pod must not be stopped for a move.
pub fn unstoppable(object: &Pod) -> Option<String> {
    let remedy = match pod::controller_of(&object.metadata).map(|owner| owner.kind.as_str()) {
        _ if !pod::is_active(object) => return None,
        None => "nothing would create it again; delete it first",
        Some("Job") => "its Job would count a failure; wait until it has ended",
        Some("DaemonSet") => "it belongs to its node; delete its DaemonSet first",
        Some(_) => return None,
    };
    Some(format!("pod {} uses the PVC, and {remedy}", name_of(&object.metadata)))
}

/// A PVC that is to be moved.
#[derive(Debug)]
pub struct Source {
    pub claim: PersistentVolumeClaim,
    /// Its PV.
    pub volume: String,
    pub node: String,
}

/// A pod, or the template of a workload, which may have no pod at present.
struct User {
    /// As in "Deployment web".
    name: String,
    pod: Pod,
    claims: BTreeSet<String>,
}

impl User {
    fn new(kind: &str, meta: &ObjectMeta, pod: Pod) -> Self {
        let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        let claims = volumes.filter_map(|volume| volume.persistent_volume_claim.as_ref());
        let claims = claims.map(|source| source.claim_name.clone()).collect();
        Self { name: format!("{kind} {}", name_of(meta)), pod, claims }
    }
}

/// The objects that a move to one node depends on, within one namespace.
#[derive(Default)]
pub struct Survey {
    pub claims: Vec<PersistentVolumeClaim>,
    pub volumes: Vec<PersistentVolume>,
    pub classes: Vec<StorageClass>,
    pub nodes: Vec<Node>,
    pub pods: Vec<Pod>,
    pub deployments: Vec<Deployment>,
    pub stateful_sets: Vec<StatefulSet>,
    /// The pods of all namespaces on the target node.
    pub neighbours: Vec<Pod>,
}

impl Survey {
    pub async fn read(client: &Client, namespace: &str, target: &str) -> Result<Self> {
        Ok(Self {
            claims: list(client, namespace, "").await?,
            volumes: list(client, "", "").await?,
            classes: list(client, "", "").await?,
            nodes: list(client, "", "").await?,
            pods: list(client, namespace, "").await?,
            deployments: list(client, namespace, "").await?,
            stateful_sets: list(client, namespace, "").await?,
            neighbours: list(client, "", &format!("spec.nodeName={target}")).await?,
        })
    }

    /// Those of the PVCs that are not on `target` yet.
    ///
    /// # Errors
    /// Why they cannot be moved, with the remedy.
    pub fn plan(&self, names: &BTreeSet<String>, target: &str) -> Result<Vec<Source>, String> {
        let node = self.able_node(target)?;
        let mut sources = Vec::new();
        for name in &self.group(names, node) {
            let source = self.source(name).map_err(|why| {
                let which = if names.contains(name) { "" } else { ", which the same pods need" };
                format!("cannot move the PVC {name}{which}: {why}")
            })?;
            if source.node != target {
                self.able_node(&source.node).map_err(|why| {
                    format!(
                        "cannot read the PVC {name}: {why}; if its data is lost, use `quorate volume \
                         restore`"
                    )
                })?;
                let checked = self.check_class(&source.claim, target);
                checked.map_err(|why| format!("cannot move the PVC {name}: {why}"))?;
                sources.push(source);
            }
        }
        let all: BTreeSet<String> =
            sources.iter().map(|one| name_of(&one.claim.metadata).to_owned()).collect();
        if !all.is_subset(names) {
            return Err(format!(
                "pods that use several local PVCs need them on one node; move them together with \
                 `quorate volume move {} --to {target}`",
                Vec::from_iter(all).join(" ")
            ));
        }
        if let Some(why) = self.pods_of(&all).find_map(unstoppable) {
            return Err(why);
        }
        for user in self.users().iter().filter(|user| !user.claims.is_disjoint(&all)) {
            let checked = self.check_placement(&user.pod, node);
            checked.map_err(|why| format!("{} cannot run on node {target}: {why}", user.name))?;
        }
        self.check_capacity(&all, node)?;
        Ok(sources)
    }

    /// The pods that use any of the PVCs and have not ended.
    pub fn pods_of<'a>(&'a self, names: &'a BTreeSet<String>) -> impl Iterator<Item = &'a Pod> {
        self.pods.iter().filter(|object| {
            !pod::is_terminal(object)
                && names.iter().any(|name| volume_access::is_user(object, name))
        })
    }

    /// The PVCs, and all that their users also need and cannot reach from `target`.
    pub fn group(&self, names: &BTreeSet<String>, target: &Node) -> BTreeSet<String> {
        let labels = target.metadata.labels.clone().unwrap_or_default();
        let is_elsewhere = |name: &&String| {
            let volume = self.claim(name).and_then(|claim| self.volume_of(claim));
            volume.is_some_and(|pv| !storage::reaches(pv, name_of(&target.metadata), &labels))
        };
        let (users, mut group) = (self.users(), names.clone());
        loop {
            let before = group.len();
            for user in &users {
                if !user.claims.is_disjoint(&group) {
                    group.extend(user.claims.iter().filter(is_elsewhere).cloned());
                }
            }
            if group.len() == before {
                return group;
            }
        }
    }

    /// The node of this name, if it can take part in a move.
    pub fn able_node(&self, name: &str) -> Result<&Node, String> {
        let found = self.nodes.iter().find(|one| name_of(&one.metadata) == name);
        let found = found.ok_or_else(|| format!("node {name} not found"))?;
        if !node::is_ready(found) {
            return Err(format!("node {name} is not ready"));
        }
        if !node_features::supports(found, Feature::VolumeAccess) {
            return Err(format!("the agent of node {name} cannot move volumes; upgrade it"));
        }
        Ok(found)
    }

    fn claim(&self, name: &str) -> Option<&PersistentVolumeClaim> {
        self.claims.iter().find(|claim| name_of(&claim.metadata) == name)
    }

    fn volume_of(&self, claim: &PersistentVolumeClaim) -> Option<&PersistentVolume> {
        let name = storage::volume_of(claim)?;
        let volume = self.volumes.iter().find(|volume| name_of(&volume.metadata) == name);
        volume.filter(|volume| storage::is_bound_to(volume, claim))
    }

    fn source(&self, name: &str) -> Result<Source, String> {
        let claim = self.claim(name).filter(|claim| claim.metadata.deletion_timestamp.is_none());
        let claim = claim.ok_or("it does not exist in this namespace")?;
        let meta = &claim.metadata;
        if let Some(path) = meta.annotations.as_ref().and_then(|all| all.get(PIN_ANNOTATION)) {
            return Err(format!(
                "it stands for the node's directory {path}, which is no volume; after `quorate \
                 compose down`, move the other PVCs, copy the directory, and run `quorate compose \
                 up --data-node SERVICE=NODE`"
            ));
        }
        if pod::controller_of(meta).is_some_and(|owner| owner.kind == "Pod") {
            return Err("it is an ephemeral volume, which is deleted with its pod".to_owned());
        }
        if let Some(hold) = volume_access::hold_of(claim) {
            return Err(format!("it is being moved or restored ({hold}); try again afterwards"));
        }
        let volume = self.volume_of(claim).ok_or("it is not bound, so it has no data")?;
        let Some(node) = local_node(volume) else {
            return Err(if storage::node_affinity(volume).is_none() {
                "it is not tied to a node; use `quorate drain` to move its pods".to_owned()
            } else {
                format!(
                    "only volumes that {} keeps on one node can be moved; copy its data to a new PVC",
                    storage::PROVISIONER
                )
            });
        };
        let volume = name_of(&volume.metadata).to_owned();
        Ok(Source { claim: claim.clone(), volume, node: node.to_owned() })
    }

    /// Checks that the PVC's class still makes volumes that can take its copy.
    fn check_class(&self, claim: &PersistentVolumeClaim, target: &str) -> Result<(), String> {
        let name = storage::class_of(claim).unwrap_or_default();
        let class = self.classes.iter().find(|class| name_of(&class.metadata) == name);
        let class = class.filter(|class| class.provisioner == storage::PROVISIONER);
        if class
            .is_some_and(|class| local_node(&storage::provision(claim, class, target)).is_some())
        {
            return Ok(());
        }
        Err(format!(
            "its StorageClass {name:?} does not exist, or makes no local volumes of {}; create such \
             a class, or copy the data to a new PVC",
            storage::PROVISIONER
        ))
    }

    fn users(&self) -> Vec<User> {
        let mut users = Vec::new();
        for object in self.pods.iter().filter(|object| pod::is_active(object)) {
            if volume_access::operation_of(object.metadata.labels.as_ref()).is_none() {
                let mut unplaced = object.clone();
                unplaced.spec.get_or_insert_default().node_name = None;
                users.push(User::new("pod", &object.metadata, unplaced));
            }
        }
        for deployment in &self.deployments {
            let template = pod::from_template(&deployment.spec.template);
            users.push(User::new("Deployment", &deployment.metadata, template));
        }
        for set in &self.stateful_sets {
            let spec = &set.spec;
            let user =
                || User::new("StatefulSet", &set.metadata, pod::from_template(&spec.template));
            let mut replicas: BTreeMap<u32, User> = BTreeMap::new();
            for template in spec.volume_claim_templates.iter().flatten() {
                let prefix = format!("{}-{}-", name_of(&template.metadata), name_of(&set.metadata));
                for name in self.claims.iter().map(|claim| name_of(&claim.metadata)) {
                    if let Some(ordinal) = name.strip_prefix(&prefix).and_then(|n| n.parse().ok()) {
                        replicas.entry(ordinal).or_insert_with(user).claims.insert(name.to_owned());
                    }
                }
            }
            users.extend(replicas.into_values().chain([user()]));
        }
        users
    }

    fn check_placement(&self, object: &Pod, target: &Node) -> Result<(), String> {
        let Some(spec) = &object.spec else { return Ok(()) };
        let name = name_of(&target.metadata);
        if pod::node_name(object).is_some_and(|node| node != name)
            || !affinity::allows(spec, target)
        {
            return Err(
                "its nodeName, nodeSelector or node affinity excludes it; change that first"
                    .to_owned(),
            );
        }
        let node = target.spec.clone().unwrap_or_default();
        if node.unschedulable == Some(true) {
            return Err(format!("it is cordoned; run `quorate uncordon {name}`"));
        }
        let taints = node.taints.unwrap_or_default();
        if let Some(taint) = pod::untolerated(object, &taints, &["NoSchedule", "NoExecute"]) {
            return Err(format!("it does not tolerate the taint {}", taint.key));
        }
        let mut there = self.pods.iter().filter(|other| pod::node_name(other) == Some(name));
        match there.find(|other| pod::is_active(other) && repels(spec, other)) {
            Some(other) => {
                let other = name_of(&other.metadata);
                Err(format!("it has an anti-affinity to pod {other}; choose another node"))
            }
            None => Ok(()),
        }
    }

    fn check_capacity(&self, names: &BTreeSet<String>, target: &Node) -> Result<(), String> {
        let sum = |pods: Vec<&Pod>| {
            pods.into_iter()
                .map(pod::requests)
                .fold(pod::Resources::default(), pod::Resources::plus)
        };
        let coming = sum(self.pods_of(names).filter(|one| pod::is_active(one)).collect());
        let all =
            coming.plus(sum(self.neighbours.iter().filter(|one| pod::is_active(one)).collect()));
        let allocatable = target.status.as_ref().and_then(|status| status.allocatable.as_ref());
        let has = |name: &str| allocatable.and_then(|all| all.get(name));
        let cpu = has("cpu").map_or(i64::MAX, quantity::cpu_millis);
        let memory = has("memory").map_or(i64::MAX, quantity::bytes);
        if (coming.cpu_millis > 0 && all.cpu_millis > cpu)
            || (coming.memory_bytes > 0 && all.memory_bytes > memory)
        {
            let name = name_of(&target.metadata);
            return Err(format!("node {name} lacks the CPU or memory that the PVC's pods request"));
        }
        Ok(())
    }
}

/// Whether a pod with this spec must not share a node with `other`, which is in its namespace.
fn repels(spec: &PodSpec, other: &Pod) -> bool {
    let anti = spec.affinity.as_ref().and_then(|affinity| affinity.pod_anti_affinity.as_ref());
    let terms = anti.and_then(|a| a.required_during_scheduling_ignored_during_execution.as_ref());
    terms.into_iter().flatten().any(|term| {
        let selector = term.label_selector.as_ref().map(Selector::from_label_selector);
        let selector = selector.and_then(Result::ok).unwrap_or_else(Selector::nothing);
        term.topology_key == HOSTNAME && selector.matches_labels(other.metadata.labels.as_ref())
    })
}

#[cfg(test)]
#[path = "plan_test.rs"]
mod tests;

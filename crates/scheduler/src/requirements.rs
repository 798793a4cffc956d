//! Pod requirements: the resource requests, host ports, affinity, tolerations and spread
//! constraints of a pod, parsed once per pod instead of once per candidate node.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{
    Affinity, NodeSelector, Pod, PodAffinityTerm, PodSpec, PreferredSchedulingTerm, Toleration,
    TopologySpreadConstraint, WeightedPodAffinityTerm,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, LabelSelectorRequirement};
use quorate_objects::node_features::Feature;
use quorate_objects::pod::{self, Resources};
use quorate_objects::{Selector, pod_extensions, storage};

/// A host port that a pod binds on its node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct HostPort {
    pub port: i32,
    /// `TCP`, `UDP` or `SCTP`.
    pub protocol: String,
    /// One address of the node, or all of them (`0.0.0.0`).
    pub ip: String,
}

impl HostPort {
    /// Whether the two ports conflict, so that they cannot be on the same node.
    #[must_use]
    pub fn clashes(&self, other: &Self) -> bool {
        const ANY: &str = "0.0.0.0";
        self.port == other.port
            && self.protocol == other.protocol
            && (self.ip == other.ip || self.ip == ANY || other.ip == ANY)
    }
}

/// Identifies the replicas to spread across nodes: pods with the same controller or, if they have
/// none, with the same namespace and labels.
pub type Group = u64;

/// A pod selector with a topology key, as used by pod affinity and topology spread.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PodTerm {
    /// Namespaces selected by name.
    pub namespaces: BTreeSet<String>,
    /// Selects additional namespaces by label.
    pub namespace_selector: Option<Selector>,
    /// Selects pods within those namespaces.
    pub selector: Selector,
    /// The node label whose values define the topology domains.
    pub topology_key: String,
    /// Further terms that a pod must match. Their topology keys are ignored.
    pub also: Vec<Arc<PodTerm>>,
}

impl PodTerm {
    /// Whether the term selects a pod with this namespace and these labels.
    #[must_use]
    pub fn matches(
        &self,
        namespace: &str,
        namespace_labels: Option<&BTreeMap<String, String>>,
        labels: &BTreeMap<String, String>,
    ) -> bool {
        let here = self.namespaces.contains(namespace)
            || self.namespace_selector.as_ref().is_some_and(|selector| {
                selector.is_everything() || selector.matches_labels(namespace_labels)
            });
        here && self.selector.matches(labels)
            && self.also.iter().all(|term| term.matches(namespace, namespace_labels, labels))
    }

    /// For each topology key of `terms`, a term that selects the pods that match all of them.
    pub(crate) fn intersect(terms: &[Arc<Self>]) -> Vec<Arc<Self>> {
        let Some((first, rest)) = terms.split_first() else { return Vec::new() };
        let keys: BTreeSet<&String> = terms.iter().map(|term| &term.topology_key).collect();
        let with_key = |key: &String| {
            Arc::new(Self { topology_key: key.clone(), also: rest.to_vec(), ..Self::clone(first) })
        };
        keys.into_iter().map(with_key).collect()
    }
}

/// One of `topologySpreadConstraints`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Spread {
    /// The pods to spread, and the topology key.
    pub term: Arc<PodTerm>,
    /// Maximum difference between a domain's pod count and the global minimum.
    pub max_skew: i64,
    /// True for `DoNotSchedule`, false for `ScheduleAnyway`.
    pub required: bool,
    /// With fewer domains than this, the global minimum counts as 0.
    pub min_domains: Option<usize>,
    /// Count only the domains of nodes that match the pod's node affinity.
    pub honor_affinity: bool,
    /// Count only the domains of nodes whose taints the pod tolerates.
    pub honor_taints: bool,
}

/// The scheduling requirements of a pod. Pods of one owner have equal requirements.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PodRequirements {
    /// Matched against other pods' terms.
    pub namespace: String,
    /// Matched against other pods' terms.
    pub labels: BTreeMap<String, String>,
    /// CPU, memory and ephemeral storage, plus a pod count of 1.
    pub requests: Resources,
    /// Extended resource requests, by name.
    pub extended: BTreeMap<String, i64>,
    pub host_ports: Vec<HostPort>,
    /// `spec.nodeName`, if the user set it.
    pub node_name: Option<String>,
    pub node_selector: BTreeMap<String, String>,
    /// What the node's agent must support.
    pub features: Vec<Feature>,
    /// Required node affinity.
    pub required: Option<NodeSelector>,
    /// Preferred node affinity.
    pub preferred: Vec<PreferredSchedulingTerm>,
    pub tolerations: Vec<Toleration>,
    /// Required pod affinity.
    pub affinity: Vec<Arc<PodTerm>>,
    /// Required pod anti-affinity.
    pub anti_affinity: Vec<Arc<PodTerm>>,
    /// Preferred pod affinity with its weight; anti-affinity has negative weights.
    pub preferred_pods: Vec<(i64, Arc<PodTerm>)>,
    pub spread: Vec<Spread>,
    /// Names of the PVCs that the pod mounts.
    pub claims: Vec<String>,
    /// The CSI drivers of the pod's inline volumes.
    pub inline_drivers: Vec<String>,
    /// Container images, always with a tag or digest.
    pub images: Vec<String>,
    /// The replica group for default spreading.
    pub group: Option<Group>,
    pub priority: i32,
    /// Whether `preemptionPolicy` is `Never`.
    pub never_preempts: bool,
}

// No field is a floating-point number, so equality is reflexive.
impl Eq for PodRequirements {}

impl Hash for PodRequirements {
    fn hash<H: Hasher>(&self, state: &mut H) {
        // Hash only some fields: the Kubernetes types are not `Hash`, and these distinguish nearly
        // all pods.
        self.namespace.hash(state);
        self.labels.hash(state);
        self.requests.hash(state);
        self.group.hash(state);
        self.priority.hash(state);
        self.node_name.hash(state);
        self.claims.hash(state);
        self.named_nodes().hash(state);
    }
}

/// Cap on a resource request (2 PiB, for bytes). No node has more, and sums over thousands of pods
/// cannot saturate, so removing a pod restores a node's total exactly.
const AMOUNT_MAX: i64 = i64::MAX >> 12;

fn bounded(amount: i64) -> i64 {
    amount.clamp(0, AMOUNT_MAX)
}

fn requests(object: &Pod) -> Resources {
    let asked = pod::requests(object);
    Resources {
        cpu_millis: bounded(asked.cpu_millis),
        memory_bytes: bounded(asked.memory_bytes),
        ephemeral_bytes: bounded(asked.ephemeral_bytes),
        pods: asked.pods,
    }
}

impl PodRequirements {
    #[must_use]
    pub fn of(object: &Pod) -> Self {
        let extended = pod::extended_requests(object).into_iter();
        let mut needs = Self {
            namespace: object.metadata.namespace.clone().unwrap_or_default(),
            labels: object.metadata.labels.clone().unwrap_or_default(),
            requests: requests(object),
            extended: extended.map(|(name, amount)| (name, bounded(amount))).collect(),
            features: pod_extensions::required_features(object),
            group: group_of(object),
            ..Self::default()
        };
        let Some(spec) = object.spec.as_ref() else { return needs };
        needs.node_name = pod::node_name(object).map(str::to_owned);
        needs.node_selector = spec.node_selector.clone().unwrap_or_default();
        needs.tolerations = tolerations(spec);
        needs.priority = spec.priority.unwrap_or_default();
        needs.never_preempts = spec.preemption_policy.as_deref() == Some("Never");
        needs.host_ports = host_ports(spec);
        needs.claims = storage::claims_of(object).map(|(_, claim)| claim).collect();
        let inline = spec.volumes.iter().flatten().filter_map(|volume| volume.csi.as_ref());
        needs.inline_drivers = inline.map(|source| source.driver.clone()).collect();
        needs.images =
            spec.containers.iter().filter_map(|c| c.image.as_deref()).map(tagged).collect();
        if let Some(affinity) = &spec.affinity {
            needs.read_affinity(affinity);
        }
        let constraints = spec.topology_spread_constraints.iter().flatten();
        needs.spread = constraints.map(|constraint| needs.spread(constraint)).collect();
        needs
    }

    /// The nodes to which the required node affinity pins the pod by name, as for DaemonSet pods.
    /// `None` unless every term names nodes.
    #[must_use]
    pub fn named_nodes(&self) -> Option<Vec<&str>> {
        let terms = &self.required.as_ref()?.node_selector_terms;
        let mut names = Vec::new();
        for term in terms {
            let mut fields = term.match_fields.iter().flatten();
            let named = fields.find(|f| f.key == "metadata.name" && f.operator == "In")?;
            names.extend(named.values.iter().flatten().map(String::as_str));
        }
        Some(names)
    }

    fn read_affinity(&mut self, affinity: &Affinity) {
        if let Some(nodes) = &affinity.node_affinity {
            self.required = nodes.required_during_scheduling_ignored_during_execution.clone();
            self.preferred = nodes
                .preferred_during_scheduling_ignored_during_execution
                .clone()
                .unwrap_or_default();
        }
        if let Some(pods) = &affinity.pod_affinity {
            self.affinity =
                self.terms(pods.required_during_scheduling_ignored_during_execution.as_deref());
            self.prefer(pods.preferred_during_scheduling_ignored_during_execution.as_deref(), 1);
        }
        if let Some(pods) = &affinity.pod_anti_affinity {
            self.anti_affinity =
                self.terms(pods.required_during_scheduling_ignored_during_execution.as_deref());
            self.prefer(pods.preferred_during_scheduling_ignored_during_execution.as_deref(), -1);
        }
    }

    fn terms(&self, terms: Option<&[PodAffinityTerm]>) -> Vec<Arc<PodTerm>> {
        terms.unwrap_or_default().iter().map(|term| Arc::new(self.term(term))).collect()
    }

    fn prefer(&mut self, terms: Option<&[WeightedPodAffinityTerm]>, sign: i64) {
        for weighted in terms.unwrap_or_default() {
            let term = Arc::new(self.term(&weighted.pod_affinity_term));
            self.preferred_pods.push((sign * i64::from(weighted.weight), term));
        }
    }

    fn term(&self, term: &PodAffinityTerm) -> PodTerm {
        let mut namespaces: BTreeSet<String> = term.namespaces.iter().flatten().cloned().collect();
        if namespaces.is_empty() && term.namespace_selector.is_none() {
            namespaces.insert(self.namespace.clone());
        }
        let keys = term.match_label_keys.as_deref().unwrap_or_default();
        let others = term.mismatch_label_keys.as_deref().unwrap_or_default();
        PodTerm {
            namespaces,
            namespace_selector: term.namespace_selector.as_ref().map(selector),
            selector: self.selector(term.label_selector.as_ref(), keys, others),
            topology_key: term.topology_key.clone(),
            also: Vec::new(),
        }
    }

    fn spread(&self, constraint: &TopologySpreadConstraint) -> Spread {
        let keys = constraint.match_label_keys.as_deref().unwrap_or_default();
        let term = PodTerm {
            namespaces: BTreeSet::from([self.namespace.clone()]),
            namespace_selector: None,
            selector: self.selector(constraint.label_selector.as_ref(), keys, &[]),
            topology_key: constraint.topology_key.clone(),
            also: Vec::new(),
        };
        let min_domains = constraint.min_domains.and_then(|count| usize::try_from(count).ok());
        Spread {
            term: Arc::new(term),
            max_skew: i64::from(constraint.max_skew.max(1)),
            required: constraint.when_unsatisfiable != "ScheduleAnyway",
            min_domains: min_domains.filter(|count| *count > 1),
            honor_affinity: constraint.node_affinity_policy.as_deref() != Some("Ignore"),
            honor_taints: constraint.node_taints_policy.as_deref() == Some("Honor"),
        }
    }

    /// Builds a selector from `base`, requiring the pod's own values for `keys` (`matchLabelKeys`)
    /// and excluding them for `others` (`mismatchLabelKeys`). A missing `base` matches nothing.
    fn selector(
        &self,
        base: Option<&LabelSelector>,
        keys: &[String],
        others: &[String],
    ) -> Selector {
        let Some(base) = base else { return Selector::nothing() };
        let mut extended = base.clone();
        let expressions = extended.match_expressions.get_or_insert_default();
        for (keys, operator) in [(keys, "In"), (others, "NotIn")] {
            for key in keys {
                let Some(value) = self.labels.get(key) else { continue };
                expressions.push(LabelSelectorRequirement {
                    key: key.clone(),
                    operator: operator.to_owned(),
                    values: Some(vec![value.clone()]),
                });
            }
        }
        selector(&extended)
    }
}

/// Converts a label selector. API validation has already rejected invalid ones.
fn selector(object: &LabelSelector) -> Selector {
    Selector::from_label_selector(object).unwrap_or_else(|_| Selector::nothing())
}

/// The pod's tolerations. As in Kubernetes, all but BestEffort pods tolerate memory pressure.
fn tolerations(spec: &PodSpec) -> Vec<Toleration> {
    let mut all = spec.tolerations.clone().unwrap_or_default();
    if pod::qos_class(spec) != "BestEffort" {
        all.push(Toleration {
            key: Some("node.kubernetes.io/memory-pressure".to_owned()),
            operator: Some("Exists".to_owned()),
            effect: Some("NoSchedule".to_owned()),
            ..Toleration::default()
        });
    }
    all
}

fn host_ports(spec: &PodSpec) -> Vec<HostPort> {
    let shares_node_network = spec.host_network == Some(true);
    let sidecars = spec.init_containers.iter().flatten().filter(|init| pod::is_sidecar(init));
    let ports = spec.containers.iter().chain(sidecars).flat_map(|c| c.ports.iter().flatten());
    ports
        .filter_map(|port| {
            let on_node = match port.host_port.filter(|p| *p > 0) {
                Some(host_port) => host_port,
                None if shares_node_network => port.container_port,
                None => return None,
            };
            let filled = |text: &Option<String>| text.clone().filter(|t| !t.is_empty());
            Some(HostPort {
                port: on_node,
                protocol: filled(&port.protocol).unwrap_or_else(|| "TCP".into()),
                ip: filled(&port.host_ip).unwrap_or_else(|| "0.0.0.0".into()),
            })
        })
        .collect()
}

/// Appends `:latest` to an image name that has no tag or digest.
#[must_use]
pub fn tagged(image: &str) -> String {
    let last = image.rsplit('/').next().unwrap_or(image);
    if last.contains([':', '@']) { image.to_owned() } else { format!("{image}:latest") }
}

fn group_of(object: &Pod) -> Option<Group> {
    // DefaultHasher::new() has fixed keys, so all masters compute the same groups.
    let mut hasher = DefaultHasher::new();
    object.metadata.namespace.hash(&mut hasher);
    if let Some(owner) = pod::controller_of(&object.metadata) {
        owner.uid.hash(&mut hasher);
        return Some(hasher.finish());
    }
    let labels = object.metadata.labels.as_ref().filter(|labels| !labels.is_empty())?;
    labels.hash(&mut hasher);
    Some(hasher.finish())
}

#[cfg(test)]
#[path = "requirements_test.rs"]
mod tests;

//! DaemonSet planner: computes the pods to create and delete, and the status. Does no I/O.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{DaemonSet, DaemonSetStatus};
use k8s_openapi::api::core::v1::{
    Affinity, Node, NodeAffinity, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, Pod,
    PodSpec, Taint, Toleration,
};
use quorate_objects::{affinity, pod};

use crate::workloads::pod_control::{self, count, ended_at, share, until_available};
use crate::workloads::revisions::{HASH_LABEL, hash_of};

/// Delay before a failed pod is replaced, so that a node that rejects it causes no hot loop.
const FAILED_POD_BACKOFF: Duration = Duration::from_secs(5);
/// The node affinity field that pins a pod to its node.
const NAME_FIELD: &str = "metadata.name";

/// A DaemonSet with its pods and all nodes.
pub(super) struct State<'a> {
    pub set: &'a DaemonSet,
    pub nodes: &'a [Arc<Node>],
    pub pods: Vec<Arc<Pod>>,
    /// The hash of the current template.
    pub update: &'a str,
    pub now: Timestamp,
}

#[derive(Debug, Default)]
pub(super) struct Plan {
    /// Names of the nodes to create a pod for.
    pub create: Vec<String>,
    pub delete: Vec<Arc<Pod>>,
    /// Requeue delay, while a failed pod is in backoff.
    pub wait: Option<Duration>,
}

/// Whether a node should run a pod of the DaemonSet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Eligibility {
    /// The node should run a pod.
    Wanted,
    /// No pod is created, but an existing pod stays: the node has an untolerated NoSchedule taint.
    Tolerated,
    /// The node must not run a pod.
    Forbidden,
}

/// Tolerations added to every DaemonSet pod, so that it also runs on unhealthy and cordoned nodes.
pub(super) fn tolerations(spec: &PodSpec) -> Vec<Toleration> {
    let mut keys = vec![
        ("not-ready", "NoExecute"),
        ("unreachable", "NoExecute"),
        ("disk-pressure", "NoSchedule"),
        ("memory-pressure", "NoSchedule"),
        ("pid-pressure", "NoSchedule"),
        ("unschedulable", "NoSchedule"),
    ];
    if spec.host_network == Some(true) {
        keys.push(("network-unavailable", "NoSchedule"));
    }
    // An unreachable node is also tainted NoSchedule, but its pod should be there when it recovers.
    keys.extend([("not-ready", "NoSchedule"), ("unreachable", "NoSchedule")]);
    let one = |(key, effect): (&str, &str)| Toleration {
        key: Some(format!("node.kubernetes.io/{key}")),
        operator: Some("Exists".into()),
        effect: Some(effect.into()),
        ..Toleration::default()
    };
    keys.into_iter().map(one).collect()
}

/// The template's pod spec with the DaemonSet tolerations added.
fn effective(set: &DaemonSet) -> PodSpec {
    let mut spec = set.spec.template.spec.clone().unwrap_or_default();
    let added = tolerations(&spec);
    let present = spec.tolerations.get_or_insert_default();
    for toleration in added {
        if !present.contains(&toleration) {
            present.push(toleration);
        }
    }
    spec
}

fn eligibility(spec: &PodSpec, node: &Node) -> Eligibility {
    let named = spec.node_name.as_deref().filter(|name| !name.is_empty());
    if named.is_some() && named != node.metadata.name.as_deref() || !affinity::allows(spec, node) {
        return Eligibility::Forbidden;
    }
    let mut taints = node.spec.as_ref().and_then(|s| s.taints.clone()).unwrap_or_default();
    if node.spec.as_ref().and_then(|s| s.unschedulable) == Some(true) {
        taints.push(Taint {
            key: "node.kubernetes.io/unschedulable".into(),
            effect: "NoSchedule".into(),
            ..Taint::default()
        });
    }
    let probe = Pod { spec: Some(spec.clone()), ..Pod::default() };
    if pod::untolerated(&probe, &taints, &["NoExecute"]).is_some() {
        Eligibility::Forbidden
    } else if pod::untolerated(&probe, &taints, &["NoSchedule"]).is_some() {
        Eligibility::Tolerated
    } else {
        Eligibility::Wanted
    }
}

/// Builds the pod for a node. The scheduler binds it, so that users see a reason if it does not
/// fit.
pub(super) fn new_pod(set: &DaemonSet, hash: &str, node: &str) -> Pod {
    let mut object = pod_control::new_pod(set, &set.spec.template);
    object.metadata.labels.get_or_insert_default().insert(HASH_LABEL.into(), hash.to_owned());
    let mut spec = effective(set);
    let term = || NodeSelectorRequirement {
        key: NAME_FIELD.into(),
        operator: "In".into(),
        values: Some(vec![node.to_owned()]),
    };
    let affinity: &mut Affinity = spec.affinity.get_or_insert_default();
    let affinity: &mut NodeAffinity = affinity.node_affinity.get_or_insert_default();
    let required: &mut NodeSelector =
        affinity.required_during_scheduling_ignored_during_execution.get_or_insert_default();
    // Replace the template's required terms, which the node already satisfies, with the node's
    // name.
    required.node_selector_terms =
        vec![NodeSelectorTerm { match_expressions: None, match_fields: Some(vec![term()]) }];
    object.spec = Some(spec);
    object
}

/// The node that a pod is bound to, or pinned to by its affinity.
pub(super) fn node_of(object: &Pod) -> Option<&str> {
    if let Some(name) = pod::node_name(object) {
        return Some(name);
    }
    let affinity = object.spec.as_ref()?.affinity.as_ref()?.node_affinity.as_ref()?;
    let required = affinity.required_during_scheduling_ignored_during_execution.as_ref()?;
    let mut fields =
        required.node_selector_terms.iter().flat_map(|t| t.match_fields.iter().flatten());
    let field = fields.find(|field| field.key == NAME_FIELD)?;
    field.values.as_ref()?.first().map(String::as_str)
}

/// A node and the DaemonSet's pods on it, oldest first.
struct NodePods<'a> {
    name: &'a str,
    eligibility: Eligibility,
    pods: Vec<&'a Arc<Pod>>,
}

impl NodePods<'_> {
    fn active(&self) -> impl Iterator<Item = &&Arc<Pod>> {
        self.pods.iter().filter(|object| pod::is_active(object))
    }
}

impl State<'_> {
    fn is_available(&self, object: &Pod) -> bool {
        let wait = until_available(object, self.set.spec.min_ready_seconds, self.now);
        pod::is_active(object) && wait.is_some_and(|wait| wait.is_zero())
    }

    fn per_node(&self) -> Vec<NodePods<'_>> {
        let spec = effective(self.set);
        let mut by_node: HashMap<&str, Vec<&Arc<Pod>>> = HashMap::new();
        for object in &self.pods {
            by_node.entry(node_of(object).unwrap_or_default()).or_default().push(object);
        }
        let mut per_node = Vec::new();
        for node in self.nodes {
            let eligibility = eligibility(&spec, node);
            let name = node.metadata.name.as_deref().unwrap_or_default();
            let mut pods = by_node.remove(name).unwrap_or_default();
            pods.sort_by_key(|object| {
                let created = object.metadata.creation_timestamp.as_ref().map(|t| t.0);
                (created, object.metadata.name.clone())
            });
            per_node.push(NodePods { name, eligibility, pods });
        }
        per_node
    }

    /// Unbound pods whose target node was deleted. The pod garbage collector handles the bound
    /// ones.
    fn stranded(&self) -> impl Iterator<Item = &Arc<Pod>> {
        let names = self.nodes.iter().filter_map(|node| node.metadata.name.as_deref());
        let names: HashSet<&str> = names.collect();
        self.pods.iter().filter(move |object| {
            let unbound = pod::is_active(object) && pod::node_name(object).is_none();
            unbound && node_of(object).is_some_and(|node| !names.contains(node))
        })
    }

    fn bounds(&self, desired: i32) -> (i32, i32) {
        let strategy = self.set.spec.update_strategy.as_ref();
        let rolling = strategy.and_then(|strategy| strategy.rolling_update.as_ref());
        let surge =
            rolling.and_then(|r| r.max_surge.as_ref()).map_or(0, |v| share(v, desired, true));
        let unavailable = rolling.and_then(|r| r.max_unavailable.as_ref());
        let unavailable = unavailable.map_or(1, |value| share(value, desired, true));
        (surge, if surge == 0 { unavailable.max(1) } else { unavailable })
    }

    fn is_on_delete(&self) -> bool {
        let strategy = self.set.spec.update_strategy.as_ref();
        strategy.and_then(|s| s.type_.as_deref()) == Some("OnDelete")
    }
}

pub(super) fn plan(state: &State<'_>) -> Plan {
    let mut plan = Plan::default();
    let per_node = state.per_node();
    for node_pods in &per_node {
        settle(state, node_pods, &mut plan);
    }
    plan.delete.extend(state.stranded().map(Arc::clone));
    if !state.is_on_delete() {
        roll(state, &per_node, &mut plan);
    }
    plan
}

/// Plans exactly one pod on an eligible node, and none on a forbidden node.
fn settle(state: &State<'_>, node_pods: &NodePods<'_>, plan: &mut Plan) {
    if node_pods.eligibility == Eligibility::Forbidden {
        plan.delete.extend(node_pods.active().map(|object| Arc::clone(object)));
    }
    for object in node_pods.pods.iter().filter(|o| pod::is_terminal(o) && !pod::is_deleting(o)) {
        let wait = if pod::phase(object) == "Failed" {
            FAILED_POD_BACKOFF.saturating_sub(since_end(object, state.now))
        } else {
            Duration::ZERO
        };
        if wait.is_zero() {
            plan.delete.push(Arc::clone(object));
        } else {
            plan.wait = Some(plan.wait.map_or(wait, |other| other.min(wait)));
        }
    }
    if node_pods.eligibility == Eligibility::Wanted && node_pods.pods.is_empty() {
        // A terminated or terminating pod blocks its replacement until it is gone, because it may
        // still hold ports and files.
        plan.create.push(node_pods.name.to_owned());
    }
    // Delete duplicates among the updated pods and among the old pods, keeping the oldest of each.
    for revision in [true, false] {
        let same =
            node_pods.active().filter(|object| (hash_of(object) == state.update) == revision);
        if node_pods.eligibility != Eligibility::Forbidden {
            plan.delete.extend(same.skip(1).map(|object| Arc::clone(object)));
        }
    }
}

fn since_end(object: &Pod, now: Timestamp) -> Duration {
    let since = ended_at(object).map_or(0, |since| now.as_second() - since.as_second());
    Duration::from_secs(u64::try_from(since).unwrap_or_default())
}

/// Plans a rolling update, within maxUnavailable or maxSurge.
fn roll(state: &State<'_>, per_node: &[NodePods<'_>], plan: &mut Plan) {
    let wanted: Vec<_> =
        per_node.iter().filter(|node_pods| node_pods.eligibility == Eligibility::Wanted).collect();
    let (surge, unavailable) = state.bounds(count(wanted.len()));
    let is_new = |object: &Pod| hash_of(object) == state.update;
    let missing = wanted.iter().filter(|s| !s.active().any(|o| state.is_available(o)));
    let mut missing = count(missing.count());
    let mut doubled = count(wanted.iter().filter(|s| s.active().count() > 1).count());
    for node_pods in
        per_node.iter().filter(|node_pods| node_pods.eligibility != Eligibility::Forbidden)
    {
        let Some(old) = node_pods.active().find(|object| !is_new(object)) else { continue };
        let new = node_pods.active().find(|object| is_new(object));
        if pod::condition(old, "Ready").is_some_and(|ready| ready.status == "Unknown") {
            // The node is unreachable and the pod may be healthy, so update it once the node
            // recovers.
            continue;
        }
        if new.is_some_and(|new| state.is_available(new)) || !state.is_available(old) {
            // Deleting the old pod does not reduce availability.
            plan.delete.push(Arc::clone(old));
        } else if node_pods.eligibility == Eligibility::Tolerated {
            // Keep the old pod, because no replacement could be scheduled on this node.
        } else if surge > 0 {
            if new.is_none() && doubled < surge {
                doubled += 1;
                plan.create.push(node_pods.name.to_owned());
            }
        } else if missing < unavailable {
            missing += 1;
            plan.delete.push(Arc::clone(old));
        }
    }
}

/// Computes the status, and the time until the next pod passes `minReadySeconds`.
pub(super) fn status(state: &State<'_>) -> (DaemonSetStatus, Option<Duration>) {
    let old = state.set.status.clone().unwrap_or_default();
    let per_node = state.per_node();
    let wanted: Vec<_> =
        per_node.iter().filter(|node_pods| node_pods.eligibility == Eligibility::Wanted).collect();
    let min_ready = state.set.spec.min_ready_seconds;
    let wait = |object: &Arc<Pod>| until_available(object, min_ready, state.now);
    let having = |test: &dyn Fn(&Arc<Pod>) -> bool| {
        count(
            wanted.iter().filter(|node_pods| node_pods.active().any(|object| test(object))).count(),
        )
    };
    let misplaced = per_node
        .iter()
        .filter(|s| s.eligibility != Eligibility::Wanted && s.active().next().is_some());
    let desired = count(wanted.len());
    let available = having(&|object| state.is_available(object));
    let status = DaemonSetStatus {
        current_number_scheduled: having(&|_| true),
        desired_number_scheduled: desired,
        number_available: Some(available),
        number_misscheduled: count(misplaced.count()),
        number_ready: having(&|object| wait(object).is_some()),
        number_unavailable: Some(desired - available),
        observed_generation: state.set.metadata.generation,
        updated_number_scheduled: Some(having(&|object| hash_of(object) == state.update)),
        ..old
    };
    let active = wanted.iter().flat_map(|node_pods| node_pods.active());
    let next = active.filter_map(|object| wait(object)).filter(|wait| !wait.is_zero()).min();
    (status, next)
}

#[cfg(test)]
#[path = "plan_test.rs"]
mod tests;

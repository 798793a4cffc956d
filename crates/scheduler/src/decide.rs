//! Scheduling algorithm: [`decide`] filters and scores the nodes of a snapshot for one pod, and
//! returns the best node or the reasons why the pod is unschedulable. It does no I/O.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use quorate_objects::runtime_handler;

use crate::filter::{self, NodeView, PodRules};
use crate::preempt::{self, Preemption};
use crate::reason::{Filter, FilterSet, Reason};
use crate::requirements::PodRequirements;
use crate::score::{self, NodeScore, Weights};
use crate::snapshot::{Class, ClusterSnapshot, FilterCache, PodKey, VolumeRule};

/// Maximum number of node names that a trace keeps per filter.
const MAX_EXAMPLE_NODES: usize = 5;
/// Maximum number of node scores that a trace keeps, best first.
const MAX_TRACED_SCORES: usize = 10;

/// Parameters of the scheduling algorithm. They must be the same on all masters.
#[derive(Clone, Debug)]
pub struct Policy {
    /// Seeds tie-breaking and the node at which the search starts.
    pub seed: u64,
    pub weights: Weights,
    /// The search stops at this many feasible nodes. It starts at a different node for each pod, so
    /// that a decision does not cost O(nodes).
    pub max_feasible_nodes: usize,
    /// The search also stops when feasible nodes times examined nodes reaches this, so that it
    /// settles for fewer candidates when most nodes are full.
    pub search_budget: usize,
    /// Maximum number of candidate nodes compared for a preemption.
    pub preemption_candidates: usize,
}

impl Default for Policy {
    fn default() -> Self {
        Self {
            seed: 0,
            weights: Weights::default(),
            max_feasible_nodes: 100,
            search_budget: 25_000,
            preemption_candidates: 100,
        }
    }
}

/// The nodes that one filter rejected.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RejectedNodes {
    /// Number of rejected nodes.
    pub nodes: usize,
    /// A few of their names.
    pub examples: Vec<Arc<str>>,
}

/// A size-bounded record of how a decision was reached.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Trace {
    /// Nodes in the cluster.
    pub nodes: usize,
    /// Nodes that were examined.
    pub examined: usize,
    /// Examined nodes that passed all filters.
    pub feasible: usize,
    /// The nodes that each filter rejected.
    pub removed: BTreeMap<Filter, RejectedNodes>,
    /// Number of rejected nodes by reason message.
    pub reasons: BTreeMap<String, usize>,
    /// Scores of the top nodes, best first.
    pub scores: Vec<NodeScore>,
}

/// Why no node fits a pod. Displays as kube-scheduler's `0/N nodes are available` message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Unschedulable {
    /// Nodes in the cluster.
    pub nodes: usize,
    /// Number of rejected nodes by reason message.
    pub reasons: BTreeMap<String, usize>,
}

impl fmt::Display for Unschedulable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.nodes == 0 {
            return f.write_str("no nodes available to schedule pods");
        }
        let mut reasons: Vec<String> =
            self.reasons.iter().map(|(reason, count)| format!("{count} {reason}")).collect();
        reasons.sort();
        write!(f, "0/{} nodes are available: {}.", self.nodes, reasons.join(", "))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Bind the pod to this node.
    Node(String),
    /// No node currently fits.
    Unschedulable(Unschedulable),
}

/// The outcome of scheduling one pod, with its trace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    pub outcome: Outcome,
    /// The pods to evict so that an unschedulable pod fits.
    pub preemption: Option<Preemption>,
    pub trace: Trace,
}

impl Decision {
    /// The chosen node, if any.
    #[must_use]
    pub fn node(&self) -> Option<&str> {
        match &self.outcome {
            Outcome::Node(node) => Some(node),
            Outcome::Unschedulable(_) => None,
        }
    }

    /// The filters that rejected at least one node.
    #[must_use]
    pub fn refused_by(&self) -> FilterSet {
        let filters = self.trace.removed.keys();
        filters.fold(FilterSet::default(), |set, filter| set | FilterSet::from([*filter]))
    }
}

/// Picks a node for a pod. Deterministic for a given snapshot, policy and pod. Modifies only the
/// snapshot's caches.
pub fn decide(snapshot: &mut ClusterSnapshot, policy: &Policy, pod: &Pod) -> Decision {
    let class = snapshot.class_of(pod);
    decide_class(snapshot, policy, &PodKey::of(pod), &class)
}

/// Like [`decide`], for a pod whose class is already known.
pub fn decide_class(
    snapshot: &mut ClusterSnapshot,
    policy: &Policy,
    key: &PodKey,
    class: &Class,
) -> Decision {
    let relaxed = without_missing_handler(snapshot, class.needs());
    let relaxed = relaxed.map(|needs| snapshot.class(needs));
    let class = relaxed.as_ref().unwrap_or(class);
    let mut memory = snapshot.topology_mut().take_filter_cache(class);
    let decision = Search::new(snapshot, policy, key, class, &mut memory).run();
    snapshot.topology_mut().put_filter_cache(class, memory);
    decision
}

/// The requirements of a pod whose runtime handler no node has; `None` for other pods. As in
/// Kubernetes, it is bound nonetheless, and fails on its node. So it must not preempt.
fn without_missing_handler(
    snapshot: &ClusterSnapshot,
    needs: &PodRequirements,
) -> Option<PodRequirements> {
    let terms = &needs.required.as_ref()?.node_selector_terms;
    let mut all = terms.iter().flat_map(|term| term.match_expressions.iter().flatten());
    let handler = all.find_map(runtime_handler::of_requirement)?;
    let (key, value) = runtime_handler::label(handler);
    if snapshot.nodes().iter().any(|node| node.exists && node.labels.get(&key) == Some(&value)) {
        return None;
    }
    let mut relaxed = PodRequirements { never_preempts: true, ..needs.clone() };
    let terms = &mut relaxed.required.as_mut()?.node_selector_terms;
    for one in terms.iter_mut().flat_map(|term| term.match_expressions.iter_mut().flatten()) {
        if runtime_handler::of_requirement(one) == Some(handler) {
            // Every node passes this. Removing it could empty the term, which then matches none.
            one.operator = "NotIn".to_owned();
        }
    }
    Some(relaxed)
}

/// Why a node was rejected.
enum Rejection {
    /// The index of a reason in the [`FilterCache`].
    Cached(usize),
    Other(Reason),
}

/// The working state of one scheduling decision.
struct Search<'a> {
    snapshot: &'a ClusterSnapshot,
    policy: &'a Policy,
    key: &'a PodKey,
    class: &'a Class,
    memory: &'a mut FilterCache,
    rules: PodRules<'a>,
    volumes: Result<Vec<VolumeRule>, Reason>,
    ticket: u64,
    /// Rejected nodes, indexed by the reason's index in the filter cache.
    known: Vec<RejectedNodes>,
    /// Nodes rejected for reasons that are not cached, such as those that depend on other nodes.
    refused: Vec<(Reason, RejectedNodes)>,
    /// By slot, whether preemption could make the node feasible. `None` if the pod cannot preempt.
    preemptible: Option<Vec<bool>>,
    trace: Trace,
}

impl<'a> Search<'a> {
    fn new(
        snapshot: &'a ClusterSnapshot,
        policy: &'a Policy,
        key: &'a PodKey,
        class: &'a Class,
        memory: &'a mut FilterCache,
    ) -> Self {
        let needs = class.needs();
        memory.make_room();
        let lower = snapshot.lowest_priority().is_some_and(|lowest| lowest < needs.priority);
        Self {
            snapshot,
            policy,
            key,
            class,
            rules: PodRules::new(snapshot, class, memory),
            memory,
            volumes: snapshot.claims.rules(key, needs),
            ticket: score::ticket(policy.seed, &key.uid),
            known: Vec::new(),
            refused: Vec::new(),
            preemptible: (lower && !needs.never_preempts)
                .then(|| vec![false; snapshot.nodes().len()]),
            trace: Trace { nodes: snapshot.node_count(), ..Trace::default() },
        }
    }

    fn run(mut self) -> Decision {
        let feasible = match self.snapshot.nomination(self.key) {
            // Try the nominated node first: preemption made room there for this pod.
            Some(slot) if self.check_node(slot).is_ok() => vec![slot],
            _ => self.search(),
        };
        for slot in &feasible {
            let node = &self.snapshot.nodes()[*slot];
            assert!(node.exists, "feasible node {:?} in slot {slot} must exist", node.name);
        }
        self.trace.feasible = feasible.len();
        let mut refused = std::mem::take(&mut self.refused);
        let known = std::mem::take(&mut self.known).into_iter().enumerate();
        refused.extend(
            known.filter(|(_, removed)| removed.nodes > 0).filter_map(|(number, removed)| {
                Some((self.memory.reason(number)?.clone(), removed))
            }),
        );
        for (reason, removed) in refused {
            for message in reason.messages() {
                *self.trace.reasons.entry(message).or_default() += removed.nodes;
            }
            let of_filter = self.trace.removed.entry(reason.filter()).or_default();
            of_filter.nodes += removed.nodes;
            let room = MAX_EXAMPLE_NODES.saturating_sub(of_filter.examples.len());
            of_filter.examples.extend(removed.examples.into_iter().take(room));
        }
        let best = self.best(&feasible);
        let (outcome, preemption) = match best {
            Some(node) => (Outcome::Node(node), None),
            None => {
                let reasons = self.trace.reasons.clone();
                let why = Unschedulable { nodes: self.trace.nodes, reasons };
                (Outcome::Unschedulable(why), self.preempt())
            }
        };
        Decision { outcome, preemption, trace: self.trace }
    }

    /// Searches for feasible nodes.
    fn search(&mut self) -> Vec<usize> {
        let snapshot = self.snapshot;
        let mut feasible = Vec::new();
        for slot in candidates(snapshot, self.class.needs(), self.ticket) {
            if let Some(number) = self.memory.refusal(slot, snapshot.changed(slot)) {
                self.trace.examined += 1;
                self.refuse(slot, Rejection::Cached(number));
                continue;
            }
            if !snapshot.nodes()[slot].exists {
                continue;
            }
            self.trace.examined += 1;
            match self.check_node(slot) {
                Ok(()) => feasible.push(slot),
                Err(refused) => self.refuse(slot, refused),
            }
            let found = feasible.len();
            if found >= self.policy.max_feasible_nodes.max(1)
                || found.saturating_mul(self.trace.examined) >= self.policy.search_budget.max(1)
            {
                break;
            }
        }
        feasible
    }

    fn check_node(&mut self, slot: usize) -> Result<(), Rejection> {
        let view = NodeView::of(self.snapshot, slot);
        if let Err(reason) = filter::check(self.class.needs(), view, Some(self.key)) {
            // The rejection holds for the whole class. Only the pod's own nomination is specific to
            // it, and the nominated node is checked without the cache.
            let remembered = self.memory.refuse(slot, self.snapshot.changed(slot), reason);
            return Err(remembered.map_or_else(Rejection::Other, Rejection::Cached));
        }
        match &self.volumes {
            Ok(rules) => filter::check_volumes(rules, view).map_err(Rejection::Other)?,
            Err(reason) => return Err(Rejection::Other(reason.clone())),
        }
        self.rules.check(view).map_err(Rejection::Other)
    }

    /// Records a rejection.
    fn refuse(&mut self, slot: usize, refused: Rejection) {
        let asked = self.preemptible.is_some();
        let (removed, preemptible) = match refused {
            Rejection::Cached(number) => {
                if self.known.len() <= number {
                    self.known.resize_with(number + 1, RejectedNodes::default);
                }
                let may = || self.memory.reason(number).is_some_and(Reason::may_be_preempted);
                (&mut self.known[number], asked && may())
            }
            Rejection::Other(reason) => {
                let preemptible = asked && reason.may_be_preempted();
                let at = self.refused.iter().position(|(known, _)| *known == reason);
                let at = at.unwrap_or_else(|| {
                    self.refused.push((reason, RejectedNodes::default()));
                    self.refused.len() - 1
                });
                (&mut self.refused[at].1, preemptible)
            }
        };
        removed.nodes += 1;
        if removed.examples.len() < MAX_EXAMPLE_NODES {
            removed.examples.push(Arc::clone(&self.snapshot.nodes()[slot].name));
        }
        if preemptible && let Some(slots) = &mut self.preemptible {
            slots[slot] = true;
        }
    }

    fn best(&mut self, feasible: &[usize]) -> Option<String> {
        let scores =
            score::score(self.snapshot, self.class, &self.rules, &self.policy.weights, feasible);
        let nodes = self.snapshot.nodes();
        let mut ranked: Vec<(i64, u64, usize)> = feasible
            .iter()
            .zip(&scores)
            .enumerate()
            .map(|(at, (slot, points))| {
                (points.total(), score::tie_break(self.ticket, nodes[*slot].hash), at)
            })
            .collect();
        let order = |a: &(i64, u64, usize), b: &(i64, u64, usize)| {
            let name = |at: usize| &nodes[feasible[at]].name;
            (b.0, b.1).cmp(&(a.0, a.1)).then_with(|| name(a.2).cmp(name(b.2)))
        };
        if ranked.len() > MAX_TRACED_SCORES {
            ranked.select_nth_unstable_by(MAX_TRACED_SCORES, order);
            ranked.truncate(MAX_TRACED_SCORES);
        }
        ranked.sort_by(order);
        let named = |(_, _, at): &(i64, u64, usize)| NodeScore {
            node: Arc::clone(&nodes[feasible[*at]].name),
            points: scores[*at],
        };
        self.trace.scores = ranked.iter().map(named).collect();
        self.trace.scores.first().map(|best| best.node.to_string())
    }

    /// Searches for preemption victims. Pods of one owner scan the nodes in the same order, so that
    /// in a large cluster those nodes are still in the CPU cache for the next pod.
    fn preempt(&self) -> Option<Preemption> {
        let volumes = self.volumes.as_ref().ok()?;
        let preemptible = self.preemptible.as_ref()?;
        let needs = self.class.needs();
        let start = score::tie_break(self.policy.seed, needs.group.unwrap_or_default());
        let attempt = preempt::PreemptionSearch {
            snapshot: self.snapshot,
            key: self.key,
            class: self.class,
            rules: &self.rules,
            volumes,
            ticket: self.ticket,
        };
        let slots = candidates(self.snapshot, needs, start).filter(|slot| preemptible[*slot]);
        attempt.run(slots, self.policy.preemption_candidates)
    }
}

/// Node slots in search order: from a per-pod start, in wide strides, because neighbouring nodes
/// often share a zone or a size. A pod that names its nodes is checked only against those.
fn candidates(
    snapshot: &ClusterSnapshot,
    needs: &PodRequirements,
    ticket: u64,
) -> impl Iterator<Item = usize> {
    let named = match &needs.node_name {
        Some(name) => Some(vec![name.as_str()]),
        None => needs.named_nodes(),
    };
    let named: Option<Vec<usize>> =
        named.map(|names| names.into_iter().filter_map(|name| snapshot.slot_of(name)).collect());
    // If none of the named nodes exists, check all nodes so that the filters report why.
    let named = named.filter(|slots| !slots.is_empty());
    let count = if named.is_none() { snapshot.nodes().len() } else { 0 };
    let start = usize::try_from(ticket % (count.max(1) as u64)).unwrap_or_default();
    let step = stride(count);
    let next = move |slot: &usize| {
        let next = slot + step;
        Some(if next >= count { next - count } else { next })
    };
    let all = std::iter::successors(Some(start), next).take(count);
    named.into_iter().flatten().chain(all)
}

/// A stride coprime to `count`, so that it visits every slot. It is near the golden section of
/// `count`, and thus far from any simple fraction.
fn stride(count: usize) -> usize {
    let mut step = (count * 618 / 1_000).max(1);
    while greatest_common_divisor(step, count) > 1 {
        step += 1;
    }
    step
}

fn greatest_common_divisor(a: usize, b: usize) -> usize {
    if b == 0 { a } else { greatest_common_divisor(b, a % b) }
}

#[cfg(test)]
#[path = "decide_test.rs"]
mod tests;

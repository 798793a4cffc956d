//! Scheduling algorithm: [`decide`] filters and scores the nodes of a snapshot for one pod, and
//! returns the best node or the reasons why the pod is unschedulable. It does no I/O.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;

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

/// By what is decided; the same on all masters.
#[derive(Clone, Debug)]
pub struct Policy {
    /// Decides ties, and where the search begins.
    pub seed: u64,
    /// How much each part of a score counts.
    pub weights: Weights,
    /// The search stops at this many feasible nodes. It starts at a different node for each pod, so
    /// that a decision does not cost O(nodes).
    pub max_feasible_nodes: usize,
    /// The search also stops when feasible nodes times examined nodes reaches this, so that it
    /// settles for fewer candidates when most nodes are full.
    pub search_budget: usize,
    /// Nodes that are thought through for a preemption.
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
    /// How many nodes.
    pub nodes: usize,
    /// Names of a few of them.
    pub examples: Vec<Arc<str>>,
}

/// How the decision came about; bounded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Trace {
    /// Nodes in the cluster.
    pub nodes: usize,
    /// Nodes that were looked at.
    pub examined: usize,
    /// Nodes that would do.
    pub feasible: usize,
    /// What each filter removed.
    pub removed: BTreeMap<Filter, RejectedNodes>,
    /// Number of removed nodes by reason, in words.
    pub reasons: BTreeMap<String, usize>,
    /// Points of the best nodes, best first.
    pub scores: Vec<NodeScore>,
}

/// The pod was rejected by these filters, and its status says so.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Unschedulable {
    /// Nodes in the cluster.
    pub nodes: usize,
    /// Number of nodes by reason.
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

/// What was decided.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Run it there.
    Node(String),
    /// Nowhere for now.
    Unschedulable(Unschedulable),
}

/// What was decided, and how.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// The decision.
    pub outcome: Outcome,
    /// Pods that are to leave so that the pod fits later.
    pub preemption: Option<Preemption>,
    /// How it came about.
    pub trace: Trace,
}

impl Decision {
    /// The node, when there is one.
    #[must_use]
    pub fn node(&self) -> Option<&str> {
        match &self.outcome {
            Outcome::Node(node) => Some(node),
            Outcome::Unschedulable(_) => None,
        }
    }

    /// The filters that refused nodes.
    #[must_use]
    pub fn refused_by(&self) -> FilterSet {
        let filters = self.trace.removed.keys();
        filters.fold(FilterSet::default(), |set, filter| set | FilterSet::from([*filter]))
    }
}

/// Decides where a pod shall run. The same snapshot, policy and pod give the same decision. (The
/// snapshot is changed only in what it remembers of earlier decisions.)
pub fn decide(snapshot: &mut ClusterSnapshot, policy: &Policy, pod: &Pod) -> Decision {
    let class = snapshot.class_of(pod);
    decide_class(snapshot, policy, &PodKey::of(pod), &class)
}

/// [`decide`] with what the pod needs already worked out.
pub fn decide_class(
    snapshot: &mut ClusterSnapshot,
    policy: &Policy,
    key: &PodKey,
    class: &Class,
) -> Decision {
    let mut memory = snapshot.topology_mut().take_filter_cache(class);
    let decision = Search::new(snapshot, policy, key, class, &mut memory).run();
    snapshot.topology_mut().put_filter_cache(class, memory);
    decision
}

/// Why a node was rejected.
enum Rejection {
    /// The index of a reason in the [`FilterCache`].
    Cached(usize),
    Other(Reason),
}

/// A decision in the making.
struct Search<'a> {
    snapshot: &'a ClusterSnapshot,
    policy: &'a Policy,
    key: &'a PodKey,
    class: &'a Class,
    memory: &'a mut FilterCache,
    rules: PodRules<'a>,
    volumes: Result<Vec<VolumeRule>, Reason>,
    ticket: u64,
    /// Nodes by the number of the reason that is remembered.
    known: Vec<RejectedNodes>,
    /// Nodes by reasons that are not: those that depend on other nodes.
    refused: Vec<(Reason, RejectedNodes)>,
    /// By slot: the nodes that could do if pods left them.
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
            // Others have left this node for the pod.
            Some(slot) if self.check_node(slot).is_ok() => vec![slot],
            _ => self.search(),
        };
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

    /// Looks for nodes that would do.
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
            // What holds for this pod holds for all of its class: only its own nomination is
            // left out, and that node is tried without regard to what is remembered.
            let remembered = self.memory.refuse(slot, self.snapshot.changed(slot), reason);
            return Err(remembered.map_or_else(Rejection::Other, Rejection::Cached));
        }
        match &self.volumes {
            Ok(rules) => filter::check_volumes(rules, view.node()).map_err(Rejection::Other)?,
            Err(reason) => return Err(Rejection::Other(reason.clone())),
        }
        self.rules.check(view).map_err(Rejection::Other)
    }

    /// Counts a refusal.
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
        let scores = score::score(self.snapshot, self.class, &self.policy.weights, feasible);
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

    /// Pods of one owner look at the nodes in one order, from a start that they share: in a large
    /// cluster what the one has looked at is still near the processor when the next one comes.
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

/// The slots of nodes in the order in which they are tried: from a start that differs from pod to
/// pod, in steps so wide that neighbours (which are often alike: one zone, one size) do not follow
/// each other. A pod that names nodes is tried on those only (and the filters tell why, if it does
/// not fit).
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
    // When none of them is there, all nodes tell so.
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

/// A step that visits every one of `count` places, and that is far from every simple fraction
/// of it (the golden section).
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

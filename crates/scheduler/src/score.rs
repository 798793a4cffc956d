//! Node scoring: ranks the nodes that passed the filters.
//!
//! Each score component is normalised to the range 0 to 100 across those nodes and multiplied by
//! its weight.

use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::str::FromStr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Taint;
use quorate_objects::pod::tolerates;

use crate::filter::PodRules;
use crate::requirements::{Group, PodRequirements};
use crate::snapshot::{
    Class, ClassState, ClusterSnapshot, NO_DOMAIN, NodeInfo, Term, matches_term,
};

/// Weights of the score components. The defaults rank user preferences (taints, then affinity and
/// topology) above replica spreading, and that above resource usage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Weights {
    /// Prefers nodes with few untolerated `PreferNoSchedule` taints.
    pub taints: i64,
    /// Preferred node affinity.
    pub node_affinity: i64,
    /// Preferred pod affinity and anti-affinity, including that of existing pods.
    pub pod_affinity: i64,
    /// Topology spread constraints with ScheduleAnyway.
    pub topology_spread: i64,
    /// Prefers zones and nodes with few pods of the same owner.
    pub spread: i64,
    /// Prefers nodes with the most free resources.
    pub least_allocated: i64,
    /// Prefers nodes with the least free resources (bin packing).
    pub most_allocated: i64,
    /// Prefers nodes with similar CPU and memory utilisation.
    pub balance: i64,
    /// Prefers nodes that already have the pod's images.
    pub image_locality: i64,
}

impl Default for Weights {
    fn default() -> Self {
        Self {
            taints: 30,
            node_affinity: 20,
            pod_affinity: 20,
            topology_spread: 20,
            spread: 10,
            least_allocated: 1,
            most_allocated: 0,
            balance: 1,
            image_locality: 1,
        }
    }
}

/// An error from parsing [`Weights`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WeightsError {
    /// An entry is not `NAME=NUMBER`, or the number is out of range.
    #[error("{0:?} is not a valid weight; use NAME=NUMBER, from 0 to 1000")]
    Pair(String),
    /// The score name is unknown.
    #[error("unknown score {0:?}; valid scores are {known}", known = SCORE_NAMES.join(", "))]
    Name(String),
}

/// The score components, by the names that `quorate why` shows.
const SCORE_NAMES: [&str; 9] = [
    "TaintToleration",
    "NodeAffinity",
    "InterPodAffinity",
    "PodTopologySpread",
    "ReplicaSpread",
    "LeastAllocated",
    "MostAllocated",
    "BalancedAllocation",
    "ImageLocality",
];

impl FromStr for Weights {
    type Err = WeightsError;

    /// Parses a list like `LeastAllocated=0,MostAllocated=5`. Omitted scores keep their defaults.
    fn from_str(text: &str) -> Result<Self, WeightsError> {
        const MAX_WEIGHT: i64 = 1_000;
        let mut weights = Self::default();
        for pair in text.split(',').map(str::trim).filter(|pair| !pair.is_empty()) {
            let wrong = || WeightsError::Pair(pair.to_owned());
            let (name, weight) = pair.split_once('=').ok_or_else(wrong)?;
            let weight: i64 = weight.trim().parse().map_err(|_| wrong())?;
            if !(0..=MAX_WEIGHT).contains(&weight) {
                return Err(wrong());
            }
            let part = SCORE_NAMES.iter().position(|part| part.eq_ignore_ascii_case(name.trim()));
            let part = part.ok_or_else(|| WeightsError::Name(name.trim().to_owned()))?;
            *weights.parts_mut()[part] = weight;
        }
        Ok(weights)
    }
}

impl fmt::Display for Weights {
    /// Writes the non-default weights, in the format of [`Weights::from_str`].
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (mut own, mut usual) = (*self, Self::default());
        let parts = SCORE_NAMES.iter().zip(own.parts_mut()).zip(usual.parts_mut());
        let differ = parts.filter(|((_, own), usual)| own != usual);
        let differ: Vec<_> = differ.map(|((name, own), _)| format!("{name}={own}")).collect();
        f.write_str(&differ.join(","))
    }
}

impl Weights {
    /// In the order of [`SCORE_NAMES`].
    fn parts_mut(&mut self) -> [&mut i64; SCORE_NAMES.len()] {
        [
            &mut self.taints,
            &mut self.node_affinity,
            &mut self.pod_affinity,
            &mut self.topology_spread,
            &mut self.spread,
            &mut self.least_allocated,
            &mut self.most_allocated,
            &mut self.balance,
            &mut self.image_locality,
        ]
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeScore {
    pub node: Arc<str>,
    pub points: Points,
}

/// A node's score components, each from 0 to 100 multiplied by its entry in [`Weights`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Points {
    pub taints: i64,
    pub node_affinity: i64,
    pub pod_affinity: i64,
    pub topology_spread: i64,
    pub spread: i64,
    pub least_allocated: i64,
    pub most_allocated: i64,
    pub balance: i64,
    pub image_locality: i64,
}

impl Points {
    /// The components with their names.
    #[must_use]
    pub fn parts(&self) -> [(&'static str, i64); SCORE_NAMES.len()] {
        let points = [
            self.taints,
            self.node_affinity,
            self.pod_affinity,
            self.topology_spread,
            self.spread,
            self.least_allocated,
            self.most_allocated,
            self.balance,
            self.image_locality,
        ];
        std::array::from_fn(|part| (SCORE_NAMES[part], points[part]))
    }

    #[must_use]
    pub fn total(&self) -> i64 {
        self.parts().iter().map(|(_, points)| points).sum()
    }
}

/// Scores the nodes in `slots`, in that order.
pub(crate) fn score(
    snapshot: &ClusterSnapshot,
    class: &Class,
    rules: &PodRules<'_>,
    weights: &Weights,
    slots: &[usize],
) -> Vec<Points> {
    let needs = class.needs();
    let state = snapshot.topology().class(class);
    let wishes = PreferredAffinity::new(snapshot, state);
    let nodes = || slots.iter().map(|slot| &snapshot.nodes()[*slot]);
    let mut scores: Vec<Points> = nodes()
        .map(|node| {
            let (least, balance) = resources(needs, node);
            Points {
                least_allocated: least * weights.least_allocated,
                most_allocated: (100 - least) * weights.most_allocated,
                balance: balance * weights.balance,
                image_locality: images(snapshot, needs, node) * weights.image_locality,
                ..Points::default()
            }
        })
        .collect();
    let mut add = |raw: Vec<i64>, weight: i64, set: fn(&mut Points) -> &mut i64| {
        for (score, points) in scores.iter_mut().zip(normalised(&raw)) {
            *set(score) = points * weight;
        }
    };
    // Components that do not apply stay 0.
    if nodes().any(|node| !node.taints.is_empty()) {
        let raw = nodes().map(|node| -repelled(needs, &node.taints)).collect();
        add(raw, weights.taints, |score| &mut score.taints);
    }
    if !needs.preferred.is_empty() {
        let raw = nodes().map(|node| attracted(needs, node)).collect();
        add(raw, weights.node_affinity, |score| &mut score.node_affinity);
    }
    if wishes.has_pods() {
        let raw = slots.iter().map(|slot| wishes.pods(snapshot, *slot)).collect();
        add(raw, weights.pod_affinity, |score| &mut score.pod_affinity);
    }
    if !wishes.spread.is_empty() {
        let raw = slots.iter().map(|slot| wishes.spread(snapshot, rules, *slot)).collect();
        add(raw, weights.topology_spread, |score| &mut score.topology_spread);
    }
    if let Some(group) = needs.group {
        for (score, points) in scores.iter_mut().zip(replica_spread(snapshot, group, slots)) {
            score.spread = points * weights.spread;
        }
    }
    scores
}

/// The replica spread score of each node; empty if it does not apply. As in Kubernetes'
/// SelectorSpread, the zone makes up two thirds, so a small zone's nodes do not get a full share.
fn replica_spread(snapshot: &ClusterSnapshot, group: Group, slots: &[usize]) -> Vec<i64> {
    let nodes = || slots.iter().map(|slot| &snapshot.nodes()[*slot]);
    let on = |node: &NodeInfo| i64::from(node.groups.get(&group).copied().unwrap_or_default());
    let by_node: Vec<i64> = nodes().map(|node| -on(node)).collect();
    if nodes().zip(nodes().skip(1)).all(|(one, next)| one.zone == next.zone) {
        let applies = by_node.iter().any(|count| *count != 0);
        return if applies { normalised(&by_node) } else { Vec::new() };
    }
    // A node without a zone is a zone of its own.
    let near = |node: &NodeInfo| node.zone.map_or(on(node), |zone| snapshot.zones.get(group, zone));
    let by_zone: Vec<i64> = nodes().map(|node| -near(node)).collect();
    let both = normalised(&by_node).into_iter().zip(normalised(&by_zone));
    both.map(|(node, zone)| (node + 2 * zone) / 3).collect()
}

/// Scales raw scores to the range 0 (worst) to 100 (best). If they all have the same sign, 0 stays
/// one end of the scale, so that 10 and 11 replicas score nearly the same but 0 and 1 do not.
fn normalised(raw: &[i64]) -> Vec<i64> {
    let worst = raw.iter().copied().min().unwrap_or_default();
    let best = raw.iter().copied().max().unwrap_or_default();
    let (low, high) = (worst.min(0), best.max(0));
    let (low, high) = if low < 0 && high > 0 { (worst, best) } else { (low, high) };
    if low == high {
        return vec![100; raw.len()];
    }
    raw.iter().map(|points| (points - low).saturating_mul(100) / (high - low)).collect()
}

fn repelled(needs: &PodRequirements, taints: &[Taint]) -> i64 {
    let repelling = taints.iter().filter(|taint| {
        taint.effect == "PreferNoSchedule"
            && !needs.tolerations.iter().any(|toleration| tolerates(toleration, taint))
    });
    i64::try_from(repelling.count()).unwrap_or(i64::MAX / 100)
}

fn attracted(needs: &PodRequirements, node: &NodeInfo) -> i64 {
    let terms = needs.preferred.iter().filter(|term| matches_term(&term.preference, node));
    terms.map(|term| i64::from(term.weight)).sum()
}

/// The least-allocated and balance scores of the node with the pod on it, in percent. As in
/// Kubernetes, pods without requests count as 100m and 200 MiB, or they would all go to one node.
/// The balance counts only real requests: with these defaults, each pod would attract the next.
fn resources(needs: &PodRequirements, node: &NodeInfo) -> (i64, i64) {
    const CPU_DEFAULT: i64 = 100;
    const MEMORY_DEFAULT: i64 = 200 * 1024 * 1024;
    let share = |used: i64, more: i64, default: i64, all: i64, pods: i64| {
        if all <= 0 {
            return 100;
        }
        let more = if more > 0 { more } else { default };
        let used = used.max(pods.saturating_mul(default).min(all / 2));
        (used.saturating_add(more).saturating_mul(100) / all).clamp(0, 100)
    };
    let (want, used, all) = (needs.requests, node.allocated, node.allocatable);
    let cpu = share(used.cpu_millis, want.cpu_millis, CPU_DEFAULT, all.cpu_millis, used.pods);
    let memory =
        share(used.memory_bytes, want.memory_bytes, MEMORY_DEFAULT, all.memory_bytes, used.pods);
    let least = 100 - i64::midpoint(cpu, memory);
    if want.cpu_millis == 0 && want.memory_bytes == 0 {
        return (least, 100);
    }
    let cpu = share(used.cpu_millis, want.cpu_millis, 0, all.cpu_millis, 0);
    let memory = share(used.memory_bytes, want.memory_bytes, 0, all.memory_bytes, 0);
    (least, 100 - (cpu - memory).abs())
}

/// Kubernetes' image locality score: the bytes of the pod's images on the node, scaled by the
/// fraction of nodes that have them so that pods do not pile up on one node. Clamped between 23 MiB
/// and 1000 MiB per container.
fn images(snapshot: &ClusterSnapshot, needs: &PodRequirements, node: &NodeInfo) -> i64 {
    const MIN_IMAGE_BYTES: i64 = 23 * 1024 * 1024;
    const MAX_IMAGE_BYTES: i64 = 1000 * 1024 * 1024;
    if node.images.is_empty() {
        return 0;
    }
    let nodes = i64::try_from(snapshot.node_count().max(1)).unwrap_or(i64::MAX);
    let there = needs.images.iter().filter_map(|image| Some((image, node.images.get(image)?)));
    let bytes: i64 = there
        .map(|(image, size)| {
            size.saturating_mul(i64::from(snapshot.nodes_with_image(image))) / nodes
        })
        .fold(0, i64::saturating_add);
    let most =
        MAX_IMAGE_BYTES.saturating_mul(i64::try_from(needs.images.len()).unwrap_or(i64::MAX));
    (bytes.clamp(MIN_IMAGE_BYTES, most) - MIN_IMAGE_BYTES).saturating_mul(100)
        / (most - MIN_IMAGE_BYTES).max(1)
}

/// The preferred pod affinity and topology spread terms that apply to a pod.
struct PreferredAffinity<'a> {
    own: Vec<(i64, &'a Term)>,
    /// Other pods' terms that match this pod.
    others: Vec<&'a Term>,
    /// Index, weight, `maxSkew` and term of each soft spread constraint. The weight is in
    /// thousandths and, as in Kubernetes, grows with the logarithm of the number of domains.
    spread: Vec<(usize, i64, i64, &'a Term)>,
}

impl<'a> PreferredAffinity<'a> {
    fn new(snapshot: &'a ClusterSnapshot, state: &'a ClassState) -> Self {
        let topology = snapshot.topology();
        let own = state.preferred.iter();
        let others = state.matched.iter().filter_map(|id| topology.term(*id));
        let spread = state.needs.spread.iter().zip(&state.spread).enumerate();
        Self {
            own: own.filter_map(|(weight, id)| Some((*weight, topology.term(*id)?))).collect(),
            others: others
                .filter(|term| !term.wished.is_empty() || !term.attracted.is_empty())
                .collect(),
            spread: spread
                .filter(|(_, (spread, _))| !spread.required)
                .filter_map(|(index, (spread, id))| {
                    let term = topology.term(*id)?;
                    let domains = topology.keys[term.key].count();
                    Some((index, thousandths_of_log(domains + 2), spread.max_skew, term))
                })
                .collect(),
        }
    }

    fn has_pods(&self) -> bool {
        !self.own.is_empty() || !self.others.is_empty()
    }

    fn pods(&self, snapshot: &ClusterSnapshot, slot: usize) -> i64 {
        let topology = snapshot.topology();
        let mut points = 0;
        for (weight, term) in &self.own {
            let domain = topology.domain(term, slot);
            if domain != NO_DOMAIN {
                points += weight * term.matching.get(domain);
            }
        }
        for term in &self.others {
            let domain = topology.domain(term, slot);
            if domain != NO_DOMAIN {
                // An existing pod's required affinity counts as a preference of weight 1.
                points += term.wished.get(domain) + term.attracted.get(domain);
            }
        }
        points
    }

    fn spread(&self, snapshot: &ClusterSnapshot, rules: &PodRules<'_>, slot: usize) -> i64 {
        let topology = snapshot.topology();
        let cost = |(index, weight, skew, term): &(usize, i64, i64, &Term)| {
            match topology.domain(term, slot) {
                // A node without the topology label ranks below all others.
                NO_DOMAIN => i64::from(u32::MAX),
                domain => rules.spread_count(*index, term, domain) * weight + skew - 1,
            }
        };
        -self.spread.iter().map(cost).sum::<i64>()
    }
}

/// Approximates 1000 · ln(n) by interpolating log2 linearly. Integer arithmetic gives the same
/// result on every platform.
fn thousandths_of_log(n: usize) -> i64 {
    const LN_2: i64 = 693;
    let bits = n.max(1).ilog2();
    let base = 1_usize << bits;
    let fraction = i64::try_from((n.max(1) - base).saturating_mul(1_000) / base).unwrap_or(0);
    LN_2 * i64::from(bits) + LN_2 * fraction / 1_000
}

/// A reproducible pseudo-random number for a seed and a pod.
pub(crate) fn ticket(seed: u64, pod_uid: &str) -> u64 {
    // DefaultHasher::new() has fixed keys, so the result is deterministic.
    let mut hasher = DefaultHasher::new();
    (seed, pod_uid).hash(&mut hasher);
    hasher.finish()
}

/// A reproducible tie-breaker between equally scored nodes, different for each pod.
#[must_use]
pub(crate) fn tie_break(ticket: u64, node: u64) -> u64 {
    // SplitMix64's finaliser: every input bit affects every output bit.
    let mut mixed = ticket ^ node;
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

#[cfg(test)]
#[path = "score_test.rs"]
mod tests;

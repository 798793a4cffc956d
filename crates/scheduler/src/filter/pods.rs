//! Inter-pod filters: topology spread constraints, pod affinity and pod anti-affinity. Unlike the
//! other filters, these depend on the pods of other nodes.

use std::sync::Arc;

use super::NodeView;
use super::spread::{self, ExcludedPods};
use crate::reason::Reason;
use crate::requirements::Spread;
use crate::snapshot::{
    Class, ClassState, ClusterSnapshot, Counts, Domain, FilterCache, NO_DOMAIN, SpreadScope, Term,
};

/// A pod's inter-pod constraints, resolved once per decision.
pub(crate) struct PodRules<'a> {
    spread: Vec<SpreadRule<'a>>,
    excluded: ExcludedPods,
    affinity: Vec<&'a Term>,
    /// No pod matches the affinity terms yet, but this pod does, so it may be placed as the first.
    first: bool,
    anti_affinity: Vec<&'a Term>,
    /// Other pods' anti-affinity terms that match this pod.
    repelling: Vec<&'a Term>,
}

struct SpreadRule<'a> {
    /// Index into the pod's spread constraints.
    index: usize,
    rule: &'a Spread,
    term: &'a Term,
    /// The global minimum: matching pods in the eligible domain that has the fewest.
    fewest: i64,
    /// 1 if the pod matches the constraint's own selector, otherwise 0.
    own: i64,
}

impl<'a> PodRules<'a> {
    pub fn new(snapshot: &'a ClusterSnapshot, class: &'a Class, memory: &mut FilterCache) -> Self {
        let topology = snapshot.topology();
        let state = topology.class(class);
        let find = |ids: &[u32]| ids.iter().filter_map(|id| topology.term(*id)).collect::<Vec<_>>();
        let affinity = find(&state.joint_affinity);
        let first = affinity.iter().all(|term| term.matching.is_empty())
            && state.joint_affinity.iter().all(|id| state.is_matched(*id));
        let mut repelling = find(&state.matched);
        repelling.retain(|term| !term.repelled.is_empty());
        let scopes = spread::scopes(snapshot, state, memory);
        let excluded = ExcludedPods::count(snapshot, &state.spread, scopes);
        Self {
            spread: spread_rules(snapshot, state, scopes, &excluded),
            excluded,
            affinity,
            first,
            anti_affinity: find(&state.anti_affinity),
            repelling,
        }
    }

    /// The pods in `domain` that count for the spread constraint at `index`, whose term is `term`.
    pub fn spread_count(&self, index: usize, term: &Term, domain: Domain) -> i64 {
        self.excluded.remaining(index, term, domain)
    }

    /// Checks a node against the inter-pod constraints.
    ///
    /// # Errors
    /// The first rejection.
    pub fn check(&self, view: NodeView<'_>) -> Result<(), Reason> {
        let topology = view.snapshot.topology();
        for rule in &self.spread {
            let domain = topology.domain(rule.term, view.slot);
            if domain == NO_DOMAIN {
                return Err(Reason::SpreadLabel);
            }
            let there =
                self.spread_count(rule.index, rule.term, domain) - self.gone(view, rule.term, true);
            if there + rule.own - rule.fewest.min(there) > rule.rule.max_skew {
                return Err(Reason::Spread);
            }
        }
        let count = |term: &Term, counts: &Counts| match topology.domain(term, view.slot) {
            NO_DOMAIN => 0,
            domain => counts.get(domain),
        };
        for term in &self.affinity {
            let labelled = topology.domain(term, view.slot) != NO_DOMAIN;
            let with = count(term, &term.matching) - self.gone(view, term, false) > 0;
            if !labelled || !(with || self.first) {
                return Err(Reason::Affinity);
            }
        }
        for term in &self.anti_affinity {
            if count(term, &term.matching) - self.gone(view, term, false) > 0 {
                return Err(Reason::AntiAffinity);
            }
        }
        for term in &self.repelling {
            if count(term, &term.repelled) - repelling_gone(view, term) > 0 {
                return Err(Reason::ExistingAntiAffinity);
            }
        }
        Ok(())
    }

    /// Counts the view's removed pods that match `term`. With `staying`, terminating pods are
    /// excluded.
    fn gone(&self, view: NodeView<'_>, term: &Term, staying: bool) -> i64 {
        let pods = view.without.iter().filter_map(|id| view.snapshot.pod(*id));
        let meant =
            pods.filter(|pod| !(staying && pod.deleting) && means(view.snapshot, term, &pod.class));
        i64::try_from(meant.count()).unwrap_or(i64::MAX)
    }
}

fn means(snapshot: &ClusterSnapshot, term: &Term, class: &Class) -> bool {
    let topology = snapshot.topology();
    let matched = topology.class(class).matched.iter();
    matched.filter_map(|id| topology.term(*id)).any(|other| Arc::ptr_eq(&other.what, &term.what))
}

fn repelling_gone(view: NodeView<'_>, term: &Term) -> i64 {
    let pods = view.without.iter().filter_map(|id| view.snapshot.pod(*id));
    let repelling = pods.filter(|pod| pod.class.needs().anti_affinity.contains(&term.what));
    i64::try_from(repelling.count()).unwrap_or(i64::MAX)
}

fn spread_rules<'a>(
    snapshot: &'a ClusterSnapshot,
    state: &'a ClassState,
    scopes: &[SpreadScope],
    excluded: &ExcludedPods,
) -> Vec<SpreadRule<'a>> {
    let rules = state.needs.spread.iter().zip(&state.spread).zip(scopes).enumerate();
    rules
        .filter(|(_, ((rule, _), _))| rule.required)
        .filter_map(|(index, ((rule, id), scope))| {
            let term = snapshot.topology().term(*id)?;
            let enough = rule.min_domains.is_none_or(|wanted| scope.domains.len() >= wanted);
            let counts =
                scope.domains.iter().map(|domain| excluded.remaining(index, term, *domain));
            let fewest = if enough { fewest(counts) } else { 0 };
            Some(SpreadRule { index, rule, term, fewest, own: i64::from(state.is_matched(*id)) })
        })
        .collect()
}

fn fewest(counts: impl Iterator<Item = i64>) -> i64 {
    let mut fewest = i64::MAX;
    for count in counts {
        fewest = fewest.min(count);
        if fewest == 0 {
            break;
        }
    }
    if fewest == i64::MAX { 0 } else { fewest }
}

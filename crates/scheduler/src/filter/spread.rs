//! The nodes and pods that count for a topology spread constraint.
//!
//! The topology index counts a term's pods on all nodes, because classes with different node
//! policies share the term. The pods on nodes that a constraint excludes are subtracted here.

use rustc_hash::FxHashMap;

use super::{matches_affinity, untolerated};
use crate::requirements::{PodRequirements, Spread};
use crate::snapshot::{
    ClassState, ClusterSnapshot, Domain, ExcludedNode, FilterCache, NO_DOMAIN, SpreadScope, Term,
    TermId,
};

/// Matching pods on excluded nodes, by the constraint's index and the domain.
#[derive(Default)]
pub(super) struct ExcludedPods(FxHashMap<(usize, Domain), i64>);

impl ExcludedPods {
    /// Looks at the pods of only those excluded nodes that have changed since the last call.
    pub fn count(snapshot: &ClusterSnapshot, terms: &[TermId], scopes: &mut [SpreadScope]) -> Self {
        let mut all = Self::default();
        for (index, (term, scope)) in terms.iter().zip(scopes).enumerate() {
            for node in &mut scope.excluded {
                if node.counted_at != snapshot.changed(node.slot) {
                    node.counted_at = snapshot.changed(node.slot);
                    node.pods = staying_on(snapshot, *term, node.slot);
                }
                if node.pods > 0 {
                    *all.0.entry((index, node.domain)).or_default() += node.pods;
                }
            }
        }
        all
    }

    /// The pods in `domain` that count for the constraint at `index`, whose term is `term`.
    pub fn remaining(&self, index: usize, term: &Term, domain: Domain) -> i64 {
        let excluded = self.0.get(&(index, domain)).copied().unwrap_or_default();
        term.matching.get(domain) - term.leaving.get(domain) - excluded
    }
}

/// Counts a node's non-terminating pods that match `term`.
fn staying_on(snapshot: &ClusterSnapshot, term: TermId, slot: usize) -> i64 {
    let pods = snapshot.nodes()[slot].pods.iter().filter_map(|id| snapshot.pod(*id));
    let staying =
        pods.filter(|pod| !pod.deleting && snapshot.topology().class(&pod.class).is_matched(term));
    i64::try_from(staying.count()).unwrap_or(i64::MAX)
}

/// The scope of each of the class's constraints. Empty if all are soft and can exclude no node.
pub(super) fn scopes<'m>(
    snapshot: &ClusterSnapshot,
    state: &ClassState,
    memory: &'m mut FilterCache,
) -> &'m mut [SpreadScope] {
    let needs = &*state.needs;
    if !needs.spread.iter().any(|rule| rule.required || may_exclude(needs, rule)) {
        return &mut [];
    }
    let now = snapshot.nodes_changed();
    if memory.scopes.as_ref().is_some_and(|(at, _)| *at != now) {
        memory.scopes = None;
    }
    let (_, scopes) = memory.scopes.get_or_insert_with(|| (now, find_scopes(snapshot, state)));
    scopes.as_mut_slice()
}

fn may_exclude(needs: &PodRequirements, rule: &Spread) -> bool {
    let selects_nodes = !needs.node_selector.is_empty() || needs.required.is_some();
    rule.honor_taints || (rule.honor_affinity && selects_nodes)
}

/// A node counts for a constraint unless the constraint's node policies exclude it. For a required
/// constraint, it must also have the topology keys of all required constraints.
fn find_scopes(snapshot: &ClusterSnapshot, state: &ClassState) -> Vec<SpreadScope> {
    let (topology, needs) = (snapshot.topology(), &*state.needs);
    let terms: Vec<_> = state.spread.iter().map(|id| topology.term(*id)).collect();
    let mut scopes = vec![SpreadScope::default(); terms.len()];
    for (slot, node) in snapshot.nodes().iter().enumerate().filter(|(_, node)| node.exists) {
        let domain_of =
            |index: usize| terms[index].map_or(NO_DOMAIN, |term| topology.domain(term, slot));
        let mut rules = needs.spread.iter().enumerate();
        let labelled = rules.all(|(index, rule)| !rule.required || domain_of(index) != NO_DOMAIN);
        let fits = matches_affinity(needs, node);
        let tolerates = untolerated(&needs.tolerations, &node.taints).is_none();
        for (index, (rule, scope)) in needs.spread.iter().zip(&mut scopes).enumerate() {
            let domain = domain_of(index);
            if domain == NO_DOMAIN {
                continue;
            }
            let included = (fits || !rule.honor_affinity) && (tolerates || !rule.honor_taints);
            if included && (labelled || !rule.required) {
                scope.domains.push(domain);
            } else {
                scope.excluded.push(ExcludedNode { slot, domain, pods: 0, counted_at: 0 });
            }
        }
    }
    for SpreadScope { domains, excluded } in &mut scopes {
        domains.sort_unstable();
        domains.dedup();
        excluded.retain(|node| domains.binary_search(&node.domain).is_ok());
    }
    scopes
}

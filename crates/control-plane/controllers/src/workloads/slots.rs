//! Slots: the numbers of a ReplicaSet's pods, as Swarm gives them to a service's tasks. Only pods
//! whose template has the annotation get one.
//!
//! A set gives no slot to two pods. In a rollout the old set gives up its highest slot
//! first, so a new pod takes a free slot, or else shares the highest with the pod that it replaces.

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::core::v1::Pod;
use quorate_objects::pod;
use quorate_objects::pod_extensions::{SLOT, slot};

use crate::framework::Context;
use crate::workloads::replicated::{DESIRED, Replicated};

/// Numbers the `new` pods of a set whose `active` pods keep their slots.
pub(super) fn assign<T: Replicated>(
    context: &Context,
    set: &T,
    active: &[Arc<Pod>],
    new: &mut [Pod],
) {
    let annotations = new.first().and_then(|first| first.metadata.annotations.as_ref());
    if !annotations.is_some_and(|all| all.contains_key(SLOT)) {
        return;
    }
    let meta = set.metadata();
    let namespace = meta.namespace.as_deref().unwrap_or_default();
    let siblings = pod::controller_of(meta)
        .map(|owner| context.owned_in::<ReplicaSet>(namespace, &owner.uid))
        .unwrap_or_default();
    let others: Vec<Arc<Pod>> = (siblings.iter())
        .filter(|other| other.metadata.uid != meta.uid)
        .flat_map(|other| context.owned::<Pod>(&other.metadata))
        .filter(|one| pod::is_active(one) && !pod::is_being_replaced(one))
        .collect();
    let desired = meta.annotations.as_ref().and_then(|all| all.get(DESIRED)?.parse::<i32>().ok());
    let highest = desired.unwrap_or_default().max(set.replicas()).unsigned_abs();
    let (own, others) = (slots_of(active), slots_of(&others));
    for (pod, slot) in new.iter_mut().zip(candidates(&own, &others, highest)) {
        pod.metadata.annotations.get_or_insert_default().insert(SLOT.into(), slot.to_string());
    }
}

/// Moves the pods whose slot a later pod also has to the front of a deletion order. A slot has two
/// pods when a node returns after its pod was replaced.
pub(super) fn duplicates_first(ranked: Vec<Arc<Pod>>) -> Vec<Arc<Pod>> {
    let mut seen = BTreeSet::new();
    let (duplicates, mut order): (Vec<_>, Vec<_>) = (ranked.into_iter().rev())
        .partition(|one| slot(&one.metadata).is_some_and(|slot| !seen.insert(slot)));
    order.extend(duplicates);
    order.reverse();
    order
}

fn slots_of(pods: &[Arc<Pod>]) -> BTreeSet<u32> {
    pods.iter().filter_map(|one| slot(&one.metadata)).collect()
}

/// The slots up to `highest` that a set may fill, best first.
fn candidates(
    own: &BTreeSet<u32>,
    others: &BTreeSet<u32>,
    highest: u32,
) -> impl Iterator<Item = u32> {
    let free = (1..=highest).filter(move |slot| !others.contains(slot));
    let shared = others.iter().rev().copied().filter(move |slot| (1..=highest).contains(slot));
    free.chain(shared).filter(move |slot| !own.contains(slot))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn free_slots_come_before_shared_ones() {
        let order = |own: &[u32], others: &[u32]| {
            let (own, others) = (own.iter().copied().collect(), others.iter().copied().collect());
            let all: Vec<u32> = candidates(&own, &others, 4).collect();
            all
        };
        assert_eq!(order(&[], &[]), [1, 2, 3, 4]);
        assert_eq!(order(&[1, 3], &[]), [2, 4]);
        assert_eq!(order(&[], &[1, 2, 3]), [4, 3, 2, 1]);
        assert_eq!(order(&[4], &[1, 2, 3, 9]), [3, 2, 1]);
    }
}

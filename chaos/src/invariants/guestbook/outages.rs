//! Outage checker: a network outage stops a container only by deleting its pod, and only once a
//! replacement is ready.

use std::collections::{BTreeMap, BTreeSet};

use crate::evidence::{Container, Evidence, Outage, PodObservation};
use crate::invariants::{Findings, Invariant};

pub(in crate::invariants) const INVARIANT: Invariant = Invariant {
    name: "outages stop only replaced containers",
    description: "a container that ran before a network outage still runs after it, unless its pod \
                  was deleted while a new pod of the same owner was ready to take its place",
    check,
};

fn check(evidence: &Evidence, findings: &mut Findings) {
    for outage in &evidence.guestbook.outages {
        let replaced = deletions(outage, &evidence.pods);
        for container in &outage.before {
            // A machine that is cut off cannot know of a replacement.
            let problem = if container.node == outage.machine && !runs(container, &outage.during) {
                Some("stopped while its machine was cut off")
            } else if runs(container, &outage.after) {
                None
            } else {
                match replaced.get(container.pod_uid.as_str()) {
                    Some(true) => None,
                    Some(false) => Some("was evicted before a replacement was ready"),
                    None => Some("was stopped or restarted in its pod"),
                }
            };
            findings.expect(problem.is_none(), || {
                let Container { pod, name, node, .. } = container;
                let name = if name.is_empty() { "sandbox" } else { name };
                format!("{pod}/{name} on {node} {}: {}", problem.unwrap_or_default(), outage.fault)
            });
        }
    }
}

fn runs(container: &Container, among: &[Container]) -> bool {
    let same = |now: &&Container| now.id == container.id && now.started_at == container.started_at;
    among.iter().find(same).is_some_and(|now| now.running)
}

/// The pods from before the outage whose deletion began, by UID, each with whether a replacement was
/// ready at that revision. A new pod replaces only one old pod.
fn deletions<'a>(outage: &Outage, pods: &'a [PodObservation]) -> BTreeMap<&'a str, bool> {
    let old: BTreeSet<&str> = outage.before.iter().map(|c| c.pod_uid.as_str()).collect();
    // The owners of the new pods that are ready, by the pods' UIDs.
    let mut ready: BTreeMap<&str, &str> = BTreeMap::new();
    let mut used = BTreeSet::new();
    let mut deletions = BTreeMap::new();
    for pod in pods.iter().filter(|pod| pod.revision <= outage.revision) {
        let (uid, deleted) = (pod.uid.as_str(), pod.deleting || pod.gone);
        if !old.contains(uid) {
            match pod.owner.as_deref().filter(|_| pod.ready && !deleted) {
                Some(owner) => ready.insert(uid, owner),
                None => ready.remove(uid),
            };
        } else if deleted && !deletions.contains_key(uid) {
            let siblings = ready.iter().filter(|(_, owner)| Some(**owner) == pod.owner.as_deref());
            let replacement = siblings.map(|(uid, _)| *uid).find(|uid| !used.contains(uid));
            used.extend(replacement);
            deletions.insert(uid, replacement.is_some());
        }
    }
    deletions
}

#[cfg(test)]
#[path = "outages_test.rs"]
mod tests;

//! What a release writes and deletes, and in which order.

use std::collections::BTreeSet;

use quorate_objects::own::release::{Action, Contents, Service, Spec};
use serde_json::Value;

use crate::object::{VOLUME, form, is_workload, key, kind, owner};
use crate::sharing::{exclude_each_other, share_host};

/// Manifests, in the order in which they are handled.
#[derive(Debug, Default)]
pub struct Plan<'a> {
    /// Deleted: what has a successor's data, port or name.
    pub first: Vec<&'a Value>,
    /// Applied before any workload, so that all names resolve.
    pub prerequisites: Vec<&'a Value>,
    /// Deleted: NetworkPolicies, once their successors exist.
    pub policies: Vec<&'a Value>,
    pub services: Vec<&'a Service>,
    /// Applied: Ingresses that take over a host name, which is served until then.
    pub routes: Vec<&'a Value>,
    /// Deleted: the rest.
    pub last: Vec<&'a Value>,
}

impl<'a> Plan<'a> {
    pub fn forward(spec: &'a Spec, before: &'a Contents) -> Self {
        Self::new(spec.services.iter().collect(), supporting(spec), &stale(spec, before))
    }

    pub fn new(
        services: Vec<&'a Service>,
        supporting: Vec<&'a Value>,
        stale: &[&'a Value],
    ) -> Self {
        let workloads = services.iter().copied().map(|one| &one.workload);
        let wanted: Vec<&Value> = workloads.chain(supporting.iter().copied()).collect();
        let obstructs = |old: &Value| {
            wanted.iter().any(|new| key(old) == key(new) || exclude_each_other(old, new))
        };
        let all = || stale.iter().copied();
        let orphans: BTreeSet<&str> = all().filter(|one| is_workload(one)).map(owner).collect();
        let early: BTreeSet<&str> = all().filter(|one| obstructs(one)).map(owner).collect();
        let mut plan = Self { services, ..Self::default() };
        for old in all() {
            let is_orphan = orphans.contains(owner(old));
            match kind(old) {
                "NetworkPolicy" if is_orphan => plan.last.push(old),
                "NetworkPolicy" => plan.policies.push(old),
                _ if early.contains(owner(old)) && (is_orphan || obstructs(old)) => {
                    plan.first.push(old)
                }
                _ => plan.last.push(old),
            }
        }
        // Traffic leaves before the pods do, and their isolation after them.
        plan.last.sort_by_key(|old| {
            (kind(old) == "NetworkPolicy", is_workload(old), kind(old) != "Ingress")
        });
        for new in supporting {
            if kind(new) == "Ingress" && plan.last.iter().any(|old| share_host(old, new)) {
                plan.routes.push(new);
            } else {
                plan.prerequisites.push(new);
            }
        }
        plan
    }
}

/// Whether the release writes the service's manifests.
pub fn is_applied(service: &Service) -> bool {
    matches!(service.action, Action::Update | Action::Recreate)
}

pub fn find<'a>(services: &'a [Service], label: &str) -> Option<&'a Service> {
    services.iter().find(|one| one.label() == label)
}

/// All of their manifests.
pub fn objects<'a>(services: &'a [Service], shared: &'a [Value]) -> Vec<&'a Value> {
    let own = services.iter().flat_map(|one| one.supporting.iter().chain([&one.workload]));
    shared.iter().chain(own).collect()
}

/// What a release applies besides workloads.
pub fn supporting(spec: &Spec) -> Vec<&Value> {
    let applied = spec.services.iter().filter(|one| is_applied(one));
    spec.shared.iter().chain(applied.flat_map(|one| &one.supporting)).collect()
}

fn is_orphan(spec: &Spec, label: &str) -> bool {
    find(&spec.services, label).is_none() && !spec.keep.iter().any(|one| one == label)
}

/// Whether the release replaces or removes the service.
fn manages(spec: &Spec, label: &str) -> bool {
    find(&spec.services, label).is_some_and(is_applied)
        || spec.remove_orphans && is_orphan(spec, label)
}

/// The objects that the release deletes. Volumes are never among them.
pub fn stale<'a>(spec: &Spec, before: &'a Contents) -> Vec<&'a Value> {
    let wanted: BTreeSet<_> = objects(&spec.services, &spec.shared).into_iter().map(form).collect();
    let mut stale = objects(&before.services, &before.shared);
    stale.retain(|old| match owner(old) {
        _ if wanted.contains(&form(old)) || kind(old) == VOLUME => false,
        // A service that is left alone may need what the services shared before.
        "" => before.services.iter().all(|one| manages(spec, one.label())),
        // A workload of another kind is replaced when its turn has come.
        label => manages(spec, label) && (!is_workload(old) || is_orphan(spec, label)),
    });
    stale
}

/// The services that run, that the file does not define, and that stay.
#[must_use]
pub fn kept_orphans<'a>(spec: &Spec, before: &'a Contents) -> Vec<&'a str> {
    let kept =
        before.services.iter().filter(|one| !spec.remove_orphans && is_orphan(spec, one.label()));
    kept.map(|one| one.name.as_str()).collect()
}

/// The whole project once the release has succeeded.
#[must_use]
pub fn contents(spec: &Spec, before: &Contents) -> Contents {
    let applied = spec.services.iter().filter(|one| is_applied(one));
    let carried = before.services.iter().filter(|one| !manages(spec, one.label()));
    let gone: BTreeSet<_> =
        stale(spec, before).into_iter().chain(supporting(spec)).map(key).collect();
    let left = before.shared.iter().filter(|one| !gone.contains(&key(one)));
    Contents {
        services: applied.chain(carried).cloned().collect(),
        shared: spec.shared.iter().chain(left).cloned().collect(),
    }
}

#[cfg(test)]
#[path = "plan_test.rs"]
mod tests;

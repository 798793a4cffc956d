//! The workloads of a rebooted machine, before and afterwards. Those of other machines do not count,
//! so a broken one elsewhere stops nothing.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::Pod;
use quorate_health::{Severity, Subject, Verdict};
use quorate_objects::own::operation::Workload;
use quorate_objects::{kinds, pod};

use crate::framework::Context;
use crate::nodes::forecast::{pods_on, workload_of};

#[derive(Clone, Copy, Default)]
struct Count {
    ready: u32,
    /// Includes those that are being deleted, whose successors may not exist yet.
    unready: u32,
}

pub(super) fn namespace(workload: &Workload) -> &str {
    workload.name.split('/').next().unwrap_or_default()
}

fn count(context: &Context, workloads: &[Workload]) -> BTreeMap<String, Count> {
    let mut counts = BTreeMap::<String, Count>::new();
    for namespace in workloads.iter().map(namespace).collect::<BTreeSet<_>>() {
        let pods = context.as_known(context.list::<Pod>(Some(namespace)));
        for one in pods.iter().filter(|it| !pod::is_terminal(it)) {
            let count = counts.entry(workload_of(context, one)).or_default();
            let is_ready = pod::is_active(one) && pod::is_ready(one);
            *(if is_ready { &mut count.ready } else { &mut count.unready }) += 1;
        }
    }
    counts
}

/// The workloads with a pod on the node, except Jobs, whose pods are meant to end.
pub(super) fn on(context: &Context, node: &str) -> Vec<Workload> {
    let mut pods = pods_on(context, node);
    pods.retain(|(_, it)| {
        pod::controller_of(&it.metadata).is_none_or(|owner| owner.kind != kinds::JOB.kind)
    });
    let names: BTreeSet<_> = pods.iter().map(|(_, it)| workload_of(context, it)).collect();
    let mut all: Vec<_> = names.into_iter().map(|name| Workload { name, ready: 0 }).collect();
    let counts = count(context, &all);
    for workload in &mut all {
        workload.ready = counts.get(&workload.name).map_or(0, |count| count.ready);
    }
    all
}

/// Checks that each has as many ready pods as before, or was scaled down or deleted.
pub(super) fn are_back(
    context: &Context,
    before: &[Workload],
    verdict: &Verdict,
) -> Result<(), String> {
    let counts = count(context, before);
    // A controller that cannot create its pods has no unready ones.
    let has_finding = |workload: &str| {
        verdict.findings.iter().filter(|it| it.severity > Severity::Info).any(|it| {
            let Subject { kind, namespace, name } = &it.subject;
            format!("{namespace}/{}/{name}", kind.to_lowercase()) == workload
        })
    };
    for Workload { name, ready } in before {
        let now = counts.get(name).copied().unwrap_or_default();
        if now.ready < *ready && (now.unready > 0 || has_finding(name)) {
            return Err(format!("{name} has {} ready pods, and had {ready}", now.ready));
        }
    }
    Ok(())
}

//! PodDisruptionBudgets in a reboot. A shutdown takes all pods of a node at once, so those that exceed
//! a budget are evicted beforehand, one at a time.

use k8s_openapi::api::core::v1::{Node, Pod, Taint};
use quorate_objects::{kinds, pod};
use quorate_registry::{DeleteOptions, TrialEvictions, WriteOptions};

use crate::framework::Context;
use crate::nodes::forecast::pods_on;
use crate::nodes::{has_taint, mobility};
use crate::operations::runner::Run;

/// Keeps the replacements off the node. Unlike a cordon, it cannot be mistaken for the operator's.
const TAINT: &str = "quorate.dev/reboot";
const EFFECT: &str = "NoSchedule";

/// Succeeds if all budgets can spare the node's pods. Otherwise it takes a step towards that.
pub(super) async fn make_room(run: &Run, node: &str) -> Result<(), String> {
    let context = run.context();
    let can_move =
        |it: &Pod| pod::controller_of(&it.metadata).is_some() && !mobility::is_pinned(context, it);
    let mut pods = pods_on(context, node);
    // As in a drain.
    pods.retain(|(_, it)| {
        pod::controller_of(&it.metadata).is_none_or(|owner| owner.kind != kinds::DAEMON_SET.kind)
    });
    // The budgets are spent on those that must stay.
    pods.sort_by_cached_key(|(_, it)| can_move(it));
    let (mut trial, cache) = (TrialEvictions::default(), context.registry().cache());
    let excess = pods.iter().find_map(|(object, it)| {
        trial.evict(cache, it, || false).err().map(|(budget, _)| (object, it, budget))
    });
    let Some((object, typed, budget)) = excess else { return Ok(()) };
    let (namespace, name) = (object.namespace(), object.name());
    let obstacle =
        format!("the PodDisruptionBudget {namespace}/{budget} cannot spare the pod {name}");
    if can_move(typed) && TrialEvictions::default().evict(cache, typed, || false).is_ok() {
        Box::pin(set_taint(context, node, true)).await?;
        let (uid, fence) = (Some(object.uid().to_owned()), Some(context.term()));
        let options = DeleteOptions { uid, fence, ..DeleteOptions::default() };
        let evicted = Box::pin(context.registry().evict(namespace, name, &options)).await;
        evicted.map_err(|error| format!("{obstacle}, and its eviction failed: {error}"))?;
        run.note(format!("evicted the pod {namespace}/{name} early, for its PodDisruptionBudget"));
    }
    Err(obstacle)
}

/// Returns once the cache shows it.
pub(super) async fn set_taint(context: &Context, name: &str, wanted: bool) -> Result<(), String> {
    if context.get::<Node>("", name).is_none_or(|it| has_taint(&it, TAINT, EFFECT) == wanted) {
        return Ok(());
    }
    let change = |node: &mut Node| {
        let taints = node.spec.get_or_insert_default().taints.get_or_insert_default();
        taints.retain(|taint| taint.key != TAINT);
        if wanted {
            taints.push(Taint { key: TAINT.into(), effect: EFFECT.into(), ..Taint::default() });
        }
        true
    };
    let options = WriteOptions::fenced(context.term());
    let written =
        Box::pin(context.registry().modify(&kinds::NODE, "", name, &options, change)).await;
    let failed = |error| format!("failed to change the taints of node {name}: {error}");
    context.noted(written).map_err(failed)?;
    context.caught_up().await.map_err(failed)
}

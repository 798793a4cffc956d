//! Fencing controller: force-deletes a fenced pod once its lease has certainly expired, so that its
//! controller replaces it. It also reports the pods that it would not replace.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim, Pod, Taint};
use quorate_objects::fencing::{self, FAILOVER_CONDITION, FENCED_ON, MARGIN};
use quorate_objects::node_features::{self, Feature};
use quorate_objects::{kinds, node, pod, storage};
use quorate_registry::{EventKind, EventType, Object, ObjectEvent};
use tokio::time::Instant;

use super::mobility::{self, Mobility};
use super::{disrupt, outage};
use crate::framework::{Context, Controller, ControllerError, Key, Requeue, key_of};

const MARK_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How long after its node's last renewal the pod is replaced; `None` if fencing does not replace
/// it.
pub(super) fn replaced_after(context: &Context, object: &Pod, node: &Node) -> Option<Duration> {
    let lease = fencing::lease(&object.metadata)?;
    // An agent with the feature starts no fenced pod without a lease. But the pod may date from an
    // earlier agent, so once it has a status, the agent must confirm that it enforces the lease.
    let enforced = match pod::condition(object, fencing::CONDITION) {
        Some(condition) => condition.status == "True",
        None => object.status.as_ref().is_none_or(|status| status.start_time.is_none()),
    };
    let tolerated = tolerated_seconds(object).flatten().unwrap_or(0);
    let tolerated = Duration::from_secs(u64::try_from(tolerated).unwrap_or(0));
    (enforced && obstacle(context, object, node).is_none()).then(|| tolerated.max(lease + MARGIN))
}

fn tolerated_seconds(object: &Pod) -> Option<Option<i64>> {
    let (key, effect) = (node::UNREACHABLE.to_owned(), "NoExecute".to_owned());
    outage::tolerated_seconds(object, &Taint { key, effect, ..Taint::default() })
}

/// Why fencing cannot move the pod to another node.
fn obstacle(context: &Context, object: &Pod, node: &Node) -> Option<String> {
    if !node_features::supports(node, Feature::Fencing) {
        return Some("the agent of its node does not support fencing".to_owned());
    }
    match pod::controller_of(&object.metadata) {
        None => return Some("no controller would recreate it".to_owned()),
        Some(owner) if owner.kind == kinds::DAEMON_SET.kind => {
            return Some("it belongs to a DaemonSet".to_owned());
        }
        Some(_) => {}
    }
    if tolerated_seconds(object) == Some(None) {
        return Some(format!("it tolerates {} without a limit", node::UNREACHABLE));
    }
    match mobility::of(context, object) {
        Mobility::Pinned(why) => Some(why),
        Mobility::Replaceable | Mobility::Exclusive(_) => None,
    }
}

fn is_fenced(object: &Object) -> bool {
    fencing::lease(&object.meta).is_some()
}

fn is_marked(claim: &Object) -> bool {
    claim.meta.annotations.as_ref().is_some_and(|all| all.contains_key(FENCED_ON))
}

/// Replaces the fenced pods of nodes that have stopped renewing their leases.
pub struct Fencing {
    context: Arc<Context>,
    /// When this master became the leader. Its predecessor may have granted leases until then.
    begun: Instant,
}

impl Fencing {
    #[must_use]
    pub fn new(context: Arc<Context>) -> Self {
        Self { context, begun: Instant::now() }
    }

    /// Marks the pod's PVCs, so that their volumes can be detached from the node. A PVC that another
    /// pod may still be using there is left to that pod's turn.
    async fn mark_claims(&self, object: &Pod, node: &str) -> Result<(), ControllerError> {
        let (context, term) = (&*self.context, self.context.term());
        let namespace = object.metadata.namespace.as_deref().unwrap_or_default();
        let mut others = context.registry().cache().pods_on(node);
        let leases = context.registry().fencing_leases();
        others.retain(|one| one.namespace() == namespace && !leases.is_revoked(one.uid(), term));
        let mut names: Vec<String> = storage::claims_of(object).map(|(_, name)| name).collect();
        for other in others {
            let other = other.typed::<Pod>()?;
            if !pod::is_terminal(&other) {
                names.retain(|name| storage::claims_of(&other).all(|(_, used)| used != *name));
            }
        }
        for name in names {
            let Some(claim) = context.get::<PersistentVolumeClaim>(namespace, &name) else {
                continue;
            };
            if !fencing::was_fenced_on(&claim.metadata, node) {
                let mut claim = PersistentVolumeClaim::clone(&claim);
                let annotations = claim.metadata.annotations.get_or_insert_default();
                annotations.insert(FENCED_ON.to_owned(), node.to_owned());
                context.update(&claim).await?;
            }
        }
        Ok(())
    }

    /// Removes a PVC's mark once the node can speak for itself again, or is gone.
    async fn unmark_claim(&self, key: &Key) -> Result<Requeue, ControllerError> {
        let claim = self.context.find::<PersistentVolumeClaim>(key);
        let Some(mut claim) = claim.as_deref().cloned() else { return Ok(Requeue::Done) };
        let name = claim.metadata.annotations.as_mut().and_then(|all| all.remove(FENCED_ON));
        let Some(name) = name else { return Ok(Requeue::Done) };
        if self.context.get::<Node>("", &name).is_some_and(|node| !node::is_ready(&node)) {
            return Ok(Requeue::After(MARK_CHECK_INTERVAL));
        }
        self.context.update(&claim).await.map(|_| Requeue::Done)
    }

    async fn replace(&self, object: &Pod, node: &str) -> Result<(), ControllerError> {
        self.mark_claims(object, node).await?;
        let text = format!("Node {node} has not renewed the pod's lease, so the pod has stopped");
        disrupt(&self.context, object, Some(0), ("DeletionByFencing", &text)).await?;
        self.context.event(object, EventType::Warning, "Fenced", &text);
        tracing::warn!(pod = object.metadata.name.as_deref(), node, "deleted fenced pod");
        Ok(())
    }

    /// Keeps the condition that says why the pod would not be replaced.
    async fn report(&self, object: &Pod, node: &Node) -> Result<(), ControllerError> {
        let message = obstacle(&self.context, object, node)
            .map(|why| format!("Fencing cannot move the pod to another node, because {why}."));
        let known = pod::condition(object, FAILOVER_CONDITION).and_then(|c| c.message.as_ref());
        if known == message.as_ref() {
            return Ok(());
        }
        let mut new = object.clone();
        if let Some(message) = message.as_deref() {
            let reason = "FencingIneffective";
            pod::set_condition(&mut new, FAILOVER_CONDITION, "False", Some(reason), Some(message));
            self.context.event(object, EventType::Warning, reason, message);
        } else if let Some(all) = new.status.as_mut().and_then(|s| s.conditions.as_mut()) {
            all.retain(|condition| condition.type_ != FAILOVER_CONDITION);
        }
        self.context.update_status(&new).await.map(drop)
    }
}

#[async_trait]
impl Controller for Fencing {
    fn name(&self) -> &'static str {
        "fencing"
    }

    fn keys_for_event(&self, event: &ObjectEvent) -> Vec<Key> {
        let Some(object) = &event.object else { return Vec::new() };
        if *object.kind == kinds::NODE {
            let pods = self.context.registry().cache().pods_on(object.name());
            return pods.iter().filter(|pod| is_fenced(pod)).map(|pod| key_of(pod)).collect();
        }
        if *object.kind == kinds::PERSISTENT_VOLUME_CLAIM && is_marked(object) {
            return vec![key_of(object)];
        }
        if *object.kind != kinds::POD || !is_fenced(object) {
            return Vec::new();
        }
        if event.kind == EventKind::Deleted {
            self.context.registry().fencing_leases().forget(object.uid());
            return Vec::new();
        }
        vec![key_of(object)]
    }

    fn all_keys(&self) -> Vec<Key> {
        self.context.registry().cache().read(|view| {
            let pods = view.iter(&kinds::POD, None).filter(|pod| is_fenced(pod));
            let claims = view.iter(&kinds::PERSISTENT_VOLUME_CLAIM, None);
            pods.chain(claims.filter(|claim| is_marked(claim))).map(|one| key_of(one)).collect()
        })
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, ControllerError> {
        if *key.kind == kinds::PERSISTENT_VOLUME_CLAIM {
            return self.unmark_claim(key).await;
        }
        let Some(object) = self.context.find::<Pod>(key) else {
            return Ok(Requeue::Done);
        };
        let (meta, name) = (&object.metadata, pod::node_name(&object).unwrap_or_default());
        let Some(node) = self.context.get::<Node>("", name) else { return Ok(Requeue::Done) };
        let finished = pod::is_terminal(&object) && !pod::is_deleting(&object);
        if finished || fencing::lease(meta).is_none() || fencing::is_force_deleted(meta) {
            return Ok(Requeue::Done);
        }
        let (leases, term) = (self.context.registry().fencing_leases(), self.context.term());
        let uid = meta.uid.as_deref().unwrap_or_default();
        // A revoked pod gets no further lease, so it must be deleted even if its node has returned.
        if !leases.is_revoked(uid, term) {
            let wait = replaced_after(&self.context, &object, &node);
            let Some(wait) = wait.filter(|_| !node::is_ready(&node)) else {
                return self.report(&object, &node).await.map(|()| Requeue::Done);
            };
            if let Err(left) = leases.revoke(name, uid, wait, term, self.begun) {
                return Ok(Requeue::After(left.min(MARGIN)));
            }
        }
        self.replace(&object, name).await.map(|()| Requeue::Done)
    }
}

#[cfg(test)]
#[path = "fencing_test.rs"]
mod tests;

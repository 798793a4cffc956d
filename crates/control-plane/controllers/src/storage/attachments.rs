//! Attach/detach controller: creates the VolumeAttachments that pods need and deletes the others.
//! A driver's external attacher carries them out.
//!
//! It has a single key, so that two nodes can never be granted one volume concurrently.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use parking_lot::Mutex;
use quorate_objects::{csi, kinds, node};
use quorate_registry::{EventType, Object, ObjectEvent};
use tokio::time::Instant;

use super::attachment_plan::{Planner, Progress, Report};
use crate::framework::{Context, Controller, ControllerError, Key, Requeue};

/// How often an unchanged warning is repeated, because Events expire.
const REPEAT_WARNING: Duration = Duration::from_secs(120);

/// The last reported progress and its time, by pod UID and PV.
type Reported = HashMap<(String, String), (Progress, Instant)>;

pub struct Attachments {
    context: Arc<Context>,
    /// Whether the cluster has had a CSI volume in this term. Until then, other events are ignored.
    active: AtomicBool,
    waiting: Mutex<Reported>,
}

fn only_key() -> Vec<Key> {
    vec![Key { kind: &kinds::VOLUME_ATTACHMENT, namespace: String::new(), name: "all".to_owned() }]
}

fn is_csi_volume(object: &Object) -> bool {
    object.typed::<PersistentVolume>().is_ok_and(|volume| csi::source(&volume).is_some())
}

/// Whether a change of a pod can affect the attachments.
fn pod_matters(object: &Object, previous: Option<&Object>) -> bool {
    let same = |old: &Object| {
        old.is_deleting() == object.is_deleting()
            && ["spec.nodeName", "status.phase"].iter().all(|at| old.field(at) == object.field(at))
    };
    !previous.is_some_and(same) && (object.mentions("claimName") || object.mentions("ephemeral"))
}

/// Whether a change of a node can affect the attachments.
fn node_matters(object: &Object, previous: Option<&Object>) -> bool {
    let state = |object: &Object| {
        let typed = object.typed::<Node>().ok()?;
        let taints = typed.spec.as_ref().and_then(|spec| spec.taints.clone());
        let in_use = typed.status.as_ref().and_then(|status| status.volumes_in_use.clone());
        Some((node::is_ready(&typed), taints, in_use))
    };
    previous.is_none_or(|old| state(old) != state(object))
}

impl Attachments {
    #[must_use]
    pub fn new(context: Arc<Context>) -> Self {
        Self { context, active: AtomicBool::new(false), waiting: Mutex::default() }
    }

    /// Records an Event for each pod whose progress has changed.
    fn report(&self, reports: Vec<Report>) {
        let mut waiting = self.waiting.lock();
        let before = std::mem::take(&mut *waiting);
        for Report { pod, volume, progress } in reports {
            let key = (pod.metadata.uid.clone().unwrap_or_default(), volume);
            let last = before.get(&key);
            if progress == Progress::Attached {
                if last.is_some() {
                    let text = format!("AttachVolume.Attach succeeded for volume \"{}\"", key.1);
                    self.context.event(&*pod, EventType::Normal, "SuccessfulAttachVolume", &text);
                }
                continue;
            }
            let recent = last.filter(|(old, at)| *old == progress && at.elapsed() < REPEAT_WARNING);
            if let (Progress::Blocked(why), None) = (&progress, recent) {
                self.context.event(&*pod, EventType::Warning, "FailedAttachVolume", why);
            }
            waiting.insert(key, (progress, recent.map_or_else(Instant::now, |(_, at)| *at)));
        }
    }
}

#[async_trait]
impl Controller for Attachments {
    fn name(&self) -> &'static str {
        "attachdetach"
    }

    fn keys_for_event(&self, event: &ObjectEvent) -> Vec<Key> {
        let Some(object) = &event.object else { return Vec::new() };
        let kind = object.kind;
        if *kind == kinds::VOLUME_ATTACHMENT
            || (*kind == kinds::PERSISTENT_VOLUME && is_csi_volume(object))
        {
            self.active.store(true, Ordering::SeqCst);
            return only_key();
        }
        if !self.active.load(Ordering::SeqCst) {
            return Vec::new();
        }
        let modified = event.kind == quorate_registry::EventKind::Modified;
        let previous = event.previous.as_deref().filter(|_| modified);
        let matters = if *kind == kinds::POD {
            pod_matters(object, previous)
        } else if *kind == kinds::NODE {
            node_matters(object, previous)
        } else {
            [&kinds::PERSISTENT_VOLUME_CLAIM, &kinds::CSI_NODE, &kinds::CSI_DRIVER].contains(&kind)
        };
        if matters { only_key() } else { Vec::new() }
    }

    fn all_keys(&self) -> Vec<Key> {
        let list = |kind| self.context.registry().cache().list(kind, None);
        if list(&kinds::VOLUME_ATTACHMENT).is_empty()
            && !list(&kinds::PERSISTENT_VOLUME).iter().any(|object| is_csi_volume(object))
        {
            return Vec::new();
        }
        self.active.store(true, Ordering::SeqCst);
        only_key()
    }

    fn workers(&self) -> Option<usize> {
        Some(1)
    }

    async fn reconcile(&self, _key: &Key) -> Result<Requeue, ControllerError> {
        let context = Arc::clone(&self.context);
        let plan = move || Planner::read(context.registry().cache()).plan();
        let plan = quorate_host::spawn_blocking(plan).await.map_err(|error| {
            ControllerError::Other(format!("failed to plan volume attachments: {error}"))
        })?;
        self.report(plan.reports);
        // One rejected write must not hold up the other volumes.
        let mut outcome = Ok(Requeue::Done);
        for (attachment, node) in &plan.detach {
            // A new pod may have started to use the volume while earlier writes were in flight.
            let version = |node: &Arc<Node>| node.metadata.resource_version.clone();
            let now = self.context.get::<Node>("", &attachment.spec.node_name);
            if now.as_ref().map(version) != node.as_ref().map(version) {
                outcome = Err(ControllerError::Conflict("the node has changed".to_owned()));
                continue;
            }
            let kind = &kinds::VOLUME_ATTACHMENT;
            if let Err(error) = self.context.remove(kind, &attachment.metadata).await {
                outcome = Err(error);
            }
        }
        for attachment in &plan.attach {
            if let Err(error) = self.context.create(attachment).await {
                outcome = Err(error);
            }
        }
        outcome
    }
}

#[cfg(test)]
#[path = "attachments_test.rs"]
mod tests;

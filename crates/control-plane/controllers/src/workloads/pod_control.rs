//! Helpers shared by the workload controllers: adopting and releasing pods, creating and deleting
//! pods in batches, and computing when a pod becomes available.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use quorate_objects::{MAX_REPLICAS, Selector, Typed, kinds, pod};
use quorate_registry::{EventType, ObjectEvent};

use crate::framework::{Context, ControllerError, Key, controller_key, key_of};

/// Maximum creations or deletions in one reconcile. An immediate requeue handles the rest.
pub(crate) const BURST: usize = 256;
/// Maximum number of creations in one plan, whatever count the user asks for. It is one more than
/// [`BURST`], so that a full plan signals that work remains.
pub(crate) const MAX_PLANNED_CREATES: usize = BURST + 1;
/// Size of the first batch of creations, doubled after each successful batch. An invalid template
/// then fails in one small batch instead of once per replica.
const SLOW_START: usize = 4;

/// An owner of pods, and the selector of its pods.
pub(crate) struct Workload<'a, T> {
    pub context: &'a Context,
    pub owner: &'a T,
    pub selector: Selector,
}

/// Pods classified by their relation to one owner.
#[derive(Debug, Default)]
pub(crate) struct PodOwnership {
    /// Owned pods that match the selector, in any state, including those to adopt.
    pub owned: Vec<Arc<Pod>>,
    /// Matching pods without a controller.
    pub adopt: Vec<Arc<Pod>>,
    /// Owned pods that no longer match the selector.
    pub release: Vec<Arc<Pod>>,
}

/// Classifies `pods` as owned, to adopt or to release. Pods of other controllers are ignored, and a
/// terminating owner adopts and releases nothing. `fits` further restricts which orphans are
/// adopted.
pub(crate) fn claim<T: Typed>(
    owner: &T,
    selector: &Selector,
    pods: Vec<Arc<Pod>>,
    fits: impl Fn(&Pod) -> bool,
) -> PodOwnership {
    let mut claim = PodOwnership::default();
    let uid = owner.metadata().uid.as_deref().unwrap_or_default();
    let deleting = owner.metadata().deletion_timestamp.is_some();
    for object in pods {
        let matches = selector.matches_labels(object.metadata.labels.as_ref());
        match pod::controller_of(&object.metadata) {
            Some(other) if other.uid != uid => {}
            Some(_) if matches => claim.owned.push(object),
            Some(_) if !deleting => claim.release.push(object),
            None if matches && !deleting && pod::is_active(&object) && fits(&object) => {
                claim.adopt.push(Arc::clone(&object));
                claim.owned.push(object);
            }
            _ => {}
        }
    }
    claim
}

impl<T: Typed> Workload<'_, T> {
    /// The owner's pods, and the orphans that match its selector.
    pub fn candidates(&self) -> Vec<Arc<Pod>> {
        let meta = self.owner.metadata();
        let mut pods = self.context.owned::<Pod>(meta);
        let namespace = meta.namespace.as_deref().unwrap_or_default();
        let orphans = self.context.registry().cache().orphan_pods(namespace);
        let matching = orphans.iter().filter(|object| self.selector.matches(object.labels()));
        pods.extend(matching.filter_map(|object| object.typed::<Pod>().ok()));
        pods
    }

    /// Adopts matching orphans and releases pods that no longer match. Returns the owner's pods,
    /// adjusted by [`Context::as_known`].
    ///
    /// # Errors
    /// If a write fails.
    pub async fn claim(
        &self,
        fits: impl Fn(&Pod) -> bool,
    ) -> Result<Vec<Arc<Pod>>, ControllerError> {
        Ok(self.context.as_known(self.claim_stored(fits, None).await?))
    }

    /// [`Workload::claim`], but returns the pods as they are stored. Adopted pods get `finalizer`.
    ///
    /// # Errors
    /// If a write fails.
    pub async fn claim_stored(
        &self,
        fits: impl Fn(&Pod) -> bool,
        finalizer: Option<&str>,
    ) -> Result<Vec<Arc<Pod>>, ControllerError> {
        let claim = claim(self.owner, &self.selector, self.candidates(), fits);
        let mut owned = claim.owned;
        for object in &claim.release {
            self.release(object).await?;
        }
        for object in &claim.adopt {
            let adopted = self.adopt(object, finalizer).await?;
            let name = &object.metadata.name;
            if let Some(place) = owned.iter_mut().find(|pod| pod.metadata.name == *name) {
                *place = adopted;
            }
        }
        Ok(owned)
    }

    async fn adopt(
        &self,
        object: &Pod,
        finalizer: Option<&str>,
    ) -> Result<Arc<Pod>, ControllerError> {
        self.context.check_can_adopt(self.owner)?;
        let mut adopted = object.clone();
        if let Some(finalizer) = finalizer {
            let finalizers = adopted.metadata.finalizers.get_or_insert_default();
            if finalizers.iter().all(|one| one != finalizer) {
                finalizers.push(finalizer.to_owned());
            }
        }
        let owners = adopted.metadata.owner_references.get_or_insert_default();
        owners.push(pod::controller_reference(self.owner));
        Ok(self.context.update(&adopted).await?.typed::<Pod>()?)
    }

    async fn release(&self, object: &Pod) -> Result<(), ControllerError> {
        let mut released = object.clone();
        let owners = released.metadata.owner_references.get_or_insert_default();
        owners.retain(|owner| Some(&owner.uid) != self.owner.metadata().uid.as_ref());
        self.context.update(&released).await?;
        Ok(())
    }

    /// Checks `wanted` against the replica limit. Call it before creating pods.
    ///
    /// # Errors
    /// If the limit is exceeded, which is possible only for objects stored by an earlier version.
    pub fn check_size(&self, wanted: i32) -> Result<(), ControllerError> {
        check_replica_limit(wanted).inspect_err(|error| {
            self.event(EventType::Warning, "FailedCreate", &format!("Error creating: {error}"));
        })
    }

    /// Creates pods in batches that double in size (slow start).
    ///
    /// # Errors
    /// If a create fails. Later batches are not attempted.
    pub async fn create(&self, pods: &[Pod]) -> Result<(), ControllerError> {
        let namespace = self.owner.metadata().namespace.as_deref().unwrap_or_default();
        if !pods.is_empty() && self.context.is_terminating(namespace) {
            // A namespace loses its pods before their owners, so this is no failure to report.
            return Err(ControllerError::Conflict(format!("namespace {namespace} is terminating")));
        }
        let (mut left, mut round) = (pods, SLOW_START);
        while !left.is_empty() {
            let (now, rest) = left.split_at(left.len().min(round));
            let results = join_all(now.iter().map(|pod| self.context.create(pod))).await;
            let mut failure = None;
            for result in results {
                match result {
                    Ok(created) => {
                        let message = format!("Created pod: {}", created.name());
                        self.event(EventType::Normal, "SuccessfulCreate", &message);
                    }
                    Err(error) => failure = Some(error),
                }
            }
            if let Some(error) = failure {
                if !error.is_benign() {
                    let message = format!("Error creating: {error}");
                    self.event(EventType::Warning, "FailedCreate", &message);
                }
                return Err(error);
            }
            left = rest;
            round *= 2;
        }
        Ok(())
    }

    /// Deletes pods concurrently.
    ///
    /// # Errors
    /// The first error, after all deletions were attempted.
    pub async fn delete(&self, pods: &[Arc<Pod>]) -> Result<(), ControllerError> {
        let results = join_all(pods.iter().map(|object| async {
            let meta = &object.metadata;
            self.context.remove(&kinds::POD, meta).await?;
            let message = format!("Deleted pod: {}", meta.name.as_deref().unwrap_or_default());
            self.event(EventType::Normal, "SuccessfulDelete", &message);
            Ok(())
        }))
        .await;
        results.into_iter().collect()
    }

    pub fn event(&self, event_type: EventType, reason: &str, message: &str) {
        self.context.event(self.owner, event_type, reason, message);
    }
}

/// Enforces the replica limit here, because the API exempts objects written by controllers from it,
/// as from every ratcheted validation rule.
pub(crate) fn check_replica_limit(wanted: i32) -> Result<(), ControllerError> {
    if wanted <= MAX_REPLICAS {
        return Ok(());
    }
    let message = format!("{wanted} pods exceed the limit of {MAX_REPLICAS}; scale down");
    Err(ControllerError::Other(message))
}

/// The keys of the owners of type `T` that an event affects: the owner itself, a pod's controller,
/// every owner that could adopt an orphan, or the controllers of a node's pods, whose availability
/// depends on that node.
pub(crate) fn keys_for_event<T: Typed>(
    context: &Context,
    event: &ObjectEvent,
    selector_of: impl Fn(&T) -> Option<Selector>,
) -> Vec<Key> {
    let Some(object) = &event.object else { return Vec::new() };
    if object.kind == T::kind() {
        return vec![key_of(object)];
    }
    if *object.kind == kinds::NODE {
        let pods = context.registry().cache().pods_on(object.name());
        return pods.iter().filter_map(|pod| controller_key(T::kind(), &pod.meta)).collect();
    }
    if *object.kind != kinds::POD {
        return Vec::new();
    }
    if pod::controller_of(&object.meta).is_some() {
        return controller_key(T::kind(), &object.meta).into_iter().collect();
    }
    let owners = context.list::<T>(Some(object.namespace()));
    let matching = owners.iter().filter(|owner| {
        selector_of(owner).is_some_and(|s| s.matches_labels(object.meta.labels.as_ref()))
    });
    matching.map(|owner| key::<T>(owner)).collect()
}

pub(crate) fn key<T: Typed>(object: &T) -> Key {
    let meta = object.metadata();
    Key {
        kind: T::kind(),
        namespace: meta.namespace.clone().unwrap_or_default(),
        name: meta.name.clone().unwrap_or_default(),
    }
}

/// A pod from `template` that `owner` controls, with the owner's name as the prefix of its own.
pub(crate) fn new_pod<T: Typed>(owner: &T, template: &PodTemplateSpec) -> Pod {
    let (mut object, meta) = (pod::from_template(template), owner.metadata());
    object.metadata.generate_name = Some(format!("{}-", meta.name.as_deref().unwrap_or_default()));
    object.metadata.namespace.clone_from(&meta.namespace);
    object.metadata.owner_references = Some(vec![pod::controller_reference(owner)]);
    object
}

/// When a terminated pod finished, falling back to its creation time.
pub(crate) fn ended_at(object: &Pod) -> Option<Timestamp> {
    let ended = pod::container_statuses(object)
        .filter_map(|c| c.state.as_ref()?.terminated.as_ref()?.finished_at.as_ref())
        .map(|time| time.0);
    ended.max().or(object.metadata.creation_timestamp.as_ref().map(|time| time.0))
}

/// Time until the pod passes `minReadySeconds`, or `None` if it is not ready.
pub(crate) fn until_available(
    object: &Pod,
    min_ready_seconds: Option<i32>,
    now: Timestamp,
) -> Option<Duration> {
    let ready = pod::condition(object, "Ready").filter(|c| c.status == "True")?;
    let since = ready.last_transition_time.as_ref().map_or(now, |t| t.0);
    let min_ready = i64::from(min_ready_seconds.unwrap_or_default());
    let left = min_ready - (now.as_second() - since.as_second());
    Some(Duration::from_secs(u64::try_from(left).unwrap_or_default()))
}

/// Resolves an integer or a percentage of `of`, rounding up or down.
pub(crate) fn share(value: &IntOrString, of: i32, up: bool) -> i32 {
    let percent = match value {
        IntOrString::Int(number) => return (*number).max(0),
        IntOrString::String(text) => text.trim_end_matches('%').parse::<i64>().unwrap_or_default(),
    };
    let product = i64::from(of).saturating_mul(percent.max(0));
    let rest = if up { 99 } else { 0 };
    i32::try_from(product.saturating_add(rest) / 100).unwrap_or(i32::MAX)
}

/// Converts a count to the API's `i32`, saturating.
pub(crate) fn count(number: usize) -> i32 {
    i32::try_from(number).unwrap_or(i32::MAX)
}

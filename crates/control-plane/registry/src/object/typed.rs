//! Typed access to an [`Object`]: decodes it on demand, and after a pod's status change only the status.

use std::borrow::Cow;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use quorate_objects::{Decoded, Typed, kinds, pod};

use super::{Object, broken};
use crate::error::RegistryError;

/// Memory of a typical decoded object per byte of its JSON.
const DECODED_FACTOR: usize = 5;
/// The same for a pod's strings and maps, without the structs in its lists.
const POD_TEXT_FACTOR: usize = 2;

impl Object {
    /// The JSON to decode: without `managedFields`, unless a CRD's columns may select them.
    fn json_to_decode(&self) -> Cow<'_, [u8]> {
        match self.offsets.managed_fields.filter(|_| !self.kind.is_custom()) {
            Some((from, to)) => [&self.json[..from], b"null", &self.json[to..]].concat().into(),
            None => Cow::Borrowed(&self.json),
        }
    }

    /// The decoded object, cached and shared until it is evicted. It has no `managedFields`; an
    /// update without them keeps the stored ones.
    ///
    /// # Errors
    /// [`RegistryError::Internal`] if the object is not a `T`.
    pub fn typed<T: Typed>(&self) -> Result<Arc<T>, RegistryError> {
        let wrong = || {
            RegistryError::Internal(format!(
                "cannot decode {} as {}",
                self.kind.kind,
                T::kind().kind
            ))
        };
        if T::kind() != self.kind {
            return Err(wrong());
        }
        if let Some(ready) = self.cached() {
            return ready.downcast::<T>().map_err(|_| wrong());
        }
        let decoded = Arc::new(T::from_json(&self.json_to_decode()).map_err(|error| {
            RegistryError::Internal(format!("failed to decode {}: {error}", self.kind.kind))
        })?);
        self.keep(decoded).downcast::<T>().map_err(|_| wrong())
    }

    /// The decoded pod, for a reader that needs it only once: it is not added to the cache.
    ///
    /// # Errors
    /// The same as [`Self::typed`].
    pub fn transient_pod(&self) -> Result<Arc<Pod>, RegistryError> {
        if *self.kind != kinds::POD {
            return self.typed();
        }
        if let Some(pod) = self.typed.peek().and_then(|ready| ready.downcast::<Pod>().ok()) {
            return Ok(pod);
        }
        Pod::from_json(&self.json_to_decode()).map(Arc::new).map_err(|e| broken(self.kind, &e))
    }

    /// Caches a pod that the writer has already decoded, after setting its resourceVersion.
    pub(crate) fn keep_typed(&self, mut pod: Arc<Pod>) {
        let own = Arc::make_mut(&mut pod);
        own.metadata.resource_version.clone_from(&self.meta.resource_version);
        own.metadata.managed_fields = None;
        pod::shrink_lists(own);
        self.keep(pod);
    }

    /// Called when `new` has replaced this object in the cache, or it was deleted.
    pub(crate) fn mark_superseded(&self, new: Option<&Self>) {
        self.typed.mark_superseded(|| {
            let new = new.filter(|new| *new.kind == kinds::POD)?;
            (self.around_status()? == new.around_status()?).then_some(&new.typed)
        });
    }

    /// Decodes the object ahead of time for [`Self::typed`], which reports any decoding error.
    pub(crate) fn decode_ahead(&self) {
        if self.typed.is_wanted()
            && let Ok(decoded) = self.kind.parse(&self.json_to_decode())
        {
            self.keep(decoded);
        }
    }

    /// The object's table row, one cell per column. All cells are `<unknown>` if the object cannot
    /// be decoded.
    #[must_use]
    pub fn cells(&self, now: Timestamp) -> Vec<String> {
        if let Some(ready) = self.cached() {
            return self.kind.cells(&*ready, now);
        }
        match self.kind.parse(&self.json_to_decode()) {
            Ok(decoded) => self.kind.cells(&*self.keep(decoded), now),
            Err(_) => vec!["<unknown>".into(); self.kind.columns.len()],
        }
    }

    /// The JSON before and after the status, without the resourceVersion: what a status change leaves
    /// untouched. `None` if the status has not been located.
    #[must_use]
    pub fn around_status(&self) -> Option<[&[u8]; 3]> {
        let (from, to) = self.offsets.status?;
        Some([&self.json[..self.inside], self.json.get(self.behind..from)?, self.json.get(to..)?])
    }

    /// The cached form. A pod that was inherited from the previous version first gets this status.
    fn cached(&self) -> Option<Decoded> {
        if let Some(ready) = self.typed.get() {
            return Some(ready);
        }
        let mut shared = self.typed.take_inherited()?.downcast::<Pod>().ok()?;
        // As part of a pod, whose decoder trims the lists.
        let parts: [&[u8]; 3] = [br#"{"metadata":{},"status":"#, self.status_text()?, b"}"];
        let pod = Arc::make_mut(&mut shared);
        pod.status = Pod::from_json(&parts.concat()).ok()?.status;
        pod.metadata.resource_version.clone_from(&self.meta.resource_version);
        Some(self.keep(shared))
    }

    fn keep(&self, decoded: Decoded) -> Decoded {
        let omitted = self.offsets.managed_fields.filter(|_| !self.kind.is_custom());
        let text = self.json.len() - omitted.map_or(0, |(from, to)| to - from);
        let heap = match decoded.downcast_ref::<Pod>() {
            Some(pod) => POD_TEXT_FACTOR * text + pod_lists_size(pod),
            None => DECODED_FACTOR * text,
        };
        let size = size_of_val(&*decoded) + heap;
        self.typed.keep(decoded, size)
    }
}

/// The memory of a pod's lists of large structs, which does not depend on how many fields are set.
fn pod_lists_size(pod: &Pod) -> usize {
    fn of<T>(list: Option<&Vec<T>>) -> usize {
        list.map_or(0, |list| list.capacity() * size_of::<T>())
    }
    let mut size = 0;
    if let Some(spec) = &pod.spec {
        size += of(Some(&spec.containers)) + of(spec.init_containers.as_ref());
        size += of(spec.ephemeral_containers.as_ref()) + of(spec.volumes.as_ref());
        for one in spec.containers.iter().chain(spec.init_containers.iter().flatten()) {
            size += of(one.env.as_ref()) + of(one.ports.as_ref()) + of(one.volume_mounts.as_ref());
        }
    }
    if let Some(status) = &pod.status {
        size += of(status.conditions.as_ref()) + of(status.container_statuses.as_ref());
        size += of(status.init_container_statuses.as_ref());
    }
    size
}

#[cfg(test)]
#[path = "typed_test.rs"]
mod tests;

//! Namespace cleanup: deletes the contents of a terminating namespace, and reports what remains in
//! its conditions.

use std::collections::BTreeMap;

use quorate_objects::{Kind, kinds};
use serde_json::{Value, json};

use crate::error::RegistryError;
use crate::object::{Object, ObjectKey, now_text};
use crate::options::{DeleteOptions, Subresource, WriteOptions};
use crate::registry::Registry;
use crate::write::prepare::can_delete;

/// The finalizer that keeps a namespace until its contents are deleted.
const NAMESPACE_FINALIZER: &str = "kubernetes";
/// Maximum number of resources, finalizers or errors that one condition lists.
const MAX_LISTED: usize = 32;

/// What one pass over a namespace could not remove.
#[derive(Default)]
struct Remains {
    /// The number of objects, by `plural.group`.
    resources: BTreeMap<String, usize>,
    /// The number of objects, by finalizer.
    finalizers: BTreeMap<String, usize>,
    /// The first failed deletion of each resource.
    failures: BTreeMap<String, RegistryError>,
}

/// The reason and message of a condition.
type Why = (&'static str, String);

impl Remains {
    fn add(&mut self, object: &Object, failure: Option<RegistryError>) {
        let resource = format!("{}.{}", object.kind.plural, object.kind.group);
        if let Some(error) = failure {
            self.failures.entry(resource.clone()).or_insert(error);
        }
        *self.resources.entry(resource).or_default() += 1;
        for finalizer in object.meta.finalizers.iter().flatten() {
            *self.finalizers.entry(finalizer.clone()).or_default() += 1;
        }
    }

    /// Each condition's type, why it is true if it is, and the reason and message of its being
    /// false. Discovery and parsing cannot fail here, but clients expect their conditions.
    fn conditions(&self) -> [(&'static str, Option<Why>, [&'static str; 2]); 5] {
        let count = self.failures.len();
        let failures = listed(self.failures.values().map(ToString::to_string)).map(|all| {
            let text = format!("Failed to delete all resource types, {count} remaining: {all}");
            ("ContentDeletionFailed", text)
        });
        let counted = |counts: &BTreeMap<String, usize>, word: &str| {
            listed(counts.iter().map(|(name, n)| format!("{name} {word} {n} resource instances")))
        };
        let resources = counted(&self.resources, "has")
            .map(|all| ("SomeResourcesRemain", format!("Some resources are remaining: {all}")));
        let finalizers = counted(&self.finalizers, "in").map(|all| {
            let text = format!("Some content in the namespace has finalizers remaining: {all}");
            ("SomeFinalizersRemain", text)
        });
        [
            (
                "NamespaceDeletionDiscoveryFailure",
                None,
                ["ResourcesDiscovered", "All resources successfully discovered"],
            ),
            (
                "NamespaceDeletionGroupVersionParsingFailure",
                None,
                ["ParsedGroupVersions", "All legacy kube types successfully parsed"],
            ),
            (
                "NamespaceDeletionContentFailure",
                failures,
                [
                    "ContentDeleted",
                    "All content successfully deleted, may be waiting on finalization",
                ],
            ),
            (
                "NamespaceContentRemaining",
                resources,
                ["ContentRemoved", "All content successfully removed"],
            ),
            (
                "NamespaceFinalizersRemaining",
                finalizers,
                ["ContentHasNoFinalizers", "All content-preserving finalizers finished"],
            ),
        ]
    }

    /// The namespace with these remains in its conditions, or `None` if they are there already.
    fn reported(&self, namespace: &Object) -> Option<Value> {
        let mut value = namespace.value();
        let before = value["status"]["conditions"].as_array().cloned().unwrap_or_default();
        let mut all = before.clone();
        for (name, why, [reason, message]) in self.conditions() {
            let status = if why.is_some() { "True" } else { "False" };
            let (reason, message) = why.unwrap_or_else(|| (reason, message.to_owned()));
            let old = before.iter().find(|one| one["type"] == name && one["status"] == status);
            let since = old.and_then(|old| old["lastTransitionTime"].as_str());
            let since = since.map_or_else(now_text, str::to_owned);
            let new = json!({
                "type": name, "status": status, "reason": reason, "message": message,
                "lastTransitionTime": since,
            });
            match all.iter().position(|one| one["type"] == name) {
                Some(place) => all[place] = new,
                None => all.push(new),
            }
        }
        if all == before {
            return None;
        }
        value["status"]["conditions"] = Value::Array(all);
        Some(value)
    }
}

fn listed(items: impl Iterator<Item = String>) -> Option<String> {
    let items: Vec<String> = items.take(MAX_LISTED).collect();
    (!items.is_empty()).then(|| items.join(", "))
}

impl Registry {
    /// Deletes the contents of a terminating namespace, and then the namespace. Returns whether it
    /// is gone. If not, for example while pods terminate, call again later.
    ///
    /// Nothing else is deleted until the last pod is gone, so that no pod runs without its
    /// NetworkPolicies, Secrets or service account.
    ///
    /// # Errors
    /// The same as [`Self::delete`], after the other objects were attempted.
    pub async fn purge_namespace(
        &self,
        name: &str,
        fence: Option<u64>,
    ) -> Result<bool, RegistryError> {
        match Box::pin(self.try_purge(name, fence)).await {
            Err(error) if error.is_not_found() => Ok(true),
            result => result,
        }
    }

    async fn try_purge(&self, name: &str, fence: Option<u64>) -> Result<bool, RegistryError> {
        let key = ObjectKey::new(&kinds::NAMESPACE, "", name);
        let namespace = self.reload(&key).await?.object;
        if !namespace.is_deleting() {
            return Ok(false);
        }
        // Nothing is created in a terminating namespace, so a cache at its revision has all its
        // objects.
        self.inner.cache.wait(namespace.revision, self.inner.options.request_timeout).await?;
        let mut remains = Remains::default();
        self.purge_kind(&kinds::POD, name, fence, &mut remains).await?;
        if remains.resources.is_empty() {
            for kind in kinds() {
                if kind.namespaced && *kind != kinds::POD {
                    self.purge_kind(kind, name, fence, &mut remains).await?;
                }
            }
        }
        let options = WriteOptions { origin: fence.into(), ..WriteOptions::default() };
        let mut report = |old: &Object| Ok(remains.reported(old).map(Into::into));
        self.edit(&key, Subresource::Status, &options, &mut report).await?;
        if let Some((_, error)) = remains.failures.pop_first() {
            return Err(error);
        }
        if !remains.resources.is_empty() {
            return Ok(false);
        }
        // Remove only the `kubernetes` finalizer; others may still hold the namespace.
        let mut finalize = |old: &Object| {
            let mut new = old.value();
            let list = new["spec"]["finalizers"].as_array_mut();
            list.into_iter().for_each(|list| list.retain(|one| one != NAMESPACE_FINALIZER));
            Ok(Some(new.into()))
        };
        let namespace = self.edit(&key, Subresource::Finalize, &options, &mut finalize).await?;
        Ok(can_delete(key.kind, &namespace.value()))
    }

    /// Deletes a namespace's objects of one kind, and adds those that stay to `remains`.
    async fn purge_kind(
        &self,
        kind: &'static Kind,
        namespace: &str,
        fence: Option<u64>,
        remains: &mut Remains,
    ) -> Result<(), RegistryError> {
        let options = DeleteOptions { fence, ..DeleteOptions::default() };
        for object in self.inner.cache.list(kind, Some(namespace)) {
            match Box::pin(self.delete(kind, namespace, object.name(), &options)).await {
                Ok(deleted) if deleted.gone => {}
                Ok(deleted) => remains.add(&deleted.object, None),
                Err(error) if error.is_not_found() => {}
                // The next deletion would fail in the same way.
                Err(error @ (RegistryError::Fenced(_) | RegistryError::OutcomeUnknown(_))) => {
                    return Err(error);
                }
                Err(error) => remains.add(&object, Some(error)),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
#[path = "purge_test.rs"]
mod tests;

//! Pod template hashing and semantic comparison, used to detect template changes.

use k8s_openapi::api::core::v1::PodTemplateSpec;
use quorate_objects::{fnv, semantic};

/// The label that tells the pods of one template of a Deployment from those of another.
pub(crate) const TEMPLATE_HASH: &str = "pod-template-hash";

/// The template without the label that only ReplicaSets put there.
pub(crate) fn bare(template: &PodTemplateSpec) -> PodTemplateSpec {
    let mut bare = template.clone();
    let meta = bare.metadata.get_or_insert_default();
    meta.labels.get_or_insert_default().remove(TEMPLATE_HASH);
    // An empty map and none at all are the same.
    meta.labels = meta.labels.take().filter(|labels| !labels.is_empty());
    meta.annotations = meta.annotations.take().filter(|annotations| !annotations.is_empty());
    meta.creation_timestamp = None;
    bare
}

/// Do both make the same pods? Not only when they have the same name: clients write the same thing in
/// words of their own, and that is no reason to replace a pod.
pub(crate) fn is_same(one: &PodTemplateSpec, other: &PodTemplateSpec) -> bool {
    semantic::same(&bare(one), &bare(other))
}

/// A short name for a template; the same on every master and in every version.
pub(crate) fn template_hash(template: &PodTemplateSpec, collisions: i32) -> String {
    const ALPHABET: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
    let mut text = serde_json::to_vec(&bare(template)).unwrap_or_default();
    if collisions > 0 {
        text.extend(collisions.to_le_bytes());
    }
    let mut hash = fnv(&text);
    (0..10)
        .map(|_| {
            let letter = ALPHABET[usize::try_from(hash % 27).unwrap_or_default()];
            hash /= 27;
            char::from(letter)
        })
        .collect()
}

#[cfg(test)]
#[path = "template_test.rs"]
mod tests;

//! Pod template hashing and semantic comparison, used to detect template changes.

use k8s_openapi::api::core::v1::PodTemplateSpec;
use quorate_objects::{fnv, semantic};

/// The label that distinguishes the pods of a Deployment's different templates.
pub(crate) const TEMPLATE_HASH: &str = "pod-template-hash";

/// Normalizes a template for comparison and hashing, removing the `pod-template-hash` label.
pub(crate) fn bare(template: &PodTemplateSpec) -> PodTemplateSpec {
    let mut bare = template.clone();
    let meta = bare.metadata.get_or_insert_default();
    meta.labels.get_or_insert_default().remove(TEMPLATE_HASH);
    // An empty map is equivalent to a missing one.
    meta.labels = meta.labels.take().filter(|labels| !labels.is_empty());
    meta.annotations = meta.annotations.take().filter(|annotations| !annotations.is_empty());
    meta.creation_timestamp = None;
    bare
}

/// Whether two templates are semantically equal. Clients may serialize the same value differently,
/// which changes the hash but must not replace any pod.
pub(crate) fn is_same(one: &PodTemplateSpec, other: &PodTemplateSpec) -> bool {
    semantic::same(&bare(one), &bare(other))
}

/// A short hash of a template, stable across masters and versions.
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

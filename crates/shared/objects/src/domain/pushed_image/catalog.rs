//! Image catalog: the tags and digests that were pushed to a namespace, and the nodes that store
//! them.
//!
//! Agents receive it as a ConfigMap in `kube-system`, which the namespace's users cannot write.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::ConfigMap;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{ContentError, Digest};
use crate::image_name;

/// The namespace of all catalogs.
pub const CATALOG_NAMESPACE: &str = "kube-system";
/// A catalog's name is this and the name of the namespace that it describes.
pub const CATALOG_PREFIX: &str = "quorate-images.";
const KEY: &str = "catalog.json";

/// The name of a namespace's catalog.
#[must_use]
pub fn catalog_name(namespace: &str) -> String {
    format!("{CATALOG_PREFIX}{namespace}")
}

/// One pushed image.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Image {
    /// The digest of its configuration, which names its layers.
    #[schemars(with = "String")]
    pub digest: Digest,
    /// The `REPOSITORY:TAG` under which it was last pushed.
    pub name: String,
    /// Each `REPOSITORY:TAG` that points at it; none once they have all moved to newer images.
    pub tags: BTreeSet<String>,
    /// Its compressed size.
    pub bytes: u64,
    /// The CPU architecture that it runs on.
    pub architecture: String,
    /// In Unix seconds. Only for display.
    pub pushed: i64,
    /// The nodes that had all of its blobs when they were last asked.
    pub nodes: BTreeSet<String>,
    /// The digests of the images that nodes of other architectures run in its place.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    #[schemars(with = "BTreeSet<String>")]
    pub variants: BTreeSet<Digest>,
}

/// The images of one namespace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Catalog {
    pub namespace: String,
    /// The namespace's uid. Nodes store blobs per scope, so a digest gives no access to the layers
    /// of another namespace, or of an earlier one with the same name.
    pub scope: String,
    /// In the order of their last push.
    pub images: Vec<Image>,
}

impl Catalog {
    /// Reads a stored catalog.
    ///
    /// # Errors
    /// If the ConfigMap holds no valid one.
    pub fn from_config_map(stored: &ConfigMap) -> Result<Self, ContentError> {
        let text = stored.data.as_ref().and_then(|data| data.get(KEY));
        Ok(serde_json::from_str(text.map_or("", String::as_str))?)
    }

    /// The ConfigMap that stores the catalog. It is deleted with the namespace.
    #[must_use]
    pub fn to_config_map(&self) -> Value {
        let owner = json!({
            "apiVersion": "v1", "kind": "Namespace", "name": self.namespace, "uid": self.scope,
        });
        let metadata = json!({
            "namespace": CATALOG_NAMESPACE,
            "name": catalog_name(&self.namespace),
            "ownerReferences": [owner],
        });
        let data = json!({KEY: json!(self).to_string()});
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data})
    }

    /// The image that a container's `image` names. As in Docker, a digest overrides the tag.
    #[must_use]
    pub fn resolve(&self, reference: &str) -> Option<&Image> {
        if let Some((_, digest)) = reference.split_once('@') {
            return self.images.iter().find(|image| image.digest.as_str() == digest);
        }
        let tag = image_name::tagged(reference);
        self.images.iter().find(|image| image.tags.contains(&tag))
    }

    /// The image that a container's `image` names, followed by its variants.
    #[must_use]
    pub fn resolve_all(&self, reference: &str) -> Vec<&Image> {
        let Some(named) = self.resolve(reference) else { return Vec::new() };
        std::iter::once(named).chain(self.variants_of(named)).collect()
    }

    /// The variants of `image` that the catalog has.
    #[must_use]
    pub fn variants_of(&self, image: &Image) -> Vec<&Image> {
        self.images.iter().filter(|other| image.variants.contains(&other.digest)).collect()
    }

    /// The digests that are a variant of some image.
    #[must_use]
    pub fn variants(&self) -> BTreeSet<Digest> {
        self.images.iter().flat_map(|image| &image.variants).cloned().collect()
    }

    /// Adds an image, or replaces the one with its digest. No tag moves.
    pub fn insert_untagged(&mut self, mut image: Image) {
        if let Some(at) = self.images.iter().position(|known| known.digest == image.digest) {
            image.tags = self.images.remove(at).tags;
        }
        self.images.push(image);
    }

    /// Adds an image, or replaces the one with its digest, and moves the tag `image.name` to it.
    pub fn insert(&mut self, image: Image) {
        for other in &mut self.images {
            other.tags.remove(&image.name);
        }
        self.insert_untagged(image);
        if let Some(added) = self.images.last_mut() {
            added.tags.insert(added.name.clone());
        }
    }

    /// Removes the image with the reference's digest, or else its tag and the images that had only
    /// that tag and are no variant of a remaining one. Returns whether anything matched.
    pub fn remove(&mut self, reference: &str) -> bool {
        let before = self.images.clone();
        if let Some((_, digest)) = reference.split_once('@') {
            self.images.retain(|image| image.digest.as_str() != digest);
        } else {
            let tag = image_name::tagged(reference);
            let mut kept: BTreeSet<Digest> = BTreeSet::new();
            for image in &mut self.images {
                let matches = image.tags.remove(&tag) || image.name == tag;
                if !(matches && image.tags.is_empty()) {
                    kept.insert(image.digest.clone());
                    kept.extend(image.variants.iter().cloned());
                }
            }
            self.images.retain(|image| kept.contains(&image.digest));
        }
        self.images != before
    }

    /// The number of tags and untagged images.
    #[must_use]
    pub fn entries(&self) -> usize {
        self.images.iter().map(|image| image.tags.len().max(1)).sum()
    }
}

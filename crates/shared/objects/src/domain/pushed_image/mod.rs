//! Images pushed with `quorate image push`: their digests and blobs, and the catalog that records
//! them for each namespace.

pub mod backup;
mod catalog;
mod content;

use k8s_openapi::api::core::v1::Pod;

pub use catalog::{CATALOG_NAMESPACE, CATALOG_PREFIX, Catalog, Image, catalog_name};
pub use content::{Blob, Config, ContentError, Digest};

/// How many nodes store each image.
pub const COPIES: usize = 2;
/// Limit on an image's size, and on each of its layers after decompression.
pub const MAX_IMAGE_BYTES: u64 = 20 << 30;
/// Limit on an image's configuration, which must fit into one request.
pub const MAX_CONFIG_BYTES: u64 = 1 << 20;
/// Docker's own limit is about the same.
pub const MAX_LAYERS: usize = 128;
/// Limit on the further architectures of one image.
pub const MAX_VARIANTS: usize = 7;
/// The key of [`Config::variants`].
pub const VARIANTS_KEY: &str = "dev.quorate.variants";
/// The backup problems that are advice, not failures. Health rules recognize them by this text.
pub const NO_DESTINATION: &str = "no destination is set; run `quorate volume configure`";
/// See [`NO_DESTINATION`].
pub const LOCAL_BACKUP: &str = "it is in a directory of a node, and is lost with that node; give \
                                `quorate volume configure` an S3 URL or a network share";

/// The image references of all of a pod's containers.
pub fn references(pod: &Pod) -> impl Iterator<Item = &str> {
    pod.spec.iter().flat_map(|spec| {
        let regular = spec.init_containers.iter().flatten().chain(&spec.containers);
        let ephemeral = spec.ephemeral_containers.iter().flatten();
        let regular = regular.filter_map(|container| container.image.as_deref());
        regular.chain(ephemeral.filter_map(|container| container.image.as_deref()))
    })
}

#[cfg(test)]
#[path = "pushed_image_test.rs"]
mod tests;

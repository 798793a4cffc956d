//! Image kind: its status and table columns.

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::define::define;
use crate::domain::pushed_image;
use crate::kind::{Typed, kind};

kind!(Image {
    singular: "image",
    has_status: true,
    // It says what is on the nodes' disks.
    on_restore: Keep,
    columns: ["NAME", "TAGS", "SIZE", "NODES", "AGE"],
});

define! {
    /// An image of `quorate image push`, named by its digest. Deleting it removes the image and its tags.
    Image("images", NamespaceResourceScope) { status: Status }
}

/// An entry of the namespace's catalog.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Status {
    /// The UID of the namespace, under which nodes store the layers.
    pub scope: String,
    /// Higher for an image that was pushed later.
    pub sequence: u64,
    /// What was pushed, and where it is stored.
    pub image: Option<pushed_image::Image>,
}

impl Typed for Image {
    fn cells(&self, _now: Timestamp) -> Vec<String> {
        let image = self.status.image.as_ref();
        let list = |all: Vec<String>| if all.is_empty() { "<none>".into() } else { all.join(",") };
        vec![
            list(image.iter().flat_map(|image| image.tags.clone()).collect()),
            format!("{}Mi", image.map_or(0, |image| image.bytes.div_ceil(1 << 20))),
            list(image.iter().flat_map(|image| image.nodes.clone()).collect()),
        ]
    }
}

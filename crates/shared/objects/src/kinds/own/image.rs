//! Image kind: its status and table columns.

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::define::define;
use crate::domain::pushed_image;
use crate::kind::{Column, Kind, OnRestore, Ops, Typed};
use crate::values::time;

/// Image.
pub static KIND: Kind = Kind {
    group: super::GROUP,
    version: "v1",
    kind: "Image",
    plural: "images",
    singular: "image",
    short_names: &[],
    categories: &[],
    namespaced: true,
    has_status: true,
    // It says what is on the nodes' disks.
    on_restore: OnRestore::Keep,
    selectable: &[],
    columns: &[
        Column::new("NAME"),
        Column::new("TAGS"),
        Column::new("SIZE"),
        Column::new("NODES"),
        Column::new("AGE"),
    ],
    ops: Ops::of::<Image>(),
};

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
    fn kind() -> &'static Kind {
        &KIND
    }

    fn cells(&self, now: Timestamp) -> Vec<String> {
        let image = self.status.image.as_ref();
        let list = |all: Vec<String>| if all.is_empty() { "<none>".into() } else { all.join(",") };
        vec![
            self.metadata.name.clone().unwrap_or_default(),
            list(image.iter().flat_map(|image| image.tags.clone()).collect()),
            format!("{}Mi", image.map_or(0, |image| image.bytes.div_ceil(1 << 20))),
            list(image.iter().flat_map(|image| image.nodes.clone()).collect()),
            time::age_of(self.metadata.creation_timestamp.as_ref(), now),
        ]
    }
}

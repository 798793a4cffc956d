// Included for rustdoc only, so that editing it triggers no rebuild.
#![cfg_attr(doc, doc = include_str!("../OVERVIEW.md"))]
#![cfg_attr(not(doc), doc = "See OVERVIEW.md.")]

mod admit;
mod alloc;
mod apply;
mod batch;
mod cache;
mod commit;
mod decoded;
mod delete;
mod error;
mod events;
mod evict;
mod feed;
mod fresh;
mod heartbeats;
pub mod metrics;
mod object;
mod options;
mod part;
mod patch;
mod placement;
mod precondition;
mod prepare;
mod proposer;
pub mod quota;
mod registry;
mod stored;
mod strategic;
mod system;
mod system_roles;
mod view;
mod warm;
mod watcher;
mod write;

pub use admit::DEFAULT_SERVICE_ACCOUNT;
pub use apply::{Applied, ApplyOptions, ConflictCause, check_manager};
pub use cache::Cache;
pub use delete::Deleted;
pub use error::{Code, RegistryError};
pub use events::{EventRecord, EventRecorder, EventType};
pub use heartbeats::Heartbeats;
pub use metrics::Metrics;
pub use object::{Object, ObjectKey};
pub use options::*;
pub use patch::apply as apply_patch;
pub use placement::{NewPod, Placement};
pub use registry::{List, Registry};
pub use view::View;
pub use watcher::{EventKind, ObjectEvent, ObjectWatcher, WatchOptions};

pub use quorate_store::Consistency;

#[cfg(test)]
mod admission_test;
#[cfg(test)]
mod custom_test;
#[cfg(test)]
mod registry_test;

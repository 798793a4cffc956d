// Included for rustdoc only, so that editing it triggers no rebuild.
#![cfg_attr(doc, doc = include_str!("../OVERVIEW.md"))]
#![cfg_attr(not(doc), doc = "See OVERVIEW.md.")]

mod admission;
mod bootstrap;
mod cache;
mod cidrs;
mod converted_selector;
mod departed_nodes;
mod error;
mod events;
mod fencing_leases;
mod heartbeats;
mod leader_monitor;
pub mod metrics;
mod object;
mod options;
mod pagination;
mod patch;
mod peer_query;
mod placement;
pub mod pod_references;
mod probe_reports;
mod registry;
pub mod remote;
mod sealer;
mod token_clock;
mod txn;
mod volume_protection;
mod warnings;
mod write;

pub use admission::pod_security::PodSecurityDefaults;
pub use admission::{AdmissionRequest, DEFAULT_SERVICE_ACCOUNT, Operation, quota};
pub use cache::Cache;
pub use cache::indexer::View;
pub use cache::position::WatchPosition;
pub use cache::watcher::{EventKind, ObjectEvent, ObjectWatcher, WatchOptions};
pub use converted_selector::ConvertedSelector;
pub use error::{Code, ConflictCause, RegistryError};
pub use events::{EventRecord, EventRecorder, EventType};
pub use fencing_leases::FencingLeases;
pub use heartbeats::Heartbeats;
pub use leader_monitor::{LeaderContact, LeaderLossSignal, LeaderMonitor, has_leader};
pub use metrics::Metrics;
pub use object::{Object, ObjectKey};
pub use options::*;
pub use pagination::List;
pub use patch::apply::{Applied, ApplyOptions, check_manager};
pub use patch::apply_patch;
pub use peer_query::PeerTopic;
pub use placement::{NewPod, Placement};
pub use probe_reports::ProbeReports;
pub use registry::Registry;
pub use sealer::{ActiveKey, Sealer};
pub use warnings::Warnings;
pub use write::allocation::held_keys as service_allocations;
pub use write::delete::Deleted;
pub use write::evict::TrialEvictions;
pub use write::images::{
    AHEAD_OF_IMAGES, DamagedCatalog, StoredCatalog, image_users, images_in_use,
};
pub use write::request_id::{RequestId, WriteEffect};
pub use write::revocation::Issuance;
pub use write::succession;

pub use quorate_store::Consistency;

#[cfg(test)]
mod custom_test;
#[cfg(test)]
mod registry_test;
#[cfg(test)]
mod testing;

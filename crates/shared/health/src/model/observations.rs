//! What a master or the CLI has observed.

use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, StatefulSet};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{
    Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod, Service,
};
use k8s_openapi::api::networking::v1::Ingress;
use k8s_openapi::api::storage::v1::{StorageClass, VolumeAttachment};
use quorate_objects::own::operation::Operation;
use quorate_objects::own::volume_backup::VolumeBackup;
use quorate_proto::v1::{ActiveFault, ListImagesResponse, ProbeResponse, StatusResponse};

use super::Finding;

/// The outcome of an attempt to observe something.
#[derive(Clone, Debug)]
pub enum Seen<T> {
    Known(T),
    /// It failed, for this reason.
    Unknown(String),
    /// It was not asked for, or the server does not offer it. That is not a finding.
    Unsupported,
}

impl<T> Default for Seen<T> {
    fn default() -> Self {
        Self::Unknown("it was not requested".to_owned())
    }
}

impl<T> Seen<T> {
    #[must_use]
    pub fn known(&self) -> Option<&T> {
        match self {
            Self::Known(value) => Some(value),
            Self::Unknown(_) | Self::Unsupported => None,
        }
    }
}

/// The objects of a kind.
pub type Listed<T> = Seen<Vec<Arc<T>>>;

/// A member, and what it has answered.
#[derive(Clone, Debug, Default)]
pub struct MasterObservation {
    pub name: String,
    /// Its client URL.
    pub url: String,
    pub learner: bool,
    /// Every release reports it, so a master without one is unreachable.
    pub status: Seen<StatusResponse>,
    pub probe: Seen<ProbeResponse>,
}

/// The dates of the certificate in a Secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsSecret {
    pub namespace: String,
    pub name: String,
    /// Its start and end, in Unix seconds. `None` if `tls.crt` holds no certificate.
    pub validity: Option<(i64, i64)>,
}

/// The input of the rules. By default nothing is known.
#[derive(Clone, Debug, Default)]
pub struct Observations {
    pub now: Timestamp,
    /// All members.
    pub masters: Vec<MasterObservation>,
    /// Responses from masters that are not members.
    pub non_members: Vec<StatusResponse>,
    /// The URL of the API address, if there is one, and the master that holds it.
    pub api_address: Option<(String, Seen<String>)>,
    /// The master from whose caches the objects come.
    pub source: String,
    pub nodes: Listed<Node>,
    pub faults: Seen<Vec<ActiveFault>>,
    pub namespaces: Listed<Namespace>,
    /// At least those that `applications::needs_pod` selects.
    pub pods: Listed<Pod>,
    pub deployments: Listed<Deployment>,
    pub stateful_sets: Listed<StatefulSet>,
    pub daemon_sets: Listed<DaemonSet>,
    pub jobs: Listed<Job>,
    pub services: Listed<Service>,
    pub ingresses: Listed<Ingress>,
    /// The Secrets that Ingresses name, as far as they exist.
    pub tls_secrets: Seen<Vec<TlsSecret>>,
    pub claims: Listed<PersistentVolumeClaim>,
    pub volumes: Listed<PersistentVolume>,
    pub volume_backups: Listed<VolumeBackup>,
    pub storage_classes: Listed<StorageClass>,
    pub attachments: Listed<VolumeAttachment>,
    pub images: Seen<ListImagesResponse>,
    pub operations: Listed<Operation>,
    /// The observer's findings about its own work, such as an object that it cannot decode.
    pub reported: Vec<Finding>,
}

//! Peer request metadata: each call carries the caller's cluster ID, incarnation, member ID and
//! protocol versions, and the receiver rejects a mismatch.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;
use quorate_store::{ClusterInfo, MemberId, NEWEST_VERSION, OLDEST_VERSION, SERVING_VERSION};
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::{Request, Status};

use crate::error::RaftStoreError;
use crate::membership::epoch::{self, NO_MEMBER};

const CLUSTER_HEADER: &str = "quorate-cluster";
pub(crate) const MEMBER_HEADER: &str = "quorate-member";
const INCARNATION_HEADER: &str = "quorate-incarnation";
/// The oldest protocol version that the caller supports; see [`oldest_protocol`].
const PROTOCOL_HEADER: &str = "quorate-protocol";
/// The newest protocol version that the caller supports.
const PROTOCOL_MAX_HEADER: &str = "quorate-protocol-max";

/// This master's identity in peer calls. Updates are shared by all clones.
#[derive(Clone, Debug)]
pub(crate) struct Credentials {
    cluster_id: MetadataValue<Ascii>,
    /// [`NO_MEMBER`] while this master does not know its id yet.
    member: Arc<AtomicU64>,
    cluster: Arc<Mutex<ClusterInfo>>,
    /// Makes this master answer as one of an earlier release does.
    #[cfg(test)]
    pub(crate) accepts_old_protocols: Arc<std::sync::atomic::AtomicBool>,
}

/// A master speaks no protocol older than its cluster's version, nor any from before the migration.
fn oldest_protocol(cluster: ClusterInfo) -> u32 {
    cluster.version.max(SERVING_VERSION)
}

/// A request that offers only the protocol versions from before the migration, and names no member.
pub(crate) fn outdated_request<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert(MEMBER_HEADER, NO_MEMBER.into());
    request.metadata_mut().insert(PROTOCOL_HEADER, OLDEST_VERSION.into());
    request.metadata_mut().insert(PROTOCOL_MAX_HEADER, (SERVING_VERSION - 1).into());
    request
}

impl Credentials {
    pub(crate) fn new(cluster_id: &str) -> Result<Self, RaftStoreError> {
        let cluster_id = MetadataValue::try_from(cluster_id).map_err(|_| {
            RaftStoreError::Options(format!(
                "cluster id {cluster_id:?} contains invalid characters"
            ))
        })?;
        Ok(Self {
            cluster_id,
            member: Arc::default(),
            cluster: Arc::default(),
            #[cfg(test)]
            accepts_old_protocols: Arc::default(),
        })
    }

    pub(crate) fn set(&self, member: MemberId, cluster: ClusterInfo) {
        self.member.store(member, Relaxed);
        *self.cluster.lock() = cluster;
    }

    pub(crate) fn cluster(&self) -> ClusterInfo {
        *self.cluster.lock()
    }

    /// Checks that the caller has the same cluster ID, incarnation and epoch, and a common protocol
    /// version.
    pub(crate) fn check(&self, request: &Request<()>) -> Result<(), Status> {
        let text = |header| request.metadata().get(header).and_then(|value| value.to_str().ok());
        let number = |header| text(header).and_then(|text| text.parse::<u64>().ok());
        let refuse = |reason: String| Err(Status::failed_precondition(reason));
        let (own, ours) = (self.member.load(Relaxed), self.cluster());
        let theirs = text(CLUSTER_HEADER).unwrap_or("none");
        if self.cluster_id != theirs {
            let ours = &self.cluster_id;
            return refuse(format!(
                "this master belongs to cluster {ours:?}, the caller to {theirs:?}"
            ));
        }
        if let (Some(ours), Some(theirs)) = (ours.incarnation, number(INCARNATION_HEADER))
            && ours != theirs
        {
            return refuse(format!(
                "two clusters have this id: this master belongs to incarnation {ours:016x}, the \
                 caller to {theirs:016x}"
            ));
        }
        let oldest = number(PROTOCOL_HEADER).unwrap_or(OLDEST_VERSION.into());
        let newest = number(PROTOCOL_MAX_HEADER).unwrap_or(oldest);
        let needed = oldest_protocol(ours);
        #[cfg(test)]
        let needed = if self.accepts_old_protocols.load(Relaxed) { ours.version } else { needed };
        if oldest > NEWEST_VERSION.into() || newest < needed.into() {
            return refuse(format!(
                "this master supports protocol versions {needed} to {NEWEST_VERSION}, the caller \
                 {oldest} to {newest}: upgrade the older one"
            ));
        }
        let caller = number(MEMBER_HEADER).unwrap_or(NO_MEMBER);
        if caller != NO_MEMBER && epoch::of(caller) != epoch::of(own) {
            return refuse(format!("the cluster was recovered without member {}", caller.min(own)));
        }
        Ok(())
    }
}

impl Interceptor for Credentials {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let cluster = self.cluster();
        let metadata = request.metadata_mut();
        metadata.insert(CLUSTER_HEADER, self.cluster_id.clone());
        if !metadata.contains_key(MEMBER_HEADER) {
            metadata.insert(MEMBER_HEADER, self.member.load(Relaxed).into());
        }
        if let Some(incarnation) = cluster.incarnation {
            metadata.insert(INCARNATION_HEADER, incarnation.into());
        }
        if !metadata.contains_key(PROTOCOL_HEADER) {
            metadata.insert(PROTOCOL_HEADER, oldest_protocol(cluster).into());
            metadata.insert(PROTOCOL_MAX_HEADER, NEWEST_VERSION.into());
        }
        Ok(request)
    }
}

#[cfg(test)]
#[path = "credentials_test.rs"]
mod tests;

//! Pushed images on a node: the store of their blobs, and fetching them from other nodes.
//!
//! In the engine a pushed image never has its user's tag, only a name under a reserved registry. So
//! it cannot replace an image of another namespace or of the machine's owner.

mod archive;
pub mod backup;
mod blob;
mod store;
mod verify;

use std::collections::HashMap;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_objects::pushed_image::{Catalog, Digest};
use quorate_proto::v1;
use quorate_proto::v1::images_client::ImagesClient;
use quorate_resources::reservation::{NoSpace, Reservations};
use quorate_runtime::footprint::Footprint;
use quorate_runtime::{HostInfo, RuntimeError};
use tokio::sync::{Mutex as AsyncMutex, Semaphore, watch};
use tokio::time::timeout;
use tonic::transport::Channel;

use self::archive::Chunks;
pub use self::blob::{StoreError, blocking};
pub use self::store::BlobStore;
use crate::node::architecture;

/// No registry can exist under this name.
const LOCAL_REGISTRY: &str = "quorate.invalid/";
const CONCURRENT_LOADS: usize = 2;
/// A master sends keepalives during a transfer; without any for this long, it counts as dead.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(20);

/// A failure to bring a pushed image into the container runtime.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Runtime(#[from] RuntimeError),
    #[error(transparent)]
    NoSpace(#[from] NoSpace),
    #[error("{}", .0.message())]
    Rejected(#[from] tonic::Status),
    #[error("the master stopped responding")]
    Stalled,
    #[error("no master is reachable")]
    NoMaster,
    #[error("the image is missing after it was loaded")]
    Missing,
}

/// An image that was pushed to a pod's namespace.
#[derive(Clone)]
pub struct Pushed {
    namespace: String,
    scope: String,
    pub digest: Digest,
}

impl Pushed {
    /// The image of the catalog that `reference` names, for this machine's architecture.
    pub fn resolve(catalog: &Catalog, reference: &str) -> Option<Self> {
        let mut images = catalog.resolve_all(reference).into_iter();
        let digest = images.find(|it| it.architecture == architecture())?.digest.clone();
        Some(Self { namespace: catalog.namespace.clone(), scope: catalog.scope.clone(), digest })
    }

    /// The name under which the image is loaded into the engine.
    pub fn local_name(&self) -> String {
        format!("{LOCAL_REGISTRY}{}:{}", self.namespace, self.digest.hex())
    }
}

/// Whether the engine has the image with these names only because it was pushed. Pods must not reach
/// such an image by its ID or its local name, which would bypass the catalog of their namespace.
pub fn is_private(names: &[String]) -> bool {
    !names.is_empty() && names.iter().all(|name| name.starts_with(LOCAL_REGISTRY))
}

/// The node's source of pushed images.
pub struct PushedImages {
    store: Arc<BlobStore>,
    /// The channel to a master; `None` while none is connected.
    channel: watch::Receiver<Option<Channel>>,
    locks: Mutex<HashMap<Digest, Weak<AsyncMutex<()>>>>,
    /// Limits concurrent loads into the engine.
    pub loads: Semaphore,
}

impl PushedImages {
    pub fn open(
        data_dir: &Path,
        disk: Arc<Reservations>,
        channel: watch::Receiver<Option<Channel>>,
    ) -> Self {
        let store = Arc::new(BlobStore::open(data_dir, disk));
        Self { store, channel, locks: Mutex::default(), loads: Semaphore::new(CONCURRENT_LOADS) }
    }

    pub fn store(&self) -> Arc<BlobStore> {
        Arc::clone(&self.store)
    }

    /// One lock per image, so that all the pods that need it cause one transfer.
    pub fn lock_of(&self, image: &Pushed) -> Arc<AsyncMutex<()>> {
        let mut locks = self.locks.lock();
        locks.retain(|_, lock| lock.strong_count() > 0);
        let lock = locks.get(&image.digest).and_then(Weak::upgrade).unwrap_or_default();
        locks.insert(image.digest.clone(), Arc::downgrade(&lock));
        lock
    }

    /// The image as an archive for the engine. Fetches the blobs that the store of `node` lacks.
    ///
    /// # Errors
    /// The message for the pod's status.
    pub async fn archive(&self, node: &str, image: &Pushed) -> Result<Chunks, LoadError> {
        let mut opened = self.stored_archive(image).await;
        if matches!(opened, Err(StoreError::Missing(_))) {
            Box::pin(self.fetch(node, image)).await?;
            opened = self.stored_archive(image).await;
        }
        opened.map_err(LoadError::from)
    }

    /// What a stored image will take in the engine. This reads all of its layers.
    pub async fn footprint(
        &self,
        image: &Pushed,
        host: &HostInfo,
    ) -> Result<Footprint, StoreError> {
        let (store, image, host) = (self.store(), image.clone(), host.clone());
        blocking(move || store.footprint(&image.scope, &image.digest, &host)).await
    }

    async fn stored_archive(&self, image: &Pushed) -> Result<Chunks, StoreError> {
        let (store, image) = (self.store(), image.clone());
        blocking(move || archive::open(&store, &image.scope, &image.digest, &image.local_name()))
            .await
    }

    /// Has a master copy the missing blobs from other nodes into the store.
    async fn fetch(&self, node: &str, image: &Pushed) -> Result<(), LoadError> {
        let channel = self.channel.borrow().clone();
        let mut client = ImagesClient::new(channel.ok_or(LoadError::NoMaster)?);
        let request = v1::FetchImageRequest {
            node_name: node.to_owned(),
            namespace: image.namespace.clone(),
            digest: image.digest.to_string(),
        };

        let opened = timeout(KEEPALIVE_TIMEOUT, client.fetch(request))
            .await
            .map_err(|_| LoadError::Stalled)?;
        let mut responses = opened?.into_inner();
        loop {
            let next = timeout(KEEPALIVE_TIMEOUT, responses.message())
                .await
                .map_err(|_| LoadError::Stalled)?;
            if next?.ok_or(LoadError::Stalled)?.done {
                return Ok(());
            }
        }
    }
}

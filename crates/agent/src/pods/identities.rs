//! The state that all checks of volume identity on a node share.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::transport::Channel;

/// The default checks nothing.
#[derive(Default)]
pub struct Identities {
    pub(super) leader: Option<watch::Receiver<Option<Channel>>>,
    /// By PVC, because the PVs of a pin share a directory.
    locks: Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<()>>>>,
}

impl Identities {
    #[must_use]
    pub fn new(leader: watch::Receiver<Option<Channel>>) -> Self {
        Self { leader: Some(leader), locks: Mutex::default() }
    }

    pub(super) fn lock_of(&self, (namespace, name): (&str, &str)) -> Arc<tokio::sync::Mutex<()>> {
        let mut locks = self.locks.lock();
        locks.retain(|_, lock| Arc::strong_count(lock) > 1);

        Arc::clone(locks.entry(format!("{namespace}/{name}")).or_default())
    }
}

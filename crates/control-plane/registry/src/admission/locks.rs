//! Namespace locks for quota admission, which keep concurrent creates from conflicting on a quota.

use std::collections::BTreeMap;
use std::sync::Arc;

/// Per-namespace locks that serialise this master's creates in namespaces with quotas. Concurrent
/// creates there would only make each other's transactions fail.
#[derive(Default)]
pub(crate) struct NamespaceLocks {
    locks: parking_lot::Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<()>>>>,
}

impl NamespaceLocks {
    pub fn of(&self, namespace: &str) -> Arc<tokio::sync::Mutex<()>> {
        let mut locks = self.locks.lock();
        // Drop the locks that no task holds or waits for.
        locks.retain(|_, lock| Arc::strong_count(lock) > 1);
        Arc::clone(locks.entry(namespace.to_owned()).or_default())
    }
}

//! Connection limit that a connection flood cannot use to lock out other clients.
//!
//! At the limit, a new connection evicts the oldest one that is not established. A connection
//! becomes established with its first authenticated request, and some slots are never given to
//! established connections. So health checks always get in, and anonymous connections cannot evict
//! an active client.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

/// One slot in this many is reserved for connections that are not established.
const RESERVED_SHARE: usize = 16;
/// Minimum interval between "connection limit reached" warnings.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// The connection slots of one listener.
pub(super) struct Slots {
    free: Arc<Semaphore>,
    limit: usize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    next_id: u64,
    /// Evictable connections, oldest first.
    replaceable: BTreeMap<u64, Arc<Connection>>,
    established: usize,
    warned: Option<Instant>,
}

/// An open connection, attached to each of its requests as an extension.
pub struct Connection {
    pub client: SocketAddr,
    id: u64,
    slots: Arc<Slots>,
    /// Written only while holding the `Slots::state` lock.
    established: AtomicBool,
    close: Notify,
}

/// Guard that frees a connection's slot on drop.
pub(super) struct Slot {
    pub connection: Arc<Connection>,
    _permit: OwnedSemaphorePermit,
}

impl Slots {
    pub fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self { free: Arc::new(Semaphore::new(limit)), limit, state: Mutex::default() })
    }

    /// Acquires a slot for a new connection. At the limit, evicts another connection and waits for
    /// it to close.
    pub async fn take(self: &Arc<Self>, client: SocketAddr) -> Option<Slot> {
        if self.free.available_permits() == 0 {
            self.close_oldest();
        }
        let permit = Arc::clone(&self.free).acquire_owned().await.ok()?;
        let mut state = self.state.lock();
        state.next_id += 1;
        let connection = Arc::new(Connection {
            client,
            id: state.next_id,
            slots: Arc::clone(self),
            established: AtomicBool::new(false),
            close: Notify::new(),
        });
        state.replaceable.insert(connection.id, Arc::clone(&connection));
        Some(Slot { connection, _permit: permit })
    }

    fn close_oldest(&self) {
        let mut state = self.state.lock();
        if let Some((_, oldest)) = state.replaceable.pop_first() {
            oldest.close();
        }
        if state.warned.is_none_or(|warned| warned.elapsed() >= WARNING_INTERVAL) {
            state.warned = Some(Instant::now());
            let (limit, established) = (self.limit, state.established);
            drop(state);
            tracing::warn!(limit, established, "connection limit reached; replacing connections");
        }
    }
}

impl Connection {
    /// Protects the connection from eviction, unless only reserved slots are left.
    pub fn establish(&self) {
        if self.established.load(Relaxed) {
            return;
        }
        let limit = self.slots.limit - self.slots.limit.div_ceil(RESERVED_SHARE);
        let mut state = self.slots.state.lock();
        if state.established < limit && state.replaceable.remove(&self.id).is_some() {
            state.established += 1;
            self.established.store(true, Relaxed);
        }
    }

    /// Closes the connection immediately, aborting its requests.
    pub fn close(&self) {
        self.close.notify_one();
    }

    /// Resolves once [`Self::close`] has been called.
    pub(super) async fn closing(&self) {
        self.close.notified().await;
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut state = self.connection.slots.state.lock();
        state.replaceable.remove(&self.connection.id);
        state.established -= usize::from(self.connection.established.load(Relaxed));
    }
}

//! gRPC connection pool for the masters, shared by all nodes in a process. A regular agent has one
//! connection per master; a process with thousands of hollow nodes has a few. Each connection
//! multiplexes the sessions and streams of the nodes that use it.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_host::Dial as _;
use quorate_pki::{LiveTls, Tls};
use tokio::sync::Semaphore;
use tonic::transport::{Channel, Endpoint};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);
/// Nodes per connection. Masters allow 4096 concurrent calls per connection, and a node may have
/// streams besides its session.
const NODES_PER_CONNECTION: usize = 1000;
/// After a failed connection attempt, no node of the process retries within this time.
const RECONNECT_DELAY: Duration = Duration::from_millis(100);
/// Delay between attempts to connect with a new certificate, while the old connection still works.
const SUCCESSOR_RETRY_DELAY: Duration = Duration::from_secs(1);
/// HTTP/2 flow-control windows: per connection and per stream.
const WINDOW_BYTES: (u32, u32) = (8 << 20, 1 << 20);

/// A pooled connection, with a number that identifies it.
#[derive(Clone)]
pub struct Connection {
    pub channel: Channel,
    number: u64,
    /// The certificates that it was opened with.
    tls: Option<Arc<Tls>>,
}

#[derive(Default)]
struct Slot {
    open: Option<Connection>,
    failed: Option<(Instant, String)>,
}

/// State shared by all sessions with one master.
struct Master {
    slots: Vec<Arc<tokio::sync::Mutex<Slot>>>,
    /// The session that holds this permit sends the heartbeats for the whole process.
    beat: Arc<Semaphore>,
}

/// The process's connection pool.
pub struct Connections {
    /// Number of nodes in the process.
    nodes: usize,
    tls: Option<LiveTls>,
    masters: Mutex<HashMap<String, Arc<Master>>>,
    next: AtomicU64,
}

impl Connections {
    /// Creates an empty pool sized for `nodes` nodes.
    #[must_use]
    pub fn new(nodes: usize, tls: Option<LiveTls>) -> Self {
        Self { nodes, tls, masters: Mutex::default(), next: AtomicU64::new(0) }
    }

    fn master(&self, url: &str) -> Arc<Master> {
        let mut masters = self.masters.lock();
        let fresh = || {
            let count = self.nodes.div_ceil(NODES_PER_CONNECTION).max(1);
            let slots = (0..count).map(|_| Arc::default()).collect();
            Arc::new(Master { slots, beat: Arc::new(Semaphore::new(1)) })
        };
        Arc::clone(masters.entry(url.to_owned()).or_insert_with(fresh))
    }

    /// The semaphore whose holder sends the whole process's heartbeats to this master.
    #[must_use]
    pub fn beat(&self, url: &str) -> Arc<Semaphore> {
        Arc::clone(&self.master(url).beat)
    }

    /// Returns the connection for node number `node`, opening a new one if none exists with the
    /// current certificates.
    ///
    /// # Errors
    /// If connecting fails, or failed less than `RECONNECT_DELAY` ago.
    pub async fn get(&self, url: &str, node: usize) -> Result<Connection, tonic::Status> {
        let master = self.master(url);
        let slot = Arc::clone(&master.slots[node % master.slots.len()]);
        let mut slot = slot.lock().await;
        let tls = self.tls.as_ref().map(LiveTls::current);
        if let Some(open) = slot.open.as_ref().filter(|open| open.tls == tls) {
            return Ok(open.clone());
        }
        if let Some((at, why)) = &slot.failed
            && at.elapsed() < RECONNECT_DELAY
        {
            return Err(tonic::Status::unavailable(why.clone()));
        }
        let endpoint = endpoint(url, tls.as_deref())?;
        let connected = tokio::time::timeout(CONNECT_TIMEOUT, endpoint.dial()).await;
        let connected = connected
            .map_err(|_| "connection timed out".to_owned())
            .and_then(|result| result.map_err(|e| root_cause(&e)));
        match connected {
            Ok(channel) => {
                let number = self.next.fetch_add(1, Ordering::Relaxed);
                let open = Connection { channel, number, tls };
                *slot = Slot { open: Some(open.clone()), failed: None };
                Ok(open)
            }
            Err(why) => {
                if self.nodes > 1 && slot.failed.is_none() {
                    tracing::warn!(
                        master = url,
                        error = why,
                        "failed to connect to master; retrying"
                    );
                }
                slot.failed = Some((Instant::now(), why.clone()));
                Err(tonic::Status::unavailable(why))
            }
        }
    }

    /// Discards a broken connection, so that the next `get` opens a new one.
    pub async fn broken(&self, url: &str, node: usize, connection: &Connection) {
        let master = self.master(url);
        let mut slot = master.slots[node % master.slots.len()].lock().await;
        if slot.open.as_ref().is_some_and(|open| open.number == connection.number) {
            slot.open = None;
        }
    }

    /// Waits until the connection's certificate has been replaced, and opens its successor.
    pub async fn await_successor(&self, url: &str, node: usize, connection: &Connection) {
        let (Some(live), Some(used)) = (&self.tls, &connection.tls) else {
            return std::future::pending().await;
        };
        // This cannot fail, because the watch channel stays open while `live` exists.
        let _ = live.subscribe().wait_for(|tls| tls.cert != used.cert).await;
        while self.get(url, node).await.is_err() {
            tokio::time::sleep(SUCCESSOR_RETRY_DELAY).await;
        }
    }

    /// Whether the current certificate has expired, by this machine's clock.
    #[must_use]
    pub fn is_expired(&self) -> bool {
        let info = self.tls.as_ref().and_then(|tls| tls.current().info());
        info.is_some_and(|info| info.is_expired())
    }
}

fn endpoint(url: &str, tls: Option<&Tls>) -> Result<Endpoint, tonic::Status> {
    let bad = |e: tonic::transport::Error| tonic::Status::invalid_argument(root_cause(&e));
    let (connection, call) = WINDOW_BYTES;
    let endpoint = Endpoint::from_shared(url.to_owned())
        .map_err(bad)?
        .connect_timeout(CONNECT_TIMEOUT)
        .initial_connection_window_size(connection)
        .initial_stream_window_size(call)
        .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_INTERVAL)
        .keep_alive_while_idle(true)
        .tcp_nodelay(true);
    match tls {
        Some(tls) => endpoint.tls_config(tls.client()).map_err(bad),
        None => Ok(endpoint),
    }
}

/// The innermost error: tonic's own message is only "transport error".
pub(super) fn root_cause(error: &dyn std::error::Error) -> String {
    let mut current = error;
    while let Some(inner) = current.source() {
        current = inner;
    }
    current.to_string()
}

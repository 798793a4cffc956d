//! Userspace TCP proxy for the Service addresses that nftables cannot serve: those that involve
//! loopback addresses, as in `quorate up`, and all of them on a node without root or `nft`.

pub mod balancer;
pub mod frontend;
pub mod limit;
pub mod routes;
pub mod table;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{debug, info, warn};

use self::frontend::{ListenerContext, bind, serve};
use self::limit::ConnectionLimiter;
use self::routes::Routes;
use self::table::{Frontend, Table};

/// Delay before retrying addresses that could not be bound.
const BIND_RETRY_DELAY: Duration = Duration::from_secs(2);
/// Interval at which removed routes are restored.
const RESYNC_INTERVAL: Duration = Duration::from_secs(30);
/// Time that open connections get to finish at shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

struct Listener {
    frontend: watch::Sender<Frontend>,
    cancel: CancellationToken,
}

/// The service proxy: keeps listeners in sync with the table, and reports addresses that it cannot
/// serve.
pub struct Proxy {
    table: watch::Receiver<Table>,
    problems: watch::Sender<Vec<String>>,
    routes: Routes,
    listeners: BTreeMap<SocketAddr, Listener>,
    limiter: Arc<ConnectionLimiter>,
    tasks: TaskTracker,
}

impl Proxy {
    #[must_use]
    pub fn new(
        cluster: &str,
        table: watch::Receiver<Table>,
        problems: watch::Sender<Vec<String>>,
    ) -> Self {
        Self {
            table,
            problems,
            routes: Routes::new(cluster),
            listeners: BTreeMap::new(),
            limiter: Arc::default(),
            tasks: TaskTracker::new(),
        }
    }

    /// Serves until cancelled.
    pub async fn run(mut self, cancel: CancellationToken) {
        let mut recheck = tokio::time::interval(RESYNC_INTERVAL);
        loop {
            let complete = self.update().await;
            tokio::select! {
                () = cancel.cancelled() => break,
                changed = self.table.changed() => if changed.is_err() { break },
                () = tokio::time::sleep(BIND_RETRY_DELAY), if !complete => {}
                _ = recheck.tick() => self.routes.recheck(),
            }
        }
        for listener in self.listeners.values() {
            listener.cancel.cancel();
        }
        self.listeners.clear();
        self.tasks.close();
        if tokio::time::timeout(DRAIN_TIMEOUT, self.tasks.wait()).await.is_err() {
            debug!(count = self.tasks.len(), "drain timed out; closing service connections");
        }
        self.routes.clear().await;
    }

    /// Reconciles the listeners with the table. Returns whether every address is served.
    async fn update(&mut self) -> bool {
        let table = self.table.borrow_and_update().clone();
        self.listeners.retain(|address, listener| {
            let keep = table.contains_key(address);
            if !keep {
                listener.cancel.cancel();
            }
            keep
        });
        let addresses: BTreeSet<IpAddr> =
            table.iter().filter(|(_, f)| f.cluster_address).map(|(a, _)| a.ip()).collect();
        // Update existing listeners first, so that slow route changes do not delay their endpoint
        // updates.
        let mut missing = Vec::new();
        for (address, frontend) in table {
            match self.listeners.get(&address) {
                Some(listener) => {
                    listener.frontend.send_if_modified(|present| {
                        let changed = *present != frontend;
                        if changed {
                            *present = frontend;
                        }
                        changed
                    });
                }
                None => missing.push((address, frontend)),
            }
        }
        let mut problems: Vec<String> = self.routes.set(&addresses).await.into_iter().collect();
        let routed = problems.is_empty();
        for (address, frontend) in missing {
            if frontend.cluster_address && !routed {
                continue;
            }
            let service = frontend.service.clone();
            if let Err(e) = self.listen(address, frontend) {
                problems.push(format!("failed to listen on {address} for service {service}: {e}"));
            }
        }
        let complete = problems.is_empty();
        self.problems.send_if_modified(|present| {
            if *present == problems {
                return false;
            }
            for problem in &problems {
                warn!(error = %problem, "failed to serve service address; retrying");
            }
            *present = problems;
            true
        });
        complete
    }

    fn listen(&mut self, address: SocketAddr, frontend: Frontend) -> std::io::Result<()> {
        let listener = bind(address, frontend.cluster_address)?;
        info!(%address, service = frontend.service, "started service listener");
        let (sender, receiver) = watch::channel(frontend);
        let cancel = CancellationToken::new();
        let listening = ListenerContext {
            frontend: receiver,
            limiter: self.limiter.clone(),
            tasks: self.tasks.clone(),
        };
        // The accept loop of one address; it ends only when cancelled.
        self.tasks.spawn(serve(listener, listening, cancel.clone()));
        self.listeners.insert(address, Listener { frontend: sender, cancel });
        Ok(())
    }
}

#[cfg(test)]
#[path = "proxy_test.rs"]
mod tests;

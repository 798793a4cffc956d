//! Connections to masters. They belong to one client connection, so callers never share a credential.
//! They are HTTP/1.1, so a client that stops reading one response delays no other.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use axum::body::Body;
use parking_lot::Mutex;
use quorate_client::{Health, Monitor};
use quorate_net_util::Severable;
use quorate_net_util::http1::{self, SendRequest};
use tokio::sync::Semaphore;

use super::buffer;
use super::credential::Credential;
use super::error::ProxyError;
use crate::net;

/// Idle connections to masters that one client connection keeps.
const MAX_IDLE: usize = 16;
/// Connections to masters in all, which leaves an agent its file descriptors.
const MAX_CONNECTIONS: usize = 4096;

/// What all connections of a proxy share.
pub(super) struct Masters {
    pub monitor: Arc<Monitor>,
    pub buffer_budget: Arc<Semaphore>,
    connections: Arc<Semaphore>,
    /// The proxy stays with one master, and so does not go to one that has only just returned.
    preferred: AtomicUsize,
}

impl Masters {
    pub fn new(monitor: Arc<Monitor>) -> Self {
        Self {
            monitor,
            buffer_budget: Arc::new(Semaphore::new(buffer::TOTAL_BYTES)),
            connections: Arc::new(Semaphore::new(MAX_CONNECTIONS)),
            preferred: AtomicUsize::new(rand::random::<u16>().into()),
        }
    }

    /// Of the healthiest masters, the one that a request has `tried` least often. `avoid_failed` is for a
    /// retry that has a deadline: an attempt at a frozen master would outlast it.
    pub fn pick(&self, tried: &[String], avoid_failed: bool) -> Option<String> {
        let mut masters: Vec<_> = self.monitor.masters().into_iter().enumerate().collect();
        let first = self.preferred.load(Relaxed) % masters.len().max(1);
        masters.rotate_left(first);
        masters.retain(|(_, (_, state))| !avoid_failed || state.health != Health::Failed);
        let (index, (best, _)) = masters.into_iter().min_by_key(|(_, (address, state))| {
            (state.health, tried.iter().filter(|it| *it == address).count(), state.is_outranked)
        })?;
        if tried.is_empty() {
            self.preferred.store(index, Relaxed);
        }
        Some(best)
    }
}

/// The masters, as one caller reaches them.
pub(super) struct Upstream {
    pub masters: Arc<Masters>,
    /// `None`: plain HTTP.
    credential: Option<Credential>,
    idle: Mutex<Vec<(String, SendRequest<Body>)>>,
}

impl Upstream {
    pub fn new(masters: Arc<Masters>, credential: Option<Credential>) -> Arc<Self> {
        Arc::new(Self { masters, credential, idle: Mutex::default() })
    }

    /// An idle connection. The master may be closing it at this moment.
    pub fn reuse(&self, address: &str) -> Option<SendRequest<Body>> {
        let mut idle = self.idle.lock();
        idle.retain(|(master, sender)| master == address && !sender.is_closed());
        idle.pop().map(|(_, sender)| sender)
    }

    /// Keeps a connection whose response has been read.
    pub fn release(&self, address: &str, sender: SendRequest<Body>) {
        let mut idle = self.idle.lock();
        if idle.len() < MAX_IDLE {
            idle.push((address.to_owned(), sender));
        }
    }

    /// A new connection. It is severed when its master fails.
    pub async fn connect(&self, address: &str) -> Result<SendRequest<Body>, ProxyError> {
        let failed =
            |error: &dyn std::fmt::Display| ProxyError::Unavailable(format!("{address}: {error}"));
        let tls = self.credential.as_ref().map(Credential::for_master).transpose()?;
        let permit = Arc::clone(&self.masters.connections).try_acquire_owned();
        let permit =
            permit.map_err(|_| failed(&"the failover proxy has too many open requests"))?;
        let (monitor, master) = (Arc::clone(&self.masters.monitor), address.to_owned());
        let stream = net::dial(address).await.map_err(|error| {
            monitor.demote(address, Health::Suspect);
            failed(&error)
        })?;
        let stream = Severable::new(stream, async move {
            let _permit = permit;
            monitor.is_abandoned(&master).await;
            "the master has failed".to_owned()
        });
        let Some(tls) = tls else {
            return http1::connect(stream).await.map_err(|error| failed(&error));
        };
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let secured = Box::pin(tls.connect_http1(host.trim_matches(['[', ']']), stream));
        let stream = secured.await.map_err(|error| failed(&error))?;
        http1::connect(stream).await.map_err(|error| failed(&error))
    }
}

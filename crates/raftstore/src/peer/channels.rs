//! The gRPC channels to one peer, replaced whenever this master's certificates change.

use std::sync::Arc;

use parking_lot::Mutex;
use quorate_host::Dial as _;
use quorate_pki::{LiveTls, Tls};
use tokio::runtime::Handle;
use tonic::transport::{Channel, Endpoint, Error};

/// Incremented each time the channels are replaced. Long-lived streams are reopened when it
/// changes, before the peer closes the connection that uses the old certificate.
pub(crate) type Generation = u64;

/// Channels that share one client certificate. They connect lazily and reconnect after a failure.
#[derive(Debug)]
pub(super) struct Channels {
    pub generation: Generation,
    pub endpoint: Endpoint,
    pub bulk: Channel,
    pub urgent: Channel,
}

/// The channels for the current certificate.
#[derive(Debug)]
pub(super) struct LiveChannels {
    /// The base endpoint, without TLS settings.
    pub endpoint: Endpoint,
    tls: Option<LiveTls>,
    /// The runtime that drives the connections, whichever runtime uses them first.
    runtime: Handle,
    current: Mutex<(Option<Arc<Tls>>, Arc<Channels>)>,
}

impl LiveChannels {
    pub fn new(endpoint: Endpoint, tls: Option<LiveTls>, runtime: Handle) -> Result<Self, Error> {
        let files = tls.as_ref().map(LiveTls::current);
        let channels = open(&endpoint, files.as_deref(), &runtime, 0)?;
        Ok(Self { endpoint, tls, runtime, current: Mutex::new((files, channels)) })
    }

    pub fn current(&self) -> Arc<Channels> {
        let (used, channels) = &mut *self.current.lock();
        if let (Some(used), Some(now)) = (used, self.tls.as_ref().map(LiveTls::current))
            && !Arc::ptr_eq(used, &now)
        {
            match open(&self.endpoint, Some(&now), &self.runtime, channels.generation + 1) {
                Ok(new) => *channels = new,
                Err(error) => {
                    tracing::warn!(%error, "failed to use the new certificates for a peer")
                }
            }
            *used = now;
        }
        Arc::clone(channels)
    }
}

fn open(
    endpoint: &Endpoint,
    tls: Option<&Tls>,
    runtime: &Handle,
    generation: Generation,
) -> Result<Arc<Channels>, Error> {
    let endpoint = match tls {
        Some(tls) => endpoint.clone().tls_config(tls.client())?,
        None => endpoint.clone(),
    };
    let _carrier = runtime.enter();
    let (bulk, urgent) = (endpoint.dial_lazy(), endpoint.dial_lazy());
    Ok(Arc::new(Channels { generation, endpoint, bulk, urgent }))
}

//! Connection pool: one lazily connected gRPC channel per master, with TCP probes that detect
//! unreachable hosts.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use futures::future::join_all;
use quorate_net_util::ProbeResult;
use quorate_pki::{LiveTls, Tls};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};
use tonic::Code;
use tonic::transport::{Channel, ClientTlsConfig, Endpoint, Uri};

use crate::ClientError;
use crate::certificates::Certificates;

/// How long a connection attempt may take.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// Idle time before a keepalive ping, and also the timeout for its response.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);
/// How long a probe result is reused, however many calls wait for the master.
const PROBE_CACHE_TTL: Duration = Duration::from_millis(200);
/// The problem reported for a master whose host is unreachable.
pub(crate) const HOST_UNREACHABLE: &str = "host is unreachable";
/// Flow-control windows: large enough for a list of thousands of objects.
const FLOW_CONTROL_WINDOW: u32 = 4 << 20;

/// One master.
pub(crate) struct Master {
    pub(crate) url: String,
    /// With the client certificates that it was made for.
    channel: std::sync::Mutex<(Channel, Option<Arc<Tls>>)>,
    certificates: Option<Arc<Certificates>>,
    uri: Uri,
    /// When its machine was probed last; locked during a probe.
    probed: Mutex<Option<Instant>>,
    /// Was it gone then?
    gone: AtomicBool,
}

impl Master {
    /// The channel for a new call. It is replaced when the certificates change; calls in progress
    /// finish on the old connection.
    pub(crate) fn channel(&self) -> Channel {
        let current = self.certificates.as_ref().map(|certificates| certificates.current());
        let mut guard = self.channel.lock().unwrap_or_else(PoisonError::into_inner);
        let (channel, used) = &mut *guard;
        if let Some(tls) = current
            && !used.as_ref().is_some_and(|used| Arc::ptr_eq(used, &tls))
        {
            match endpoint(&self.url, Some(&tls.client())) {
                Ok(endpoint) => *channel = endpoint.connect_lazy(),
                Err(error) => tracing::warn!(%error, "failed to use the new certificates"),
            }
            *used = Some(tls);
        }
        channel.clone()
    }
}

/// All of them. Connections are made when first used and again when they break.
pub(crate) struct Pool {
    masters: Vec<Master>,
    certificates: Option<Arc<Certificates>>,
    /// Which one answered last.
    preferred: AtomicUsize,
    /// The URL among `masters` that is a load balancer's.
    pub(crate) fallback: Option<String>,
}

impl Pool {
    /// A pool without a client certificate.
    pub(crate) fn new(urls: &[String], tls: Option<&ClientTlsConfig>) -> Result<Self, ClientError> {
        if urls.is_empty() {
            let text = "no masters are configured; pass --cluster or set QUORATE_CLUSTER";
            return Err(ClientError::new(Code::InvalidArgument, "BadRequest", text));
        }
        let masters = urls.iter().map(|url| connect(url, tls)).collect::<Result<_, _>>()?;
        Ok(Self { masters, certificates: None, preferred: AtomicUsize::new(0), fallback: None })
    }

    /// A pool that authenticates with these certificates, and follows their files.
    pub(crate) fn with_certificates(urls: &[String], live: LiveTls) -> Result<Self, ClientError> {
        let tls = live.current();
        let mut pool = Self::new(urls, Some(&tls.client()))?;
        pool.certificates = Some(Arc::new(Certificates::new(live)));
        for master in &mut pool.masters {
            master.certificates.clone_from(&pool.certificates);
            master.channel.get_mut().unwrap_or_else(PoisonError::into_inner).1 =
                Some(Arc::clone(&tls));
        }
        Ok(pool)
    }

    pub(crate) fn certificates(&self) -> Option<&Certificates> {
        self.certificates.as_deref()
    }

    pub(crate) fn len(&self) -> usize {
        self.masters.len()
    }

    pub(crate) fn get(&self, index: usize) -> &Master {
        &self.masters[index % self.masters.len()]
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Master> {
        self.masters.iter()
    }

    pub(crate) fn position(&self, url: &str) -> Option<usize> {
        let url = url.trim_end_matches('/');
        self.masters.iter().position(|m| m.url.trim_end_matches('/') == url)
    }

    pub(crate) fn preferred(&self) -> usize {
        self.preferred.load(Ordering::Relaxed)
    }

    pub(crate) fn prefer(&self, index: usize) {
        self.preferred.store(index, Ordering::Relaxed);
    }

    /// Waits for a master's response, probing its host after each `silence`; `None` if the host is
    /// unreachable. A host without power resets no connections, and keepalive timeouts must be long
    /// enough for a master that is merely busy.
    pub(crate) async fn wait_or_probe<T>(
        &self,
        index: usize,
        silence: Duration,
        answer: impl Future<Output = T>,
    ) -> Option<T> {
        let gone = async {
            sleep(silence).await;
            while !self.is_unreachable(index).await {
                sleep(silence).await;
            }
        };
        tokio::select! {
            biased;
            answer = answer => Some(answer),
            // Rarely needed, and larger than most answers.
            () = Box::pin(gone) => None,
        }
    }

    /// Its connection looks sound for some seconds more, and a write that is put on it is in doubt.
    /// Costs nothing unless the machine was gone before.
    pub(crate) async fn is_still_unreachable(&self, index: usize) -> bool {
        self.get(index).gone.load(Ordering::Relaxed) && Box::pin(self.is_unreachable(index)).await
    }

    async fn is_unreachable(&self, index: usize) -> bool {
        let master = self.get(index);
        let mut probed = master.probed.lock().await;
        if probed.is_none_or(|at| at.elapsed() >= PROBE_CACHE_TTL) {
            master.gone.store(self.probe(index).await, Ordering::Relaxed);
            *probed = Some(Instant::now());
        }
        master.gone.load(Ordering::Relaxed)
    }

    /// A machine is gone when it answers neither of two handshakes in the time that a connection may
    /// take, and another master's does. When none does, the trouble is on this side, and there is
    /// nowhere to go.
    async fn probe(&self, index: usize) -> bool {
        let index = index % self.len();
        let first = ProbeResult::probe(&self.masters[index].uri, CONNECT_TIMEOUT);
        let second = async {
            let half = CONNECT_TIMEOUT / 2;
            sleep(half).await;
            join_all(self.iter().map(|master| ProbeResult::probe(&master.uri, half))).await
        };
        tokio::select! {
            biased;
            ProbeResult::Open | ProbeResult::Closed | ProbeResult::Unknown = first => false,
            ports = second => ports[index] == ProbeResult::Unreachable && ports.contains(&ProbeResult::Open),
        }
    }
}

fn endpoint(url: &str, tls: Option<&ClientTlsConfig>) -> Result<Endpoint, ClientError> {
    let bad = |problem: String| {
        let text = format!("{url:?} is not a valid master URL: {problem}");
        ClientError::new(Code::InvalidArgument, "BadRequest", text)
    };
    let mut endpoint = Endpoint::from_shared(url.to_owned())
        .map_err(|e| bad(e.to_string()))?
        .connect_timeout(CONNECT_TIMEOUT)
        .tcp_nodelay(true)
        .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_INTERVAL)
        .keep_alive_while_idle(true)
        .initial_stream_window_size(FLOW_CONTROL_WINDOW)
        .initial_connection_window_size(2 * FLOW_CONTROL_WINDOW);
    match endpoint.uri().scheme_str() {
        Some("http") => {}
        Some("https") => {
            let tls = tls.ok_or_else(|| {
                bad("https requires certificates in pki/ next to cluster.json".into())
            })?;
            endpoint = endpoint.tls_config(tls.clone()).map_err(|e| bad(e.to_string()))?;
        }
        _ => return Err(bad("it must begin with http:// or https://".into())),
    }
    Ok(endpoint)
}

fn connect(url: &str, tls: Option<&ClientTlsConfig>) -> Result<Master, ClientError> {
    let endpoint = endpoint(url, tls)?;
    Ok(Master {
        url: url.to_owned(),
        channel: std::sync::Mutex::new((endpoint.connect_lazy(), None)),
        certificates: None,
        uri: endpoint.uri().clone(),
        probed: Mutex::default(),
        gone: AtomicBool::default(),
    })
}

//! Connection pool: one lazily connected gRPC channel per master, and the latest verdict of a
//! probe on each.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use quorate_host::Dial as _;
use quorate_pki::{LiveTls, Tls};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};
use tonic::transport::{ClientTlsConfig, Endpoint, Uri};

use super::channel::{Channel, Settings};
use super::hints::Hints;
use super::probe;
use super::probe::{Target, Verdict};
use crate::ClientError;
use crate::certificates::Certificates;
use crate::error::unusable_certificates;

/// How long a connection attempt may take.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// Idle time before a keepalive ping, and also the timeout for its response.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);
/// How long a response may take before its master is probed, and how long the verdict is reused,
/// however many calls wait for that master.
pub(crate) const PROBE_AFTER: Duration = Duration::from_millis(150);
/// How long the duration of a probe indicates how busy its master is.
const LATENCY_TTL: Duration = Duration::from_secs(1);
/// The problem reported for a master that a probe found failed.
pub(crate) const HOST_UNREACHABLE: &str = "host is unreachable, or the master is frozen";
/// Flow-control windows: large enough for a list of thousands of objects.
const FLOW_CONTROL_WINDOW: u32 = 4 << 20;

/// One master.
pub(crate) struct Master {
    pub(crate) url: String,
    /// With the client certificates that it was made for.
    channel: std::sync::Mutex<(tonic::transport::Channel, Option<Arc<Tls>>)>,
    settings: Arc<Settings>,
    certificates: Option<Arc<Certificates>>,
    uri: Uri,
    /// By [`Verdict`].
    probes: [LastProbe; 2],
}

#[derive(Default)]
struct LastProbe {
    /// When the last probe ended, and how long it took; locked during a probe.
    probed: Arc<Mutex<Option<(Instant, Duration)>>>,
    /// Had it failed then?
    gone: Arc<AtomicBool>,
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
            match endpoint(&self.url, Some(&self.settings.tls(&tls))) {
                Ok(endpoint) => *channel = endpoint.dial_lazy(),
                Err(error) => tracing::warn!(%error, "failed to use the new certificates"),
            }
            *used = Some(tls);
        }
        Channel::new(channel.clone(), Arc::clone(&self.settings))
    }

    fn target(&self) -> Target {
        Target { url: self.url.clone(), uri: self.uri.clone(), channel: self.channel() }
    }
}

/// All of them. Connections are made when first used and again when they break.
pub(crate) struct Pool {
    masters: Vec<Master>,
    certificates: Option<Arc<Certificates>>,
    pub(crate) settings: Arc<Settings>,
    /// Which one answered last.
    preferred: AtomicUsize,
    pub(crate) hints: Hints,
    /// The URL among `masters` that is a load balancer's.
    pub(crate) fallback: Option<String>,
}

impl Pool {
    /// A pool without a client certificate.
    pub(crate) fn new(urls: &[String], tls: Option<&ClientTlsConfig>) -> Result<Self, ClientError> {
        Self::with_settings(urls, tls, Arc::default())
    }

    pub(crate) fn with_settings(
        urls: &[String],
        tls: Option<&ClientTlsConfig>,
        settings: Arc<Settings>,
    ) -> Result<Self, ClientError> {
        if urls.is_empty() {
            let text = "no masters are configured; pass --cluster or set QUORATE_CLUSTER";
            return Err(ClientError::bad_request(text));
        }
        let masters = urls.iter().map(|url| connect(url, tls, &settings));
        let masters = masters.collect::<Result<_, _>>()?;
        let (preferred, hints) = (AtomicUsize::new(0), Hints::new(urls.len()));
        Ok(Self { masters, certificates: None, settings, preferred, hints, fallback: None })
    }

    /// A pool that authenticates with these certificates, and follows their files.
    pub(crate) fn with_certificates(
        urls: &[String],
        live: LiveTls,
        settings: Arc<Settings>,
    ) -> Result<Self, ClientError> {
        let tls = live.current();
        let config = settings.tls(&tls);
        let mut pool = Self::with_settings(urls, Some(&config), settings)?;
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

    /// Waits for a master's response, probing it after each `silence`; `None` if it is frozen or cut
    /// off.
    pub(crate) async fn wait_or_probe<T>(
        &self,
        index: usize,
        silence: Duration,
        verdict: Verdict,
        answer: impl Future<Output = T>,
    ) -> Option<T> {
        let gone = async {
            sleep(silence).await;
            while !self.is_unreachable(index, verdict).await {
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
    /// Costs nothing unless it had failed before.
    pub(crate) async fn is_still_unreachable(&self, index: usize) -> bool {
        for verdict in [Verdict::Stalled, Verdict::Failed] {
            if self.get(index).probes[verdict as usize].gone.load(Ordering::Relaxed) {
                return Box::pin(self.is_unreachable(index, verdict)).await;
            }
        }
        false
    }

    /// Whether a recent probe, or else a new one, finds the master frozen or cut off.
    pub(crate) async fn is_unreachable(&self, index: usize, verdict: Verdict) -> bool {
        let last = &self.get(index).probes[verdict as usize];
        let mut probed = Arc::clone(&last.probed).lock_owned().await;
        if probed.is_none_or(|(ended, _)| ended.elapsed() >= PROBE_AFTER) {
            let recent = probed.filter(|(ended, _)| ended.elapsed() < LATENCY_TTL);
            let latency = recent.map_or(Duration::ZERO, |(_, took)| took);
            let targets: Vec<_> = self.iter().map(Master::target).collect();
            let (index, gone) = (index % self.len(), Arc::clone(&last.gone));
            // Task "probe": outlives a caller that gets its response, so that the next in line does
            // not start another. If it fails, the previous verdict stands.
            let probe = tokio::spawn(async move {
                let start = Instant::now();
                gone.store(
                    probe::has_failed(&targets, index, latency, verdict).await,
                    Ordering::Relaxed,
                );
                *probed = Some((Instant::now(), start.elapsed()));
            });
            let _ = probe.await;
        }
        last.gone.load(Ordering::Relaxed)
    }
}

fn endpoint(url: &str, tls: Option<&ClientTlsConfig>) -> Result<Endpoint, ClientError> {
    let bad = |problem: String| {
        ClientError::bad_request(format!("{url:?} is not a valid master URL: {problem}"))
    };
    let mut endpoint = Endpoint::from_shared(url.to_owned())
        .map_err(|e| {
            bad(format!("{e}; expected https://HOST:PORT, with an IPv6 address in brackets"))
        })?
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
            endpoint = endpoint.tls_config(tls.clone()).map_err(|e| unusable_certificates(&e))?;
        }
        _ => return Err(bad("it must begin with http:// or https://".into())),
    }
    Ok(endpoint)
}

fn connect(
    url: &str,
    tls: Option<&ClientTlsConfig>,
    settings: &Arc<Settings>,
) -> Result<Master, ClientError> {
    let endpoint = endpoint(url, tls)?;
    Ok(Master {
        url: url.to_owned(),
        channel: std::sync::Mutex::new((endpoint.dial_lazy(), None)),
        settings: Arc::clone(settings),
        certificates: None,
        uri: endpoint.uri().clone(),
        probes: Default::default(),
    })
}

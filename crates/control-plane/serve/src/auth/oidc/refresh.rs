//! Fetches the issuers' keys, and stores them in the ClusterConfig's status. Every master does, so
//! one that reaches the provider is enough. A failure leaves the stored keys as they are.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use axum::http::Request;
use axum::http::header::{ACCEPT, HOST, USER_AGENT};
use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use http_body_util::{BodyExt as _, Limited};
use quorate_net_util::http1;
use quorate_objects::own::cluster_config::{ClusterConfig, IssuerKeys, KIND, NAME};
use quorate_oidc::{Discovery, Issuer, Key, discovery_url, https_url, parse_key_set};
use quorate_registry::remote::{Destination, Target};
use quorate_registry::{Consistency, RegistryError, WriteOptions};
use tokio::time::{Instant, timeout};

use super::{Issuers, issuers};

/// How long a key that the provider has withdrawn is still accepted, and its outage unnoticed.
const INTERVAL: Duration = Duration::from_secs(60);
/// The least pause between two fetches from an issuer, whatever tokens arrive.
const MIN_PAUSE: Duration = Duration::from_secs(10);
/// Of the fetch, and again of the write.
const TIMEOUT: Duration = Duration::from_secs(8);
/// How soon a change of the settings is noticed.
const TICK: Duration = Duration::from_secs(1);
const MAX_RESPONSE_BYTES: usize = 256 << 10;
const WRITE_ATTEMPTS: usize = 5;

/// This master's fetches from one issuer.
#[derive(Default)]
pub(super) struct Fetches {
    /// The settings of the last one.
    issuer: Issuer,
    is_running: bool,
    /// Whether a token with an unknown key has arrived since the last one began.
    is_wanted: bool,
    ended: Option<Instant>,
    /// Why the last one failed.
    error: Option<String>,
}

impl Fetches {
    fn has_rested(&self, pause: Duration) -> bool {
        self.ended.is_none_or(|ended| ended.elapsed() >= pause)
    }

    /// Returns whether one is due, and has now begun.
    fn begin(&mut self, issuer: &Issuer) -> bool {
        let pause = if self.is_wanted || self.error.is_some() { MIN_PAUSE } else { INTERVAL };
        if self.is_running || (self.issuer == *issuer && !self.has_rested(pause)) {
            return false;
        }
        (self.is_running, self.is_wanted) = (true, false);
        self.issuer.clone_from(issuer);
        true
    }

    fn end(&mut self, error: Option<String>) {
        (self.is_running, self.ended, self.error) = (false, Some(Instant::now()), error);
    }

    /// Returns whether one runs or is about to, and is likely to succeed.
    fn request(&mut self) -> bool {
        self.is_wanted = true;
        self.error.is_none() && self.has_rested(MIN_PAUSE)
    }
}

impl Issuers {
    /// Asks for a fetch. Returns whether it is worth waiting for.
    pub(super) fn request_keys(&self, url: &str) -> bool {
        let is_near = self.fetches.lock().entry(url.to_owned()).or_default().request();
        if is_near {
            self.wake.notify_one();
        }
        is_near
    }

    /// Runs until it is dropped. `report` gets the current failures.
    pub async fn refresh(&self, report: impl Fn(Vec<String>)) -> Infallible {
        let mut running = FuturesUnordered::new();
        loop {
            tokio::select! {
                biased;
                Some(()) = running.next() => {}
                () = self.wake.notified() => {}
                () = quorate_host::tick(TICK) => {}
            }
            if self.registry.has_caught_up() {
                running.extend(self.begin_due().into_iter().map(|it| Box::pin(self.update(it))));
                report(self.failures());
            }
        }
    }

    fn begin_due(&self) -> Vec<Issuer> {
        let config = self.config();
        let configured = || issuers(&config).iter().map(|jwt| &jwt.issuer);
        let mut all = self.fetches.lock();
        all.retain(|url, _| configured().any(|issuer| issuer.url == *url));
        configured()
            .filter(|it| all.entry(it.url.clone()).or_default().begin(it))
            .cloned()
            .collect()
    }

    fn failures(&self) -> Vec<String> {
        let config = self.config();
        let describe = |(url, fetches): (&String, &Fetches)| {
            let error = fetches.error.as_ref()?;
            let effect = match config.status.keys_of(url) {
                [] => "its tokens are refused",
                _ => "its known keys still work",
            };
            Some(format!("cannot refresh the keys of the issuer {url} ({effect}): {error}"))
        };
        self.fetches.lock().iter().filter_map(describe).collect()
    }

    async fn update(&self, issuer: Issuer) {
        let error = self.fetch_and_store(&issuer).await.err();
        if let Some(fetches) = self.fetches.lock().get_mut(&issuer.url) {
            if let Some(error) = error.as_ref().filter(|_| fetches.error.is_none()) {
                tracing::warn!(issuer = %issuer.url, %error, "failed to refresh OIDC keys");
            }
            fetches.end(error);
        }
    }

    async fn fetch_and_store(&self, issuer: &Issuer) -> Result<(), String> {
        let before = self.config();
        let known = before.status.keys_of(&issuer.url);
        let fetched = timeout(TIMEOUT, Box::pin(self.fetch(issuer))).await;
        let keys = fetched.map_err(|_| format!("no response within {TIMEOUT:?}"))??;
        if keys == known {
            return Ok(());
        }
        match timeout(TIMEOUT, Box::pin(self.store(issuer, known, &keys))).await {
            Ok(stored) => stored.map_err(|error| format!("failed to store them: {error}")),
            Err(_) => Err("failed to store them: timed out".to_owned()),
        }
    }

    async fn fetch(&self, issuer: &Issuer) -> Result<Vec<Key>, String> {
        let document = self.get(issuer, &discovery_url(&issuer.url)).await?;
        let discovery = Discovery::parse(&issuer.url, &document)?;
        parse_key_set(&self.get(issuer, &discovery.jwks_uri).await?)
    }

    /// Follows no redirect.
    async fn get(&self, issuer: &Issuer, url: &str) -> Result<Bytes, String> {
        let uri = https_url(url).ok_or("jwks_uri is not an https:// URL")?;
        let target = Target {
            destination: Destination::Url(url.to_owned()),
            ca_bundle: issuer.certificate_authority.clone().unwrap_or_default().into_bytes(),
            insecure_skip_verify: false,
        };
        let remote = self.registry.remote().ok_or("the API server has not started")?;
        let stream = remote.connect_tls(&target).await;
        let stream = stream.map_err(|error| error.replace("caBundle", "certificateAuthority"))?;
        let request = Request::get(uri.path_and_query().map_or("/", |path| path.as_str()))
            .header(HOST, uri.authority().map_or("", |authority| authority.as_str()))
            .header(ACCEPT, "application/json")
            .header(USER_AGENT, "quorate")
            .body(String::new())
            .map_err(text)?;
        let (mut sender, _guard) = http1::connect_until(stream, pending()).await.map_err(text)?;
        let response = sender.send_request(request).await.map_err(text)?;
        if !response.status().is_success() {
            return Err(format!("{url} responds with {}", response.status()));
        }
        let body = Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect().await;
        Ok(body.map_err(text)?.to_bytes())
    }

    /// Replaces `known` by `keys`. If another master has done so meanwhile, its keys may be newer.
    async fn store(
        &self,
        issuer: &Issuer,
        known: &[Key],
        keys: &[Key],
    ) -> Result<(), RegistryError> {
        // Logins must not depend on a webhook.
        let options = WriteOptions { skip_plugins: true, ..WriteOptions::default() };
        for attempt in 1..=WRITE_ATTEMPTS {
            let stored = self.registry.get(&KIND, "", NAME, Consistency::Linearizable).await?;
            let mut config = Arc::unwrap_or_clone(stored.typed::<ClusterConfig>()?);
            let is_configured = issuers(&config).iter().any(|jwt| jwt.issuer == *issuer);
            if !is_configured || config.status.keys_of(&issuer.url) != known {
                break;
            }
            config.status.issuers.retain(|one| one.url != issuer.url);
            config.status.issuers.push(IssuerKeys { url: issuer.url.clone(), keys: keys.to_vec() });
            let value =
                serde_json::to_value(&config).map_err(|it| RegistryError::Internal(text(it)))?;
            match Box::pin(self.registry.update_status(value, &options)).await {
                Ok(_) => break,
                Err(RegistryError::Conflict { .. }) if attempt < WRITE_ATTEMPTS => {}
                Err(error) => return Err(error),
            }
        }
        // Until the cache has them, a token with a new key is to be retried, not refused.
        self.registry.sync_cache(Consistency::Linearizable).await
    }
}

fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

#[cfg(test)]
#[path = "refresh_test.rs"]
mod tests;

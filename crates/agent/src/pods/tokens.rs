//! Cache of service account tokens.

use std::collections::HashMap;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, ServiceAccountTokenProjection};
use parking_lot::Mutex;
use quorate_proto::v1;
use quorate_proto::v1::nodes_client::NodesClient;
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::transport::Channel;
use tracing::warn;

/// Kubernetes' default lifetime of a projected token.
const DEFAULT_TTL_SECONDS: i64 = 3600;
/// A token is renewed after this percentage of its lifetime.
const RENEW_PERCENT: u32 = 80;
/// Timeout of one token request to a master.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How long after the agent's start a pod waits for a master before it starts without its token.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a master may keep signing with the old key after another master has announced the new
/// one.
const KEY_CHANGE_DELAY: Duration = Duration::from_secs(2);

/// Why a pod has no service account token.
#[derive(Debug, Clone, thiserror::Error)]
pub enum TokenError {
    #[error("failed to request token: {}", .0.message())]
    Rejected(#[from] tonic::Status),
    #[error("the pod's tokens have been discarded")]
    Discarded,
    #[error("failed to request token: no master is reachable")]
    NoMaster,
    #[error("token request timed out after {REQUEST_TIMEOUT:?}")]
    Timeout,
}

#[derive(Clone)]
struct CachedToken {
    token: String,
    life: Duration,
    /// When the token was requested, by the monotonic clock (which cannot be set back) and by the
    /// wall clock (which keeps running while the machine is suspended).
    asked: (Instant, Timestamp),
}

impl CachedToken {
    fn age(&self, now: Timestamp) -> Duration {
        let (asked, at) = self.asked;
        // If the wall clock was set back, the difference is negative and counts as zero.
        let told = Duration::try_from(now.duration_since(at)).unwrap_or_default();
        asked.elapsed().max(told)
    }
}

/// Service account tokens of the node's pods: requested on demand and renewed before they expire.
pub struct TokenCache {
    /// The channel to a master; `None` while none is connected.
    channel: watch::Receiver<Option<Channel>>,
    /// Cached tokens, by pod uid, audience and lifetime in seconds.
    kept: Mutex<HashMap<(String, String, i64), CachedToken>>,
    created: Instant,
    /// Tokens requested before this may be signed with a key that is being retired.
    outdated_before: Mutex<Option<Instant>>,
}

impl TokenCache {
    #[must_use]
    pub fn new(channel: watch::Receiver<Option<Channel>>) -> Self {
        Self {
            channel,
            kept: Mutex::default(),
            created: Instant::now(),
            outdated_before: Mutex::default(),
        }
    }

    /// Call when the signing key changes. Every token is then requested again at its next use;
    /// until that succeeds, the cached one stays in use.
    pub fn renew_all(&self) {
        *self.outdated_before.lock() = Some(Instant::now() + KEY_CHANGE_DELAY);
    }

    /// Whether the agent has only just started, and may not have reached the masters yet.
    pub(super) fn is_starting(&self) -> bool {
        self.created.elapsed() < CONNECT_TIMEOUT
    }

    /// Waits for the first connection to a master, if the agent has only just started.
    pub(super) async fn connects_at_startup(&self) -> bool {
        if !self.is_starting() {
            return false;
        }
        let deadline = self.created + CONNECT_TIMEOUT;
        let mut channel = self.channel.clone();
        let connected = async move { channel.wait_for(Option::is_some).await.is_ok() };
        tokio::time::timeout_at(deadline, connected).await.unwrap_or(false)
    }

    pub fn forget(&self, uid: &str) {
        self.kept.lock().retain(|(of, _, _), _| of != uid);
    }

    /// A token for a CSI driver's `tokenRequests`, and when it expires.
    pub(super) async fn get_with_expiry(
        &self,
        pod: &Pod,
        wanted: &ServiceAccountTokenProjection,
    ) -> Result<(String, Timestamp), TokenError> {
        let token = self.get(pod, wanted).await?;
        let kept = self.kept.lock().values().find(|kept| kept.token == token).cloned();
        let expiry = kept.and_then(|kept| kept.asked.1.checked_add(kept.life).ok());
        Ok((token, expiry.ok_or(TokenError::Discarded)?))
    }

    pub(super) async fn get(
        &self,
        pod: &Pod,
        wanted: &ServiceAccountTokenProjection,
    ) -> Result<String, TokenError> {
        let uid = pod.metadata.uid.clone().unwrap_or_default();
        let audience = wanted.audience.clone().unwrap_or_default();
        let seconds = wanted.expiration_seconds.unwrap_or(DEFAULT_TTL_SECONDS);
        let key = (uid, audience, seconds);
        let now = quorate_objects::time::timestamp();
        let kept = self.kept.lock().get(&key).cloned();
        let outdated_before = *self.outdated_before.lock();
        let fresh = |kept: &&CachedToken| {
            kept.age(now) < kept.life * RENEW_PERCENT / 100
                && outdated_before.is_none_or(|before| kept.asked.0 >= before)
        };
        if let Some(kept) = kept.as_ref().filter(fresh) {
            return Ok(kept.token.clone());
        }
        match self.ask(pod, &key.1, seconds).await {
            Ok(fresh) => {
                let token = fresh.token.clone();
                self.kept.lock().insert(key, fresh);
                Ok(token)
            }
            Err(error) => match kept.filter(|kept| kept.age(now) < kept.life) {
                Some(kept) => {
                    warn!(%error, "failed to renew service account token; using the cached one");
                    Ok(kept.token)
                }
                None => Err(error),
            },
        }
    }

    async fn ask(
        &self,
        pod: &Pod,
        audience: &str,
        seconds: i64,
    ) -> Result<CachedToken, TokenError> {
        let channel = self.channel.borrow().clone();
        let channel = channel.ok_or(TokenError::NoMaster)?;
        let text = |text: &Option<String>| text.clone().unwrap_or_default();
        let request = v1::CreateTokenRequest {
            namespace: text(&pod.metadata.namespace),
            pod: text(&pod.metadata.name),
            pod_uid: text(&pod.metadata.uid),
            audiences: Some(audience.to_owned()).filter(|a| !a.is_empty()).into_iter().collect(),
            expiration_seconds: seconds,
        };
        let asked = (Instant::now(), quorate_objects::time::timestamp());
        let mut client = NodesClient::new(channel);
        let answer = tokio::time::timeout(REQUEST_TIMEOUT, client.create_token(request)).await;
        let answer = answer.map_err(|_| TokenError::Timeout)?;
        let answer = answer?.into_inner();
        // Masters grant at least the requested lifetime or refuse. The expiry that they return is by
        // their own clock, so it is not used.
        let life = Duration::from_secs(seconds.unsigned_abs());
        Ok(CachedToken { token: answer.token, life, asked })
    }
}

#[cfg(test)]
#[path = "tokens_test.rs"]
mod tests;

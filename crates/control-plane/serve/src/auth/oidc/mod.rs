//! Authentication with the ID tokens of the ClusterConfig's issuers.
//!
//! Invariant: a token is verified against the cached ClusterConfig alone, whose status has the keys.
//! So no request waits for a provider, and all masters accept the same tokens.

mod refresh;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_objects::own::cluster_config::{ClusterConfig, KIND, NAME};
use quorate_objects::time;
use quorate_oidc::{Identity, Jwt, Refusal, unverified_claims, verify};
use quorate_registry::Registry;
use tokio::sync::Notify;

use super::User;

/// How often an open stream looks at the wall clock and the settings.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Why a request is not authenticated.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// It has no credentials, or none that the cluster knows.
    #[error("Unauthorized")]
    Unknown,
    #[error("Unauthorized: {0}")]
    IdToken(Refusal),
    /// The same request may succeed in a moment.
    #[error("fetching the keys of the ID token's issuer; retry")]
    FetchingKeys,
}

pub(super) struct Issuers {
    registry: Registry,
    /// The object as it was last seen, so that nobody is refused while the leader recreates it.
    last: Mutex<Arc<ClusterConfig>>,
    /// By issuer URL.
    fetches: Mutex<BTreeMap<String, refresh::Fetches>>,
    wake: Notify,
}

fn issuers(config: &ClusterConfig) -> &[Jwt] {
    config.spec.authentication.as_ref().map(|it| it.jwt.as_slice()).unwrap_or_default()
}

/// `None` if the token names no configured issuer.
fn identify<'a>(
    config: &'a ClusterConfig,
    token: &str,
) -> Option<(&'a Jwt, Result<Identity, Refusal>)> {
    if issuers(config).is_empty() {
        return None;
    }
    let claims = unverified_claims(token)?;
    let jwt = issuers(config).iter().find(|jwt| claims["iss"] == jwt.issuer.url.as_str())?;
    let keys = config.status.keys_of(&jwt.issuer.url);
    Some((jwt, verify(jwt, keys, token, time::timestamp().as_second())))
}

impl Issuers {
    pub fn new(registry: Registry) -> Arc<Self> {
        let (last, fetches) = (Mutex::default(), Mutex::default());
        Arc::new(Self { registry, last, fetches, wake: Notify::new() })
    }

    fn config(&self) -> Arc<ClusterConfig> {
        let mut last = self.last.lock();
        let stored = self.registry.cache().get(&KIND, "", NAME);
        if let Some(config) = stored.and_then(|object| object.typed::<ClusterConfig>().ok()) {
            *last = config;
        }
        Arc::clone(&last)
    }

    /// `None` if the token names no configured issuer.
    pub fn authenticate(
        self: &Arc<Self>,
        token: &str,
    ) -> Option<Result<(User, Validity), Rejection>> {
        let config = self.config();
        let (jwt, verified) = identify(&config, token)?;
        Some(match verified {
            Ok(identity) => {
                let user = User { name: identity.name.clone(), ..User::default() };
                let user = user.with_groups(identity.groups.iter().cloned());
                let (issuers, token) = (Arc::clone(self), token.to_owned());
                Ok((user, Validity { issuers, config, token, identity }))
            }
            Err(Refusal::UnknownKey) if self.request_keys(&jwt.issuer.url) => {
                Err(Rejection::FetchingKeys)
            }
            Err(refusal) => Err(Rejection::IdToken(refusal)),
        })
    }
}

/// The time for which an accepted ID token stays so.
#[derive(Clone)]
pub struct Validity {
    issuers: Arc<Issuers>,
    /// What the token was last verified against.
    config: Arc<ClusterConfig>,
    token: String,
    identity: Identity,
}

impl Validity {
    /// Resolves once the token has expired, or no longer names the same user: its issuer or its key
    /// is gone, or the rules have changed.
    pub async fn ended(mut self) {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            if time::timestamp().as_second() > self.identity.valid_until {
                return;
            }
            let config = self.issuers.config();
            if !Arc::ptr_eq(&config, &self.config) {
                let identity = identify(&config, &self.token).and_then(|(_, found)| found.ok());
                if identity.as_ref() != Some(&self.identity) {
                    return;
                }
                self.config = config;
            }
        }
    }
}

//! ACME account controller: registers the cluster with the CA of the settings, and again verifies
//! the account whenever they change.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use instant_acme::{AccountCredentials, ExternalAccountKey, NewAccount};
use k8s_openapi::api::core::v1::Secret;
use parking_lot::Mutex;
use quorate_objects::acme::{self, Account, Settings};
use quorate_objects::own::cluster_config::{self, ClusterConfig, NAME};
use quorate_registry::ObjectEvent;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::ledger::backoff;
use super::order::{Failure, describe, is_problem};
use super::record::Record;
use super::transport::CaClient;
use super::{AcmeError, config, now, solver, tolerate};
use crate::api_access::ApiAccess;
use crate::framework::{Context, Controller, ControllerError, Key, Requeue};

/// The record with the account's key. It is kept when ACME is disabled.
const RECORD: &str = "acme-account";

#[derive(Serialize, Deserialize)]
struct Stored {
    directory: String,
    credentials: AccountCredentials,
    /// Of the external account that it is bound to.
    key_id: Option<String>,
}

/// The account with the CA of `settings`.
fn load(context: &Context, settings: &Settings) -> Result<Option<Stored>, AcmeError> {
    let stored = Record::load(context, RECORD).parse::<Stored>()?;
    Ok(stored.filter(|it| it.directory == settings.directory))
}

/// The key ID and the key of the external account with the CA of `settings`.
fn binding(
    context: &Context,
    settings: &Settings,
) -> Result<Option<(String, ExternalAccountKey)>, AcmeError> {
    let Some(secret) = context.try_get::<Secret>(acme::NAMESPACE, acme::BINDING)? else {
        return Ok(None);
    };
    let entry = |key: &str| secret.data.as_ref().and_then(|data| data.get(key));
    let [Some(directory), Some(id), Some(key)] = ["directory", "keyId", "key"].map(entry) else {
        return Err(AcmeError::Damaged(acme::BINDING.to_owned()));
    };
    let id = String::from_utf8_lossy(&id.0).into_owned();
    let is_for_this_ca = directory.0 == settings.directory.as_bytes();
    Ok(is_for_this_ca.then(|| (id.clone(), ExternalAccountKey::new(id, &key.0))))
}

/// Opens the registered account, which fetches the CA's directory.
pub(super) async fn open(
    context: &Context,
    settings: &Settings,
    ca: &CaClient,
) -> Result<instant_acme::Account, Failure> {
    let missing = || Failure::Transient("waiting for the ACME account".to_owned());
    let stored = load(context, settings).map_err(|it| Failure::Transient(it.to_string()))?;
    let credentials = stored.ok_or_else(missing)?.credentials;
    let opened = ca.builder().from_credentials(credentials);
    opened.await.map_err(|error| Failure::Transient(describe(&error)))
}

/// The only key is the ClusterConfig.
pub(crate) struct AcmeAccount {
    context: Arc<Context>,
    has_tls: bool,
    /// The end of the CA's `Retry-After`, and the generation of the settings that it has refused.
    hold: Mutex<Option<(Instant, u64)>>,
}

impl AcmeAccount {
    pub(crate) fn new(context: Arc<Context>, access: &ApiAccess) -> Self {
        Self { context, has_tls: !(access.ca_certificate)().is_empty(), hold: Mutex::default() }
    }

    /// Updates the stored account, or creates one if the CA does not know it or the binding is new.
    async fn register(
        &self,
        settings: &Settings,
        ca: &CaClient,
    ) -> Result<instant_acme::Account, AcmeError> {
        if !self.has_tls {
            return Err(AcmeError::NeedsTls);
        }
        let mailto = format!("mailto:{}", settings.email);
        let contacts = if settings.email.is_empty() { Vec::new() } else { vec![mailto.as_str()] };
        let (key_id, key) = binding(&self.context, settings)?.unzip();
        let stored = load(&self.context, settings)?;
        if let Some(stored) = stored.filter(|it| key_id.is_none() || it.key_id == key_id) {
            let account = ca.builder().from_credentials(stored.credentials).await?;
            match account.update_contacts(&contacts).await {
                Ok(()) => return Ok(account),
                Err(error)
                    if is_problem(&error, "accountDoesNotExist")
                        || is_problem(&error, "unauthorized") => {}
                Err(error) => return Err(error.into()),
            }
        }
        let request = NewAccount {
            contact: &contacts,
            terms_of_service_agreed: true,
            only_return_existing: false,
        };
        let created = ca.builder().create(&request, settings.directory.clone(), key.as_ref()).await;
        let (account, credentials) = created?;
        let stored = Stored { directory: settings.directory.clone(), credentials, key_id };
        let json = serde_json::to_vec(&stored).map_err(ControllerError::from)?;
        let mut record = Record::load(&self.context, RECORD);
        record.save(&self.context, json).await.map_err(AcmeError::StoreKey)?;
        Ok(account)
    }

    async fn publish(&self, account: &Account) -> Result<(), ControllerError> {
        let change = |config: &mut ClusterConfig| {
            config.status.acme.account = Some(account.clone().map(|it| it.to_string()));
            config.spec.acme.is_some()
        };
        self.context.change_status("", NAME, change).await.map(drop)
    }
}

#[async_trait]
impl Controller for AcmeAccount {
    fn name(&self) -> &'static str {
        "acme-account"
    }

    fn keys_for_event(&self, event: &ObjectEvent) -> Vec<Key> {
        let Some(object) = &event.object else { return Vec::new() };
        let is_ours = object.namespace() == acme::NAMESPACE
            && [RECORD, solver::SERVICE].contains(&object.name());
        if is_ours || *object.kind == cluster_config::KIND { self.all_keys() } else { Vec::new() }
    }

    fn all_keys(&self) -> Vec<Key> {
        vec![Key::new(&cluster_config::KIND, "", NAME)]
    }

    fn workers(&self) -> Option<usize> {
        Some(1)
    }

    async fn reconcile(&self, _: &Key) -> Result<Requeue, ControllerError> {
        let config = config(&self.context)?;
        let Some(spec) = &config.spec.acme else {
            return solver::remove_service(&self.context).await.map(|()| Requeue::Done);
        };
        let (settings, mut account) = (spec.settings(), config.status.acme.account());
        // Without TLS the masters would take a forwarded request for an administrator's.
        if self.has_tls {
            tolerate(solver::ensure_service(&self.context, &config.metadata).await)?;
        }
        if account.is_ready(&settings) && matches!(load(&self.context, &settings), Ok(Some(_))) {
            return Ok(Requeue::Done);
        }
        if account.generation != settings.generation {
            (account.generation, account.attempts) = (settings.generation, 0);
        }
        let hold = *self.hold.lock();
        if let Some((until, generation)) = hold
            && generation == settings.generation
            && until > Instant::now()
        {
            return Ok(Requeue::After(until.saturating_duration_since(Instant::now())));
        }
        // An attempt that lies further in the future was dated by a wrong clock.
        let (now, delay) = (now(), backoff(account.attempts));
        if now.abs_diff(account.attempted) < delay.unsigned_abs() {
            let left = (account.attempted + delay).abs_diff(now);
            return Ok(Requeue::After(Duration::from_secs(left)));
        }
        // Stored first, so that a crash loop backs off too.
        account.attempts = account.attempts.saturating_add(1);
        account.attempted = now;
        account.error.clear();
        self.publish(&account).await?;
        let ca = CaClient::new(self.context.registry(), &settings);
        match Box::pin(self.register(&settings, &ca)).await {
            Ok(registered) => {
                tracing::info!(account = registered.id(), "registered ACME account");
                account.url = registered.id().to_owned();
                account.thumbprint = registered.key_thumbprint().to_owned();
                account.attempts = 0;
            }
            Err(error) => {
                tracing::warn!(%error, "failed to register ACME account");
                account.error = error.to_string();
                let delay = Duration::from_secs(ca.retry_after().unwrap_or(0).unsigned_abs());
                *self.hold.lock() = Some((Instant::now() + delay, settings.generation));
            }
        }
        self.publish(&account).await?;
        Ok(Requeue::Done)
    }
}

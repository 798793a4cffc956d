//! The records of release 0.3: the ConfigMap with the settings and the account, which the CLI edits,
//! and the annotations of a TLS Secret.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use quorate_objects::acme::{self, Account, Settings, Spec};
use quorate_objects::kinds;
use quorate_objects::own::cluster_config::ClusterConfig;
use quorate_registry::Propagation;

use super::{AcmeError, account_of};
use crate::api_access::meta;
use crate::framework::context::Context;
use crate::framework::error::ControllerError;

/// The directory of the CA that issued the certificate.
pub(super) const DIRECTORY_ANNOTATION: &str = "quorate.dev/acme-directory";
/// A hash of the certificate as it was written. It shows that a user has replaced the certificate
/// and kept the annotations, as `kubectl apply` does.
pub(super) const HASH_ANNOTATION: &str = "quorate.dev/acme-hash";

/// The CA of the certificate with this hash, by its Secret's own account. That covers a Secret that is
/// newer than its Certificate, or has been restored. A false one affects only that Secret.
pub(super) fn directory_of(secret: &Secret, hash: &str) -> Option<String> {
    let annotation = |key: &str| acme::annotation(&secret.metadata, key).unwrap_or_default();
    (annotation(HASH_ANNOTATION) == hash).then(|| annotation(DIRECTORY_ANNOTATION).to_owned())
}

pub(super) fn config_map(context: &Context) -> Result<Option<Arc<ConfigMap>>, ControllerError> {
    context.try_get(acme::NAMESPACE, acme::SETTINGS)
}

pub(super) fn configuration(context: &Context) -> Result<(Settings, Account), AcmeError> {
    let map = config_map(context)?.ok_or(AcmeError::Disabled)?;
    Ok((Spec::of(&map)?.settings(), Account::of(&map)))
}

pub(super) async fn save_account(
    context: &Context,
    account: &Account,
) -> Result<(), ControllerError> {
    context.caught_up().await?;
    let Some(old) = config_map(context)? else { return Ok(()) };
    write(context, Some(&old), None, account).await
}

async fn write(
    context: &Context,
    old: Option<&ConfigMap>,
    spec: Option<&Spec>,
    account: &Account,
) -> Result<(), ControllerError> {
    let metadata = meta(acme::NAMESPACE, acme::SETTINGS);
    let mut map = old.cloned().unwrap_or(ConfigMap { metadata, ..ConfigMap::default() });
    let data = map.data.get_or_insert_default();
    data.extend(spec.into_iter().flat_map(Spec::entries).map(|(key, value)| (key.into(), value)));
    data.insert(acme::ACCOUNT_KEY.to_owned(), serde_json::to_string(account)?);
    match old {
        Some(old) if *old == map => Ok(()),
        Some(_) => context.update(&map).await.map(drop),
        None => context.create(&map).await.map(drop),
    }
}

/// Copies the settings from whichever of `config` and the ConfigMap has changed, and publishes the
/// account. If both have changed, `config` wins. The caller stores it.
pub(crate) async fn sync_config_map(
    context: &Context,
    config: &mut ClusterConfig,
) -> Result<(), ControllerError> {
    let hash = |spec: &Option<Spec>| spec.as_ref().map(|it| it.settings().generation.to_string());
    let (spec, status) = (&mut config.spec.acme, &mut config.status.acme);
    let map = config_map(context)?;
    if config.metadata.uid.is_none() {
        status.account = map.as_deref().map(|map| Account::of(map).map(|it| it.to_string()));
    }
    status.error = None;
    let is_edited = hash(spec) != status.settings_hash;
    match map.as_deref().map(Spec::of).transpose() {
        _ if is_edited => {}
        Ok(theirs) if hash(&theirs) == status.settings_hash => {}
        Ok(theirs) => (status.settings_hash, *spec) = (hash(&theirs), theirs),
        Err(error) => {
            status.error = Some(error.to_string());
            return Ok(());
        }
    }
    status.account.take_if(|_| spec.is_none());
    let written = match (spec.as_ref(), map.as_deref()) {
        (Some(spec), old) => {
            write(context, old, is_edited.then_some(spec), &account_of(status)).await
        }
        (None, Some(old)) => {
            context.delete(&kinds::CONFIG_MAP, &old.metadata, None, Propagation::Background).await
        }
        (None, None) => Ok(()),
    };
    match written {
        Ok(()) => status.settings_hash = hash(spec),
        // A refusal, as by a webhook, must not hold up the other settings.
        Err(ControllerError::Other(error)) => status.error = Some(error),
        Err(error) => return Err(error),
    }
    Ok(())
}

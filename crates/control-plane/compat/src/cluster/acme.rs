//! Adapter for the ConfigMap `kube-system/acme`, in which release 0.3 kept the ACME settings and the
//! account. `quorate acme` still edits and reads it, so it and the ClusterConfig follow each other.

use std::sync::Arc;

use async_trait::async_trait;
use k8s_openapi::api::core::v1::ConfigMap;
use quorate_controllers::framework::{Context, Controller, ControllerError, Key, Requeue};
use quorate_objects::acme::{ACCOUNT_KEY, Account, NAMESPACE, SETTINGS, Spec};
use quorate_objects::kinds;
use quorate_objects::own::cluster_config::{self, ClusterConfig, NAME};
use quorate_registry::{ObjectEvent, Propagation};

/// The ClusterConfig to create, if only the ConfigMap exists. With it, no controller finds ACME
/// disabled or the account unregistered.
pub(super) fn first_config(context: &Context) -> Option<ClusterConfig> {
    if context.registry().cache().get(&cluster_config::KIND, "", NAME).is_some() {
        return None;
    }
    let map = context.get::<ConfigMap>(NAMESPACE, SETTINGS)?;
    let mut config = ClusterConfig::default();
    config.metadata.name = Some(NAME.to_owned());
    // The adapter reports invalid settings.
    config.spec.acme = Spec::of(&map).ok();
    config.status.acme.settings_hash = hash(&config.spec.acme);
    config.status.acme.account = Some(Account::of(&map).map(|it| it.to_string()));
    Some(config)
}

fn hash(spec: &Option<Spec>) -> Option<String> {
    spec.as_ref().map(|spec| spec.settings().generation.to_string())
}

/// The only key is the ClusterConfig.
pub(super) struct AcmeConfigMap {
    pub context: Arc<Context>,
}

impl AcmeConfigMap {
    /// Copies the settings from whichever of `config` and the ConfigMap has changed, and publishes the
    /// account. If both have changed, `config` wins. The caller stores it.
    async fn sync(&self, config: &mut ClusterConfig) -> Result<(), ControllerError> {
        let (spec, status) = (&mut config.spec.acme, &mut config.status.acme);
        let map = self.context.try_get::<ConfigMap>(NAMESPACE, SETTINGS)?;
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
                self.write(old, is_edited.then_some(spec), &status.account()).await
            }
            (None, Some(old)) => {
                let (kind, background) = (&kinds::CONFIG_MAP, Propagation::Background);
                self.context.delete(kind, &old.metadata, None, background).await
            }
            (None, None) => Ok(()),
        };
        match written {
            Ok(()) => status.settings_hash = hash(spec),
            // A refusal, as by a webhook, is for the administrator to see.
            Err(ControllerError::Other(error)) => status.error = Some(error),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    async fn write(
        &self,
        old: Option<&ConfigMap>,
        spec: Option<&Spec>,
        account: &Account,
    ) -> Result<(), ControllerError> {
        let mut map = old.cloned().unwrap_or_default();
        map.metadata.namespace = Some(NAMESPACE.to_owned());
        map.metadata.name = Some(SETTINGS.to_owned());
        let data = map.data.get_or_insert_default();
        let entries = spec.into_iter().flat_map(Spec::entries);
        data.extend(entries.map(|(key, value)| (key.into(), value)));
        data.insert(ACCOUNT_KEY.to_owned(), serde_json::to_string(account)?);
        match old {
            Some(old) if *old == map => Ok(()),
            Some(_) => self.context.update(&map).await.map(drop),
            None => self.context.create(&map).await.map(drop),
        }
    }
}

#[async_trait]
impl Controller for AcmeConfigMap {
    fn name(&self) -> &'static str {
        "acme-config-map"
    }

    fn keys_for_event(&self, event: &ObjectEvent) -> Vec<Key> {
        let Some(object) = &event.object else { return Vec::new() };
        let is_map = *object.kind == kinds::CONFIG_MAP
            && (object.namespace(), object.name()) == (NAMESPACE, SETTINGS);
        if is_map || *object.kind == cluster_config::KIND { self.all_keys() } else { Vec::new() }
    }

    fn all_keys(&self) -> Vec<Key> {
        vec![Key::new(&cluster_config::KIND, "", NAME)]
    }

    fn workers(&self) -> Option<usize> {
        Some(1)
    }

    async fn reconcile(&self, _: &Key) -> Result<Requeue, ControllerError> {
        let Some(old) = self.context.try_get::<ClusterConfig>("", NAME)? else {
            return Ok(Requeue::Done);
        };
        let mut config = ClusterConfig::clone(&old);
        Box::pin(self.sync(&mut config)).await?;
        // Invariant: spec and status are one write, so no leader takes our change for a user's.
        if config != *old {
            self.context.update(&config).await?;
        }
        Ok(Requeue::Done)
    }
}

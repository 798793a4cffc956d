//! ClusterConfig controller: creates the object, starts an Operation when its encryption setting
//! changes, and makes that setting follow what the nodes are told.

use std::sync::Arc;

use async_trait::async_trait;
use k8s_openapi::api::core::v1::ConfigMap;
use parking_lot::Mutex;
use quorate_objects::kinds;
use quorate_objects::own::cluster_config::{self, ClusterConfig, NAME};
use quorate_objects::own::operation::{self, CLUSTER_NAMESPACE, Operation, Type, Work};
use quorate_objects::pod_network::{Encryption, SETTINGS_NAME, SETTINGS_NAMESPACE};
use quorate_registry::ObjectEvent;

use crate::api_access::{created, meta};
use crate::framework::{Context, Controller, ControllerError, Key, Requeue};

pub(crate) struct ClusterConfigs {
    context: Arc<Context>,
    /// The object as it was last seen, so that deleting it changes no setting.
    last: Mutex<Arc<ClusterConfig>>,
}

impl ClusterConfigs {
    pub(crate) fn new(context: Arc<Context>) -> Self {
        Self { context, last: Mutex::default() }
    }

    async fn sync_network(&self, config: &mut ClusterConfig) -> Result<(), ControllerError> {
        let (wanted, status) =
            (&mut config.spec.encrypt_pod_network, &mut config.status.pod_network);
        // Read before the ConfigMap, which then has the last write of a finished operation.
        let mut is_busy = false;
        for object in
            self.context.registry().cache().list(&operation::KIND, Some(CLUSTER_NAMESPACE))
        {
            let one = object.typed::<Operation>()?;
            let is_network = one.is(Type::EncryptNetwork) || one.is(Type::DecryptNetwork);
            is_busy |= is_network && !one.status.phase.is_finished();
            if one.metadata.name == status.operation {
                status.error.clone_from(&one.status.error);
            }
        }
        let map = self.context.try_get::<ConfigMap>(SETTINGS_NAMESPACE, SETTINGS_NAME)?;
        let actual = Encryption::of(map.as_deref());
        actual.as_str().clone_into(&mut status.encryption);
        if is_busy {
            return Ok(());
        }
        let settled = (actual != Encryption::Preparing).then_some(actual == Encryption::WireGuard);
        match *wanted {
            Some(encrypt) if *wanted != status.requested && *wanted != settled => {
                let work = if encrypt {
                    Work::EncryptNetwork { timeout_seconds: None }
                } else {
                    Work::DecryptNetwork { timeout_seconds: None }
                };
                let mut operation = Operation::new(CLUSTER_NAMESPACE, work);
                // The name makes it one per generation, whichever leader creates it.
                let uid = config.metadata.uid.as_deref().unwrap_or_default();
                let name = format!("config-{uid:.8}-{}", config.metadata.generation.unwrap_or(0));
                operation.metadata = meta(CLUSTER_NAMESPACE, &name);
                created(self.context.create(&operation).await)?;
                (status.operation, status.error) = (Some(name), None);
            }
            _ => *wanted = settled.or(*wanted),
        }
        status.requested = *wanted;
        Ok(())
    }
}

#[async_trait]
impl Controller for ClusterConfigs {
    fn name(&self) -> &'static str {
        "cluster-config"
    }

    fn keys_for_event(&self, event: &ObjectEvent) -> Vec<Key> {
        let Some(object) = &event.object else { return Vec::new() };
        let is_network = object.namespace() == SETTINGS_NAMESPACE
            && (*object.kind == operation::KIND
                || (*object.kind == kinds::CONFIG_MAP && object.name() == SETTINGS_NAME));
        if is_network || *object.kind == cluster_config::KIND {
            self.all_keys()
        } else {
            Vec::new()
        }
    }

    fn all_keys(&self) -> Vec<Key> {
        vec![Key::new(&cluster_config::KIND, "", NAME)]
    }

    fn workers(&self) -> Option<usize> {
        Some(1)
    }

    async fn reconcile(&self, _: &Key) -> Result<Requeue, ControllerError> {
        let old = self.context.try_get::<ClusterConfig>("", NAME)?;
        let mut config = old.as_deref().cloned().unwrap_or_default();
        if let Some(old) = &old {
            *self.last.lock() = Arc::clone(old);
        } else {
            let last = Arc::clone(&self.last.lock());
            config.metadata.name = Some(NAME.to_owned());
            config.spec.acme.clone_from(&last.spec.acme);
            config.spec.keep_secrets_on_nodes = last.spec.keep_secrets_on_nodes;
            config.spec.backup.clone_from(&last.spec.backup);
            config.spec.ipv6 = last.spec.ipv6;
            config.spec.authentication.clone_from(&last.spec.authentication);
            config.status.acme.clone_from(&last.status.acme);
            config.status.issuers.clone_from(&last.status.issuers);
        }
        let issuers = || config.spec.authentication.iter().flat_map(|it| &it.jwt);
        config.status.issuers.retain(|keys| issuers().any(|jwt| jwt.issuer.url == keys.url));
        config.status.observed_generation = config.metadata.generation.or(Some(1));
        Box::pin(self.sync_network(&mut config)).await?;
        // Invariant: spec and status are one write, so no leader takes our change for a user's.
        match old {
            None => created(self.context.create(&config).await)?,
            Some(old) if *old != config => drop(self.context.update(&config).await?),
            Some(_) => {}
        }
        Ok(Requeue::Done)
    }
}

#[cfg(test)]
#[path = "cluster_config_test.rs"]
mod tests;

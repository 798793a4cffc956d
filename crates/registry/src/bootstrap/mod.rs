//! Bootstrap: starts the registry and its background tasks, and creates the system namespaces, the
//! default StorageClass and the default RBAC policy.

mod roles;

use std::sync::Arc;

use quorate_objects::storage;
use quorate_store::{SharedStore, Term};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use crate::admission::locks::NamespaceLocks;
use crate::cache::pending_writes::PendingWrites;
use crate::cache::{Cache, reflector};
use crate::cidrs::Cidrs;
use crate::error::RegistryError;
use crate::events::EventRecorder;
use crate::heartbeats::Heartbeats;
use crate::options::{RegistryOptions, WriteOptions};
use crate::placement::PlacementChannel;
use crate::registry::{Inner, Registry};
use crate::txn::proposer::Proposer;
use crate::write::delete::SYSTEM_NAMESPACES;
use crate::write::{events, kind_of};

impl Registry {
    /// Starts the cache and the recorder of events, which run until `cancel`.
    #[must_use]
    pub fn start(store: SharedStore, options: RegistryOptions, cancel: CancellationToken) -> Self {
        let cache = Arc::new(Cache::new(options.watch_ring));
        let (events, queue) = EventRecorder::new();
        // Task "registry cache": ends with `cancel` only; it logs and retries its failures.
        let pending_writes = Arc::<PendingWrites>::default();
        let known = Arc::clone(&pending_writes);
        let feed = reflector::run(Arc::clone(&store), Arc::clone(&cache), known, cancel.clone());
        tokio::spawn(feed);
        let (heartbeats, metrics) = <(Arc<Heartbeats>, _)>::default();
        heartbeats.serve_peer_queries(&*store);
        let quota_locks = NamespaceLocks::default();
        let proposer = Proposer::new(Arc::clone(&store), options.request_timeout);
        let registry = Self {
            inner: Arc::new(Inner {
                store,
                proposer,
                cache,
                options,
                heartbeats,
                metrics,
                events,
                quota_locks,
                pending_writes,
                placements: PlacementChannel::default(),
                cidrs: Cidrs::default(),
            }),
        };
        // Task "event recorder": ends with `cancel` only; an event that cannot be written is
        // logged and dropped.
        tokio::spawn(events::run(registry.clone(), queue, cancel));
        registry
    }

    /// Creates the namespaces `default` and `kube-system` and the storage class `local` when they
    /// are missing. A new leader calls it.
    ///
    /// # Errors
    /// Those of [`Registry::create`].
    pub async fn ensure_system_objects(&self, fence: Option<Term>) -> Result<(), RegistryError> {
        let options = WriteOptions { fence, ..WriteOptions::default() };
        let namespace =
            |name| json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
        // Whoever wants another default takes the annotation away; the class stays.
        let class = json!({
            "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass",
            "metadata": {
                "name": storage::LOCAL_CLASS, "annotations": {(storage::DEFAULT_CLASS): "true"},
            },
            "provisioner": storage::PROVISIONER,
            "volumeBindingMode": "WaitForFirstConsumer",
        });
        for object in SYSTEM_NAMESPACES.map(namespace).into_iter().chain([class]) {
            match self.create(object, &options).await {
                Ok(_) | Err(RegistryError::AlreadyExists { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Creates the roles and bindings that every cluster has when they are missing, and puts
    /// right those that differ and do not say that they shall stay
    /// (`rbac.authorization.kubernetes.io/autoupdate: "false"`). Writes nothing when all are as
    /// they should be.
    ///
    /// # Errors
    /// Those of [`Registry::create`] and [`Registry::update`].
    pub async fn ensure_system_roles(&self, fence: Option<Term>) -> Result<(), RegistryError> {
        let options = WriteOptions { fence, ..WriteOptions::default() };
        for wanted in roles::all() {
            let kind = kind_of(&wanted)?;
            let name = wanted["metadata"]["name"].as_str().unwrap_or_default();
            let done = match self.cache().get(kind, "", name) {
                None => self.create(wanted, &options).await,
                Some(found) if differs(&found.value(), &wanted) => {
                    self.update(wanted, &options).await
                }
                Some(_) => continue,
            };
            match done {
                Ok(_) | Err(RegistryError::AlreadyExists { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

/// Is a default role or binding not what it should be, and may be put right? Subjects that users
/// have added to a binding stay.
fn differs(found: &Value, wanted: &Value) -> bool {
    let keep = "rbac.authorization.kubernetes.io/autoupdate";
    if found["metadata"]["annotations"][keep] == "false" {
        return false;
    }
    let same = |field: &str| {
        let empty = |value: &Value| value.is_null() || value.as_array().is_some_and(Vec::is_empty);
        found[field] == wanted[field] || (empty(&found[field]) && empty(&wanted[field]))
    };
    !same("rules") || !same("aggregationRule")
}

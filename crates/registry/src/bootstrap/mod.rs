//! Bootstrap: starts the registry and its background tasks, and creates the built-in objects and
//! the default RBAC policy.

mod objects;
mod roles;

use std::sync::Arc;

use quorate_objects::rbac;
use quorate_store::{SharedStore, Term};
use serde_json::Value;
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
                aggregator: parking_lot::Mutex::default(),
                plugins: crate::admission::chain::Plugins::default(),
                caught_up: false.into(),
            }),
        };
        // Task "event recorder": ends with `cancel` only; an event that cannot be written is
        // logged and dropped.
        tokio::spawn(events::run(registry.clone(), queue, cancel));
        registry
    }

    /// Creates the system namespaces and PriorityClasses, the StorageClass `local` and the Role for
    /// extension API servers when they are missing. A new leader calls it.
    ///
    /// # Errors
    /// Those of [`Registry::create`].
    pub async fn ensure_system_objects(&self, fence: Option<Term>) -> Result<(), RegistryError> {
        let options = WriteOptions { fence, skip_plugins: true, ..WriteOptions::default() };
        for object in objects::required() {
            self.create_if_missing(object, &options).await?;
        }
        for object in objects::optional() {
            match self.create_if_missing(object, &options).await {
                Ok(()) => {}
                Err(
                    error @ (RegistryError::Fenced(_)
                    | RegistryError::Timeout(_)
                    | RegistryError::OutcomeUnknown(_)),
                ) => return Err(error),
                // A full store or a quota must not keep the controllers from starting. The next
                // leader tries again.
                Err(error) => tracing::warn!(%error, "failed to create a built-in object"),
            }
        }
        Ok(())
    }

    async fn create_if_missing(
        &self,
        object: Value,
        options: &WriteOptions,
    ) -> Result<(), RegistryError> {
        let name = object["metadata"]["name"].as_str().unwrap_or_default();
        let namespace = object["metadata"]["namespace"].as_str().unwrap_or_default();
        if self.cache().get(kind_of(&object)?, namespace, name).is_some() {
            return Ok(());
        }
        match self.create(object, options).await {
            Ok(_) | Err(RegistryError::AlreadyExists { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Creates the roles and bindings that every cluster has when they are missing, and puts
    /// right those that differ and do not say that they shall stay
    /// (`rbac.authorization.kubernetes.io/autoupdate: "false"`). Writes nothing when all are as
    /// they should be.
    ///
    /// # Errors
    /// Those of [`Registry::create`] and [`Registry::update`].
    pub async fn ensure_system_roles(&self, fence: Option<Term>) -> Result<(), RegistryError> {
        let options = WriteOptions { fence, skip_plugins: true, ..WriteOptions::default() };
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
    // The aggregation controller maintains the rules of a role that it has filled in.
    let filled = wanted["aggregationRule"].is_object()
        && found["metadata"]["annotations"][rbac::AGGREGATED_ANNOTATION].is_string();
    !((filled || same("rules")) && same("aggregationRule"))
}

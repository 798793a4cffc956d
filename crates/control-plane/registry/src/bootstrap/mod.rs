//! Bootstrap: starts the registry and its background tasks, and creates the built-in objects and
//! the default RBAC policy.

mod objects;
mod roles;

use std::sync::Arc;

use quorate_objects::rbac;
use quorate_store::{SharedStore, Term};
use serde_json::Value;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::admission::locks::NamespaceLocks;
use crate::cache::pending_writes::PendingWrites;
use crate::cache::{Cache, reflector};
use crate::cidrs::Cidrs;
use crate::error::RegistryError;
use crate::events::EventRecorder;
use crate::heartbeats::Heartbeats;
use crate::leader_monitor::LeaderMonitor;
use crate::options::{RegistryOptions, WriteOptions};
use crate::peer_query::Responder;
use crate::placement::{self, PlacementChannel};
use crate::registry::{Inner, Registry};
use crate::sealer::Sealer;
use crate::txn::proposer::Proposer;
use crate::txn::sealing::SealingProposer;
use crate::write::{events, kind_of};

impl Registry {
    /// Starts the watch cache and the event recorder, which run until `cancel` is triggered.
    #[must_use]
    pub fn start(store: SharedStore, options: RegistryOptions, cancel: CancellationToken) -> Self {
        let cache = Arc::new(Cache::new(options.watch_ring));
        let (events, queue) = EventRecorder::new();
        let sealer = Sealer::new(Arc::clone(&store), options.keys.clone());
        let pending_writes = Arc::<PendingWrites>::default();
        let known = Arc::clone(&pending_writes);
        let feed = reflector::run(sealer.clone(), Arc::clone(&cache), known, cancel.clone());
        let (fail, failure) = watch::channel(None);
        // Task "registry cache": logs and retries store errors. It exits on `cancel`, or if a
        // Secret cannot be decrypted (see `Registry::failed`).
        tokio::spawn(async move {
            if let Err(error) = feed.await {
                tracing::error!(%error, "failed to decrypt a Secret; the watch cache has stopped");
                fail.send_replace(Some(error.to_string()));
            }
        });
        let (heartbeats, metrics) = <(Arc<Heartbeats>, _)>::default();
        let responder = Responder::install(&*store, Arc::clone(&heartbeats));
        let quota_locks = NamespaceLocks::default();
        let proposer = Proposer::new(Arc::clone(&store), options.request_timeout);
        let registry = Self {
            inner: Arc::new(Inner {
                leader_monitor: LeaderMonitor::start(Arc::clone(&store), cancel.clone()),
                store,
                proposer: SealingProposer { proposer, sealer },
                cache,
                options,
                heartbeats,
                fencing_leases: crate::FencingLeases::default(),
                responder,
                metrics,
                events,
                quota_locks,
                pending_writes,
                placements: PlacementChannel::default(),
                cidrs: Cidrs::default(),
                aggregator: parking_lot::Mutex::default(),
                volume_agents: parking_lot::Mutex::default(),
                webhooks: crate::admission::webhook::Webhooks::default(),
                token_clock: crate::token_clock::TokenClock::default(),
                caught_up: false.into(),
                failure,
            }),
        };
        // Task "departed nodes": cannot fail, and exits only on `cancel`.
        let sweep = crate::departed_nodes::run(registry.clone());
        tokio::spawn(cancel.clone().run_until_cancelled_owned(sweep));
        placement::start(&registry, &cancel);
        // Task "event recorder": exits only on `cancel`. An event that cannot be written is logged
        // and dropped.
        tokio::spawn(events::run(registry.clone(), queue, cancel));
        registry
    }

    /// Creates the system namespaces and PriorityClasses, the StorageClass `local` and the Role for
    /// extension API servers when they are missing. A new leader calls it. In a new cluster it first
    /// enables encryption at rest, if this master has a key.
    ///
    /// # Errors
    /// The same as [`Registry::create`].
    pub async fn ensure_system_objects(&self, fence: Option<Term>) -> Result<(), RegistryError> {
        let options =
            WriteOptions { origin: fence.into(), skip_plugins: true, ..WriteOptions::default() };
        Box::pin(self.inner.proposer.encrypt_new_cluster(fence)).await?;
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

    /// Creates missing default roles and bindings, and restores the rules of roles and the subjects
    /// of bindings unless they opt out with `rbac.authorization.kubernetes.io/autoupdate: "false"`.
    /// Writes nothing if all are up to date.
    ///
    /// # Errors
    /// The same as [`Registry::create`] and [`Registry::update`].
    pub async fn ensure_system_roles(&self, fence: Option<Term>) -> Result<(), RegistryError> {
        let options =
            WriteOptions { origin: fence.into(), skip_plugins: true, ..WriteOptions::default() };
        for wanted in roles::all() {
            let kind = kind_of(&wanted)?;
            let name = wanted["metadata"]["name"].as_str().unwrap_or_default();
            let Some(found) = self.cache().get(kind, "", name) else {
                self.create_if_missing(wanted, &options).await?;
                continue;
            };
            let is_binding = wanted["roleRef"].is_object();
            let Some(object) = restored(found.value(), wanted) else { continue };
            match self.update(object, &options).await {
                Ok(_) => {}
                Err(
                    error @ (RegistryError::Fenced(_)
                    | RegistryError::Timeout(_)
                    | RegistryError::OutcomeUnknown(_)
                    | RegistryError::Conflict { .. }),
                ) => return Err(error),
                // A full store, or a binding at the size limit, must not keep the controllers from
                // starting. The next leader tries again.
                Err(error) if is_binding => {
                    tracing::warn!(name = found.name(), %error, "failed to restore default binding");
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

/// The update that a default role or binding needs, if any. A binding keeps added subjects.
fn restored(mut found: Value, wanted: Value) -> Option<Value> {
    if found["metadata"]["annotations"]["rbac.authorization.kubernetes.io/autoupdate"] == "false" {
        return None;
    }
    let Some(defaults) = wanted["subjects"].as_array() else {
        return rules_differ(&found, &wanted).then_some(wanted);
    };
    let present = found["subjects"].as_array().map_or(&[][..], Vec::as_slice);
    let missing: Vec<&Value> = defaults.iter().filter(|it| !present.contains(it)).collect();
    // A binding that was recreated for another role must not grant that to the default subjects.
    if missing.is_empty() || found["roleRef"] != wanted["roleRef"] {
        return None;
    }
    let subjects: Value = present.iter().chain(missing).cloned().collect();
    found["subjects"] = subjects;
    Some(found)
}

fn rules_differ(found: &Value, wanted: &Value) -> bool {
    let same = |field: &str| {
        let empty = |value: &Value| value.is_null() || value.as_array().is_some_and(Vec::is_empty);
        found[field] == wanted[field] || (empty(&found[field]) && empty(&wanted[field]))
    };
    // The aggregation controller maintains the rules of a role that it has filled in.
    let filled = wanted["aggregationRule"].is_object()
        && found["metadata"]["annotations"][rbac::AGGREGATED_ANNOTATION].is_string();
    !((filled || same("rules")) && same("aggregationRule"))
}

#[cfg(test)]
#[path = "bootstrap_test.rs"]
mod tests;

//! [`Registry`] handle: its shared state, get and watch, and the load and commit steps that all
//! writes use.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use k8s_openapi::api::core::v1::Pod;
use quorate_objects::net::Ipv4Net;
use quorate_objects::{FieldSelector, Kind, Selector, kinds};
use quorate_store::{Consistency, MemberId, SharedStore, Term};
use serde_json::Value;
use tokio::sync::{mpsc, watch};

use crate::admission::chain::{Chain, Requester, Subject};
use crate::admission::locks::NamespaceLocks;
use crate::admission::webhook::Webhooks;
use crate::cache::Cache;
use crate::cache::pending_writes::PendingWrites;
use crate::cache::watcher::{ObjectWatcher, WatchOptions};
use crate::cidrs::{Cidrs, resolve};
use crate::error::RegistryError;
use crate::events::EventRecorder;
use crate::fencing_leases::FencingLeases;
use crate::heartbeats::Heartbeats;
use crate::leader_monitor::{LeaderContact, LeaderMonitor};
use crate::metrics::Metrics;
use crate::object::partial_decode::ScannedObject;
use crate::object::{Object, ObjectKey, scan_metadata};
use crate::options::RegistryOptions;
use crate::peer_query::{self, PeerTopic, Query, Responder};
use crate::placement::{NewPod, PlacementChannel};
use crate::remote::{Aggregator, Remote, VolumeAgents};
use crate::txn::sealing::SealingProposer;
use crate::txn::{Loaded, Outcome, TxnBuilder, read_object};

/// Typed objects over the store. Cheap to clone.
#[derive(Clone)]
pub struct Registry {
    pub(crate) inner: Arc<Inner>,
}

pub(crate) struct Inner {
    pub store: SharedStore,
    pub proposer: SealingProposer,
    pub cache: Arc<Cache>,
    pub options: RegistryOptions,
    pub heartbeats: Arc<Heartbeats>,
    pub fencing_leases: FencingLeases,
    pub leader_monitor: LeaderMonitor,
    pub responder: Arc<Responder>,
    pub metrics: Metrics,
    pub events: EventRecorder,
    pub quota_locks: NamespaceLocks,
    pub pending_writes: Arc<PendingWrites>,
    pub placements: PlacementChannel,
    pub cidrs: Cidrs,
    /// Weak, because the aggregator holds a registry.
    pub aggregator: parking_lot::Mutex<Option<Weak<dyn Aggregator>>>,
    /// Weak for the same reason.
    pub volume_agents: parking_lot::Mutex<Option<Weak<dyn VolumeAgents>>>,
    pub webhooks: Webhooks,
    pub token_clock: crate::token_clock::TokenClock,
    /// See [`Registry::has_caught_up`].
    pub caught_up: AtomicBool,
    /// See [`Registry::failed`].
    pub failure: watch::Receiver<Option<String>>,
}

impl Registry {
    /// Waits until the cache has loaded its initial list.
    ///
    /// # Errors
    /// [`RegistryError::Timeout`] if it has not within `timeout`.
    pub async fn wait_synced(&self, timeout: Duration) -> Result<(), RegistryError> {
        self.inner.cache.wait(1, timeout).await
    }

    /// Resolves, with the reason, when a stored Secret cannot be decrypted. The cache has stopped
    /// before that revision, so the master must exit. Never resolves otherwise.
    pub async fn failed(&self) -> String {
        let mut failure = self.inner.failure.clone();
        let reason = failure.wait_for(Option::is_some).await.ok().and_then(|set| (*set).clone());
        match reason {
            Some(reason) => reason,
            None => std::future::pending().await,
        }
    }

    /// The watch cache, for reads that need not wait for it to catch up.
    #[must_use]
    pub fn cache(&self) -> &Cache {
        &self.inner.cache
    }

    /// The node heartbeat tracker.
    #[must_use]
    pub fn heartbeats(&self) -> Arc<Heartbeats> {
        Arc::clone(&self.inner.heartbeats)
    }

    /// The leases that this master has granted to fenced pods.
    #[must_use]
    pub fn fencing_leases(&self) -> &FencingLeases {
        &self.inner.fencing_leases
    }

    /// Queries the other masters for the last heartbeats of `nodes`, and records the responses in
    /// [`Registry::heartbeats`]. Returns how many of the nodes each voter has seen within
    /// `recent`, as only those can take over; voters that do not respond within `timeout` are omitted.
    pub async fn query_peer_heartbeats(
        &self,
        nodes: Vec<String>,
        recent: Duration,
        timeout: Duration,
    ) -> Vec<(MemberId, usize)> {
        let store = &*self.inner.store;
        let mut seen = self.inner.heartbeats.query_peers(store, nodes, recent, timeout).await;
        let members = store.status().members;
        seen.retain(|(id, _)| !members.iter().any(|it| it.member.id == *id && it.member.learner));
        seen
    }

    /// Answers other masters' [`Registry::ask_peers`] on `topic`, as long as `handler` lives.
    pub fn serve_peer_topic(&self, topic: &'static str, handler: Weak<dyn PeerTopic>) {
        self.inner.responder.serve(topic, handler);
    }

    /// Sends `request` to the other masters' handlers of `topic`; needs no quorum. A master that
    /// does not serve the topic replies `None`; one that does not respond within `timeout` is
    /// omitted.
    pub async fn ask_peers(
        &self,
        topic: &str,
        request: Value,
        timeout: Duration,
    ) -> Vec<(MemberId, Option<Value>)> {
        let query = Query { topic: Some((topic.to_owned(), request)), ..Query::default() };
        let responses = peer_query::ask(&*self.inner.store, &query, timeout).await;
        responses.into_iter().map(|(member, response)| (member, response.reply)).collect()
    }

    /// Transfers leadership to another master.
    ///
    /// # Errors
    /// [`RegistryError::Unavailable`] if the other master does not take over.
    pub async fn transfer_leadership(&self, to: MemberId) -> Result<(), RegistryError> {
        Ok(self.inner.store.transfer_leadership(Some(to)).await?)
    }

    /// The resource usage of nodes and containers.
    #[must_use]
    pub fn metrics(&self) -> &Metrics {
        &self.inner.metrics
    }

    #[must_use]
    pub fn events(&self) -> &EventRecorder {
        &self.inner.events
    }

    #[must_use]
    pub fn options(&self) -> &RegistryOptions {
        &self.inner.options
    }

    /// Sets the client that webhooks are called with.
    pub fn set_remote(&self, remote: Arc<dyn Remote>) {
        self.inner.webhooks.set_remote(remote);
    }

    /// The client that webhooks are called with, once it is set.
    #[must_use]
    pub fn remote(&self) -> Option<Arc<dyn Remote>> {
        self.inner.webhooks.remote()
    }

    /// Whether any admission webhook is configured, so that writes may wait for remote servers.
    #[must_use]
    pub fn has_webhooks(&self) -> bool {
        let configurations =
            [&kinds::MUTATING_WEBHOOK_CONFIGURATION, &kinds::VALIDATING_WEBHOOK_CONFIGURATION];
        self.inner.cache.read(|view| {
            configurations.into_iter().any(|kind| view.iter(kind, None).next().is_some())
        })
    }

    /// The admission plugins that apply to a request.
    pub(crate) fn chain<'a>(&'a self, subject: Subject<'a>, requester: Requester<'a>) -> Chain<'a> {
        let Inner { cache, webhooks, options, .. } = &*self.inner;
        Chain::new(cache, webhooks, &options.pod_security, subject, requester)
    }

    /// Sets how controllers reach extension servers.
    pub fn set_aggregator(&self, aggregator: Weak<dyn Aggregator>) {
        *self.inner.aggregator.lock() = Some(aggregator);
    }

    /// Access to extension servers, while the API server runs.
    #[must_use]
    pub fn aggregator(&self) -> Option<Arc<dyn Aggregator>> {
        self.inner.aggregator.lock().as_ref().and_then(Weak::upgrade)
    }

    /// Sets how controllers give backup tasks to agents.
    pub fn set_volume_agents(&self, agents: Weak<dyn VolumeAgents>) {
        *self.inner.volume_agents.lock() = Some(agents);
    }

    /// Access to the agents' backup tasks, while the API server runs.
    #[must_use]
    pub fn volume_agents(&self) -> Option<Arc<dyn VolumeAgents>> {
        self.inner.volume_agents.lock().as_ref().and_then(Weak::upgrade)
    }

    /// The cluster's pod CIDR. Stores `configured` if the cluster has none yet.
    ///
    /// # Errors
    /// If the store cannot be read or written. Never fails after one call has succeeded.
    pub async fn pod_cidr(&self, configured: Ipv4Net) -> Result<Ipv4Net, RegistryError> {
        let Inner { store, proposer, cidrs, .. } = &*self.inner;
        resolve(store, proposer, &cidrs.pods, "pod-cidr", configured).await
    }

    /// The cluster's Service CIDR. Stores the one from the options if the cluster has none yet.
    ///
    /// # Errors
    /// The same as [`Self::pod_cidr`].
    pub async fn service_cidr(&self) -> Result<Ipv4Net, RegistryError> {
        let Inner { store, proposer, cidrs, options, .. } = &*self.inner;
        resolve(store, proposer, &cidrs.services, "service-cidr", options.service_cidr).await
    }

    /// The Service CIDR for synchronous code. Valid once [`Self::service_cidr`] has succeeded.
    pub(crate) fn known_service_cidr(&self) -> Ipv4Net {
        self.inner.cidrs.known_service_cidr().unwrap_or(self.inner.options.service_cidr)
    }

    /// One sentence for each CIDR flag of this master that differs from the cluster's value.
    #[must_use]
    pub fn ignored_options(&self) -> Vec<String> {
        self.inner.cidrs.ignored_options()
    }

    /// Subscribes to the pods created on any master, to choose their nodes before they are
    /// written. The subscription ends when the receiver is dropped or this is called again.
    #[must_use]
    pub fn place_new_pods(&self) -> mpsc::Receiver<NewPod> {
        self.inner.placements.subscribe()
    }

    /// Waits until the cache is recent enough for a read with this consistency.
    ///
    /// # Errors
    /// [`RegistryError::Unavailable`] if a linearizable read finds no quorum.
    pub async fn sync_cache(&self, consistency: Consistency) -> Result<(), RegistryError> {
        let timeout = self.inner.options.request_timeout;
        let revision = match consistency {
            Consistency::Linearizable => self.inner.store.read_revision().await?,
            // Unless a reader waits, the cache stays at the last revision that changed an object.
            Consistency::Serializable => *self.inner.store.applied().borrow(),
        };
        self.inner.cache.wait(revision, timeout).await?;
        if matches!(consistency, Consistency::Linearizable) && !self.has_caught_up() {
            self.inner.caught_up.store(true, Ordering::Release);
        }
        Ok(())
    }

    /// Whether the cache has been current at least once. A restarted master begins with the state
    /// that it last flushed, which may lack any role, webhook or policy.
    #[must_use]
    pub fn has_caught_up(&self) -> bool {
        self.inner.caught_up.load(Ordering::Acquire)
    }

    /// Holds a client's request back until the cache knows which admission plugins apply. The
    /// control plane's own writers start only on a current cache.
    pub(crate) async fn catch_up_for(&self, requester: Requester<'_>) -> Result<(), RegistryError> {
        if requester.is_client() && !self.has_caught_up() {
            Box::pin(self.sync_cache(Consistency::Linearizable)).await?;
        }
        Ok(())
    }

    /// Reads one object. `namespace` is ignored for cluster-scoped kinds.
    ///
    /// # Errors
    /// [`RegistryError::NotFound`]; [`RegistryError::Unavailable`] if a linearizable read finds no
    /// quorum.
    pub async fn get(
        &self,
        kind: &'static Kind,
        namespace: &str,
        name: &str,
        consistency: Consistency,
    ) -> Result<Arc<Object>, RegistryError> {
        self.sync_cache(consistency).await?;
        let found = self.inner.cache.get(kind, namespace, name);
        found.ok_or_else(|| ObjectKey::new(kind, namespace, name).not_found())
    }

    /// Starts a watch for a part of this master; see [`WatchOptions`]. If the cache has to relist, the
    /// watch delivers the differences.
    ///
    /// # Errors
    /// [`RegistryError::Gone`] if the revision is too old; [`RegistryError::Unavailable`] if the
    /// cache has not synced yet.
    pub fn watch(
        &self,
        kind: Option<&'static Kind>,
        namespace: Option<&str>,
        labels: Selector,
        from_revision: u64,
    ) -> Result<ObjectWatcher, RegistryError> {
        let namespace = namespace.map(str::to_owned);
        self.watch_with(WatchOptions {
            kind,
            namespace,
            labels,
            fields: FieldSelector::everything(),
            from_revision,
        })
        .map(|watcher| watcher.following_relists().outliving_leader())
    }

    /// Starts a watch for an API client. It delivers every change, and ends with
    /// [`RegistryError::Gone`] if the cache has to relist, and with [`RegistryError::Unavailable`] if
    /// this master has had no leader for a few seconds.
    ///
    /// # Errors
    /// The same as [`Self::watch`].
    pub fn watch_with(&self, options: WatchOptions) -> Result<ObjectWatcher, RegistryError> {
        check_fields(options.kind, &options.fields)?;
        if !self.inner.cache.synced() {
            return Err(RegistryError::unavailable(
                "this master's watch cache is not synced yet; retry",
            ));
        }
        let interval = self.inner.options.bookmark_interval;
        let leader_loss = self.inner.leader_monitor.subscribe();
        ObjectWatcher::start(Arc::clone(&self.inner.cache), options, interval, leader_loss)
    }

    /// Whether this master reaches the leader. It checks twice a second while a receiver exists.
    #[must_use]
    pub fn leader_contact(&self) -> watch::Receiver<LeaderContact> {
        self.inner.leader_monitor.contact()
    }

    /// Commits a transaction that puts the object at `key`. Returns the parsed metadata and stashes
    /// it for the watch cache, along with the decoded `pod` if there is one.
    pub(crate) async fn commit_object(
        &self,
        key: &ObjectKey,
        txn: TxnBuilder,
        stored: &Bytes,
        pod: Option<Arc<Pod>>,
        fence: Option<Term>,
    ) -> Result<(Outcome, ScannedObject), RegistryError> {
        let seen = Arc::new(scan_metadata(key.kind, stored)?);
        let store_key = key.store_key();
        if key.kind == &kinds::POD {
            self.inner.pending_writes.note(
                store_key.clone(),
                stored.clone(),
                Arc::clone(&seen),
                pod,
            );
        }
        let outcome = txn.commit(&self.inner.proposer, fence).await;
        if !matches!(outcome, Ok(Outcome::Done(_))) {
            self.inner.pending_writes.take(&store_key, stored);
        }
        Ok((outcome?, Arc::unwrap_or_clone(seen)))
    }

    /// Reads an object from the cache, falling back to the store.
    pub(crate) async fn load(&self, key: &ObjectKey) -> Result<Loaded, RegistryError> {
        if let Some(object) = self.inner.cache.get(key.kind, &key.namespace, &key.name) {
            return Ok(Loaded { object, verified: false });
        }
        self.reload(key).await
    }

    /// Reads an object from the store, bypassing the cache.
    pub(crate) async fn reload(&self, key: &ObjectKey) -> Result<Loaded, RegistryError> {
        Ok(Loaded { object: read_object(&self.inner.proposer.sealer, key).await?, verified: true })
    }
}

pub(crate) fn check_fields(
    kind: Option<&Kind>,
    fields: &FieldSelector,
) -> Result<(), RegistryError> {
    for path in fields.paths() {
        let known = matches!(path, "metadata.name" | "metadata.namespace")
            || kind.is_none_or(|kind| kind.selectable.contains(&path));
        if !known {
            return Err(RegistryError::BadRequest(format!("field label not supported: {path}")));
        }
    }
    Ok(())
}

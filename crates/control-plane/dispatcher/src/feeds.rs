//! Change fan-out to node sessions. One watch per master marks changed keys as dirty for each
//! affected node, and the node's session then reads their current state from the cache. So a slow
//! agent costs only a set of keys, and repeated changes to one object become one message.
//! Changes of Services, EndpointSlices and peers mark no key, and only wake the sessions.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use k8s_openapi::api::core::v1::PersistentVolume;
use parking_lot::{Mutex, RwLock};
use quorate_objects::{Selector, kinds, volume_identity};
use quorate_registry::{Cache, EventKind, Object, ObjectKey, Registry, RegistryError};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::is_kind;
use crate::policy::PeerIndex;
use crate::routes::Routes;
use crate::service_log::{Known, ServiceLog, Update};

const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// A session with more dirty keys than this resyncs instead.
const MAX_DIRTY_KEYS: usize = 4096;
/// The pause after waking all nodes, for each of them. The changes made meanwhile share a message.
const PAUSE_PER_NODE: Duration = Duration::from_micros(200);
const MAX_PAUSE: Duration = Duration::from_millis(100);

/// The changes that a session has not processed yet.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) enum Dirty {
    #[default]
    Nothing,
    /// Empty if only Services, EndpointSlices or peers have changed.
    Keys(BTreeSet<ObjectKey>),
    /// Changes were missed, so a full resync is needed.
    All,
}

/// The dirty set of one session.
#[derive(Default)]
pub(crate) struct Feed {
    dirty: Mutex<Dirty>,
    changed: Notify,
    without_services: bool,
}

impl Feed {
    /// Waits for changes and takes them. Cancel-safe.
    pub async fn changes(&self) -> Dirty {
        loop {
            let dirty = std::mem::take(&mut *self.dirty.lock());
            if dirty != Dirty::Nothing {
                return dirty;
            }
            self.changed.notified().await;
        }
    }

    fn mark(&self, key: &ObjectKey) {
        let mut dirty = self.dirty.lock();
        match &mut *dirty {
            Dirty::All => return,
            Dirty::Keys(keys) if keys.len() < MAX_DIRTY_KEYS => drop(keys.insert(key.clone())),
            Dirty::Keys(_) => *dirty = Dirty::All,
            Dirty::Nothing => *dirty = Dirty::Keys(BTreeSet::from([key.clone()])),
        }
        drop(dirty);
        self.changed.notify_one();
    }

    fn wake(&self) {
        let mut dirty = self.dirty.lock();
        if *dirty == Dirty::Nothing {
            *dirty = Dirty::Keys(BTreeSet::new());
            drop(dirty);
            self.changed.notify_one();
        }
    }

    fn mark_all(&self) {
        *self.dirty.lock() = Dirty::All;
        self.changed.notify_one();
    }
}

#[derive(Default)]
struct State {
    nodes: HashMap<String, Arc<Feed>>,
    /// For each object, the feeds of the nodes whose pods reference it. They are keyed by
    /// subscription ID, because a node's old and new subscription can overlap.
    references: HashMap<ObjectKey, BTreeMap<u64, Arc<Feed>>>,
    last_id: u64,
    routes: Routes,
}

impl State {
    /// The feeds of the nodes that take Services, routes and policies.
    fn networked(&self) -> impl Iterator<Item = &Arc<Feed>> {
        self.nodes.values().filter(|feed| !feed.without_services)
    }
}

/// The feeds of all nodes that receive assignments from this master.
#[derive(Default)]
pub(crate) struct Feeds {
    state: Mutex<State>,
    peers: PeerIndex,
    services: RwLock<ServiceLog>,
    /// The revision that the watch has reached.
    watched: AtomicU64,
    /// Signals a change of `services` or `peers`.
    shared_changed: Notify,
}

/// A node's subscription to changes. Dropping it unsubscribes.
pub(crate) struct Subscription {
    feeds: Arc<Feeds>,
    id: u64,
    node: String,
    feed: Arc<Feed>,
    references: BTreeSet<ObjectKey>,
}

impl Feeds {
    /// Creates the feeds and spawns the watch that fills them.
    pub fn start(registry: Registry, cancel: CancellationToken) -> Arc<Self> {
        let feeds = Arc::new(Self::default());
        let watching = Arc::clone(&feeds);
        let work = async move { watching.watch(&registry).await };
        // Task "assignment feeds": runs until shutdown, and restarts the watch if it fails.
        tokio::spawn(cancel.clone().run_until_cancelled_owned(work));
        let waking = Arc::clone(&feeds);
        // Task "shared changes": runs until shutdown.
        tokio::spawn(cancel.run_until_cancelled_owned(async move { waking.wake_nodes().await }));
        feeds
    }

    /// Starts tracking changes for the node, replacing any earlier subscription.
    pub fn subscribe(self: &Arc<Self>, node: &str, without_services: bool) -> Subscription {
        let feed = Arc::new(Feed { without_services, ..Feed::default() });
        let mut state = self.state.lock();
        state.nodes.insert(node.to_owned(), Arc::clone(&feed));
        state.last_id += 1;
        Subscription {
            feeds: Arc::clone(self),
            id: state.last_id,
            node: node.to_owned(),
            feed,
            references: BTreeSet::new(),
        }
    }

    async fn wake_nodes(&self) {
        loop {
            self.shared_changed.notified().await;
            let mut pause = Duration::ZERO;
            for feed in self.state.lock().networked() {
                feed.wake();
                pause += PAUSE_PER_NODE;
            }
            tokio::time::sleep(pause.min(MAX_PAUSE)).await;
        }
    }

    fn load_services(&self, cache: &Cache) {
        // Within the read, so that the watch cannot apply a later change first.
        cache.read(|view| {
            let all =
                view.iter(&kinds::SERVICE, None).chain(view.iter(&kinds::ENDPOINT_SLICE, None));
            self.services.write().load(all.collect(), view.revision());
        });
    }

    async fn watch(&self, registry: &Registry) {
        loop {
            let revision = registry.cache().revision();
            self.begin(registry);
            // Before the first sync, the watch is expected to fail.
            let synced = registry.cache().synced();
            if let Err(error) = self.follow(registry, revision).await
                && synced
            {
                tracing::warn!(%error, "assignment watch failed; resyncing all nodes");
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Rebuilds Services, peers and routes from the cache and makes all subscribers resync, to
    /// cover changes made before the watch starts.
    fn begin(&self, registry: &Registry) {
        self.load_services(registry.cache());
        self.peers.reload(registry.cache());
        let routes = registry.cache().read(|view| Routes::of(view.iter(&kinds::NODE, None)));
        let mut state = self.state.lock();
        state.routes = routes;
        state.nodes.values().for_each(|feed| feed.mark_all());
    }

    async fn follow(&self, registry: &Registry, revision: u64) -> Result<(), RegistryError> {
        let mut watcher = registry.watch(None, None, Selector::everything(), revision)?;
        loop {
            let event = watcher.next().await?;
            self.watched.store(event.revision, Ordering::Release);
            let Some(object) = &event.object else { continue };
            let gone = event.kind == EventKind::Deleted;
            if is_kind(object.kind, &kinds::SERVICE) || is_kind(object.kind, &kinds::ENDPOINT_SLICE)
            {
                self.services.write().note(object, gone, event.revision);
                self.shared_changed.notify_one();
                continue;
            }
            self.dispatch(object, gone);
            if self.peers.update(registry.cache(), object) {
                self.shared_changed.notify_one();
            }
        }
    }

    fn dispatch(&self, object: &Object, gone: bool) {
        let key = object.key();
        let mut state = self.state.lock();
        if is_kind(key.kind, &kinds::POD) {
            let node = object.field("spec.nodeName").unwrap_or_default();
            if let Some(feed) = state.nodes.get(node) {
                feed.mark(&key);
            }
        } else if is_kind(key.kind, &kinds::NODE) {
            // Notify the other nodes only if the route to this node changed.
            let moved = state.routes.note(object, gone);
            let concerned = |(node, feed): &(&String, &Arc<Feed>)| {
                *node == object.name() || (moved && !feed.without_services)
            };
            state.nodes.iter().filter(concerned).for_each(|(_, feed)| feed.mark(&key));
        } else if is_kind(key.kind, &kinds::NETWORK_POLICY) {
            state.networked().for_each(|feed| feed.mark(&key));
        } else {
            let local = data_node(object).and_then(|node| state.nodes.get(&node));
            local.into_iter().for_each(|feed| feed.mark(&key));
            let feeds = state.references.get(&key).into_iter().flat_map(BTreeMap::values);
            feeds.for_each(|feed| feed.mark(&key));
        }
    }
}

impl Subscription {
    pub fn feed(&self) -> &Feed {
        &self.feed
    }

    /// The peers of NetworkPolicies. A change of any group wakes this feed.
    pub fn peers(&self) -> &PeerIndex {
        &self.feeds.peers
    }

    /// The Services and EndpointSlices that the agent lacks; see [`ServiceLog::advance`]. Includes
    /// all cached changes before `revision`, even if the watch has not delivered them yet.
    pub fn services(&self, cache: &Cache, revision: u64, known: &mut Known) -> Option<Update> {
        if self.feed.without_services {
            return Some(Update::default());
        }
        if revision > self.feeds.watched.load(Ordering::Acquire) {
            // After a failover all sessions get here, and one load serves them.
            let loaded = self.feeds.services.read().loaded();
            if loaded != cache.revision() {
                self.feeds.load_services(cache);
            }
        }
        self.feeds.services.read().advance(known)
    }

    /// The encoded routes to other nodes that `dirty` marks as changed.
    pub fn routes(&self, dirty: &Dirty) -> Vec<Bytes> {
        if self.feed.without_services {
            return Vec::new();
        }
        let others = |name: &&String| **name != self.node;
        let state = self.feeds.state.lock();
        match dirty {
            Dirty::Nothing => Vec::new(),
            Dirty::All => state.routes.except(&self.node),
            Dirty::Keys(keys) => {
                let nodes = keys.iter().filter(|key| is_kind(key.kind, &kinds::NODE));
                nodes.map(|key| &key.name).filter(others).map(|n| state.routes.to(n)).collect()
            }
        }
    }

    /// Replaces the set of objects that the node's pods reference. Any change to them after this
    /// call marks the feed dirty.
    pub fn refer(&mut self, wanted: BTreeSet<ObjectKey>) {
        if wanted == self.references {
            return;
        }
        let mut state = self.feeds.state.lock();
        forget(&mut state, self.id, self.references.difference(&wanted));
        for key in wanted.difference(&self.references) {
            state
                .references
                .entry(key.clone())
                .or_default()
                .insert(self.id, Arc::clone(&self.feed));
        }
        drop(state);
        self.references = wanted;
    }
}

/// The node that checks and removes the data of a PersistentVolume.
pub(crate) fn data_node(object: &Object) -> Option<String> {
    if !is_kind(object.kind, &kinds::PERSISTENT_VOLUME) {
        return None;
    }
    let volume = object.typed::<PersistentVolume>().ok()?;
    volume_identity::data_node(&volume)
}

fn forget<'a>(state: &mut State, id: u64, keys: impl Iterator<Item = &'a ObjectKey>) {
    for key in keys {
        if let Some(feeds) = state.references.get_mut(key) {
            feeds.remove(&id);
            if feeds.is_empty() {
                state.references.remove(key);
            }
        }
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut state = self.feeds.state.lock();
        // A newer session of the node may have replaced this subscription.
        if state.nodes.get(&self.node).is_some_and(|feed| Arc::ptr_eq(feed, &self.feed)) {
            state.nodes.remove(&self.node);
        }
        forget(&mut state, self.id, self.references.iter());
    }
}

#[cfg(test)]
#[path = "feeds_test.rs"]
mod tests;

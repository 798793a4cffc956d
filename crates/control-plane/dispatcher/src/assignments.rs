//! Assignment stream to a node's agent: its pods and the objects they need, first in full and then
//! as deltas.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use quorate_objects::node_features::Feature;
use quorate_objects::own::cluster_config::{self, ClusterConfig};
use quorate_objects::pod_network::{SETTINGS_NAME, SETTINGS_NAMESPACE};
use quorate_objects::{Kind, kinds, pushed_image, storage};
use quorate_proto::v1;
use quorate_proto::v1::master_message::Message as ToAgent;
use quorate_registry::pod_references::references;
use quorate_registry::{Cache, Object, ObjectKey, View};
use quorate_serve::messages;
use quorate_store::Term;
use tonic::Status;

use crate::chunks::Chunks;
use crate::config_budget::ConfigBudget;
use crate::feeds::{Dirty, Subscription, data_node};
use crate::is_kind;
use crate::policy;
use crate::policy::PolicyView;
use crate::service_log::Known;
use crate::sync_permit::SyncPermit;
use crate::table::Session;
use crate::{Shared, csi, projection};

/// How long the cache may take to reach the store's applied revision.
const CACHE_SYNC_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Waits until the cache reaches the store's applied revision, so that a new leader sees all writes
/// of earlier terms.
pub(crate) async fn caught_up(shared: &Shared) {
    loop {
        let applied = *shared.store.applied().borrow();
        match shared.registry.cache().wait(applied, CACHE_SYNC_TIMEOUT).await {
            Ok(()) => return,
            Err(error) => tracing::warn!(%error, "watch cache is lagging; delaying assignments"),
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Streams the node's assignments while this master is leader in `term`. Returns the reason why the
/// session ended.
pub(crate) async fn send(
    shared: &Shared,
    session: &Session,
    term: Term,
    mut sync: SyncPermit<'_>,
) -> Status {
    let holding = sync.wait_for(session.holding(term)).await;
    let mut subscription = shared.feeds.subscribe(&session.node, session.without_services);
    let cache = shared.registry.cache();
    let incarnation = shared.store.incarnation();
    let mut full = holding.is_none();
    let mut known = AgentView::new(session, holding);
    let mut dirty = Dirty::All;
    loop {
        let complete = dirty == Dirty::All;
        if complete {
            sync.reacquire().await;
        }
        if full {
            known = AgentView::new(session, None);
        }
        let kept_secrets = known.keeps_secrets;
        let served_ipv6 = known.ipv6_ingress;
        let (delta, revision) = known.diff(cache, &mut subscription, &dirty);
        // The Services must not be older than those of the previous leader, or than a pod, whose
        // environment names them.
        let needed = if complete { u64::MAX } else { delta.newest_pod() };
        let Some(services) = subscription.services(cache, needed, &mut known.services) else {
            tracing::debug!("the agent's Services are not in the log; sending full assignments");
            (dirty, full) = (Dirty::All, true);
            continue;
        };
        let tell = complete
            || !delta.is_empty()
            || known.keeps_secrets != kept_secrets
            || known.ipv6_ingress != served_ipv6
            || !services.set.is_empty()
            || !services.removed.is_empty();
        let mut message = delta.encode(term, revision, full, complete);
        (message.incarnation, message.keep_secrets) = (incarnation, known.keeps_secrets);
        message.ipv6_ingress = known.ipv6_ingress;
        message.removed.extend(services.removed);
        // Do not hold the permit while sending, which can block on a slow agent.
        sync.release();
        known.policies.report_oversized(shared.registry.events(), term);
        if tell {
            for chunk in Chunks::new(message, services.set) {
                if session.send(ToAgent::Assignments(chunk)).await.is_none() {
                    return session.reason();
                }
            }
        }
        dirty = subscription.feed().changes().await;
        full = dirty == Dirty::All;
    }
}

/// The changes to send in one assignments message.
#[derive(Default)]
struct Delta {
    set: BTreeMap<ObjectKey, Arc<Object>>,
    removed: BTreeMap<ObjectKey, String>,
    routes: Vec<Bytes>,
    policies: Option<v1::NetworkPolicies>,
}

impl Delta {
    fn is_empty(&self) -> bool {
        self.set.is_empty()
            && self.removed.is_empty()
            && self.routes.is_empty()
            && self.policies.is_none()
    }

    /// The highest revision of the pods to set, or 0.
    fn newest_pod(&self) -> u64 {
        let pods = self.set.values().filter(|object| is_kind(object.kind, &kinds::POD));
        pods.map(|pod| pod.revision).max().unwrap_or_default()
    }

    fn encode(self, term: Term, revision: u64, full: bool, complete: bool) -> v1::Assignments {
        let removed = self.removed.iter().map(|(key, uid)| v1::ObjectKey {
            kind: Some(messages::kind_ref(key.kind)),
            namespace: key.namespace.clone(),
            name: key.name.clone(),
            uid: uid.clone(),
        });
        v1::Assignments {
            term,
            revision,
            full,
            complete,
            set: self.set.values().map(|object| projection::object(object)).collect(),
            removed: removed.collect(),
            routes: self.routes,
            policies: self.policies,
            ..v1::Assignments::default()
        }
    }
}

/// The objects that the agent has been sent, or is about to be.
struct AgentView {
    node: String,
    without_services: bool,
    /// Whether the agent needs the image catalogs of its pods' namespaces.
    runs_pushed_images: bool,
    services: Known,
    /// Revision and uid of each other object.
    sent: HashMap<ObjectKey, (u64, String)>,
    /// The objects that each of the node's pods references.
    references: BTreeMap<ObjectKey, BTreeSet<ObjectKey>>,
    policies: PolicyView,
    config_budget: ConfigBudget,
    /// This and the next are the only parts of the ClusterConfig that a node learns.
    keeps_secrets: bool,
    ipv6_ingress: bool,
}

impl AgentView {
    fn new(session: &Session, holding: Option<v1::Holding>) -> Self {
        let (services, objects) = match holding {
            Some(holding) => (Known::Cursor(holding.cursor), holding.objects),
            None => (Known::Nothing, Vec::new()),
        };
        let sent = objects.into_iter().filter_map(|held| {
            let kind = held.kind.unwrap_or_default();
            let kind = Kind::by_gvk(&kind.api_version, &kind.kind)?;
            let key = ObjectKey::new(kind, &held.namespace, &held.name);
            Some((key, (held.revision, held.uid)))
        });
        Self {
            node: session.node.clone(),
            without_services: session.without_services,
            runs_pushed_images: session.supports(Feature::PushedImages),
            services,
            sent: sent.collect(),
            references: BTreeMap::new(),
            policies: PolicyView::default(),
            config_budget: ConfigBudget::default(),
            keeps_secrets: false,
            ipv6_ingress: false,
        }
    }

    /// The delta that the agent needs for `dirty`, and the revision it was computed at.
    fn diff(
        &mut self,
        cache: &Cache,
        subscription: &mut Subscription,
        dirty: &Dirty,
    ) -> (Delta, u64) {
        let mut delta = Delta { routes: subscription.routes(dirty), ..Delta::default() };
        let policies = cache.read(|view| {
            match dirty {
                Dirty::Nothing => {}
                Dirty::All => self.everything(view, &mut delta),
                Dirty::Keys(keys) => keys.iter().for_each(|key| self.take(view, key, &mut delta)),
            }
            self.select_policies(view, dirty, &mut delta)
        });
        if !self.without_services {
            let changes = self.policies.diff(policies, subscription.peers(), cache);
            let send = *dirty == Dirty::All || changes != v1::NetworkPolicies::default();
            delta.policies = send.then_some(changes);
        }
        if matches!(dirty, Dirty::Keys(keys) if keys.is_empty()) {
            return (delta, cache.read(View::revision));
        }
        let mut direct: BTreeSet<ObjectKey> = self.references.values().flatten().cloned().collect();
        direct.extend(self.network_settings());
        // Subscribe to the references before reading them, so that no change is missed. PVCs name
        // PVs, and those name further objects, so reread them after subscribing until none is new.
        let mut wanted = direct.clone();
        let settings = ObjectKey::new(&cluster_config::KIND, "", cluster_config::NAME);
        let settings = (!self.without_services).then_some(settings);
        loop {
            wanted.extend(cache.read(|view| self.volumes(view, &direct)));
            subscription.refer(wanted.iter().chain(&settings).cloned().collect());
            if cache.read(|view| self.volumes(view, &direct)).iter().all(|key| wanted.contains(key))
            {
                break;
            }
        }
        let (referenced, revision) =
            cache.read(|view| (self.complete(view, &wanted, &mut delta), view.revision()));
        self.config_budget.enforce(referenced, &mut delta.set);
        let config = settings.and_then(|key| cache.get(key.kind, "", &key.name));
        let config = config.and_then(|object| object.typed::<ClusterConfig>().ok());
        // A deleted object comes back with its settings, and must not close ports meanwhile.
        if let Some(config) = &config {
            self.ipv6_ingress = config.spec.ipv6.is_some_and(|ipv6| ipv6.ingress);
        }
        self.keeps_secrets = config.is_some_and(|it| it.spec.keep_secrets_on_nodes == Some(true));
        (delta, revision)
    }

    /// The policies that select the node's pods; `None` if they cannot have changed.
    ///
    /// The feed lags behind the cache, so this also brings all of the node's pods to the revision of
    /// `view`. Otherwise the agent could combine a pod's old labels with newer policies.
    fn select_policies(
        &mut self,
        view: &View,
        dirty: &Dirty,
        delta: &mut Delta,
    ) -> Option<Vec<Arc<Object>>> {
        let unused = || view.iter(&kinds::NETWORK_POLICY, None).next().is_none();
        if self.without_services || (self.policies.is_empty() && unused()) {
            return None;
        }
        if let Dirty::Keys(keys) = dirty
            && !keys.iter().any(|key| is_kind(key.kind, &kinds::NETWORK_POLICY))
            && !delta
                .set
                .keys()
                .chain(delta.removed.keys())
                .any(|key| is_kind(key.kind, &kinds::POD))
        {
            return None;
        }
        let current = view.pods_on(&self.node).map(|pod| pod.key());
        let pods: BTreeSet<ObjectKey> = current.chain(self.references.keys().cloned()).collect();
        for key in &pods {
            let revision = view.get(key.kind, &key.namespace, &key.name).map(|pod| pod.revision);
            if revision != self.sent.get(key).map(|(revision, _)| *revision) {
                self.take(view, key, delta);
            }
        }
        Some(policy::selecting(view, &self.node))
    }

    fn everything(&mut self, view: &View, delta: &mut Delta) {
        let node = self.node.clone();
        let held: Vec<_> = self.sent.keys().cloned().collect();
        for object in view.pods_on(&node).chain(view.get(&kinds::NODE, "", &node)) {
            self.set(object, delta);
        }
        let local = view.iter(&kinds::PERSISTENT_VOLUME, None);
        for object in local.filter(|object| has_data_on(object, &node)) {
            self.set(object, delta);
        }
        // Skip referenced objects that still exist: `complete` handles them once all pod references
        // are known.
        let gone = |key: &ObjectKey| view.get(key.kind, &key.namespace, &key.name).is_none();
        for key in held.iter().filter(|key| !is_referred_to(key.kind) || gone(key)) {
            self.take(view, key, delta);
        }
    }

    fn take(&mut self, view: &View, key: &ObjectKey, delta: &mut Delta) {
        match view.get(key.kind, &key.namespace, &key.name) {
            Some(object) if self.concerns(object, key) => self.set(object, delta),
            _ => self.remove(key, delta),
        }
    }

    /// The PVs of the PVCs in `wanted`, and the objects that are needed to mount them.
    fn volumes(&self, view: &View, wanted: &BTreeSet<ObjectKey>) -> Vec<ObjectKey> {
        let mut keys = Vec::new();
        for key in wanted.iter().filter(|key| is_kind(key.kind, &kinds::PERSISTENT_VOLUME_CLAIM)) {
            let object = view.get(key.kind, &key.namespace, &key.name);
            let claim = object.and_then(|object| object.typed::<PersistentVolumeClaim>().ok());
            let Some(claim) = claim else { continue };
            let name = storage::volume_of(&claim);
            keys.extend(name.map(|name| ObjectKey::new(&kinds::PERSISTENT_VOLUME, "", name)));
            keys.extend(csi::references::of_claim(view, &claim, &self.node));
        }
        keys
    }

    /// The network settings ConfigMap, which all nodes except hollow nodes receive.
    fn network_settings(&self) -> Option<ObjectKey> {
        let key = || ObjectKey::new(&kinds::CONFIG_MAP, SETTINGS_NAMESPACE, SETTINGS_NAME);
        (!self.without_services).then(key)
    }

    fn concerns(&self, object: &Object, key: &ObjectKey) -> bool {
        let kind = object.kind;
        if is_kind(kind, &kinds::POD) {
            return object.field("spec.nodeName") == Some(self.node.as_str());
        }
        if is_kind(kind, &kinds::NODE) {
            return key.name == self.node;
        }
        if has_data_on(object, &self.node) {
            return true;
        }
        is_referred_to(kind)
            && (self.references.values().any(|references| references.contains(key))
                || self.network_settings().as_ref() == Some(key))
    }

    fn set(&mut self, object: &Arc<Object>, delta: &mut Delta) {
        let key = object.key();
        if is_kind(object.kind, &kinds::POD) {
            let mut needed = references(object, self.without_services);
            if self.runs_pushed_images {
                let name = pushed_image::catalog_name(object.namespace());
                needed.insert(ObjectKey::new(
                    &kinds::CONFIG_MAP,
                    pushed_image::CATALOG_NAMESPACE,
                    &name,
                ));
            }
            needed.extend(csi::references::of_pod(object));
            self.references.insert(key.clone(), needed);
        }
        // Compare revisions for equality: the agent can hold a newer one if writes were lost with a
        // majority of the masters.
        let told =
            |(revision, uid): &(u64, String)| uid == object.uid() && *revision == object.revision;
        if !self.sent.get(&key).is_some_and(told) {
            self.sent.insert(key.clone(), (object.revision, object.uid().to_owned()));
            delta.removed.remove(&key);
            delta.set.insert(key, Arc::clone(object));
        }
    }

    fn remove(&mut self, key: &ObjectKey, delta: &mut Delta) {
        self.references.remove(key);
        if let Some((_, uid)) = self.sent.remove(key) {
            delta.set.remove(key);
            delta.removed.insert(key.clone(), uid);
        }
    }

    /// Adds the `wanted` objects to the delta and removes objects that no pod references any more.
    /// Returns the `wanted` objects that exist.
    fn complete(
        &mut self,
        view: &View,
        wanted: &BTreeSet<ObjectKey>,
        delta: &mut Delta,
    ) -> Vec<Arc<Object>> {
        let found = wanted.iter().filter_map(|key| view.get(key.kind, &key.namespace, &key.name));
        let referenced: Vec<_> = found.cloned().collect();
        for object in &referenced {
            self.set(object, delta);
        }
        let local = |key: &ObjectKey| {
            let object = view.get(key.kind, &key.namespace, &key.name);
            object.is_some_and(|object| has_data_on(object, &self.node))
        };
        let unused =
            |key: &&ObjectKey| is_referred_to(key.kind) && !wanted.contains(*key) && !local(key);
        let unused: Vec<_> = self.sent.keys().filter(unused).cloned().collect();
        for key in unused {
            self.remove(&key, delta);
        }
        referenced
    }
}

fn is_referred_to(kind: &'static Kind) -> bool {
    let kinds = [
        &kinds::CONFIG_MAP,
        &kinds::SECRET,
        &kinds::PERSISTENT_VOLUME_CLAIM,
        &kinds::PERSISTENT_VOLUME,
        &kinds::CSI_DRIVER,
        &kinds::VOLUME_ATTACHMENT,
    ];
    kinds.into_iter().any(|one| is_kind(kind, one))
}

fn has_data_on(object: &Object, node: &str) -> bool {
    data_node(object).is_some_and(|on| on == node)
}

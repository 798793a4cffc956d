//! Peer index: the pod addresses and named ports that NetworkPolicy rules resolve to. A group is
//! computed when the first session needs it, updated incrementally, shared by all sessions, and
//! dropped when no session uses it. Followers and clusters without policies therefore have no
//! groups.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::Ipv4Addr;
use std::sync::{Arc, Weak};

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::networking::v1::{NetworkPolicyPeer, NetworkPolicyPort};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use parking_lot::Mutex;
use quorate_objects::{Selector, kinds};
use quorate_registry::{Cache, Object, ObjectKey};

use crate::is_kind;

/// The nodes' DNS servers count as a pod with this namespace and label, as in Kubernetes.
const DNS_NAMESPACE: &str = "kube-system";
const DNS_LABEL: (&str, &str) = ("k8s-app", "kube-dns");

#[derive(Clone, PartialEq, Eq, Hash)]
enum Namespaces {
    Named(String),
    Matching(Selector),
}

/// The parts of a rule that depend on other pods.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct GroupSpec {
    selectors: Vec<(Namespaces, Selector)>,
    /// Pairs of protocol and port name.
    named_ports: Vec<(String, String)>,
    /// The rule has an ipBlock or no peers, so any pod may be the destination of a named port.
    ports_of_all_pods: bool,
}

impl GroupSpec {
    /// `None` if the rule does not depend on pods.
    pub fn new(
        namespace: &str,
        peers: Option<&[NetworkPolicyPeer]>,
        ports: Option<&[NetworkPolicyPort]>,
    ) -> Option<Self> {
        let compile = |selector: &LabelSelector| {
            Selector::from_label_selector(selector).unwrap_or_else(|_| Selector::nothing())
        };
        let peers = peers.unwrap_or_default();
        let selectors: Vec<_> = (peers.iter().filter(|peer| peer.ip_block.is_none()))
            .map(|peer| {
                let namespaces = match &peer.namespace_selector {
                    Some(selector) => Namespaces::Matching(compile(selector)),
                    None => Namespaces::Named(namespace.to_owned()),
                };
                (namespaces, peer.pod_selector.as_ref().map_or_else(Selector::everything, compile))
            })
            .collect();
        let named_ports: Vec<_> = (ports.unwrap_or_default().iter())
            .filter_map(|port| {
                let Some(IntOrString::String(name)) = &port.port else { return None };
                Some((port.protocol.as_deref().unwrap_or("TCP").to_owned(), name.clone()))
            })
            .collect();
        let ports_of_all_pods =
            !named_ports.is_empty() && (peers.is_empty() || selectors.len() < peers.len());
        let needed = !selectors.is_empty() || !named_ports.is_empty();
        needed.then_some(Self { selectors, named_ports, ports_of_all_pods })
    }

    fn pod_selectors(&self, namespace: &Object) -> Vec<&Selector> {
        let applicable = self.selectors.iter().filter(|(namespaces, _)| match namespaces {
            Namespaces::Named(name) => name == namespace.name(),
            Namespaces::Matching(selector) => selector.matches(namespace.labels()),
        });
        applicable.map(|(_, pods)| pods).collect()
    }

    fn selects(&self, namespace: &Object, labels: &BTreeMap<String, String>) -> bool {
        self.pod_selectors(namespace).iter().any(|selector| selector.matches(labels))
    }

    /// What a pod contributes to the group. Only named ports need the pod to be decoded.
    fn peers(&self, namespace: &Object, pod: &Object) -> Vec<Peer> {
        let selected = self.selects(namespace, pod.labels());
        let Some(address) = address(pod).filter(|_| selected || self.ports_of_all_pods) else {
            return Vec::new();
        };
        let mut peers = Vec::new();
        if selected {
            peers.push(Peer { address, protocol: String::new(), port: 0 });
        }
        if self.named_ports.is_empty() {
            return peers;
        }
        let Ok(pod) = pod.typed::<Pod>() else { return peers };
        let containers = (pod.spec.iter())
            .flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()));
        for declared in containers.flat_map(|container| container.ports.iter().flatten()) {
            let protocol = declared.protocol.as_deref().unwrap_or("TCP").to_owned();
            let named = (protocol, declared.name.clone().unwrap_or_default());
            if self.named_ports.contains(&named)
                && let Ok(port) = u16::try_from(declared.container_port)
            {
                peers.push(Peer { address, protocol: named.0, port });
            }
        }
        peers
    }
}

/// The pod's IP. `None` for host-network pods, and for finished pods, whose IP may have been
/// reused.
fn address(pod: &Object) -> Option<Ipv4Addr> {
    let finished = matches!(pod.field("status.phase"), Some("Succeeded" | "Failed"));
    if finished || pod.field("spec.hostNetwork") == Some("true") {
        return None;
    }
    pod.field("status.podIP")?.parse().ok()
}

/// The address of a selected pod, or a resolved named port if `protocol` and `port` are set.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Peer {
    pub address: Ipv4Addr,
    pub protocol: String,
    pub port: u16,
}

/// An immutable copy of a group's members.
#[derive(Default)]
pub(super) struct Snapshot {
    pub peers: BTreeSet<Peer>,
    pub cluster_dns: bool,
}

#[derive(Default)]
struct Members {
    pods: HashMap<ObjectKey, Vec<Peer>>,
    cluster_dns: bool,
    /// Built on demand, and reset to `None` on every change.
    snapshot: Option<Arc<Snapshot>>,
}

/// The peers shared by all rules that have the same [`GroupSpec`].
pub(super) struct Group {
    pub id: u64,
    spec: GroupSpec,
    members: Mutex<Members>,
}

impl Group {
    /// Returns the same `Arc` until the group changes.
    pub fn snapshot(&self) -> Arc<Snapshot> {
        let mut members = self.members.lock();
        let Members { pods, cluster_dns, snapshot } = &mut *members;
        Arc::clone(snapshot.get_or_insert_with(|| {
            let peers = pods.values().flatten().cloned().collect();
            Arc::new(Snapshot { peers, cluster_dns: *cluster_dns })
        }))
    }

    fn load(&self, cache: &Cache) {
        let mut members = Members::default();
        for namespace in cache.list(&kinds::NAMESPACE, None) {
            if self.spec.ports_of_all_pods || !self.spec.pod_selectors(&namespace).is_empty() {
                members.update_namespace(&self.spec, &namespace, cache);
            }
        }
        *self.members.lock() = members;
    }
}

impl Members {
    /// Returns whether the group changed.
    fn update_pod(&mut self, key: &ObjectKey, peers: Vec<Peer>) -> bool {
        if self.pods.get(key).map_or(peers.is_empty(), |present| *present == peers) {
            return false;
        }
        if peers.is_empty() {
            self.pods.remove(key);
        } else {
            self.pods.insert(key.clone(), peers);
        }
        self.snapshot = None;
        true
    }

    /// Returns whether the group changed.
    fn update_namespace(&mut self, spec: &GroupSpec, namespace: &Object, cache: &Cache) -> bool {
        let mut changed = false;
        if namespace.name() == DNS_NAMESPACE {
            let labels = BTreeMap::from([(DNS_LABEL.0.to_owned(), DNS_LABEL.1.to_owned())]);
            let selected = spec.selects(namespace, &labels);
            if std::mem::replace(&mut self.cluster_dns, selected) != selected {
                self.snapshot = None;
                changed = true;
            }
        }
        for pod in cache.list(&kinds::POD, Some(namespace.name())) {
            changed |= self.update_pod(&pod.key(), spec.peers(namespace, &pod));
        }
        changed
    }
}

#[derive(Default)]
struct State {
    groups: HashMap<GroupSpec, Weak<Group>>,
    last_id: u64,
}

/// All groups in use. Its methods read the cache, so they must not run inside [`Cache::read`].
///
/// The lock is held while a group is loaded, so a concurrent change is either in the cache by then
/// or applied afterwards.
#[derive(Default)]
pub(crate) struct PeerIndex {
    state: Mutex<State>,
}

impl PeerIndex {
    pub(super) fn group(&self, cache: &Cache, spec: GroupSpec) -> Arc<Group> {
        let mut state = self.state.lock();
        if let Some(group) = state.groups.get(&spec).and_then(Weak::upgrade) {
            return group;
        }
        state.last_id += 1;
        let group =
            Arc::new(Group { id: state.last_id, spec: spec.clone(), members: Mutex::default() });
        group.load(cache);
        state.groups.insert(spec, Arc::downgrade(&group));
        group
    }

    /// Recomputes all groups, after changes were missed.
    pub fn reload(&self, cache: &Cache) {
        let state = self.state.lock();
        state.groups.values().filter_map(Weak::upgrade).for_each(|group| group.load(cache));
    }

    /// Handles a watch event, and returns whether any group changed. The object is read again from
    /// the cache, because a group may have been loaded at a later revision than the event's.
    pub fn update(&self, cache: &Cache, object: &Object) -> bool {
        let is_pod = is_kind(object.kind, &kinds::POD);
        if !is_pod && !is_kind(object.kind, &kinds::NAMESPACE) {
            return false;
        }
        let mut state = self.state.lock();
        state.groups.retain(|_, group| group.strong_count() > 0);
        if state.groups.is_empty() {
            return false;
        }
        let key = object.key();
        let namespace = if is_pod { &key.namespace } else { &key.name };
        let namespace = cache.get(&kinds::NAMESPACE, "", namespace);
        let current = cache.get(key.kind, &key.namespace, &key.name);
        let mut changed = false;
        for group in state.groups.values().filter_map(Weak::upgrade) {
            let mut members = group.members.lock();
            changed |= match (&namespace, &current) {
                (Some(namespace), Some(pod)) if is_pod => {
                    members.update_pod(&key, group.spec.peers(namespace, pod))
                }
                (Some(namespace), Some(_)) => {
                    members.update_namespace(&group.spec, namespace, cache)
                }
                // A deleted namespace has no pods left.
                _ => members.update_pod(&key, Vec::new()),
            };
        }
        changed
    }
}

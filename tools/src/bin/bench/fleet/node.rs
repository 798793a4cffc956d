//! A simulated node: what it has received, and what it answers. The agent's own cache decodes every
//! object, which for 500 nodes would take gigabytes, and the CPUs that the masters are measured on.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use anyhow::{Context as _, Result};
use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message as _;
use quorate_objects::net::Ipv4Net;
use quorate_proto::cursor::Cursor;
use quorate_proto::v1;
use serde_json::Value;

use super::objects;

struct Version {
    revision: u64,
    json: Bytes,
}

/// The latest version of each Service and EndpointSlice by uid, so that the nodes share one copy.
#[derive(Default)]
pub struct Versions(Mutex<HashMap<Arc<str>, Arc<Version>>>);

impl Versions {
    fn intern(&self, object: v1::Object) -> (Arc<str>, Arc<Version>) {
        let mut all = self.0.lock();
        if let Some((uid, known)) = all.get_key_value(object.uid.as_str())
            && known.revision == object.revision
            && known.json == object.json
        {
            return (Arc::clone(uid), Arc::clone(known));
        }
        let uid: Arc<str> = object.uid.as_str().into();
        let version = Arc::new(Version {
            json: Bytes::copy_from_slice(&object.json),
            revision: object.revision,
        });
        all.insert(Arc::clone(&uid), Arc::clone(&version));
        (uid, version)
    }
}

#[derive(Default)]
pub struct Node {
    /// The term of the last complete assignments.
    pub term: u64,
    /// The number of terms in which it has been in sync.
    pub leaders: usize,
    /// The nodes that it has a route to.
    pub routes: HashSet<String>,
    /// The number of NetworkPolicies received since the last complete assignments began.
    pub policies: usize,
    /// Services and EndpointSlices, by uid.
    shared: HashMap<Arc<str>, Arc<Version>>,
    cursor: Cursor,
    /// All other objects, by uid.
    own: HashMap<String, v1::Held>,
    pod_cidr: Option<Ipv4Net>,
    pods: Vec<v1::PodUsage>,
    /// Statuses that no leader has acknowledged, by uid.
    unreported: BTreeMap<String, v1::PodStatus>,
}

impl Node {
    /// Applies assignments, whose last chunk is `last`.
    pub fn apply(
        &mut self,
        chunks: Vec<v1::Assignments>,
        last: v1::Assignments,
        versions: &Versions,
    ) -> Result<()> {
        if last.term < self.term {
            return Ok(());
        }
        if last.full {
            self.shared.clear();
            self.cursor = Cursor::default();
            self.own.clear();
        }
        if last.full || last.complete {
            self.leaders += usize::from(last.term > self.term);
            (self.term, self.policies) = (last.term, 0);
            self.routes.clear();
        }
        for chunk in chunks.into_iter().chain([last]) {
            for key in chunk.removed {
                if let Some(old) = self.shared.remove(key.uid.as_str()) {
                    self.cursor.remove(&old.json);
                }
                self.own.remove(&key.uid);
            }
            for object in chunk.set {
                self.set(object, versions)?;
            }
            for encoded in chunk.routes {
                let route = v1::NodeRoute::decode(encoded)?;
                if route.pod_cidr.is_empty() {
                    self.routes.remove(&route.node);
                } else {
                    self.routes.insert(route.node);
                }
            }
            self.policies += chunk.policies.map_or(0, |policies| policies.set.len());
        }
        Ok(())
    }

    fn set(&mut self, object: v1::Object, versions: &Versions) -> Result<()> {
        match object.kind.as_ref().map_or("", |kind| kind.kind.as_str()) {
            kind if Cursor::covers(kind) => {
                let (uid, version) = versions.intern(object);
                self.cursor.insert(&version.json);
                if let Some(old) = self.shared.insert(uid, version) {
                    self.cursor.remove(&old.json);
                }
                return Ok(());
            }
            "Node" => {
                let node: Value = serde_json::from_slice(&object.json)?;
                self.pod_cidr = node["spec"]["podCIDR"].as_str().and_then(|cidr| cidr.parse().ok());
            }
            "Pod" if self.pods.iter().all(|pod| pod.uid != object.uid) => self.start(&object)?,
            _ => {}
        }
        let v1::Object { kind, namespace, name, uid, revision, .. } = object;
        self.own.insert(uid.clone(), v1::Held { kind, namespace, name, uid, revision });
        Ok(())
    }

    fn start(&mut self, pod: &v1::Object) -> Result<()> {
        let cidr = self.pod_cidr.context("received a pod before the node's pod CIDR")?;
        let address = cidr.nth(self.pods.len() as u64 + 2).context("the pod CIDR is full")?;
        let (namespace, name, uid) = (pod.namespace.clone(), pod.name.clone(), pod.uid.clone());
        let status = v1::PodStatus {
            namespace: namespace.clone(),
            name: name.clone(),
            uid: uid.clone(),
            status_json: objects::running(address).to_string().into(),
            ..Default::default()
        };
        self.unreported.insert(uid.clone(), status);
        let main = v1::ContainerUsage { name: "main".into(), usage: Some(v1::Usage::default()) };
        self.pods.push(v1::PodUsage { namespace, name, uid, containers: vec![main] });
        Ok(())
    }

    pub fn has_pod_cidr(&self) -> bool {
        self.pod_cidr.is_some()
    }

    /// Whether it has this revision of a Service or EndpointSlice, or a later one.
    pub fn has(&self, uid: &str, revision: u64) -> bool {
        self.shared.get(uid).is_some_and(|version| version.revision >= revision)
    }

    /// The number of its pods that a leader has recorded as running.
    pub fn running(&self) -> usize {
        self.pods.len() - self.unreported.len()
    }

    pub fn holding(&self, leadership: &v1::Leadership) -> v1::Holding {
        let objects = self.own.values().cloned().collect();
        v1::Holding { term: leadership.term, objects, cursor: self.cursor.encode() }
    }

    pub fn usage(&self) -> v1::UsageReport {
        let node = Some(v1::Usage::default());
        v1::UsageReport { node, pods: self.pods.clone(), ..Default::default() }
    }

    /// The statuses to report, if any, with or without the node's own.
    pub fn statuses(&self, with_node: bool) -> Option<v1::StatusBatch> {
        let pods = self.unreported.values().cloned().collect();
        let mut batch = v1::StatusBatch { pods, ..Default::default() };
        if with_node {
            batch.node_status_json = objects::node_status().to_string().into();
        }
        (with_node || !batch.pods.is_empty()).then_some(batch)
    }

    pub fn acknowledge(&mut self, batch: &v1::StatusBatch, ack: &v1::StatusAck) {
        for pod in batch.pods.iter().filter(|pod| !ack.retry_uids.contains(&pod.uid)) {
            self.unreported.remove(&pod.uid);
        }
    }
}

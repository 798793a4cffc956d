//! The watch check: an ingress controller that watches Ingresses on no master keeps serving its last
//! routes, and passes its probes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use parking_lot::Mutex;
use quorate_health::Finding;
use quorate_health::applications::ingresses::{is_controller, stale_routes};
use quorate_objects::ingress::CONTROLLER_NAMESPACES;
use quorate_objects::kinds;
use quorate_registry::{PeerTopic, Registry};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::rounds::ANSWER_TIMEOUT;

const TOPIC: &str = "ingress-watches";

/// The number of this master's open watches of Ingresses, by the UID of the watching pod.
#[derive(Default)]
pub struct Watches(Mutex<BTreeMap<String, usize>>);

/// Counts as an open watch until it is dropped.
pub struct Watch {
    all: Arc<Watches>,
    pod: String,
}

impl Watches {
    /// Creates the record, which the other masters can ask for.
    #[must_use]
    pub fn serve(registry: &Registry) -> Arc<Self> {
        let watches = Arc::new(Self::default());
        let handler: Arc<dyn PeerTopic> = watches.clone();
        registry.serve_peer_topic(TOPIC, Arc::downgrade(&handler));
        watches
    }

    #[must_use]
    pub fn open(self: &Arc<Self>, pod_uid: &str) -> Watch {
        *self.0.lock().entry(pod_uid.to_owned()).or_default() += 1;
        Watch { all: Arc::clone(self), pod: pod_uid.to_owned() }
    }

    fn pods(&self) -> BTreeSet<String> {
        self.0.lock().keys().cloned().collect()
    }
}

impl PeerTopic for Watches {
    fn reply(&self, _: Value) -> Value {
        json!(self.pods())
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let mut all = self.all.0.lock();
        match all.get_mut(&self.pod) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(all.remove(&self.pod)),
        }
    }
}

/// By UID, the first and the last time that a controller was known to have no watch.
#[derive(Default)]
pub(super) struct Controllers(BTreeMap<String, (Instant, Instant)>);

impl Controllers {
    /// `masters` is the number of members, or `None` without a quorum, when nobody can watch.
    pub async fn check(
        &mut self,
        registry: &Registry,
        watches: &Watches,
        masters: Option<usize>,
    ) -> Vec<Finding> {
        let listed = CONTROLLER_NAMESPACES.map(|it| registry.cache().list(&kinds::POD, Some(it)));
        let decoded =
            listed.iter().flatten().filter_map(|it| Some((it.uid(), it.typed::<Pod>().ok()?)));
        let mut pods: BTreeMap<_, _> = decoded.filter(|(_, pod)| is_controller(pod)).collect();
        let (mut watching, mut answered) = (watches.pods(), 1);
        if !pods.is_empty() {
            for (_, reply) in registry.ask_peers(TOPIC, Value::Null, ANSWER_TIMEOUT).await {
                if let Some(Ok(theirs)) = reply.map(serde_json::from_value::<Vec<String>>) {
                    watching.extend(theirs);
                    answered += 1;
                }
            }
        }
        pods.retain(|uid, _| !watching.contains(*uid));
        // The watch may be on a master that is silent, or too old to say.
        let is_complete = masters.is_some_and(|count| answered >= count);
        let (now, before) = (Instant::now(), std::mem::take(&mut self.0));
        let mut findings = Vec::new();
        for (uid, pod) in pods {
            let (first, last) = before.get(uid).copied().unwrap_or((now, now));
            let last = if is_complete { now } else { last };
            let finding = stale_routes(&pod, last - first);
            if is_complete || finding.is_some() {
                self.0.insert(uid.to_owned(), (first, last));
            }
            findings.extend(finding);
        }
        findings
    }
}

//! The port check: whether the ready pods behind Ingresses accept connections. A pod that has
//! accepted one is left alone, so that a healthy application's log stays quiet.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use k8s_openapi::api::core::v1::{Endpoints, Pod, Service};
use k8s_openapi::api::networking::v1::Ingress;
use quorate_health::applications::ingresses::{backends, closed_port, port_of};
use quorate_health::{Finding, Subject};
use quorate_objects::kinds;
use quorate_registry::{Cache, Registry};
use tokio::time::{Instant, timeout};

use super::get;

/// How many backends one round checks. The others take turns.
pub(super) const MAX_CHECKS: usize = 32;
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// A port of a ready pod, to which an Ingress routes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Backend {
    pub namespace: String,
    pub pod: String,
    pub port: u16,
    uid: String,
}

/// Has a pod's agent connect to it.
pub trait PortCheck: Send + Sync {
    /// Whether it accepts or refuses. `None` for anything else, such as an agent that is too old.
    fn accepts<'a>(&'a self, backend: &'a Backend) -> BoxFuture<'a, Option<bool>>;
}

#[derive(Default)]
struct State {
    has_accepted: bool,
    checked: Option<Instant>,
    /// The first and the last refusal.
    refused: Option<(Instant, Instant)>,
}

#[derive(Default)]
pub(super) struct Ports(BTreeMap<Backend, State>);

impl Ports {
    pub async fn check(&mut self, registry: &Registry, check: &dyn PortCheck) -> Vec<Finding> {
        let reader = registry.clone();
        let routes = quorate_host::spawn_blocking(move || routes(reader.cache())).await;
        let routes = routes.unwrap_or_default();
        self.0.retain(|backend, _| routes.contains_key(backend));
        for backend in routes.keys() {
            self.0.entry(backend.clone()).or_default();
        }
        let mut due = Vec::from_iter(self.0.iter_mut().filter(|(_, state)| !state.has_accepted));
        due.sort_by_key(|(_, state)| state.checked);
        due.truncate(MAX_CHECKS);
        join_all(due.into_iter().map(|(backend, state)| state.update(backend, check))).await;

        let mut findings = BTreeMap::new();
        for (backend, ingresses) in &routes {
            let Some((first, last)) = self.0.get(backend).and_then(|it| it.refused) else {
                continue;
            };
            let Some(pod) = get::<Pod>(registry.cache(), &backend.namespace, &backend.pod) else {
                continue;
            };
            for ingress in ingresses {
                if let Some(finding) = closed_port(ingress, &pod, backend.port, last - first) {
                    findings.entry(ingress).or_insert(finding);
                }
            }
        }
        findings.into_values().collect()
    }
}

impl State {
    async fn update(&mut self, backend: &Backend, check: &dyn PortCheck) {
        let accepts = timeout(CHECK_TIMEOUT, check.accepts(backend)).await.ok().flatten();
        let now = Instant::now();
        self.checked = Some(now);
        match accepts {
            Some(true) => (self.has_accepted, self.refused) = (true, None),
            Some(false) => self.refused = Some((self.refused.map_or(now, |(first, _)| first), now)),
            None => {}
        }
    }
}

/// Each backend, and the Ingresses that route to it.
fn routes(cache: &Cache) -> BTreeMap<Backend, BTreeSet<Subject>> {
    let mut routes = BTreeMap::<_, BTreeSet<_>>::new();
    for object in cache.list(&kinds::INGRESS, None) {
        let Ok(ingress) = object.typed::<Ingress>() else { continue };
        let namespace = object.namespace();
        let ports = BTreeSet::from_iter(backends(&ingress).filter_map(|backend| {
            let service = get::<Service>(cache, namespace, &backend.name)?;
            Some((&backend.name, port_of(&service, backend)?.name.clone().unwrap_or_default()))
        }));
        for (service, port) in ports {
            let endpoints = get::<Endpoints>(cache, namespace, service);
            for backend in endpoints.iter().flat_map(|it| ready_pods(it, &port)) {
                routes.entry(backend).or_default().insert(Subject::of(&*ingress));
            }
        }
    }
    routes
}

fn ready_pods(endpoints: &Endpoints, port_name: &str) -> Vec<Backend> {
    let namespace = endpoints.metadata.namespace.as_deref().unwrap_or_default();
    let mut ready = Vec::new();
    for subset in endpoints.subsets.iter().flatten() {
        let mut ports = subset.ports.iter().flatten();
        let port = ports.find(|port| port.name.as_deref().unwrap_or_default() == port_name);
        let Some(port) = port.and_then(|port| u16::try_from(port.port).ok()) else { continue };
        let targets = subset.addresses.iter().flatten().filter_map(|it| it.target_ref.as_ref());
        ready.extend(targets.filter(|it| it.kind.as_deref() == Some("Pod")).map(|pod| Backend {
            namespace: namespace.to_owned(),
            pod: pod.name.clone().unwrap_or_default(),
            uid: pod.uid.clone().unwrap_or_default(),
            port,
        }));
    }
    ready
}

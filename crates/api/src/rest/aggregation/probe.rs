//! Background probes of extension servers: their availability and their resources for discovery.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::APIResource;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::{APIService, APIServiceSpec};
use quorate_objects::kinds;
use quorate_registry::remote::Availability;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{Backend, Backends};
use crate::rest::Rest;
use crate::rest::discovery::{self, RemoteVersion};

/// Delay between rounds. A round probes the APIServices that are new, changed, failing or due.
const ROUND_DELAY: Duration = Duration::from_secs(1);
/// Time between probes of an available server.
const PROBE_INTERVAL: Duration = Duration::from_secs(10);
const CONCURRENT_PROBES: usize = 32;
/// How long after a server's first successful probe requests wait for the condition `Available`.
const CONDITION_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Probe {
    /// The spec at the time of the probe.
    spec: APIServiceSpec,
    at: Instant,
    /// The time of the first probe since the last failed one.
    since: Instant,
    result: Result<Arc<RemoteVersion>, String>,
}

impl Backends {
    /// The available group versions, in order of preference.
    pub(in crate::rest) fn discovered(&self) -> Vec<Arc<RemoteVersion>> {
        let mut all: Vec<Arc<RemoteVersion>> =
            self.probes.lock().values().filter_map(|probe| probe.result.clone().ok()).collect();
        let mut groups: BTreeMap<String, i32> = BTreeMap::new();
        for one in &all {
            let priority = groups.entry(one.group.clone()).or_default();
            *priority = one.group_priority.max(*priority);
        }
        all.sort_by_key(|one| {
            let group = groups.get(&one.group).copied();
            Reverse((group, one.version_priority, discovery::rank(&one.version)))
        });
        all
    }

    /// The error of the latest probe, if it failed.
    pub(super) fn failure(&self, name: &str) -> Option<String> {
        self.probes.lock().get(name)?.result.clone().err()
    }

    pub(super) fn availability(&self, service: &APIService) -> Option<Availability> {
        let spec = service.spec.as_ref()?;
        let Some(backend) = Backend::of(spec) else {
            let message = if spec.service.is_some() {
                "Quorate serves this group version itself; spec.service is not used"
            } else {
                "local APIServices are always available"
            };
            return Some(Availability {
                available: true,
                reason: "Local",
                message: message.into(),
            });
        };
        let probes = self.probes.lock();
        let probe = probes.get(&backend.name).filter(|probe| probe.spec == *spec)?;
        let (available, reason, message) = match &probe.result {
            Ok(_) => (true, "Passed", "all checks passed".to_owned()),
            Err(error) => (false, "FailedDiscoveryCheck", format!("{}: {error}", backend.host)),
        };
        Some(Availability { available, reason, message })
    }
}

impl Rest {
    pub(super) async fn probe_forever(&self) {
        loop {
            let mut running = futures::stream::FuturesUnordered::new();
            for (backend, spec) in self.due_probes() {
                running.push(self.probe(backend, spec));
                if running.len() >= CONCURRENT_PROBES {
                    running.next().await;
                }
            }
            while running.next().await.is_some() {}
            tokio::time::sleep(ROUND_DELAY).await;
        }
    }

    /// Probes an APIService that no round has reached yet, so that discovery lists it once a request to
    /// it has succeeded.
    pub(super) async fn probe_if_new(&self, name: &str) {
        if self.backends.probes.lock().contains_key(name) {
            return;
        }
        let due = self.due_probes().into_iter().find(|(backend, _)| backend.name == name);
        if let Some((backend, spec)) = due {
            self.probe(backend, spec).await;
        }
    }

    /// Waits until the leader has marked a server that has just come up as `Available`, so that no
    /// request succeeds before that. After the timeout this master's own probe decides, because there
    /// may be no leader.
    pub(super) async fn wait_for_condition(&self, name: &str) {
        let since = self.backends.probes.lock().get(name).map(|probe| probe.since);
        let Some(since) = since else { return };
        let cache = self.registry.cache();
        let is_pending = || {
            let Some(object) = cache.get(&kinds::API_SERVICE, "", name) else { return false };
            object.typed::<APIService>().is_ok_and(|service| !is_available(&service))
        };
        let mut revisions = cache.subscribe();
        let marked = async { while is_pending() && revisions.changed().await.is_ok() {} };
        tokio::time::timeout_at(since + CONDITION_TIMEOUT, marked).await.ok();
    }

    /// Drops the results of APIServices that are no longer proxied, and returns the ones due for a
    /// probe.
    fn due_probes(&self) -> Vec<(Backend, APIServiceSpec)> {
        let mut all = Vec::new();
        for object in self.registry.cache().list(&kinds::API_SERVICE, None) {
            let spec = object.typed::<APIService>().ok().and_then(|service| service.spec.clone());
            all.extend(spec.and_then(|spec| Some((Backend::of(&spec)?, spec))));
        }
        let mut probes = self.backends.probes.lock();
        probes.retain(|name, _| all.iter().any(|(backend, _)| backend.name == *name));
        all.retain(|(backend, spec)| {
            probes.get(&backend.name).is_none_or(|probe| {
                probe.spec != *spec || probe.result.is_err() || probe.at.elapsed() >= PROBE_INTERVAL
            })
        });
        all
    }

    async fn probe(&self, backend: Backend, spec: APIServiceSpec) {
        let mut list = self.query(&backend, "").await;
        if list.is_err() && self.backends.failure(&backend.name).is_none() {
            // Retry once, so that one lost request or dead replica does not mark the server
            // unavailable.
            list = self.query(&backend, "").await;
        }
        let result = list.and_then(|list| resources(&backend.group, &backend.version, &list));
        let result = result.map(|resources| {
            Arc::new(RemoteVersion {
                group: backend.group.clone(),
                version: backend.version.clone(),
                group_priority: spec.group_priority_minimum,
                version_priority: spec.version_priority,
                resources,
            })
        });
        let (mut probes, at) = (self.backends.probes.lock(), Instant::now());
        let passed = probes.get(&backend.name).filter(|last| last.result.is_ok());
        let since = passed.map_or(at, |last| last.since);
        probes.insert(backend.name, Probe { spec, at, since, result });
    }
}

fn is_available(service: &APIService) -> bool {
    let mut all = service.status.iter().flat_map(|status| status.conditions.iter().flatten());
    all.any(|condition| condition.type_ == "Available" && condition.status == "True")
}

/// Converts an `APIResourceList` to the format of aggregated discovery. Decoding it first keeps a
/// malformed list from breaking the document that all groups share.
pub(super) fn resources(group: &str, version: &str, list: &Value) -> Result<Vec<Value>, String> {
    let listed: Option<Vec<APIResource>> = serde_json::from_value(list["resources"].clone())
        .map_err(|error| format!("the response is not an APIResourceList: {error}"))?;
    let mut parents: BTreeMap<String, Value> = BTreeMap::new();
    for one in listed.unwrap_or_default() {
        let (resource, subresource) = one.name.split_once('/').unwrap_or((one.name.as_str(), ""));
        let kind = json!({
            "group": one.group.as_deref().unwrap_or(group),
            "version": one.version.as_deref().unwrap_or(version),
            "kind": one.kind,
        });
        // Metrics APIs list subresources without their parent. Clients skip a parent without a kind.
        let parent = parents.entry(resource.to_owned()).or_insert_with(|| {
            json!({
                "resource": resource, "singularResource": "", "verbs": [], "subresources": [],
                "scope": if one.namespaced { "Namespaced" } else { "Cluster" },
                "responseKind": {"group": "", "version": "", "kind": ""},
            })
        });
        if subresource.is_empty() {
            parent["responseKind"] = kind;
            parent["singularResource"] = json!(one.singular_name);
            parent["verbs"] = json!(one.verbs);
            parent["shortNames"] = json!(one.short_names.clone().unwrap_or_default());
            parent["categories"] = json!(one.categories.clone().unwrap_or_default());
        } else if let Some(parts) = parent["subresources"].as_array_mut() {
            parts.push(
                json!({"subresource": subresource, "responseKind": kind, "verbs": one.verbs}),
            );
        }
    }
    Ok(parents.into_values().collect())
}

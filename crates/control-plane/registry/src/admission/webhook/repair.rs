//! Repair exemption: the writes that an unreachable webhook must not block, because they bring its
//! own Service back.

use k8s_openapi::api::core::v1::{Endpoints, Service};
use quorate_objects::{Kind, Selector, kinds, service_account};
use serde_json::Value;

use crate::admission::matching::labels;
use crate::admission::request::{AdmissionRequest, Operation};
use crate::cache::Cache;
use crate::remote::Destination;

static WORKLOADS: [&Kind; 5] = [
    &kinds::DEPLOYMENT,
    &kinds::REPLICA_SET,
    &kinds::STATEFUL_SET,
    &kinds::DAEMON_SET,
    &kinds::REPLICATION_CONTROLLER,
];

/// Whether the destination is a Service without a ready endpoint and the request may restore it: a
/// write to that Service, its endpoints, or a pod or workload that it selects, or the creation of
/// the namespace's root CA ConfigMap or default ServiceAccount.
pub(super) fn is_repair(
    cache: &Cache,
    destination: &Destination,
    request: &AdmissionRequest<'_>,
    object: Option<&Value>,
) -> bool {
    let Destination::Service { namespace, name, .. } = destination else { return false };
    if request.operation == Operation::Connect
        || request.subresource == "ephemeralcontainers"
        || request.namespace != namespace.as_str()
        || has_ready_endpoint(cache, namespace, name)
    {
        return false;
    }
    let kind = request.kind;
    if *kind == kinds::SERVICE || *kind == kinds::ENDPOINTS {
        return request.name == name.as_str();
    }
    if *kind == kinds::CONFIG_MAP {
        return request.operation == Operation::Create && request.name == service_account::ROOT_CA;
    }
    if *kind == kinds::SERVICE_ACCOUNT {
        return request.operation == Operation::Create
            && request.subresource.is_empty()
            && request.name == service_account::DEFAULT;
    }
    // A Scale or an Eviction does not carry the labels of the object that it is about.
    let stored = cache.get(kind, namespace, request.name).map(|stored| stored.value());
    let subject = if request.subresource.is_empty() { object.or(request.old) } else { None };
    let Some(subject) = subject.or(stored.as_ref()) else { return false };
    if *kind == kinds::ENDPOINT_SLICE {
        return subject["metadata"]["labels"]["kubernetes.io/service-name"] == name.as_str();
    }
    let metadata = if *kind == kinds::POD {
        &subject["metadata"]
    } else if WORKLOADS.contains(&kind) {
        &subject["spec"]["template"]["metadata"]
    } else {
        return false;
    };
    selector(cache, namespace, name).is_some_and(|selector| selector.matches(&labels(metadata)))
}

fn has_ready_endpoint(cache: &Cache, namespace: &str, name: &str) -> bool {
    let endpoints = cache.get(&kinds::ENDPOINTS, namespace, name);
    endpoints.and_then(|object| object.typed::<Endpoints>().ok()).is_some_and(|endpoints| {
        let mut subsets = endpoints.subsets.iter().flatten();
        subsets.any(|subset| subset.addresses.as_ref().is_some_and(|ready| !ready.is_empty()))
    })
}

fn selector(cache: &Cache, namespace: &str, name: &str) -> Option<Selector> {
    let service = cache.get(&kinds::SERVICE, namespace, name)?.typed::<Service>().ok()?;
    let labels = service.spec.as_ref()?.selector.as_ref()?;
    (!labels.is_empty()).then(|| Selector::from_map(labels))
}

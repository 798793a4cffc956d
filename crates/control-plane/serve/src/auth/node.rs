//! Node authorizer: a node's agent may read what its pods need, and no other Secrets or ConfigMaps.
//! It needs no permission to write status, which it reports over its own session.

use k8s_openapi::api::core::v1::{Pod, PodSpec};
use quorate_objects::kinds;
use quorate_registry::pod_references::references;
use quorate_registry::{DEFAULT_SERVICE_ACCOUNT, ObjectKey, Registry};

use super::Attributes;

const READ_VERBS: &[&str] = &["get", "list", "watch"];
/// Resources that every agent may read, such as Services and EndpointSlices for its proxy.
const READABLE_BY_ALL_NODES: &[(&str, &str)] = &[
    ("", "services"),
    ("", "nodes"),
    ("", "namespaces"),
    ("discovery.k8s.io", "endpointslices"),
    ("storage.k8s.io", "storageclasses"),
    ("", "persistentvolumes"),
    ("", "persistentvolumeclaims"),
];

pub fn allows(registry: &Registry, node: &str, wanted: &Attributes) -> bool {
    let Attributes { verb, group, resource, subresource, name, .. } = wanted;
    let read = READ_VERBS.contains(&verb.as_str());
    if read
        && subresource.is_empty()
        && READABLE_BY_ALL_NODES.contains(&(group.as_str(), resource.as_str()))
    {
        return true;
    }
    match (group.as_str(), resource.as_str(), subresource.as_str()) {
        ("", "secrets" | "configmaps", "") => verb == "get" && is_named(registry, node, wanted),
        ("", "serviceaccounts", "token") => {
            verb == "create" && uses(registry, node, wanted, |pod| account(pod) == *name)
        }
        ("", "serviceaccounts", "") => {
            verb == "get" && uses(registry, node, wanted, |pod| account(pod) == *name)
        }
        ("", "pods", "") if verb == "get" => registry
            .cache()
            .pods_on(node)
            .iter()
            .any(|pod| is_at(pod, wanted) && pod.name() == name),
        ("", "events", "") => ["create", "patch"].contains(&verb.as_str()),
        _ => false,
    }
}

fn is_at(pod: &quorate_registry::Object, wanted: &Attributes) -> bool {
    pod.namespace() == wanted.namespace
}

/// Whether a pod on the node references this ConfigMap or Secret. The node's agent is sent the same
/// set of objects.
fn is_named(registry: &Registry, node: &str, wanted: &Attributes) -> bool {
    let secret = wanted.resource == kinds::SECRET.plural;
    let kind = if secret { &kinds::SECRET } else { &kinds::CONFIG_MAP };
    let key = ObjectKey::new(kind, &wanted.namespace, &wanted.name);
    registry.cache().pods_on(node).iter().any(|pod| references(pod, false).contains(&key))
}

/// Whether any pod on the node, in the request's namespace, satisfies `fits`.
fn uses(
    registry: &Registry,
    node: &str,
    wanted: &Attributes,
    fits: impl Fn(&PodSpec) -> bool,
) -> bool {
    registry.cache().pods_on(node).iter().filter(|pod| is_at(pod, wanted)).any(|object| {
        let pod = object.typed::<Pod>();
        pod.is_ok_and(|pod| pod.spec.as_ref().is_some_and(&fits))
    })
}

fn account(spec: &PodSpec) -> String {
    spec.service_account_name.clone().unwrap_or_else(|| DEFAULT_SERVICE_ACCOUNT.to_owned())
}

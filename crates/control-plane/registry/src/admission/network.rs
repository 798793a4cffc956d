//! Admission of network objects: the default IngressClass, and warnings about settings that are
//! stored but have no effect.

use std::cmp::Reverse;
use std::net::Ipv6Addr;

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::networking::v1::Ingress;
use quorate_objects::ingress::CLASS_ANNOTATION;
use quorate_objects::own::cluster_config::{self, ClusterConfig};
use quorate_objects::{acme, api_address, kinds};
use serde_json::Value;

use crate::cache::Cache;
use crate::object::Object;
use crate::warnings::Warnings;

/// Set to `true` on the default IngressClass.
const DEFAULT_CLASS_ANNOTATION: &str = "ingressclass.kubernetes.io/is-default-class";
const NO_TOPOLOGY: &str = "endpoints are chosen regardless of zone; to keep traffic on a node, set \
                           the Service's spec.internalTrafficPolicy to Local";
const INSTALL_CONTROLLER: &str =
    "install an ingress controller, for example with `quorate addon install traefik`";

/// Assigns the default IngressClass, if any, to a new Ingress without a class.
pub(super) fn set_ingress_class(cache: &Cache, ingress: &mut Value) {
    if class_of(ingress).is_none()
        && let Some(name) = default_class(cache)
    {
        ingress["spec"]["ingressClassName"] = name.into();
    }
}

/// The class that an Ingress names, and the field that names it.
fn class_of(ingress: &Value) -> Option<(&str, String)> {
    if let Some(name) = ingress["spec"]["ingressClassName"].as_str() {
        return Some((name, "spec.ingressClassName".to_owned()));
    }
    let name = ingress["metadata"]["annotations"][CLASS_ANNOTATION].as_str()?;
    Some((name, format!("metadata.annotations[{CLASS_ANNOTATION}]")))
}

/// The default IngressClass. If there are several, the newest wins, then the first by name, as in
/// Kubernetes.
fn default_class(cache: &Cache) -> Option<String> {
    let classes = cache.list(&kinds::INGRESS_CLASS, None);
    let defaults = classes.iter().filter(|class| {
        let annotations = class.meta.annotations.as_ref();
        annotations.and_then(|all| all.get(DEFAULT_CLASS_ANNOTATION)).is_some_and(|v| v == "true")
    });
    let newest = defaults.max_by_key(|class| {
        let created = class.meta.creation_timestamp.as_ref().map(|time| time.0);
        (created, Reverse(class.name().to_owned()))
    });
    newest.map(|class| class.name().to_owned())
}

/// Adds the warnings for an object that has been written.
pub(super) fn warn(cache: &Cache, object: &Object, warnings: &Warnings) {
    if *object.kind == kinds::INGRESS {
        warn_ingress(cache, &object.value(), warnings);
        warn_acme(cache, object, warnings);
        super::hosts::warn(cache, object, warnings);
    } else if *object.kind == kinds::SERVICE {
        warn_service(cache, &object.value(), warnings);
    } else if *object.kind == kinds::ENDPOINT_SLICE {
        warn_slice(&object.value(), warnings);
    } else if *object.kind == kinds::ENDPOINTS {
        warn_endpoints(&object.value(), warnings);
    }
}

fn warn_ingress(cache: &Cache, ingress: &Value, warnings: &Warnings) {
    match class_of(ingress) {
        Some((name, field)) if cache.get(&kinds::INGRESS_CLASS, "", name).is_none() => {
            warnings.add(&format!(
                "{field}: IngressClass \"{name}\" does not exist, so no controller is known to serve this \
                 Ingress; name an existing class, or {INSTALL_CONTROLLER}"
            ));
        }
        None if default_class(cache).is_none() => warnings.add(&format!(
            "spec.ingressClassName is not set and there is no default IngressClass, so no \
             controller is known to serve this Ingress; name a class, or {INSTALL_CONTROLLER}"
        )),
        _ => {}
    }
}

fn warn_acme(cache: &Cache, object: &Object, warnings: &Warnings) {
    let Ok(ingress) = object.typed::<Ingress>() else { return };
    let config = cache.get(&cluster_config::KIND, "", cluster_config::NAME);
    let config = config.and_then(|object| object.typed::<ClusterConfig>().ok());
    let is_enabled = config.is_some_and(|config| config.spec.acme.is_some());
    match acme::requests(&ingress) {
        Err(problem) => warnings.add(&problem.to_string()),
        Ok(requests) if !requests.is_empty() && !is_enabled => {
            let field = format!("metadata.annotations[{}]", acme::ANNOTATION);
            warnings.add(&format!("{field}: {}", acme::DISABLED));
        }
        Ok(_) => {}
    }
}

fn warn_service(cache: &Cache, service: &Value, warnings: &Warnings) {
    let api = cache.get(&kinds::SERVICE, api_address::NAMESPACE, api_address::NAME);
    let api = api.and_then(|object| object.typed::<Service>().ok());
    if let Some(reserved) =
        api.and_then(|api| api_address::published(&api)).map(|ip| ip.to_string())
        && items(&service["spec"]["externalIPs"]).any(|ip| *ip == reserved)
    {
        warnings.add(&format!(
            "spec.externalIPs: {reserved} is ignored, because it is the API address; use another one"
        ));
    }
}

fn warn_slice(slice: &Value, warnings: &Warnings) {
    if let Some(family) = slice["addressType"].as_str().filter(|family| *family != "IPv4") {
        warnings.add(&format!(
            "addressType: Services do not forward to {family} endpoints; use IPv4 addresses"
        ));
    }
    if items(&slice["endpoints"]).any(|endpoint| endpoint["hints"].is_object()) {
        warnings.add(&format!("endpoints[*].hints are ignored: {NO_TOPOLOGY}"));
    }
}

fn warn_endpoints(endpoints: &Value, warnings: &Warnings) {
    let addresses = items(&endpoints["subsets"]).flat_map(|subset| items(&subset["addresses"]));
    let mut ips = addresses.filter_map(|address| address["ip"].as_str());
    if ips.any(|ip| ip.parse::<Ipv6Addr>().is_ok()) {
        warnings.add(
            "subsets[*].addresses: Services do not forward to IPv6 endpoints; use IPv4 addresses",
        );
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

#[cfg(test)]
#[path = "network_test.rs"]
mod tests;

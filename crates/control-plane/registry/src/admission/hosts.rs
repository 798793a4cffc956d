//! Host name ownership: a host and path belong to one Compose project, and other Ingresses that
//! share them get a warning.
//!
//! A project holds what its Ingresses route, and the hosts in the annotation of their backend
//! Services. So its claim outlives a deleted Ingress, and ends with the service.

use std::collections::BTreeSet;

use bytes::Bytes;
use k8s_openapi::api::networking::v1::Ingress;
use quorate_objects::compose::{HOSTS_ANNOTATION, PROJECT_LABEL};
use quorate_objects::{FieldError, Invalid, Kind, Typed as _, acme, kinds};
use serde_json::Value;

use crate::cache::Cache;
use crate::error::RegistryError;
use crate::object::Object;
use crate::warnings::Warnings;

/// Every write that claims a route compares and rewrites this key, so that of two concurrent ones
/// the second is checked again.
pub(crate) const GUARD_KEY: Bytes = Bytes::from_static(b"/registry-alloc/hosts");

/// Hosts with their paths, without a trailing slash: `shop.example.com/api`.
type Routes = BTreeSet<String>;

fn of_ingress(ingress: &Ingress) -> Routes {
    let mut routes = Routes::new();
    for rule in ingress.spec.iter().flat_map(|spec| spec.rules.iter().flatten()) {
        let Some(host) = rule.host.as_deref().filter(|host| !host.is_empty()) else { continue };
        for entry in rule.http.iter().flat_map(|http| &http.paths) {
            let path = entry.path.as_deref().unwrap_or_default().trim_end_matches('/');
            routes.insert(format!("{host}{path}"));
        }
    }
    routes
}

fn of_annotation(hosts: Option<&str>) -> Routes {
    hosts.unwrap_or_default().split_terminator(',').map(str::to_owned).collect()
}

fn of_object(object: &Object) -> Routes {
    if *object.kind == kinds::INGRESS {
        object.typed::<Ingress>().map(|ingress| of_ingress(&ingress)).unwrap_or_default()
    } else {
        of_annotation(acme::annotation(&object.meta, HOSTS_ANNOTATION))
    }
}

/// The namespace and the name of an object's project.
fn owner(object: &Object) -> Option<(&str, &str)> {
    Some((object.namespace(), object.labels().get(PROJECT_LABEL)?.as_str()))
}

/// The routes that a write adds to a project's Ingress or Service.
pub(crate) struct Claim<'a> {
    kind: &'static Kind,
    name: &'a str,
    owner: (&'a str, &'a str),
    routes: Routes,
}

impl<'a> Claim<'a> {
    pub fn of(kind: &'static Kind, new: &'a Value, old: Option<&Object>) -> Option<Self> {
        let metadata = &new["metadata"];
        let project = metadata["labels"][PROJECT_LABEL].as_str()?;
        let mut routes = if *kind == kinds::INGRESS {
            of_ingress(&Ingress::from_value(new).ok()?)
        } else {
            of_annotation(metadata["annotations"][HOSTS_ANNOTATION].as_str())
        };
        let held = old.filter(|old| owner(old).is_some()).map(of_object).unwrap_or_default();
        routes.retain(|route| !held.contains(route));
        let (namespace, name) = (metadata["namespace"].as_str()?, metadata["name"].as_str()?);
        (!routes.is_empty()).then_some(Self { kind, name, owner: (namespace, project), routes })
    }

    /// Refuses a route that only other projects hold. Projects that already share one, as release
    /// 0.3 allowed, stay deployable: nothing tells which of them is meant to have it.
    pub fn check(mut self, cache: &Cache) -> Result<(), RegistryError> {
        let all = [cache.list(&kinds::INGRESS, None), cache.list(&kinds::SERVICE, None)].concat();
        for own in all.iter().filter(|object| owner(object) == Some(self.owner)) {
            for route in of_object(own) {
                self.routes.remove(&route);
            }
        }
        for other in &all {
            let Some((namespace, project)) = owner(other) else { continue };
            let routes = of_object(other);
            let Some(route) = routes.intersection(&self.routes).next() else { continue };
            let field = if *self.kind == kinds::INGRESS {
                "spec.rules".to_owned()
            } else {
                format!("metadata.annotations[{HOSTS_ANNOTATION}]")
            };
            let message = format!(
                "project {project} in namespace {namespace} serves this host; set another \
                 x-quorate.host, or remove it from that project first"
            );
            let error = FieldError::invalid(field, route, message);
            return Err(Invalid::new(self.kind, self.name, vec![error]).into());
        }
        Ok(())
    }
}

/// Warns if an Ingress shares a route with one that is not of its own project.
pub(super) fn warn(cache: &Cache, ingress: &Object, warnings: &Warnings) {
    if !warnings.is_collecting() {
        return;
    }
    let (routes, project) = (of_object(ingress), owner(ingress));
    for other in cache.list(&kinds::INGRESS, None) {
        if other.key() == ingress.key() || (project.is_some() && owner(&other) == project) {
            continue;
        }
        if let Some(route) = of_object(&other).intersection(&routes).next() {
            return warnings.add(&format!(
                "spec.rules: the Ingress {}/{} also routes {route}, so requests may go to either; \
                 unless that is intended, change the host or the path of one",
                other.namespace(),
                other.name()
            ));
        }
    }
}

#[cfg(test)]
#[path = "hosts_test.rs"]
mod tests;

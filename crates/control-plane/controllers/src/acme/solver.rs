//! Solver objects, which route challenges from the ingress controller to the masters: an Ingress for
//! each certificate that is needed, and one Service whose endpoint is the `kubernetes` Service.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{Endpoints, Service};
use k8s_openapi::api::networking::v1::Ingress;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use quorate_objects::ingress::CLASS_ANNOTATION;
use quorate_objects::own::cluster_config;
use quorate_objects::{acme, fnv, kinds};
use quorate_registry::Object;
use serde_json::{Value, json};

use super::{NAMESPACE_LABEL, tolerate};
use crate::api_access::{PORT, created};
use crate::framework::{Context, ControllerError};

pub(super) const SERVICE: &str = "acme-solver";

/// Creates the Service and its Endpoints, with the ClusterConfig as their owner.
pub(super) async fn ensure_service(
    context: &Context,
    config: &ObjectMeta,
) -> Result<(), ControllerError> {
    let (version, kind) = (cluster_config::KIND.api_version(), cluster_config::KIND.kind);
    let owner =
        json!({"apiVersion": version, "kind": kind, "name": config.name, "uid": config.uid});
    let metadata =
        json!({"namespace": acme::NAMESPACE, "name": SERVICE, "ownerReferences": [owner]});
    if context.get::<Service>(acme::NAMESPACE, SERVICE).is_none() {
        // Headless, because nodes do not translate one ClusterIP to another.
        let spec = json!({"clusterIP": "None", "ports": [{"name": "http", "port": 80}]});
        let service: Service = serde_json::from_value(json!({"metadata": metadata, "spec": spec}))?;
        created(context.create(&service).await)?;
    }
    if context.get::<Endpoints>(acme::NAMESPACE, SERVICE).is_none() {
        // Each node sends this address to the masters that it reaches.
        let api = context.registry().service_cidr().await?.nth(1).map(|ip| ip.to_string());
        let subset =
            json!({"addresses": [{"ip": api}], "ports": [{"name": "http", "port": PORT.1}]});
        let endpoints: Endpoints =
            serde_json::from_value(json!({"metadata": metadata, "subsets": [subset]}))?;
        created(context.create(&endpoints).await)?;
    }
    Ok(())
}

/// Deletes what [`ensure_service`] has created, but no user's object of the same name.
pub(super) async fn remove_service(context: &Context) -> Result<(), ControllerError> {
    for kind in [&kinds::SERVICE, &kinds::ENDPOINTS] {
        let Some(old) = context.registry().cache().get(kind, acme::NAMESPACE, SERVICE) else {
            continue;
        };
        let mut owners = old.meta.owner_references.iter().flatten();
        if owners.any(|owner| owner.kind == cluster_config::KIND.kind) {
            context.remove(kind, &old.meta).await?;
        }
    }
    Ok(())
}

/// The namespace that a solver Ingress or a ledger serves.
pub(super) fn served_namespace(object: &Object) -> Option<&str> {
    let label = object.labels().get(NAMESPACE_LABEL);
    label.filter(|_| object.namespace() == acme::NAMESPACE).map(String::as_str)
}

/// The solver Ingress of one certificate. It is in the system namespace, out of tenants' reach, and
/// inherits only the class, so no redirect or login of the site applies to it.
pub(super) struct Solver {
    /// Derived from the contents, so a solver is never updated.
    pub name: String,
    manifest: Value,
}

impl Solver {
    pub fn new(site: &Ingress, hosts: &BTreeSet<String>) -> Self {
        let namespace = site.metadata.namespace.as_deref().unwrap_or_default();
        let backend = json!({"service": {"name": SERVICE, "port": {"number": 80}}});
        // ingress-nginx refuses dots in paths of the other types.
        let path = json!({"path": acme::CHALLENGE_PATH, "pathType": "ImplementationSpecific", "backend": backend});
        let rule = |host: &String| json!({"host": host, "http": {"paths": [path]}});
        let rules: Vec<Value> = hosts.iter().map(rule).collect();
        let mut manifest = json!({
            "metadata": {
                "namespace": acme::NAMESPACE,
                "labels": {NAMESPACE_LABEL: namespace},
                "annotations": {
                    "nginx.ingress.kubernetes.io/ssl-redirect": "false",
                    "traefik.ingress.kubernetes.io/router.priority": "1000000",
                },
            },
            "spec": {"rules": rules},
        });
        if let Some(class) = site.spec.as_ref().and_then(|spec| spec.ingress_class_name.as_deref())
        {
            manifest["spec"]["ingressClassName"] = class.into();
        } else if let Some(class) = acme::annotation(&site.metadata, CLASS_ANNOTATION) {
            manifest["metadata"]["annotations"][CLASS_ANNOTATION] = class.into();
        }
        let name = format!("acme-{namespace}-{:016x}", fnv(manifest.to_string().as_bytes()));
        manifest["metadata"]["name"] = name.as_str().into();
        Self { name, manifest }
    }

    /// Creates it if it is missing. Returns the addresses that the ingress controller has published.
    pub async fn ensure(&self, context: &Context) -> Result<Vec<String>, ControllerError> {
        let Some(present) = context.get::<Ingress>(acme::NAMESPACE, &self.name) else {
            let ingress: Ingress = serde_json::from_value(self.manifest.clone())?;
            created(context.create(&ingress).await)?;
            return Ok(Vec::new());
        };
        let balancer = present.status.as_ref().and_then(|status| status.load_balancer.as_ref());
        let points = balancer.into_iter().flat_map(|balancer| balancer.ingress.iter().flatten());
        Ok(points.filter_map(|point| point.ip.clone().or_else(|| point.hostname.clone())).collect())
    }
}

/// Deletes the solvers of `namespace`, except those in `keep`.
pub(super) async fn prune(
    context: &Context,
    namespace: &str,
    keep: &BTreeSet<String>,
) -> Result<(), ControllerError> {
    for solver in context.registry().cache().list(&kinds::INGRESS, Some(acme::NAMESPACE)) {
        if served_namespace(&solver) == Some(namespace) && !keep.contains(solver.name()) {
            tolerate(context.remove(&kinds::INGRESS, &solver.meta).await)?;
        }
    }
    Ok(())
}

//! The way from an Ingress to its pods. Each master observes the ports and the controllers itself,
//! and applies [`closed_port`] and [`stale_routes`].

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Pod, Service, ServicePort};
use k8s_openapi::api::networking::v1::{Ingress, IngressServiceBackend};
use quorate_objects::pod;

use super::codes::{INGRESS_PORT_CLOSED, INGRESS_ROUTES_STALE};
use super::{STUCK_SECONDS, about, has_lasted, items, pods};
use crate::model::{Finding, Observations, Subject};

/// How long a pod that has passed its readiness probe may refuse connections.
const PROBED_GRACE: Duration = Duration::from_secs(15);
/// The same for a pod that is ready as soon as it runs, and may still be starting.
const UNPROBED_GRACE: Duration = Duration::from_secs(120);
/// Twice the longest backoff of client-go between two watches.
const WATCH_GRACE: Duration = Duration::from_secs(120);

/// The Services to which an Ingress routes.
pub fn backends(ingress: &Ingress) -> impl Iterator<Item = &IngressServiceBackend> {
    let spec = ingress.spec.iter();
    let rules = spec.clone().flat_map(|spec| spec.rules.iter().flatten());
    let paths = rules.filter_map(|rule| rule.http.as_ref()).flat_map(|http| &http.paths);
    let all = paths.map(|path| &path.backend).chain(spec.flat_map(|spec| &spec.default_backend));
    all.filter_map(|backend| backend.service.as_ref())
}

/// The TCP port of `service` that `backend` names.
#[must_use]
pub fn port_of<'a>(
    service: &'a Service,
    backend: &IngressServiceBackend,
) -> Option<&'a ServicePort> {
    let wanted = backend.port.as_ref()?;
    service.spec.as_ref()?.ports.iter().flatten().find(|port| {
        let is_named = wanted.name.is_some() && wanted.name == port.name;
        (is_named || wanted.number == Some(port.port))
            && port.protocol.as_deref().is_none_or(|it| it == "TCP")
    })
}

/// The Ingresses that name a port which their Service lacks.
pub(super) fn findings(observed: &Observations) -> Vec<Finding> {
    let services: BTreeMap<_, _> = items(&observed.services)
        .map(|it| ((it.metadata.namespace.as_deref(), it.metadata.name.as_deref()), it))
        .collect();
    let lacking = |ingress: &Ingress, backend: &IngressServiceBackend| {
        let meta = &ingress.metadata;
        let service = services.get(&(meta.namespace.as_deref(), Some(backend.name.as_str())))?;
        let is_external = service.spec.as_ref()?.external_name.is_some();
        let is_settled = has_lasted(meta.creation_timestamp.as_ref(), STUCK_SECONDS, observed.now);
        if is_external || !is_settled || port_of(service, backend).is_some() {
            return None;
        }
        let port = backend.port.as_ref()?;
        let port = port.number.map(|it| it.to_string()).or_else(|| port.name.clone())?;
        let text = format!("routes to port {port}, which Service {} lacks", backend.name);
        let finding = about(&INGRESS_PORT_CLOSED, &Subject::of(ingress), &text);
        Some(finding.with_remedy("name one of that Service's ports in the Ingress"))
    };
    let first = |ingress| backends(ingress).find_map(|backend| lacking(ingress, backend));
    items(&observed.ingresses).filter_map(first).collect()
}

/// The finding about a ready pod that has refused every connection to `port` for this long.
#[must_use]
pub fn closed_port(
    ingress: &Subject,
    object: &Pod,
    port: u16,
    lasted: Duration,
) -> Option<Finding> {
    let mut containers = object.spec.iter().flat_map(|spec| &spec.containers);
    let is_probed = containers.all(|it| it.readiness_probe.is_some());
    (lasted >= if is_probed { PROBED_GRACE } else { UNPROBED_GRACE }).then(|| {
        let name = pods::name(object);
        let text = format!("routes to port {port}, on which pod {name} refuses connections");
        about(&INGRESS_PORT_CLOSED, ingress, &text)
    })
}

/// Whether this is a ready pod of Traefik or ingress-nginx that must watch Ingresses, with its own
/// token.
#[must_use]
pub fn is_controller(object: &Pod) -> bool {
    let Some(spec) = &object.spec else { return false };
    let mut arguments = spec.containers.iter().flat_map(|it| it.args.iter().flatten());
    let serves_ingresses = arguments.any(|argument| {
        let lower = argument.to_ascii_lowercase();
        lower.strip_suffix("=true").unwrap_or(&lower) == "--providers.kubernetesingress"
            || lower == "/nginx-ingress-controller"
    });
    serves_ingresses
        && pod::is_active(object)
        && pod::is_ready(object)
        && spec.automount_service_account_token != Some(false)
}

/// The finding about a controller that has watched Ingresses on no master for this long.
#[must_use]
pub fn stale_routes(object: &Pod, lasted: Duration) -> Option<Finding> {
    (lasted >= WATCH_GRACE).then(|| {
        let Subject { namespace, name, .. } = Subject::of(object);
        let cause = format!(
            "the ingress controller {namespace}/{name} watches Ingresses on no master, so its \
             routes are stale"
        );
        let remedy = format!(
            "see `quorate logs -n {namespace} {name}`; `quorate delete pod -n {namespace} {name}` \
             restarts it"
        );
        INGRESS_ROUTES_STALE.finding(Subject::of(object), cause).with_remedy(remedy)
    })
}

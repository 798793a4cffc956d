//! REST request metrics, with kube-apiserver's names and labels.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::Duration;

use axum::http::header::CONTENT_TYPE;
use axum::http::{Method, Request, StatusCode};
use parking_lot::RwLock;
use quorate_metrics::{Collect, Counter, Histogram, Labels, Scrape};
use quorate_objects::kinds;

use super::LATENCY_BOUNDS;
use crate::rest::{resource_request, served_as};
use crate::versions::Version;

/// The status recorded when the client disconnects before the response, as in nginx.
pub(super) const CLIENT_CLOSED: u16 = 499;
/// Maximum number of routes with their own series; further routes count as [`Route::OTHER`]. Failed
/// requests add routes only up to half of this, so an unauthorized user cannot exhaust the limit.
pub(super) const MAX_ROUTES: usize = 1000;

const OTHER: &str = "other";
const SUBRESOURCES: &[&str] = &[
    "",
    "approval",
    "attach",
    "binding",
    "ephemeralcontainers",
    "eviction",
    "exec",
    "finalize",
    "log",
    "portforward",
    "proxy",
    "resize",
    "scale",
    "status",
    "token",
];
/// First segments of non-resource paths. Kubernetes reports them in the `subresource` label.
const PATHS: &[&str] = &[
    "/api",
    "/apis",
    "/findings",
    "/health",
    "/healthz",
    "/livez",
    "/metrics",
    "/openapi",
    "/readyz",
    "/ui",
    "/version",
];

/// The labels of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct Route {
    group: &'static str,
    resource: &'static str,
    scope: &'static str,
    subresource: &'static str,
    verb: &'static str,
    version: &'static str,
}

impl Route {
    /// The catch-all for requests that get no series of their own.
    const OTHER: Self =
        Self { group: "", resource: OTHER, scope: "", subresource: "", verb: OTHER, version: "" };

    pub(super) fn of<B>(request: &Request<B>) -> Self {
        let verb = http_verb(request);
        let Some(target) = resource_request(request.method(), request.uri()) else {
            let first = request.uri().path().split('/').nth(1);
            let path = PATHS.iter().copied().find(|path| path.strip_prefix('/') == first);
            return Self { resource: "", subresource: path.unwrap_or(OTHER), verb, ..Self::OTHER };
        };
        let verb = match target.verb {
            _ if target.connects() || target.subresource == "proxy" => "CONNECT",
            "list" => "LIST",
            "watch" => "WATCH",
            "deletecollection" => "DELETECOLLECTION",
            _ => verb,
        };
        let Some((group, version, resource)) = served_as(&target) else {
            return Self { verb, ..Self::OTHER };
        };
        let scope = if !target.name.is_empty() || target.verb == "create" {
            "resource"
        } else if target.namespace.is_empty() {
            "cluster"
        } else {
            "namespace"
        };
        let subresource = SUBRESOURCES.iter().copied().find(|known| *known == target.subresource);
        Self { group, resource, scope, subresource: subresource.unwrap_or(OTHER), verb, version }
    }

    fn labels(&self) -> Labels<6> {
        [
            ("group", self.group),
            ("resource", self.resource),
            ("scope", self.scope),
            ("subresource", self.subresource),
            ("verb", self.verb),
            ("version", self.version),
        ]
    }
}

fn http_verb<B>(request: &Request<B>) -> &'static str {
    let applies = || {
        let kind = request.headers().get(CONTENT_TYPE);
        kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/apply-patch"))
    };
    match *request.method() {
        Method::GET | Method::HEAD => "GET",
        Method::POST => "POST",
        Method::PUT => "PUT",
        Method::PATCH if applies() => "APPLY",
        Method::PATCH => "PATCH",
        Method::DELETE => "DELETE",
        _ => OTHER,
    }
}

/// Rounds an unregistered status code down to its class (260 to 200), because a proxied server may
/// return any code.
fn registered(code: u16) -> u16 {
    let known = StatusCode::from_u16(code).is_ok_and(|code| code.canonical_reason().is_some());
    if known || code == CLIENT_CLOSED { code } else { code / 100 * 100 }
}

#[derive(Clone, Debug, Default)]
struct RouteMetrics {
    codes: BTreeMap<u16, Counter>,
    /// `None` if the route has only served streams so far.
    latency: Option<Histogram>,
}

impl RouteMetrics {
    /// Records a request. Returns `None` without recording if a needed series does not exist yet.
    fn try_record(&self, code: u16, took: Option<Duration>) -> Option<()> {
        let count = self.codes.get(&code)?;
        if let Some(took) = took {
            self.latency.as_ref()?.observe(took);
        }
        count.inc();
        Some(())
    }
}

/// The series of all routes. A request takes the write lock only if it creates a series or is past
/// the limit.
#[derive(Debug, Default)]
pub(super) struct RestMetrics(RwLock<HashMap<Route, RouteMetrics>>);

impl RestMetrics {
    /// Counts a request. `took` is `None` for streams.
    pub(super) fn record(&self, route: Route, code: u16, took: Option<Duration>) {
        let code = registered(code);
        // Anonymous clients create no series.
        let route = if code == StatusCode::UNAUTHORIZED.as_u16() { Route::OTHER } else { route };
        if self.0.read().get(&route).and_then(|known| known.try_record(code, took)).is_some() {
            return;
        }
        let mut routes = self.0.write();
        let limit =
            if code < StatusCode::BAD_REQUEST.as_u16() { MAX_ROUTES } else { MAX_ROUTES / 2 };
        let fits = routes.len() < limit || routes.contains_key(&route);
        if fits {
            retain_served(&mut routes);
        }
        let metrics = routes.entry(if fits { route } else { Route::OTHER }).or_default();
        metrics.codes.entry(code).or_default().inc();
        if let Some(took) = took {
            metrics.latency.get_or_insert_with(|| Histogram::new(LATENCY_BOUNDS)).observe(took);
        }
    }
}

/// Drops the series of deleted CRDs, which would otherwise use up [`MAX_ROUTES`].
fn retain_served(routes: &mut HashMap<Route, RouteMetrics>) {
    let stored = kinds().into_iter().map(|kind| (kind.group, kind.plural));
    let others = Version::all().into_iter().map(|other| (other.group, other.kind.plural));
    let served: HashSet<_> = stored.chain(others).collect();
    routes.retain(|route, _| {
        route.group.is_empty() || served.contains(&(route.group, route.resource))
    });
}

impl Collect for RestMetrics {
    fn write_metrics(&self, scrape: &mut Scrape) {
        retain_served(&mut self.0.write());
        // Copy the map so that encoding does not hold the lock and block requests.
        let routes: BTreeMap<Route, RouteMetrics> =
            self.0.read().iter().map(|(route, metrics)| (*route, metrics.clone())).collect();
        let counts = routes.iter().flat_map(|(route, metrics)| {
            let codes = metrics.codes.iter();
            codes.map(|(code, count)| (([("code", *code)], route.labels()), count.clone()))
        });
        let help = "REST requests, by code, group, resource, scope, subresource, verb and version.";
        scrape.series("apiserver_request_total", help, counts);
        scrape.series(
            "apiserver_request_duration_seconds",
            "Latency of REST requests other than streams, until the response starts.",
            routes
                .iter()
                .filter_map(|(route, metrics)| Some((route.labels(), metrics.latency.clone()?))),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deleted_kinds_lose_their_series() {
        let route = |group, resource| Route { group, resource, ..Route::OTHER };
        let deleted = route("deleted.example.com", "things");
        let kept = [Route::OTHER, route("apps", "deployments"), route("events.k8s.io", "events")];
        let metrics = RestMetrics::default();
        let known = || metrics.0.read().keys().copied().collect::<HashSet<_>>();
        for one in [deleted].into_iter().chain(kept) {
            metrics.record(one, 200, None);
        }
        assert_eq!(known(), HashSet::from(kept));
        metrics.record(deleted, 200, None);
        metrics.write_metrics(&mut Scrape::default());
        assert_eq!(known(), HashSet::from(kept));
    }
}

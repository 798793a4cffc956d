//! HTTP reverse proxy for the `proxy` subresource of pods and Services. Requests reach the pod
//! through the port-forward relay.

use std::future::pending;

use axum::body::Body;
use axum::http::header::{
    ACCEPT_ENCODING, AUTHORIZATION, CONNECTION, CONTENT_ENCODING, CONTENT_LENGTH,
    CONTENT_SECURITY_POLICY, CONTENT_TYPE, COOKIE, HOST, LOCATION, SEC_WEBSOCKET_PROTOCOL,
};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode, Uri, Version};
use axum::response::{IntoResponse as _, Response};
use k8s_openapi::api::core::v1::{Pod, Service};
use quorate_net_util::http1;
use quorate_objects::kinds;
use quorate_pod_streams::PodStream;
use quorate_registry::Consistency;
use quorate_serve::kubernetes_status::{Result, StatusError};
use quorate_serve::response_body;
use tokio_util::either::Either;

use super::{hold, html};
use crate::outbound::{Endpoint, Tunnel, connect_unverified, ready_endpoints};
use crate::rest::request::accept::{MediaType, is_browser};
use crate::rest::{Call, within};

/// Hop-by-hop headers (RFC 9110, 7.6.1), in addition to any listed in `Connection`.
const HOP_BY_HOP: &[&str] = &[
    "connection",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];
/// Response headers that would apply to the whole origin of the API and the dashboard.
const ORIGIN_WIDE: &[&str] =
    &["alt-svc", "clear-site-data", "service-worker-allowed", "strict-transport-security"];
/// Gives a pod's page an opaque origin. It must not share the API's origin, because `quorate
/// proxy`, `kubectl proxy` and a master without TLS run any same-origin request as the user.
const SANDBOX: &str = "sandbox allow-scripts allow-forms allow-popups allow-modals allow-downloads";
/// Default for pods that declare no container port.
const HTTP_PORT: u16 = 80;

impl Call {
    /// Serves `pods/NAME:PORT/proxy/PATH` and `services/NAME:PORT/proxy/PATH`.
    pub(in crate::rest) async fn proxy(&self, parts: Parts, body: Body) -> Result<Response> {
        let known = [&kinds::POD, &kinds::SERVICE].contains(&self.kind);
        if !known || self.request.namespace.is_empty() {
            return Err(StatusError::no_resource());
        }
        // Split the path after `/api/v1/namespaces/NAMESPACE/RESOURCE/NAME/proxy`.
        let path = parts.uri.path();
        let end = path.match_indices('/').nth(7).map_or(path.len(), |(end, _)| end);
        let (base, inner) = path.split_at(end);
        let query = parts.uri.query().map(|query| format!("?{query}")).unwrap_or_default();
        if inner.is_empty() && matches!(parts.method, Method::GET | Method::HEAD) {
            // Redirect to add the trailing slash, or the page's relative links would resolve
            // outside `proxy/`.
            let location = [(LOCATION, format!("{base}/{query}"))];
            return Ok((StatusCode::MOVED_PERMANENTLY, location).into_response());
        }
        let inner = if inner.is_empty() { "/" } else { inner };
        let uri: Uri = format!("{inner}{query}").parse().map_err(StatusError::internal)?;
        let mut request = Request::new(body);
        *request.headers_mut() = for_pod(parts.headers, &parts.uri);
        *request.method_mut() = parts.method;
        *request.uri_mut() = uri;
        self.forward_request(request, base).await
    }

    /// Opens a stream to the pod and port that the request targets.
    async fn pod_port(&self, name: &str, port: &str) -> Result<PodStream> {
        let (pod, port) = if self.kind == &kinds::POD {
            (name.to_owned(), self.port_of_pod(name, port).await?)
        } else {
            self.endpoint(name, port).await?
        };
        Ok(self.port_dialer(pod)(port).await?)
    }

    /// Parses `port`, or defaults to the pod's first container port if it is empty.
    async fn port_of_pod(&self, name: &str, port: &str) -> Result<u16> {
        if !port.is_empty() {
            let wrong =
                |_| StatusError::bad_request(format!("pod {name:?}: {port:?} is not a valid port"));
            return port.parse().map_err(wrong);
        }
        let (namespace, fresh) = (&self.request.namespace, Consistency::Linearizable);
        let object = self.rest.registry.get(&kinds::POD, namespace, name, fresh).await?;
        let pod = object.typed::<Pod>()?;
        let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
        let mut ports = containers.flat_map(|container| container.ports.iter().flatten());
        let first = ports.next().and_then(|port| u16::try_from(port.container_port).ok());
        Ok(first.unwrap_or(HTTP_PORT))
    }

    /// Picks a random ready pod behind a Service port. `port` is a name or number, or empty for the
    /// first port.
    async fn endpoint(&self, name: &str, port: &str) -> Result<(String, u16)> {
        let (namespace, fresh) = (&self.request.namespace, Consistency::Linearizable);
        let registry = &self.rest.registry;
        let service = registry.get(&kinds::SERVICE, namespace, name, fresh).await?;
        let service = service.typed::<Service>()?;
        let mut ports = service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
        let wanted = ports.find(|one| {
            port.is_empty() || one.name.as_deref() == Some(port) || one.port.to_string() == port
        });
        let wanted = wanted.ok_or_else(|| {
            unavailable(format!("no service port {port:?} found for service {name:?}"))
        })?;
        let wanted = wanted.name.as_deref().unwrap_or_default();
        let endpoints = ready_endpoints(registry.cache(), namespace, name, wanted);
        let pods = endpoints.into_iter().filter_map(|endpoint| match endpoint {
            Endpoint::Pod { name, port, .. } => Some((name, port)),
            Endpoint::Host { .. } => None,
        });
        let mut ready: Vec<(String, u16)> = pods.collect();
        if ready.is_empty() {
            return Err(unavailable(format!("no endpoints available for service {name:?}")));
        }
        Ok(ready.swap_remove(rand::random_range(0..ready.len())))
    }

    /// Sends the request on a dedicated connection, which closes with the response body.
    async fn forward_request(&self, request: Request<Body>, base: &str) -> Result<Response> {
        let (tls, name, port) = parse_target(&self.request.name)?;
        let (permit, cancel) = (self.session_permit()?, self.rest.cancel.clone());
        let pod = within("nothing was changed", self.pod_port(name, port)).await?;
        let (tunnel, mut failed) = Tunnel::new(pod);
        let mut explain = |error: String| {
            let reason = failed.try_recv().unwrap_or(error);
            unavailable(format!("error trying to reach service: {reason}"))
        };
        let stream = if tls {
            Either::Left(Box::pin(connect_unverified(tunnel)).await.map_err(&mut explain)?)
        } else {
            Either::Right(tunnel)
        };
        let stop = hold(permit, cancel, pending());
        let (mut sender, guard) =
            Box::pin(http1::connect_until(stream, stop)).await.map_err(StatusError::internal)?;
        let answer = sender.send_request(request).await;
        let answer = answer.map_err(|error| explain(error.to_string()))?;
        let (mut head, body) = answer.into_parts();
        head.version = Version::default();
        for_client(&mut head.headers, base);
        let mut body = Body::new(body);
        if head.status != StatusCode::PARTIAL_CONTENT && is_plain_html(&head.headers) {
            head.headers.remove(CONTENT_LENGTH);
            body = html::rewrite(body, base);
        }
        Ok(response_body::attach_guard(Response::from_parts(head, body), guard))
    }
}

/// A 503 without `Retry-After`, because the request may already have reached the pod.
fn unavailable(text: String) -> StatusError {
    StatusError::new(StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable", text)
}

/// Parses `NAME`, `NAME:PORT` or `SCHEME:NAME:PORT` into whether to use TLS, the name and the port,
/// which may be empty.
fn parse_target(text: &str) -> Result<(bool, &str, &str)> {
    match text.split(':').collect::<Vec<_>>().as_slice() {
        [name] => Ok((false, *name, "")),
        [name, port] | ["" | "http", name, port] => Ok((false, *name, *port)),
        ["https", name, port] => Ok((true, *name, *port)),
        _ => Err(StatusError::bad_request(format!(
            "invalid proxy target {text:?}: must be NAME, NAME:PORT, http:NAME:PORT or \
             https:NAME:PORT; other schemes are not supported"
        ))),
    }
}

fn is_plain_html(headers: &HeaderMap) -> bool {
    let media = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
    media.is_some_and(|media| MediaType::parse(media).essence.eq_ignore_ascii_case("text/html"))
        && !headers.contains_key(CONTENT_ENCODING)
}

/// The headers to forward to a pod, with the caller's credentials removed.
fn for_pod(mut headers: HeaderMap, uri: &Uri) -> HeaderMap {
    end_to_end(&mut headers);
    remove(&mut headers, |name| {
        // The subprotocols of a WebSocket may include a token.
        [AUTHORIZATION, SEC_WEBSOCKET_PROTOCOL].contains(name)
            || name.as_str().starts_with("impersonate-")
    });
    if is_browser(&headers) {
        // The links of a compressed page would not be rewritten.
        headers.remove(ACCEPT_ENCODING);
    }
    // HTTP/2 may split cookies across several headers; HTTP/1.1 must not (RFC 9113, 8.2.3).
    let cookies: Vec<&[u8]> = headers.get_all(COOKIE).iter().map(HeaderValue::as_bytes).collect();
    if cookies.len() > 1
        && let Ok(joined) = HeaderValue::from_bytes(&cookies.join(&b"; "[..]))
    {
        headers.insert(COOKIE, joined);
    }
    // HTTP/2 carries the host in the URI instead of a `Host` header.
    let host = uri.authority().and_then(|host| HeaderValue::from_str(host.as_str()).ok());
    if let Some(host) = host {
        headers.entry(HOST).or_insert(host);
    }
    headers
}

/// Makes the headers of a pod's response safe to serve from the API's origin.
fn for_client(headers: &mut HeaderMap, base: &str) {
    end_to_end(headers);
    remove(headers, |name| ORIGIN_WIDE.contains(&name.as_str()));
    rewrite_location(headers, base);
    // Browsers enforce every CSP header, so the pod's own policy cannot weaken this one.
    headers.append(CONTENT_SECURITY_POLICY, HeaderValue::from_static(SANDBOX));
}

/// Removes the hop-by-hop headers.
fn end_to_end(headers: &mut HeaderMap) {
    let named = headers.get_all(CONNECTION).iter().filter_map(|value| value.to_str().ok());
    let named = named.flat_map(|names| names.split(',')).map(|name| name.trim().to_lowercase());
    let named: Vec<String> = named.collect();
    remove(headers, |name| {
        HOP_BY_HOP.contains(&name.as_str()) || named.iter().any(|own| own == name.as_str())
    });
}

fn remove(headers: &mut HeaderMap, these: impl Fn(&HeaderName) -> bool) {
    let names: Vec<HeaderName> = headers.keys().filter(|name| these(name)).cloned().collect();
    for name in names {
        headers.remove(name);
    }
}

/// Prefixes a redirect's absolute path with the proxy's base path, which the pod does not know.
fn rewrite_location(headers: &mut HeaderMap, base: &str) {
    let location = headers.get(LOCATION).and_then(|value| value.to_str().ok());
    let path = location.filter(|text| html::needs_base(text.as_bytes(), base));
    if let Some(here) = path.and_then(|path| HeaderValue::from_str(&format!("{base}{path}")).ok()) {
        headers.insert(LOCATION, here);
    }
}

#[cfg(test)]
#[path = "proxy_test.rs"]
mod tests;

//! HTTP server for `healthCheckNodePort`: tells an external load balancer whether this node has ready
//! endpoints of a Service with `externalTrafficPolicy: Local`.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use quorate_assignments::service_of;
use quorate_objects::load_balancer::is_proxied;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::{debug, warn};

/// Connection limits: the total across all ports, and the timeout of each connection.
const MAX_CONNECTIONS: usize = 256;
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_REQUEST_BYTES: usize = 16 * 1024;
const BIND_RETRY_INTERVAL: Duration = Duration::from_secs(5);
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
/// Maximum number of problems reported in the node condition.
const MAX_PROBLEMS: usize = 10;

/// The data served on one health check port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Check {
    namespace: String,
    name: String,
    local_endpoints: usize,
}

pub type Checks = BTreeMap<u16, Check>;

#[must_use]
pub fn build(services: &[Arc<Service>], slices: &[Arc<EndpointSlice>], node: &str) -> Checks {
    let checks = services.iter().filter(|service| is_proxied(service)).filter_map(|service| {
        let spec = service.spec.as_ref().filter(|spec| {
            spec.type_.as_deref() == Some("LoadBalancer")
                && spec.external_traffic_policy.as_deref() == Some("Local")
        })?;
        let port = u16::try_from(spec.health_check_node_port?).ok().filter(|port| *port != 0)?;
        let meta = &service.metadata;
        let identity = meta.namespace.as_deref().zip(meta.name.as_deref());
        let own = slices.iter().filter(|slice| service_of(slice) == identity);
        let ready = own.flat_map(|slice| slice.endpoints.iter().flatten()).filter(|endpoint| {
            endpoint.node_name.as_deref() == Some(node)
                && endpoint.conditions.as_ref().and_then(|c| c.ready).unwrap_or(true)
        });
        let ips: BTreeSet<&String> =
            ready.filter_map(|endpoint| endpoint.addresses.first()).collect();
        let (namespace, name) = (meta.namespace.clone()?, meta.name.clone()?);
        Some((port, Check { namespace, name, local_endpoints: ips.len() }))
    });
    checks.collect()
}

/// The task's inputs and outputs.
pub struct HealthChecks {
    pub node_address: IpAddr,
    pub checks: watch::Receiver<Checks>,
    /// Errors for the ports that could not be bound.
    pub problems: watch::Sender<Vec<String>>,
}

impl HealthChecks {
    /// Keeps a listener on each port until cancelled.
    pub async fn run(mut self, cancel: CancellationToken) {
        let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS));
        let mut listeners: BTreeMap<u16, DropGuard> = BTreeMap::new();
        loop {
            let mut checks = self.checks.borrow_and_update().clone();
            listeners.retain(|port, _| checks.remove(port).is_some());
            let mut problems = Vec::new();
            for (port, Check { namespace, name, .. }) in checks {
                match TcpListener::bind((self.node_address, port)).await {
                    Ok(listener) => {
                        let stop = cancel.child_token();
                        let serve = accept(listener, port, self.checks.clone(), Arc::clone(&permits));
                        // Task "health check listener": retries on errors.
                        tokio::spawn(stop.clone().run_until_cancelled_owned(serve));
                        listeners.insert(port, stop.drop_guard());
                    }
                    Err(error) => problems.push(format!(
                        "healthCheckNodePort {port} of Service {namespace}/{name} is not served: {error}"
                    )),
                }
            }
            problems.truncate(MAX_PROBLEMS);
            let retry = !problems.is_empty();
            for problem in problems.iter().filter(|p| !self.problems.borrow().contains(p)) {
                warn!(error = problem, "failed to listen on a health check port");
            }
            self.problems.send_if_modified(|old| std::mem::replace(old, problems) != *old);
            tokio::select! {
                () = cancel.cancelled() => return,
                changed = self.checks.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(BIND_RETRY_INTERVAL), if retry => {}
            }
        }
    }
}

async fn accept(
    listener: TcpListener,
    port: u16,
    checks: watch::Receiver<Checks>,
    permits: Arc<Semaphore>,
) {
    loop {
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                warn!(%error, port, "failed to accept health check connection");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            }
        };
        let Ok(permit) = Arc::clone(&permits).acquire_owned().await else { return };
        let Some(check) = checks.borrow().get(&port).cloned() else { continue };
        // Task "health check connection": a failure affects only this check.
        tokio::spawn(async move {
            answer(stream, check).await;
            drop(permit);
        });
    }
}

async fn answer(stream: TcpStream, check: Check) {
    let service = service_fn(move |_: Request<Incoming>| {
        std::future::ready(Ok::<_, Infallible>(response(&check)))
    });
    let connection = http1::Builder::new()
        .keep_alive(false)
        .max_buf_size(MAX_REQUEST_BYTES)
        .serve_connection(TokioIo::new(stream), service);
    if let Ok(Err(error)) = tokio::time::timeout(CONNECTION_TIMEOUT, connection).await {
        debug!(%error, "failed to answer health check");
    }
}

/// Builds the same response as kube-proxy, regardless of the request path.
fn response(check: &Check) -> Response<String> {
    let body = serde_json::json!({
        "service": {"namespace": check.namespace, "name": check.name},
        "localEndpoints": check.local_endpoints,
        "serviceProxyHealthy": true,
    });
    let mut response = Response::new(body.to_string());
    if check.local_endpoints == 0 {
        *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    }
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    headers.insert("x-load-balancing-endpoint-weight", HeaderValue::from(check.local_endpoints));
    response
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn counts_only_ready_local_endpoints() {
        let service = json!({
            "metadata": {"name": "web", "namespace": "d"},
            "spec": {"type": "LoadBalancer", "externalTrafficPolicy": "Local", "healthCheckNodePort": 30100},
        });
        let slice = json!({
            "addressType": "IPv4",
            "metadata": {"name": "web-1", "namespace": "d",
                "labels": {"kubernetes.io/service-name": "web"}},
            "endpoints": [
                {"addresses": ["10.1.1.2"], "nodeName": "n1"},
                {"addresses": ["10.1.2.2"], "nodeName": "n2", "conditions": {"ready": false, "serving": true}},
            ],
        });
        let services: [Arc<Service>; 1] = [Arc::new(serde_json::from_value(service).unwrap())];
        let slices: [Arc<EndpointSlice>; 1] = [Arc::new(serde_json::from_value(slice).unwrap())];
        let of = |node: &str| response(&build(&services, &slices, node)[&30100]);
        assert_eq!(of("n1").status(), StatusCode::OK);
        assert!(of("n1").body().contains("\"localEndpoints\":1"));
        assert_eq!(of("n2").status(), StatusCode::SERVICE_UNAVAILABLE);
        let mut other = Service::clone(&services[0]);
        let label = "service.kubernetes.io/service-proxy-name".to_owned();
        other.metadata.labels = Some([(label, "other".to_owned())].into());
        assert!(build(&[Arc::new(other)], &slices, "n1").is_empty());
    }
}

//! Route check: requests a challenge through the ingress controller, as the CA will. It connects to
//! the controller's published addresses, because the masters' view of DNS need not be the CA's.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use http::header::{HOST, LOCATION};
use http::{Request, Response};
use quorate_host::{Io, Stream};
use quorate_objects::acme::CHALLENGE_PATH;
use quorate_registry::Registry;
use quorate_registry::remote::{Destination, Target};
use tokio::time::timeout;

use super::transport::{Body, HttpError, connect_tls, exchange};

const TOKEN: &str = "route-check";
const MAX_ADDRESSES: usize = 3;
/// Requests per address, at least, so that lagging replicas of the controller are noticed.
const MIN_REQUESTS: usize = 5;
const REQUEST_INTERVAL: Duration = Duration::from_millis(200);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// Why the check failed.
#[derive(Debug)]
pub(super) enum RouteError {
    /// The CA would not get the answer either.
    Broken(String),
    /// No address accepts this master's connections. The CA's may still get through.
    Unreachable(String),
}

pub(super) struct Route<'a> {
    pub registry: &'a Registry,
    pub thumbprint: &'a str,
    pub hosts: &'a BTreeSet<String>,
}

impl Route<'_> {
    /// Passes if an address gives the right answer for every host, and none gives a wrong one.
    pub async fn check(&self, addresses: &[String]) -> Result<(), RouteError> {
        let mut checks = Vec::new();
        for address in addresses.iter().take(MAX_ADDRESSES) {
            checks.push(self.check_address(address));
        }
        let mut verdict = Err(RouteError::Broken(
            "no ingress controller has published an address; check spec.ingressClassName, or run \
             `quorate addon install traefik`"
                .to_owned(),
        ));
        for result in join_all(checks).await {
            match result {
                Err(RouteError::Broken(_)) => return result,
                _ if verdict.is_err() => verdict = result,
                _ => {}
            }
        }
        verdict
    }

    /// The hosts for which the controller gives a wrong answer.
    pub async fn broken_hosts(&self, addresses: &[String]) -> BTreeSet<String> {
        let mut checks = Vec::new();
        for host in self.hosts {
            checks.push(self.broken_host(host, addresses));
        }
        join_all(checks).await.into_iter().flatten().collect()
    }

    async fn broken_host(&self, host: &str, addresses: &[String]) -> Option<String> {
        let hosts = BTreeSet::from([host.to_owned()]);
        let route = Route { registry: self.registry, thumbprint: self.thumbprint, hosts: &hosts };
        let result = route.check(addresses).await;
        matches!(result, Err(RouteError::Broken(_))).then(|| host.to_owned())
    }

    async fn check_address(&self, address: &str) -> Result<(), RouteError> {
        let unreachable = |cause: String| {
            RouteError::Unreachable(format!(
                "the leader failed to connect to the ingress controller at {address} port 80: {cause}"
            ))
        };
        let hosts: Vec<&String> = self.hosts.iter().collect();
        for index in 0..hosts.len().max(MIN_REQUESTS) {
            if (1..MIN_REQUESTS).contains(&index) {
                tokio::time::sleep(REQUEST_INTERVAL).await;
            }
            let host = hosts[index % hosts.len()];
            let stream = match timeout(REQUEST_TIMEOUT, Stream::connect(address, 80)).await {
                Ok(connected) => connected.map_err(|error| unreachable(error.to_string()))?,
                Err(_) => return Err(unreachable("timed out".to_owned())),
            };
            let answer = timeout(REQUEST_TIMEOUT, self.probe(stream, address, host)).await;
            if let Err(cause) = answer.unwrap_or(Err(HttpError::Timeout(REQUEST_TIMEOUT))) {
                return Err(RouteError::Broken(format!(
                    "the ingress controller at {address} does not pass \
                     http://{host}{CHALLENGE_PATH} to the masters: {cause}"
                )));
            }
        }
        Ok(())
    }

    /// Like a CA, follows a redirect to HTTPS without verifying the certificate.
    async fn probe(&self, stream: Stream, address: &str, host: &str) -> Result<(), HttpError> {
        let mut response = get(Box::new(stream), host).await?;
        if response.status().is_redirection() {
            if !redirects_to_https(&response, host) {
                return Err(HttpError::Redirect);
            }
            let url = if address.contains(':') {
                format!("https://[{address}]")
            } else {
                format!("https://{address}")
            };
            let target = Target {
                destination: Destination::Url(url),
                ca_bundle: Vec::new(),
                insecure_skip_verify: true,
            };
            let stream = connect_tls(self.registry, &target).await?;
            response = get(stream, host).await?;
        }
        if !response.status().is_success() {
            return Err(HttpError::Status(response.status()));
        }
        if response.body().trim_ascii() != format!("{TOKEN}.{}", self.thumbprint).as_bytes() {
            return Err(HttpError::OtherServer);
        }
        Ok(())
    }
}

async fn get(stream: Box<dyn Io>, host: &str) -> Result<Response<Bytes>, HttpError> {
    let request = Request::get(format!("{CHALLENGE_PATH}{TOKEN}")).header(HOST, host);
    let request = request.body(Body::default()).map_err(|it| HttpError::Send(it.into()))?;
    exchange(stream, request).await
}

fn redirects_to_https(response: &Response<Bytes>, host: &str) -> bool {
    let urls = ["", ":443"].map(|port| format!("https://{host}{port}{CHALLENGE_PATH}{TOKEN}"));
    let location = response.headers().get(LOCATION);
    location.is_some_and(|location| urls.iter().any(|url| url.as_bytes() == location.as_bytes()))
}

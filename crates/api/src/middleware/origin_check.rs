//! Origin check for the plain-HTTP listener (CSRF and DNS rebinding protection). Without TLS every
//! local client is an administrator; web pages open in a local browser must not be.

use axum::http::{Request, Version};
use quorate_net_util::{CrossOrigin, check_origin};

/// Rejects cross-origin browser requests. HTTP/2 requests, including gRPC, are not checked and may
/// use any authority, because browsers speak HTTP/2 only over TLS.
///
/// # Errors
/// The rejection message for the client.
pub(crate) fn check<B>(request: &Request<B>) -> Result<(), String> {
    if request.version() >= Version::HTTP_2 {
        return Ok(());
    }
    check_origin(request.headers()).map_err(|foreign| match foreign {
        CrossOrigin::Host(host) => format!(
            "host {host:?} refused: without TLS a master accepts only loopback host names (DNS \
             rebinding protection); use 127.0.0.1 or localhost"
        ),
        CrossOrigin::Origin(origin) => format!(
            "cross-origin request from {origin:?} refused: without TLS a master accepts no \
             requests from other sites' web pages (CSRF protection)"
        ),
    })
}

#[cfg(test)]
#[path = "origin_check_test.rs"]
mod tests;

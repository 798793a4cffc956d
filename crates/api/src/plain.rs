//! Who may speak to a master without TLS. Everybody who reaches it is an administrator, and that is
//! whoever uses its machine; but not the pages that their browsers show.

use axum::http::{Request, Version};
use quorate_net_util::{CrossOrigin, check_origin};

/// Refuses what a browser sends for a page of somebody else. Browsers speak HTTP/2 over TLS only, so
/// that gRPC's calls are not looked at, and clients may give any authority there.
///
/// # Errors
/// The text of the refusal.
pub(crate) fn check<B>(request: &Request<B>) -> Result<(), String> {
    if request.version() >= Version::HTTP_2 {
        return Ok(());
    }
    check_origin(request.headers()).map_err(|foreign| match foreign {
        CrossOrigin::Host(host) => format!(
            "a master without TLS answers to names of its own machine only, not to {host:?}: use \
             127.0.0.1 or localhost"
        ),
        CrossOrigin::Origin(origin) => format!(
            "a master without TLS takes nothing from web pages, and this is from {origin:?}"
        ),
    })
}

#[cfg(test)]
#[path = "plain_test.rs"]
mod tests;

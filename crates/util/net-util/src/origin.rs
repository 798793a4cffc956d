//! Origin check for loopback HTTP servers: rejects cross-origin browser requests (CSRF) and DNS
//! rebinding, based on the `Origin` and `Host` headers.

use std::net::IpAddr;

use hyper::HeaderMap;
use hyper::header::{HOST, HeaderValue, ORIGIN};

/// A request may have been made by a page of somebody else. The text is what the header says.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CrossOrigin {
    /// Anybody can give a name an address of this machine; a page there is then of the same origin.
    #[error("Host header {0:?} is not a loopback name or address")]
    Host(String),
    /// The page is from elsewhere.
    #[error("cross-origin request from {0:?}")]
    Origin(String),
}

/// Tells what browsers send for pages of others from what this machine's own programs and pages send:
/// for servers over plain HTTP/1.1 on loopback, which trust whoever reaches them.
///
/// # Errors
/// When it may be such a page's.
pub fn check_origin(headers: &HeaderMap) -> Result<(), CrossOrigin> {
    let text = |value: &HeaderValue| String::from_utf8_lossy(value.as_bytes()).into_owned();
    // No browser leaves it out.
    let host = headers.get(HOST);
    if let Some(host) = host.filter(|host| !host.to_str().is_ok_and(is_loopback)) {
        return Err(CrossOrigin::Host(text(host)));
    }
    let Some(origin) = headers.get(ORIGIN) else { return Ok(()) };
    let own = origin.as_bytes().strip_prefix(b"http://");
    if own.is_some() && own == host.map(HeaderValue::as_bytes) {
        return Ok(());
    }
    Err(CrossOrigin::Origin(text(origin)))
}

/// Is it this machine, with or without a port?
fn is_loopback(host: &str) -> bool {
    let name = match host.strip_prefix('[') {
        Some(address) => address.split(']').next().unwrap_or_default(),
        None => host.split(':').next().unwrap_or_default(),
    };
    match name.parse::<IpAddr>() {
        Ok(address) => address.is_loopback(),
        Err(_) => name.rsplit('.').next().is_some_and(|top| top.eq_ignore_ascii_case("localhost")),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn pages_of_others_are_refused() {
        let ask = |host: &str, origin: Option<&str>| {
            let mut headers = HeaderMap::from_iter([(HOST, host.parse().unwrap())]);
            headers.extend(origin.map(|origin| (ORIGIN, origin.parse().unwrap())));
            check_origin(&headers).is_ok()
        };
        assert!(
            ask("127.0.0.1:8001", None) && ask("localhost:8001", Some("http://localhost:8001"))
        );
        assert!(ask("[::1]:8001", None));
        assert!(!ask("example.com:8001", None) && !ask("", None));
        assert!(!ask("localhost:8001", Some("http://example.com")));
        assert!(!ask("localhost:8001", Some("null")));
    }
}

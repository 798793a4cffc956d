//! Redirect resolution for HTTP probes and hooks.

use hyper::Uri;
use hyper::http::uri::PathAndQuery;

/// The target of one request.
#[derive(Clone)]
pub(super) struct Url {
    pub https: bool,
    pub host: String,
    pub port: u16,
    /// Starts with a slash, and includes the query.
    pub path: String,
}

impl Url {
    /// Resolves a `Location` header; `None` if it names another host or is not an HTTP URL.
    pub(super) fn follow(&self, location: &str) -> Option<Self> {
        let location = location.split('#').next()?;
        let (reference, query) = location.split_at(location.find('?').unwrap_or(location.len()));
        if reference.starts_with("//") {
            let scheme = if self.https { "https" } else { "http" };
            return self.follow(&format!("{scheme}:{location}"));
        }
        let (mut next, base) = (self.clone(), self.path.split('?').next()?);
        let path = if reference.split('/').next()?.contains(':') {
            let uri: Uri = reference.parse().ok()?;
            let scheme = uri.scheme_str()?;
            if !matches!(scheme, "http" | "https") || !uri.host()?.eq_ignore_ascii_case(&self.host)
            {
                return None;
            }
            next.https = scheme == "https";
            next.port = uri.port_u16().unwrap_or(if next.https { 443 } else { 80 });
            uri.path().to_owned()
        } else if reference.starts_with('/') {
            reference.to_owned()
        } else if reference.is_empty() {
            base.to_owned()
        } else {
            format!("{}/{reference}", base.rsplit_once('/')?.0)
        };
        next.path = without_dot_segments(&path) + query;
        next.path.parse::<PathAndQuery>().is_ok().then_some(next)
    }
}

fn without_dot_segments(path: &str) -> String {
    let mut kept = Vec::new();
    for segment in path.split('/').skip(1).filter(|segment| *segment != ".") {
        if segment == ".." {
            kept.pop();
        } else {
            kept.push(segment);
        }
    }
    if matches!(path.rsplit('/').next(), Some("." | "..")) {
        kept.push("");
    }
    format!("/{}", kept.join("/"))
}

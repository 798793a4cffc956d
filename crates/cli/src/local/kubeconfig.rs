//! Kubeconfig generation for kubectl and other Kubernetes clients.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_client::ClusterFile;
use quorate_pki::Tls;
use serde_json::{Value, json};

use crate::error::{CliError, Result};
use crate::local::file::write_atomically;
use crate::output::print;

/// Name of the file beside `cluster.json`.
pub const KUBECONFIG: &str = "kubeconfig";
/// Name of the context that fails over.
const DEFAULT_CONTEXT: &str = "quorate";
const USER: &str = "admin";

/// A kubeconfig. Its current context is the cluster's endpoint, or `server` when that is given,
/// or the first master when there is neither; each master has a context of its own.
///
/// # Errors
/// When the certificates cannot be read, or no server is known.
pub fn of(file: &ClusterFile, server: Option<&str>) -> Result<Value> {
    let tls = file.tls().map_err(|error| CliError::local(error.to_string()))?;
    for_user(file, server, &Identity { user: USER, tls: tls.as_ref(), namespace: None })
}

/// Who a kubeconfig is for.
pub struct Identity<'a> {
    /// Name of its user entry.
    pub user: &'a str,
    /// `None` for plain HTTP.
    pub tls: Option<&'a Tls>,
    /// Default namespace of its contexts.
    pub namespace: Option<&'a str>,
}

/// [`of`] with other credentials than the administrator's.
///
/// # Errors
/// When no server is known.
pub fn for_user(
    file: &ClusterFile,
    server: Option<&str>,
    identity: &Identity<'_>,
) -> Result<Value> {
    let tls = identity.tls;
    let encode = |text: &str| STANDARD.encode(text);
    let endpoint = file.endpoint.as_ref().map(|endpoint| endpoint.url.as_str());
    let first = file.masters.first().map(|master| master.url.as_str());
    let main = server.or(endpoint).or(first);
    let main = main.ok_or_else(|| CliError::local("the cluster file lists no masters"))?;
    let mut servers = vec![(DEFAULT_CONTEXT.to_owned(), main)];
    servers.extend(
        file.masters.iter().map(|m| (format!("{DEFAULT_CONTEXT}-{}", m.name), m.url.as_str())),
    );
    let cluster = |(name, url): &(String, &str)| {
        let mut cluster = json!({"server": url});
        if let Some(tls) = tls {
            cluster["certificate-authority-data"] = encode(&tls.ca).into();
        }
        json!({"name": name, "cluster": cluster})
    };
    let context = |(name, _): &(String, &str)| {
        let mut context = json!({"cluster": name, "user": identity.user});
        if let Some(namespace) = identity.namespace {
            context["namespace"] = namespace.into();
        }
        json!({"name": name, "context": context})
    };
    let user = tls.map_or_else(
        || json!({}),
        |tls| {
            json!({
                "client-certificate-data": encode(&tls.cert), "client-key-data": encode(&tls.key),
            })
        },
    );
    Ok(json!({
        "apiVersion": "v1", "kind": "Config", "preferences": {},
        "current-context": DEFAULT_CONTEXT,
        "clusters": servers.iter().map(cluster).collect::<Vec<_>>(),
        "contexts": servers.iter().map(context).collect::<Vec<_>>(),
        "users": [{"name": identity.user, "user": user}],
    }))
}

/// Writes one beside the `cluster.json` in the folder, for its owner alone.
///
/// # Errors
/// As [`of`], and when the disk refuses.
pub fn write(dir: &Path) -> Result<()> {
    let text = print::to_yaml(&of(&ClusterFile::load(dir)?, None)?)?;
    write_atomically(&dir.join(KUBECONFIG), text.as_bytes(), 0o600)
}

#[cfg(test)]
#[path = "kubeconfig_test.rs"]
mod tests;

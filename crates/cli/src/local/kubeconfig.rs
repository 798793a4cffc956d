//! Kubeconfig generation for kubectl and other Kubernetes clients.

use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_client::{ClusterFile, GrpcServers};
use quorate_pki::{Tls, loopback_identity};
use serde_json::{Value, json};

use crate::error::{CliError, Result};
use crate::local::file::write_atomically;
use crate::local::sec1;
use crate::output::print;

/// Name of the file beside `cluster.json`.
pub const KUBECONFIG: &str = "kubeconfig";
/// Name of the context that fails over.
const DEFAULT_CONTEXT: &str = "quorate";
const USER: &str = "admin";
/// The default address of `quorate endpoint`.
const DEFAULT_ENDPOINT: &str = "https://127.0.0.1:7000";

/// A kubeconfig. Its current context is the cluster's endpoint, or `server` when that is given,
/// or the first master when there is neither; each master has a context of its own.
///
/// # Errors
/// When the certificates cannot be read, or no server is known.
pub fn of(file: &ClusterFile, server: Option<&str>) -> Result<Value> {
    let tls = file.tls().map_err(|error| CliError::local(error.to_string()))?;
    for_user(file, server, &Identity { user: USER, tls: tls.as_ref(), namespace: None })
}

/// The address of this machine's failover proxy, on `port` or else on its default port.
///
/// # Errors
/// When the cluster file's endpoint has no IP address and port.
pub fn proxy_address(file: &ClusterFile, port: Option<u16>) -> Result<SocketAddr> {
    let endpoint = file.endpoint.as_ref().map_or(DEFAULT_ENDPOINT, |endpoint| &endpoint.url);
    port.map_or_else(|| failover_socket(endpoint), |port| Ok(([127, 0, 0, 1], port).into()))
}

/// The address part of a URL of ours.
///
/// # Errors
/// When it is not `http(s)://IP:PORT`.
pub fn socket(url: &str) -> Result<SocketAddr> {
    url.split_once("://")
        .and_then(|(_, address)| address.trim_end_matches('/').parse().ok())
        .ok_or_else(|| CliError::local(format!("{url:?} is not http(s)://IP:PORT")))
}

/// The default address of the failover proxy beside the load balancer at `url`.
///
/// # Errors
/// When the URL has no IP address and port.
pub fn failover_socket(url: &str) -> Result<SocketAddr> {
    let port = socket(url)?.port().saturating_add(quorate_client::FAILOVER_PORT_OFFSET);
    Ok(([127, 0, 0, 1], port).into())
}

/// Whether something listens at a loopback address.
pub fn is_listening(address: SocketAddr) -> bool {
    TcpStream::connect_timeout(&address, Duration::from_secs(1)).is_ok()
}

/// A kubeconfig whose current context is the failover proxy at `proxy`. The proxy does not serve gRPC, so
/// an extension names the masters for the Rust client.
///
/// # Errors
/// When the certificates cannot be read, or the proxy's cannot be created.
pub fn with_failover(file: &ClusterFile, proxy: SocketAddr) -> Result<Value> {
    let tls = file.tls()?;
    let proxy = format!("{}://{proxy}", if tls.is_some() { "https" } else { "http" });
    let mut config = of(file, Some(&proxy))?;
    let cluster = &mut config["clusters"][0]["cluster"];
    let masters = file.masters.iter().map(|master| master.url.clone()).collect();
    let servers = GrpcServers { proxy, masters, fallback: file.fallback() };
    cluster["extensions"] = json!([{"name": GrpcServers::EXTENSION, "extension": servers}]);
    if let Some(tls) = tls {
        // With the cluster's CA too, for those masters and for `kubectl --server`.
        let trusted = tls.ca + &loopback_identity(&file.folder.join("pki"))?.ca;
        cluster["certificate-authority-data"] = STANDARD.encode(trusted).into();
    }
    Ok(config)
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
            let key = encode(sec1::from_pkcs8(&tls.key).as_deref().unwrap_or(&tls.key));
            json!({"client-certificate-data": encode(&tls.cert), "client-key-data": key})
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

/// Writes one beside the `cluster.json` in the folder, for its owner alone. A cluster of `quorate up`
/// gets its failover proxy, unless its load balancer is still a process of an older release.
///
/// # Errors
/// As [`of`], and when the disk refuses.
pub fn write(dir: &Path) -> Result<()> {
    let file = ClusterFile::load(dir)?;
    let local = file.endpoint.as_ref().filter(|endpoint| endpoint.pid.is_some());
    let proxy = local.map(|endpoint| failover_socket(&endpoint.url)).transpose()?;
    let config = match proxy.filter(|proxy| is_listening(*proxy)) {
        Some(proxy) => with_failover(&file, proxy)?,
        None => of(&file, None)?,
    };
    let text = print::to_yaml(&config)?;
    write_atomically(&dir.join(KUBECONFIG), text.as_bytes(), 0o600)
}

#[cfg(test)]
#[path = "kubeconfig_test.rs"]
mod tests;

//! Kubeconfig generation for kubectl and other Kubernetes clients.

use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_client::{ClusterFile, Config, GrpcServers};
use quorate_objects::time;
use quorate_pki::{Tls, loopback_identity};
use serde_json::{Value, json};

use crate::error::{CliError, Result};
use crate::local::file::write_atomically;
use crate::local::proxy::OnDemandProxy;
use crate::local::sec1;
use crate::output::print;

/// Name of the file beside `cluster.json`.
pub const KUBECONFIG: &str = "kubeconfig";
/// Name of the context that fails over.
const DEFAULT_CONTEXT: &str = "quorate";
const USER: &str = "admin";
const LOGIN_USER: &str = "login";
/// The user of the masters' own contexts, which work even if the proxy cannot start.
const DIRECT_USER: &str = "admin-direct";
/// The hidden command that is the exec credential plugin.
pub const PLUGIN: &str = "failover-credential";
/// Likewise, for a context of `quorate login`.
pub const LOGIN_PLUGIN: &str = "login-credential";
pub(crate) const PLUGIN_API_VERSION: &str = "client.authentication.k8s.io/v1";
/// After this, a running client calls the plugin again, which replaces a proxy that has exited.
const CREDENTIAL_LIFETIME: Duration = Duration::from_secs(10);
/// The default address of `quorate endpoint`.
const DEFAULT_ENDPOINT: &str = "https://127.0.0.1:7000";

/// A kubeconfig. Its current context is the cluster's endpoint, or `server` when that is given,
/// or the first master when there is neither; each master has a context of its own.
///
/// # Errors
/// When the certificates cannot be read, or no server is known.
pub fn of(file: &ClusterFile, server: Option<&str>) -> Result<Value> {
    let tls = file.tls()?;
    let user = if file.token_file().is_some() { LOGIN_USER } else { USER };
    let mut config =
        for_user(file, server, &Identity { user, tls: tls.as_ref(), namespace: None })?;
    if user == LOGIN_USER {
        config["users"][0]["user"] = json!({"exec": {
            "apiVersion": PLUGIN_API_VERSION,
            "command": serde_json::to_value(std::env::current_exe()?)?,
            "args": [LOGIN_PLUGIN, serde_json::to_value(std::path::absolute(file.folder.join("."))?)?],
            "interactiveMode": "Never",
        }});
    }
    Ok(config)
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

/// [`with_failover`] with a plugin that starts the proxy. The namespace defaults to that of the
/// kubeconfig from `user add`.
///
/// # Errors
/// As [`with_failover`], and when a path is not UTF-8.
pub fn on_demand(proxy: &OnDemandProxy<'_>, namespace: Option<&str>) -> Result<Value> {
    let file = proxy.file;
    let mut config = with_failover(file, proxy.address())?;
    let pki = |name: &str| serde_json::to_value(file.folder.join("pki").join(name));
    let files = json!({"client-certificate": pki("admin.crt")?, "client-key": pki("admin.key")?});
    let exec = json!({
        "apiVersion": PLUGIN_API_VERSION,
        "command": serde_json::to_value(std::env::current_exe()?)?,
        "args": [PLUGIN, serde_json::to_value(&file.path)?, proxy.port.to_string()],
        "interactiveMode": "Never",
    });
    // client-go skips the plugin of a user who has a certificate, so the Rust client's is an extension.
    let extension = json!({"name": GrpcServers::EXTENSION, "extension": files});
    config["users"] = json!([
        {"name": USER, "user": {"exec": exec, "extensions": [extension]}},
        {"name": DIRECT_USER, "user": files},
    ]);
    let issued = read(&file.folder);
    let namespace = namespace.or(issued.as_ref().map(Config::default_namespace));
    for entry in config["contexts"].as_array_mut().into_iter().flatten() {
        if entry["name"] != DEFAULT_CONTEXT {
            entry["context"]["user"] = DIRECT_USER.into();
        }
        if let Some(namespace) = namespace {
            entry["context"]["namespace"] = namespace.into();
        }
    }
    Ok(config)
}

/// The output of the plugin.
#[must_use]
pub fn exec_credential(tls: &Tls) -> Value {
    json!({
        "apiVersion": PLUGIN_API_VERSION, "kind": "ExecCredential",
        "status": {
            "clientCertificateData": tls.cert,
            "clientKeyData": sec1::from_pkcs8(&tls.key).unwrap_or_else(|| tls.key.clone()),
            "expirationTimestamp": time::format(time::timestamp() + CREDENTIAL_LIFETIME),
        },
    })
}

/// The kubeconfig in a cluster's directory, if it has a valid one.
fn read(dir: &Path) -> Option<Config> {
    Config::from_kubeconfig_files(&[dir.join(KUBECONFIG)], None).ok()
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
    let user = tls.map_or(json!({}), |tls| {
        let key = encode(sec1::from_pkcs8(&tls.key).as_deref().unwrap_or(&tls.key));
        json!({"client-certificate-data": encode(&tls.cert), "client-key-data": key})
    });
    Ok(json!({
        "apiVersion": "v1", "kind": "Config", "preferences": {},
        "current-context": DEFAULT_CONTEXT,
        "clusters": servers.iter().map(cluster).collect::<Vec<_>>(),
        "contexts": servers.iter().map(context).collect::<Vec<_>>(),
        "users": [{"name": identity.user, "user": user}],
    }))
}

/// Writes one beside the `cluster.json` in the folder, for its owner alone. A cluster of `quorate up`
/// gets its failover proxy, if that is running.
pub fn write(dir: &Path) -> Result<()> {
    let file = ClusterFile::load(dir)?;
    let local = file.endpoint.as_ref().filter(|endpoint| endpoint.pid.is_some());
    let proxy = local.map(|endpoint| failover_socket(&endpoint.url)).transpose()?;
    let config = match proxy.filter(|proxy| is_listening(*proxy)) {
        Some(proxy) => with_failover(&file, proxy)?,
        // That of `user add` keeps its server, which may be the API address.
        None if file.endpoint.is_none() => {
            let server = read(dir).and_then(|old| old.servers().first().cloned());
            of(&file, server.as_deref())?
        }
        None => of(&file, None)?,
    };
    let text = print::to_yaml(&config)?;
    write_atomically(&dir.join(KUBECONFIG), text.as_bytes(), 0o600)
}

#[cfg(test)]
#[path = "kubeconfig_test.rs"]
mod tests;

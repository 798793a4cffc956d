//! Resolution of a kubeconfig's context: each setting of the context, its cluster and its user is
//! honoured or refused.

use std::sync::Arc;

use http::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use quorate_objects::names::dns1123_subdomain;
use serde::{Deserialize, Serialize};

use super::document::Field;
use super::kubeconfig::{CLUSTERS, CONTEXTS, Kubeconfig, USERS};
use super::source::{Source, live_tls, live_token};
use super::{Config, ConfigError, DEFAULT_NAMESPACE, is_https, namespace_name, server_url};
use crate::token::Token;
use crate::transport::channel::Settings;

const CONTEXT_FIELDS: &[&str] = &["cluster", "user", "namespace", "extensions"];
const CLUSTER_FIELDS: &[&str] = &[
    "server",
    "certificate-authority",
    "certificate-authority-data",
    "tls-server-name",
    "insecure-skip-tls-verify",
    "proxy-url",
    "disable-compression",
    "extensions",
];
const USER_FIELDS: &[&str] = &[
    "client-certificate",
    "client-certificate-data",
    "client-key",
    "client-key-data",
    "token",
    "tokenFile",
    "as",
    "as-uid",
    "as-groups",
    "as-user-extra",
    "exec",
    "auth-provider",
    "username",
    "password",
    "extensions",
];
const NEEDS_HTTPS: &str =
    "needs an https:// server; a master without TLS authenticates nobody, so remove this field";
const MAX_IMPERSONATION_HEADERS: usize = 100;

/// The kubeconfig extension of a cluster whose server is a failover proxy, which does not serve gRPC.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrpcServers {
    /// The proxy's URL. The extension no longer applies once the cluster's `server` is another.
    pub proxy: String,
    /// The masters' URLs, which the client uses instead.
    pub masters: Vec<String>,
    /// A load balancer's URL, which leads to the current masters when all of those are gone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fallback: Option<String>,
}

impl GrpcServers {
    /// The extension's name.
    pub const EXTENSION: &str = "quorate.dev/grpc";
}

#[derive(Default)]
struct User {
    /// A client certificate and its key.
    identity: Option<(Source, Source)>,
    token: Option<Token>,
    impersonation: HeaderMap,
}

pub(super) fn resolve(kubeconfig: &Kubeconfig, name: Option<&str>) -> Result<Config, ConfigError> {
    let name = match name {
        Some(name) => name,
        None => kubeconfig.current_context()?,
    };
    let context = kubeconfig.require(CONTEXTS, name)?;
    context.allow(CONTEXT_FIELDS)?;
    let namespace = match context.get("namespace") {
        Some(field) => namespace_name(field.text()?).map_err(|problem| field.error(problem))?,
        None => DEFAULT_NAMESPACE.to_owned(),
    };
    let cluster = kubeconfig.require(CLUSTERS, context.require("cluster")?.text()?)?;
    check_cluster(cluster)?;
    let server = cluster.require("server")?;
    let url = server_url(server.text()?).map_err(|problem| server.error(problem))?;
    let user = match context.get("user") {
        Some(name) => kubeconfig.find(USERS, name.text()?)?,
        None => None,
    };
    let user = user.map(|user| read_user(user, is_https(&url))).transpose()?;
    let User { identity, token, impersonation } = user.unwrap_or_default();
    let ca = pem(cluster, "certificate-authority", "certificate-authority-data")?;
    let server_name = cluster.get("tls-server-name");
    let tls = match (is_https(&url), ca) {
        (true, Some(_)) if identity.is_none() && token.is_none() => {
            return Err(context.error(
                "no user with a client certificate or a token; get one with `quorate user add`",
            ));
        }
        (true, Some(ca)) => Some(live_tls(ca, identity)?),
        (true, None) => {
            return Err(cluster.error(
                "the system's CAs are not used; set certificate-authority to the cluster's ca.crt",
            ));
        }
        (false, Some(ca)) => return Err(ca.error(NEEDS_HTTPS)),
        (false, None) => server_name.map_or(Ok(None), |name| Err(name.error(NEEDS_HTTPS)))?,
    };
    let server_name = server_name.map(host_name).transpose()?;
    let (servers, fallback) = servers(cluster, url)?;
    let settings = Arc::new(Settings { server_name, token, impersonation, ..Settings::default() });
    Ok(Config { servers, fallback, tls, settings, namespace })
}

fn check_cluster(cluster: Field<'_>) -> Result<(), ConfigError> {
    cluster.allow(CLUSTER_FIELDS)?;
    if let Some(field) = cluster.get("proxy-url") {
        return Err(field.error(
            "not supported; remove it, or forward a local port to a master and set `server` and \
             `tls-server-name`",
        ));
    }
    if let Some(field) = cluster.get("insecure-skip-tls-verify")
        && field.flag()?
    {
        return Err(field.error(
            "not supported; set certificate-authority to the cluster's ca.crt, and tls-server-name \
             if the master's certificate lacks the server's host",
        ));
    }
    // Either value holds: the client never asks for compression.
    cluster.get("disable-compression").map(Field::flag).transpose().map(drop)
}

fn host_name(field: Field<'_>) -> Result<String, ConfigError> {
    let name = field.text()?;
    let is_dns_name = dns1123_subdomain(&name.to_ascii_lowercase()).is_ok();
    if is_dns_name || name.parse::<std::net::IpAddr>().is_ok() {
        return Ok(name.to_owned());
    }
    Err(field.error("expected a DNS name or an IP address, without a port"))
}

/// The content of our extension of a cluster or a user.
fn extension(owner: Field<'_>) -> Result<Option<Field<'_>>, ConfigError> {
    let is_ours = |entry: &Field<'_>| {
        entry.get("name").is_some_and(|name| name.node.as_str() == Some(GrpcServers::EXTENSION))
    };
    let entry = owner.list("extensions")?.into_iter().find(is_ours);
    entry.map(|entry| entry.require("extension")).transpose()
}

/// The URLs to use for the server `url`, and the one among them that is a load balancer's.
fn servers(cluster: Field<'_>, url: String) -> Result<(Vec<String>, Option<String>), ConfigError> {
    let Some(field) = extension(cluster)? else { return Ok((vec![url], None)) };
    let invalid = || {
        field.error(
            "expected `proxy` and `masters`, with URLs of the server's scheme; print the kubeconfig \
             again with `quorate kubeconfig --failover`",
        )
    };
    let grpc =
        serde_json::from_value::<GrpcServers>(field.node.to_json()).map_err(|_| invalid())?;
    if server_url(&grpc.proxy).map_err(|_| invalid())? != url {
        return Ok((vec![url], None));
    }
    let checked = |other: &String| {
        server_url(other).ok().filter(|other| is_https(other) == is_https(&url)).ok_or_else(invalid)
    };
    let fallback = grpc.fallback.as_ref().map(checked).transpose()?;
    let mut servers = grpc.masters.iter().map(checked).collect::<Result<Vec<_>, _>>()?;
    if servers.is_empty() {
        return Err(invalid());
    }
    servers.extend(fallback.clone());
    Ok((servers, fallback))
}

/// A PEM text that one field gives as a path, or the other in base64.
fn pem(
    settings: Field<'_>,
    path: &'static str,
    data: &'static str,
) -> Result<Option<Source>, ConfigError> {
    match (settings.get(path), settings.get(data)) {
        (Some(field), Some(_)) => Err(field.error(format!("{data} is set too; remove one"))),
        (Some(field), None) => field.file().map(Some),
        (None, field) => field.map(Field::decoded).transpose(),
    }
}

fn read_user(user: Field<'_>, is_https: bool) -> Result<User, ConfigError> {
    user.allow(USER_FIELDS)?;
    // The plugin that starts a failover proxy only returns the files that the extension names.
    let plugin = user.get("exec");
    let files = extension(user)?.filter(|_| plugin.is_some());
    if let Some(field) = plugin.filter(|_| files.is_none()).or(user.get("auth-provider")) {
        return Err(field.error(
            "credential plugins are not supported; write the plugin's token to a file and name it in \
             tokenFile, which is re-read, or get a certificate with `quorate user add`",
        ));
    }
    if let Some(field) = user.get("username").or(user.get("password")) {
        return Err(field.error("masters accept no passwords; use a token or a client certificate"));
    }
    // As in client-go, the user's own credential takes precedence over the plugin's.
    let own = ["client-certificate", "client-certificate-data", "token", "tokenFile"];
    let has_own = own.into_iter().any(|name| user.get(name).is_some());
    let files = files.filter(|_| !has_own).unwrap_or(user);
    let certificate = pem(files, "client-certificate", "client-certificate-data")?;
    let identity = match (certificate, pem(files, "client-key", "client-key-data")?) {
        (Some(one), None) => return Err(one.error("client-key or client-key-data is missing")),
        (None, Some(one)) => {
            return Err(one.error("client-certificate or client-certificate-data is missing"));
        }
        (certificate, key) => certificate.zip(key),
    };
    let inline = user.get("token").map(Field::inline).transpose()?;
    let file = user.get("tokenFile").map(Field::file).transpose()?;
    let secret = identity.as_ref().map(|(_, key)| key).or(inline.as_ref()).or(file.as_ref());
    if !is_https && let Some(secret) = secret {
        return Err(secret.error(NEEDS_HTTPS));
    }
    let token = match (file, inline) {
        (Some(file), inline) => Some(live_token(file, inline.as_ref())?),
        (None, inline) => inline.map(|inline| live_token(inline, None)).transpose()?,
    };
    Ok(User { identity, token, impersonation: impersonation(user)? })
}

fn impersonation(user: Field<'_>) -> Result<HeaderMap, ConfigError> {
    let mut wanted: Vec<(String, Field<'_>)> = Vec::new();
    wanted.extend(user.get("as-uid").map(|uid| ("uid".to_owned(), uid)));
    wanted.extend(user.list("as-groups")?.into_iter().map(|group| ("group".to_owned(), group)));
    for (key, values) in user.get("as-user-extra").map_or(Ok(Vec::new()), Field::entries)? {
        let suffix = format!("extra-{}", utf8_percent_encode(key, NON_ALPHANUMERIC));
        wanted.extend(values.items()?.into_iter().map(|value| (suffix.clone(), value)));
    }
    match (user.get("as"), wanted.first().map(|(_, field)| *field)) {
        (Some(name), _) => wanted.push(("user".to_owned(), name)),
        (None, Some(field)) => return Err(field.error("set `as` to the user to impersonate")),
        (None, None) => {}
    }
    if wanted.len() > MAX_IMPERSONATION_HEADERS {
        return Err(
            user.error(format!("more than {MAX_IMPERSONATION_HEADERS} impersonated values"))
        );
    }
    let mut headers = HeaderMap::new();
    for (suffix, field) in wanted {
        let name = HeaderName::try_from(format!("impersonate-{suffix}")).ok();
        let value = HeaderValue::from_bytes(field.text()?.as_bytes()).ok();
        let (name, value) = name.zip(value).ok_or_else(|| {
            field.error("cannot be sent in an HTTP header; remove its control characters")
        })?;
        headers.append(name, value);
    }
    Ok(headers)
}

//! Client configuration from a kubeconfig or from a pod's service account.

mod context;
mod document;
mod error;
mod kubeconfig;
pub(crate) mod source;

use std::ffi::OsString;
use std::fmt;
use std::net::Ipv6Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use http::Uri;
use quorate_objects::names::dns1123_label;
use quorate_pki::LiveTls;

use crate::transport::channel::Settings;
pub use context::GrpcServers;
pub use error::ConfigError;
use kubeconfig::Kubeconfig;
use source::Source;

/// Where a pod's service account is mounted.
const SERVICE_ACCOUNT_DIR: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const DEFAULT_NAMESPACE: &str = "default";

/// Looks up an environment variable that is set and not empty.
type Environment<'a> = &'a dyn Fn(&str) -> Option<OsString>;

/// The servers, the credentials and the default namespace for [`crate::Client::from_config`].
/// Certificates and tokens that are in files of their own are re-read while a client is in use.
#[derive(Clone)]
pub struct Config {
    pub(crate) servers: Vec<String>,
    /// The URL among `servers` that is a load balancer's.
    pub(crate) fallback: Option<String>,
    /// `None` for plain HTTP.
    pub(crate) tls: Option<LiveTls>,
    pub(crate) settings: Arc<Settings>,
    namespace: String,
}

impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Config")
            .field("servers", &self.servers)
            .field("namespace", &self.namespace)
            .finish_non_exhaustive()
    }
}

impl Config {
    /// The current context of the [kubeconfig](Self::from_kubeconfig) if there is one, and otherwise
    /// the [pod's service account](Self::in_cluster).
    ///
    /// # Errors
    /// When there is neither. An invalid kubeconfig is an error even in a pod, as in client-go: the
    /// service account may be another user of another cluster.
    pub fn infer() -> Result<Self, ConfigError> {
        Self::infer_from(&variable, Path::new(SERVICE_ACCOUNT_DIR))
    }

    fn infer_from(env: Environment<'_>, account: &Path) -> Result<Self, ConfigError> {
        let searched = match Self::from_kubeconfig_files(&kubeconfig_paths(env), None) {
            Err(ConfigError::NoKubeconfig { searched }) => searched,
            found => return found,
        };
        let Some(server) = service_url(env) else {
            return Err(ConfigError::NotConfigured { searched });
        };
        if env("KUBECONFIG").is_some() {
            tracing::warn!(
                searched,
                "failed to find a kubeconfig; using the pod's service account"
            );
        }
        Self::from_service_account(&server, account)
    }

    /// A context, by default the current one, of the files that `KUBECONFIG` lists, or else of
    /// `~/.kube/config`.
    ///
    /// # Errors
    /// As [`Self::from_kubeconfig_files`].
    pub fn from_kubeconfig(context: Option<&str>) -> Result<Self, ConfigError> {
        Self::from_kubeconfig_files(&kubeconfig_paths(&variable), context)
    }

    /// A context of these files, merged as kubectl merges them: missing files are skipped, and the
    /// first file that defines a name or sets the current context wins.
    ///
    /// # Errors
    /// When all files are missing or empty, when one is invalid, and when the context, its cluster or
    /// its user has a setting that this client does not support.
    pub fn from_kubeconfig_files(
        paths: &[impl AsRef<Path>],
        context: Option<&str>,
    ) -> Result<Self, ConfigError> {
        let paths = paths.iter().map(|path| path.as_ref().to_owned()).collect();
        context::resolve(&Kubeconfig::load(paths)?, context)
    }

    /// The service account of the pod that this process runs in.
    ///
    /// # Errors
    /// When this is not a pod, or its service account is not mounted.
    pub fn in_cluster() -> Result<Self, ConfigError> {
        let server = service_url(&variable).ok_or(ConfigError::NotInCluster)?;
        Self::from_service_account(&server, Path::new(SERVICE_ACCOUNT_DIR))
    }

    /// The service account whose `token`, `ca.crt` and `namespace` are in `dir`, at an https URL.
    ///
    /// # Errors
    /// When the URL is invalid, or a file is missing or invalid.
    pub fn from_service_account(server: &str, dir: &Path) -> Result<Self, ConfigError> {
        let server = server_url(server).ok().filter(|url| is_https(url)).ok_or_else(|| {
            ConfigError::invalid("the service account's server", "expected https://HOST[:PORT]")
        })?;
        let file = |name: &str| Source::file(&dir.join(name));
        if matches!(dir.join("token").try_exists(), Ok(false)) {
            return Err(ConfigError::NoServiceAccount(dir.to_owned()));
        }
        let token = Some(source::live_token(file("token"), None)?);
        let namespace = file("namespace");
        Ok(Self {
            servers: vec![server],
            fallback: None,
            tls: Some(source::live_tls(file("ca.crt"), None)?),
            settings: Arc::new(Settings { token, ..Settings::default() }),
            namespace: namespace_name(namespace.read()?.trim())
                .map_err(|problem| namespace.error(&problem))?,
        })
    }

    /// The context's or the pod's namespace; `default` if the context names none. Calls take their
    /// namespace explicitly.
    #[must_use]
    pub fn default_namespace(&self) -> &str {
        &self.namespace
    }

    /// The URLs that a client fails over between.
    #[must_use]
    pub fn servers(&self) -> &[String] {
        &self.servers
    }
}

fn variable(name: &str) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}

fn kubeconfig_paths(env: Environment<'_>) -> Vec<PathBuf> {
    match env("KUBECONFIG") {
        Some(list) => {
            std::env::split_paths(&list).filter(|path| !path.as_os_str().is_empty()).collect()
        }
        None => env("HOME").iter().map(|home| Path::new(home).join(".kube/config")).collect(),
    }
}

/// The URL of the Service `kubernetes`, if this is a pod.
fn service_url(env: Environment<'_>) -> Option<String> {
    let (host, port) = (env("KUBERNETES_SERVICE_HOST")?, env("KUBERNETES_SERVICE_PORT")?);
    let (host, port) = (host.to_string_lossy(), port.to_string_lossy());
    let is_ipv6 = host.parse::<Ipv6Addr>().is_ok();
    Some(if is_ipv6 {
        format!("https://[{host}]:{port}")
    } else {
        format!("https://{host}:{port}")
    })
}

/// Checks a server's URL, and returns it without a trailing slash. The error does not repeat it,
/// because it may contain a password.
fn server_url(text: &str) -> Result<String, &'static str> {
    const EXPECTED: &str =
        "not a valid URL; expected https://HOST[:PORT], with an IPv6 address in brackets";
    let uri: Uri = text.parse().map_err(|_| EXPECTED)?;
    let (Some(scheme @ ("http" | "https")), Some(authority)) = (uri.scheme_str(), uri.authority())
    else {
        return Err(EXPECTED);
    };
    if authority.as_str().contains('@') {
        return Err("a user name in the URL is not supported; use a token or a client certificate");
    }
    let has_bad_port = authority.as_str() != authority.host() && authority.port().is_none();
    if authority.host().is_empty() || has_bad_port {
        return Err(EXPECTED);
    }
    if uri.path() != "/" || uri.query().is_some() {
        return Err("a path in the URL is not supported; name a master or its load balancer");
    }
    Ok(format!("{scheme}://{authority}"))
}

fn is_https(url: &str) -> bool {
    url.starts_with("https:")
}

fn namespace_name(text: &str) -> Result<String, String> {
    dns1123_label(text).map_err(|rule| format!("not a valid namespace: {rule}"))?;
    Ok(text.to_owned())
}

#[cfg(test)]
#[path = "config_test.rs"]
mod tests;

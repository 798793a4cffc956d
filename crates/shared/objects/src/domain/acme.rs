//! Certificates by ACME: the annotations of an Ingress, and the cluster's settings and account.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::api::networking::v1::Ingress;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use super::annotation;
use crate::values::hash::fnv;

/// `"true"` on an Ingress requests a certificate for each Secret in its `spec.tls`.
pub const ANNOTATION: &str = "quorate.dev/acme";
/// The leader's report on such an Ingress: a JSON list of [`CertificateStatus`].
pub const STATUS_ANNOTATION: &str = "quorate.dev/acme-status";
/// The path below which a CA requests HTTP-01 challenges.
pub const CHALLENGE_PATH: &str = "/.well-known/acme-challenge/";
/// Maximum number of hosts in the `spec.tls` of an annotated Ingress.
pub const MAX_HOSTS: usize = 100;
/// Why no certificate is ordered while there are no settings.
pub const DISABLED: &str = "ACME is not enabled, so no certificate is ordered or renewed; an \
                            administrator can run `quorate acme enable`";

/// Namespace of the settings, and of everything else that belongs to the cluster's account.
pub const NAMESPACE: &str = "kube-system";
/// Name of the ConfigMap with the settings. ACME is enabled while it exists.
pub const SETTINGS: &str = "acme";
/// Its key for the URL of the CA's directory.
pub const DIRECTORY_KEY: &str = "directory";
/// Its key for the account's contact address.
pub const EMAIL_KEY: &str = "email";
/// Its key for the certificates that verify the directory's server, in PEM.
pub const CA_BUNDLE_KEY: &str = "caBundle";
/// Its key that must be `true`.
pub const TERMS_KEY: &str = "termsAccepted";
/// Its key whose only effect is to change [`Settings::generation`].
pub const NONCE_KEY: &str = "nonce";
/// Its key for the [`Account`], which the leader writes.
pub const ACCOUNT_KEY: &str = "account";
/// Name of the Secret with an external account binding. Its keys are `directory`, `keyId` and `key`.
pub const BINDING: &str = "acme-external-account";

/// What the administrator has chosen.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Spec {
    /// Required: the https:// URL of the CA's directory. A change orders every certificate again.
    pub directory: String,
    /// The account's contact address.
    pub email: Option<String>,
    /// The PEM certificates that verify the directory's server; by default, the masters' trust store.
    pub ca_bundle: Option<String>,
    /// Must be true: you agree to the CA's terms of service.
    pub terms_accepted: bool,
    /// Any change of it verifies the account again, and ends every backoff.
    pub nonce: Option<String>,
}

/// The ConfigMap names no CA, or does not accept its terms.
#[derive(Debug, thiserror::Error)]
#[error(
    "the ConfigMap {NAMESPACE}/{SETTINGS} needs an https:// URL in `{DIRECTORY_KEY}` and \
     `{TERMS_KEY}: \"true\"`; an administrator can run `quorate acme enable`"
)]
pub struct InvalidSettings;

impl Spec {
    /// Reads the ConfigMap.
    ///
    /// # Errors
    /// If it is invalid.
    pub fn of(map: &ConfigMap) -> Result<Self, InvalidSettings> {
        let directory = entry(map, DIRECTORY_KEY).to_owned();
        if !directory.starts_with("https://") || entry(map, TERMS_KEY) != "true" {
            return Err(InvalidSettings);
        }
        let optional = |key| Some(entry(map, key).to_owned()).filter(|text| !text.is_empty());
        let [email, ca_bundle, nonce] = [EMAIL_KEY, CA_BUNDLE_KEY, NONCE_KEY].map(optional);
        Ok(Self { directory, email, ca_bundle, terms_accepted: true, nonce })
    }

    /// Its entries in the ConfigMap. Stored generations depend on their order.
    #[must_use]
    pub fn entries(&self) -> [(&'static str, String); 5] {
        [
            (DIRECTORY_KEY, self.directory.clone()),
            (EMAIL_KEY, self.email.clone().unwrap_or_default()),
            (CA_BUNDLE_KEY, self.ca_bundle.clone().unwrap_or_default()),
            (TERMS_KEY, self.terms_accepted.to_string()),
            (NONCE_KEY, self.nonce.clone().unwrap_or_default()),
        ]
    }

    #[must_use]
    pub fn settings(&self) -> Settings {
        let values = self.entries().map(|(_, value)| value);
        let generation = fnv(values.join("\0").as_bytes());
        let [directory, email, ca_bundle, ..] = values;
        Settings { directory, email, ca_bundle, generation }
    }
}

/// A [`Spec`] with its defaults and its hash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    pub directory: String,
    /// Empty for none.
    pub email: String,
    /// Empty for the host's trust store.
    pub ca_bundle: String,
    /// Changes with any setting. Failures under another generation cause no backoff.
    pub generation: u64,
}

impl Settings {
    /// Reads the ConfigMap.
    ///
    /// # Errors
    /// If it names no CA, or does not accept its terms.
    pub fn of(map: &ConfigMap) -> Result<Self, String> {
        Spec::of(map).map(|spec| spec.settings()).map_err(|error| error.to_string())
    }
}

/// A [`Registration`] as the ConfigMap has it. In an object, the generation is text, because it can
/// exceed an int64.
pub type Account = Registration<u64>;

/// The public part of the cluster's account, and the state of its registration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(bound = "G: JsonSchema + Default + Serialize")]
pub struct Registration<G> {
    /// Identifies the account at the CA.
    pub url: String,
    /// The hash of the account's public key, with which challenges are answered.
    pub thumbprint: String,
    /// The generation of the settings that the remaining fields are about.
    pub generation: G,
    /// Registration attempts since the last success, including one in flight.
    pub attempts: usize,
    /// When the last one began, in Unix seconds.
    pub attempted: i64,
    /// Why it failed.
    pub error: String,
}

impl<G> Registration<G> {
    /// Converts the generation.
    #[must_use]
    pub fn map<H>(self, convert: impl FnOnce(G) -> H) -> Registration<H> {
        let Self { url, thumbprint, generation, attempts, attempted, error } = self;
        Registration {
            url,
            thumbprint,
            generation: convert(generation),
            attempts,
            attempted,
            error,
        }
    }
}

impl Account {
    /// Reads the ConfigMap. The result is the default if the leader has written nothing.
    #[must_use]
    pub fn of(map: &ConfigMap) -> Self {
        serde_json::from_str(entry(map, ACCOUNT_KEY)).unwrap_or_default()
    }

    /// Whether the account is registered with these settings.
    #[must_use]
    pub fn is_ready(&self, settings: &Settings) -> bool {
        self.generation == settings.generation && self.attempts == 0
    }

    /// Why the last registration with these settings failed, if it did.
    #[must_use]
    pub fn failure(&self, settings: &Settings) -> Option<String> {
        (self.generation == settings.generation && !self.error.is_empty())
            .then(|| format!("failed to register the ACME account: {}", self.error))
    }
}

fn entry<'a>(map: &'a ConfigMap, key: &str) -> &'a str {
    map.data.as_ref().and_then(|data| data.get(key)).map_or("", String::as_str)
}

/// The certificates that an Ingress requests: hosts by Secret name.
pub type Requests = BTreeMap<String, BTreeSet<String>>;

/// Why an Ingress gets no certificates.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    #[error("metadata.annotations[{ANNOTATION}]: must be \"true\" or \"false\"")]
    Annotation,
    #[error("spec.tls[{0}]: {ANNOTATION} needs hosts and a secretName")]
    Incomplete(usize),
    #[error("spec.tls[{0}].hosts: HTTP-01 cannot validate the wildcard {1}; list each host")]
    Wildcard(usize, String),
    #[error("spec.tls: {ANNOTATION} needs an entry with hosts and a secretName")]
    Empty,
    #[error("spec.tls: {ANNOTATION} allows {MAX_HOSTS} hosts; split the Ingress")]
    TooManyHosts,
    #[error(
        "spec.tls: an older Ingress uses the Secret {0} for other hosts; choose another secretName"
    )]
    SecretTaken(String),
    #[error("spec.tls: a namespace may request certificates for {0} hosts")]
    NamespaceFull(usize),
}

/// The certificates that an Ingress requests; none without the annotation.
///
/// # Errors
/// The first field that makes the request invalid, with a remedy.
pub fn requests(ingress: &Ingress) -> Result<Requests, RequestError> {
    let mut requests = Requests::new();
    match annotation(&ingress.metadata, ANNOTATION) {
        None | Some("false") => return Ok(requests),
        Some("true") => {}
        Some(_) => return Err(RequestError::Annotation),
    }
    let entries = ingress.spec.iter().flat_map(|spec| spec.tls.iter().flatten());
    for (index, entry) in entries.enumerate() {
        let secret = entry.secret_name.as_deref().unwrap_or_default();
        let hosts = entry.hosts.as_deref().unwrap_or_default();
        if secret.is_empty() || hosts.is_empty() {
            return Err(RequestError::Incomplete(index));
        }
        if let Some(host) = hosts.iter().find(|host| host.starts_with('*')) {
            return Err(RequestError::Wildcard(index, host.clone()));
        }
        requests.entry(secret.to_owned()).or_default().extend(hosts.iter().cloned());
    }
    match requests.values().map(BTreeSet::len).sum::<usize>() {
        0 => Err(RequestError::Empty),
        1..=MAX_HOSTS => Ok(requests),
        _ => Err(RequestError::TooManyHosts),
    }
}

/// The state of a requested certificate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum State {
    /// It is in its Secret, and not due for renewal.
    Ready,
    /// It is being ordered or renewed.
    #[default]
    Pending,
    /// It cannot be ordered or renewed at present.
    Failed,
}

/// The leader's report on one certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CertificateStatus {
    /// Empty if the request as a whole is invalid.
    pub secret: String,
    pub state: State,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// When the certificate in the Secret expires, in RFC 3339.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not_after: Option<String>,
}

/// The leader's reports on an Ingress.
#[must_use]
pub fn statuses(ingress: &Ingress) -> Vec<CertificateStatus> {
    let text = annotation(&ingress.metadata, STATUS_ANNOTATION).unwrap_or_default();
    serde_json::from_str(text).unwrap_or_default()
}

#[cfg(test)]
#[path = "acme_test.rs"]
mod tests;

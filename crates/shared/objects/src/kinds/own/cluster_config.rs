//! ClusterConfig kind: its types, validation and table columns.

use jiff::Timestamp;
use quorate_oidc::{Authentication, Key};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::define::define;
use crate::domain::acme::{self, Registration};
use crate::error::Errors;
use crate::kind::{Typed, kind};

/// The name of the only one.
pub const NAME: &str = "cluster";

kind!(ClusterConfig {
    singular: "clusterconfig",
    has_status: true,
    // Security settings never roll back.
    on_restore: Keep,
    columns: ["NAME", "ENCRYPTION", "ACME", "ERROR"],
});

define! {
    /// The cluster's settings. The leader creates it, named `cluster`; deleting it changes no setting.
    ClusterConfig("clusterconfigs", ClusterResourceScope) { spec: Spec, status: Status }
}

/// What the administrator has chosen.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Spec {
    /// The CA that issues the certificates of annotated Ingresses. Without it, ACME is disabled.
    pub acme: Option<acme::Spec>,
    /// Whether pod traffic between nodes uses WireGuard. A change starts an Operation, and is reverted
    /// if that fails. Omitting it changes nothing.
    pub encrypt_pod_network: Option<bool>,
    /// Whether nodes keep on disk the Secrets that their pods mount as files, so that those pods start
    /// after a reboot without a master. A stolen disk then reveals these Secrets. Needs cluster version 5.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_secrets_on_nodes: Option<bool>,
    /// Where the leader uploads cluster backups. `quorate backup enable` sets it, and stores the S3 key
    /// for its endpoint and bucket. Needs cluster version 5.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupSpec>,
    /// Single sign-on: the issuers whose ID tokens masters accept. Needs cluster version 5.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub authentication: Option<Authentication>,
    /// What also answers on the machines' IPv6 addresses. Check first that their firewalls cover IPv6.
    /// Needs cluster version 5.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ipv6: Option<Ipv6Spec>,
}

/// The ports that are open over IPv6.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Ipv6Spec {
    /// Whether nodes relay IPv6 visitors to their pod of the Traefik addon.
    pub ingress: bool,
    /// Whether masters serve the API on the IPv6 addresses of the interface that they listen on.
    pub api: bool,
}

/// The destination of cluster backups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BackupSpec {
    /// s3://BUCKET/PREFIX
    pub url: String,
    /// https://HOST:PORT of a server other than AWS.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<String>,
    /// The bucket's region; us-east-1 by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
}

impl BackupSpec {
    fn validate(&self, errors: &mut Errors) {
        let is_plain = |text: &str, more: &str| {
            (1..=512).contains(&text.len())
                && text.chars().all(|c| c.is_ascii_alphanumeric() || more.contains(c))
        };
        let path = self.url.strip_prefix("s3://").filter(|path| is_plain(path, "-._/"));
        if path.is_none_or(|path| path.split('/').any(|part| ["", ".", ".."].contains(&part))) {
            let rule = "must be s3://BUCKET/PREFIX, of letters, digits and -._/";
            errors.invalid("spec.backup.url", &self.url, rule);
        }
        let is_url = |url: &str| {
            let host = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://"));
            host.is_some_and(|host| is_plain(host, "-._:/[]"))
        };
        if let Some(endpoint) = self.endpoint.as_ref().filter(|url| !is_url(url)) {
            errors.invalid("spec.backup.endpoint", endpoint, "must be https://HOST[:PORT]");
        }
        if let Some(region) = self.region.as_ref().filter(|name| !is_plain(name, "-_")) {
            errors.invalid("spec.backup.region", region, "must be a name such as eu-central-1");
        }
    }
}

/// What is in effect.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Status {
    /// The generation that the leader has last seen.
    pub observed_generation: Option<i64>,
    pub acme: AcmeStatus,
    pub pod_network: NetworkStatus,
    /// The keys that the issuers of spec.authentication have last published.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub issuers: Vec<IssuerKeys>,
}

impl Status {
    #[must_use]
    pub fn keys_of(&self, issuer: &str) -> &[Key] {
        let found = self.issuers.iter().find(|one| one.url == issuer);
        found.map(|one| one.keys.as_slice()).unwrap_or_default()
    }
}

/// The public keys that verify an issuer's tokens.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct IssuerKeys {
    pub url: String,
    pub keys: Vec<Key>,
}

/// The state of ACME.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct AcmeStatus {
    /// The cluster's account with the CA.
    pub account: Option<Registration<String>>,
    /// The hash of the settings on which the spec and the ConfigMap kube-system/acme last agreed.
    pub settings_hash: Option<String>,
    /// Why that ConfigMap differs from the spec.
    pub error: Option<String>,
}

impl AcmeStatus {
    /// Without one, generation 0 matches no settings, so the account is registered or verified.
    #[must_use]
    pub fn account(&self) -> acme::Account {
        self.account.clone().unwrap_or_default().map(|generation| generation.parse().unwrap_or(0))
    }
}

/// The state of the pod network's encryption.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct NetworkStatus {
    /// What the nodes are told: off, preparing or wireguard.
    pub encryption: String,
    /// The value of spec.encryptPodNetwork that the leader has last acted on.
    pub requested: Option<bool>,
    /// The Operation in kube-system for the last change of the spec.
    pub operation: Option<String>,
    /// The error of that Operation.
    pub error: Option<String>,
}

impl Typed for ClusterConfig {
    fn validate(&self, errors: &mut Errors) {
        errors.one_of("metadata.name", self.metadata.name.as_deref(), &[NAME]);
        if let Some(backup) = &self.spec.backup {
            backup.validate(errors);
        }
        for found in self.spec.authentication.iter().flat_map(Authentication::problems) {
            errors.invalid(format!("spec.authentication.{}", found.field), found.value, found.rule);
        }
        let Some(acme) = &self.spec.acme else { return };
        if !acme.directory.starts_with("https://") {
            errors.invalid("spec.acme.directory", &acme.directory, "must be an https:// URL");
        }
        if !acme.terms_accepted {
            errors.required("spec.acme.termsAccepted", "read the CA's terms, and set it to true");
        }
    }

    fn cells(&self, _: Timestamp) -> Vec<String> {
        let Status { acme, pod_network, .. } = &self.status;
        let account = acme.account.iter().map(|account| &account.error);
        let errors = acme.error.iter().chain(account).chain(&pod_network.error);
        vec![
            pod_network.encryption.clone(),
            self.spec.acme.as_ref().map_or("<none>", |acme| &acme.directory).to_owned(),
            errors.flat_map(|text| text.lines()).take(1).collect(),
        ]
    }
}

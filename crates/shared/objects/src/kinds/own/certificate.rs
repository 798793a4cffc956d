//! Certificate kind: its status and table columns.

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::define::define;
use crate::domain::acme::State;
use crate::kind::{Typed, kind};

kind!(Certificate {
    singular: "certificate",
    has_status: true,
    // The leader derives it from an Ingress and a Secret.
    on_restore: Keep,
    columns: ["NAME", "HOSTS", "STATE", "EXPIRES", "MESSAGE"],
});

define! {
    /// The ACME certificate in the Secret with the same name. It exists while an Ingress requests it.
    Certificate("certificates", NamespaceResourceScope) { status: Status }
}

/// The leader's report.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Status {
    /// The hosts that are requested.
    pub hosts: Vec<String>,
    /// Ready: it is not due for renewal. Pending: it is being ordered. Failed: it cannot be at present.
    pub state: State,
    /// What it is waiting for, or why it has failed.
    pub message: String,
    /// When the certificate in the Secret expires, in RFC 3339.
    pub not_after: Option<String>,
    /// The directory of the CA that issued it.
    pub directory: Option<String>,
    /// Its hash, which shows when a user has replaced it.
    pub hash: Option<String>,
}

impl Typed for Certificate {
    fn cells(&self, _: Timestamp) -> Vec<String> {
        vec![
            self.status.hosts.join(","),
            format!("{:?}", self.status.state),
            self.status.not_after.clone().unwrap_or_else(|| "<none>".into()),
            self.status.message.clone(),
        ]
    }
}

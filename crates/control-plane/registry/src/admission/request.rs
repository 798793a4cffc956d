//! Admission request: the attributes of a write or connection that every plugin receives.

use k8s_openapi::api::authentication::v1::UserInfo;
use quorate_objects::Kind;
use serde_json::Value;

use crate::options::GroupVersion;
use crate::warnings::Warnings;

/// Longest key or value of an audit annotation.
const MAX_ANNOTATION_CHARS: usize = 10 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Creates an object, an eviction, a binding or a token.
    Create,
    /// Updates, patches or applies to an existing object.
    Update,
    Delete,
    /// Opens an exec, attach, port-forward or proxy connection.
    Connect,
}

impl Operation {
    /// The name in rules and AdmissionReviews.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Create => "CREATE",
            Self::Update => "UPDATE",
            Self::Delete => "DELETE",
            Self::Connect => "CONNECT",
        }
    }
}

/// The attributes of a request under admission. The new object is passed separately.
#[derive(Clone, Copy)]
pub struct AdmissionRequest<'a> {
    pub operation: Operation,
    /// The kind of the resource; for a subresource, that of its parent.
    pub kind: &'static Kind,
    /// The API version that the client used. Objects are in the version of `kind`.
    pub version: GroupVersion,
    /// Empty, or `status`, `scale`, `exec`, `eviction`, `ephemeralcontainers`…
    pub subresource: &'a str,
    /// Empty for cluster-scoped kinds.
    pub namespace: &'a str,
    /// Empty in the mutating phase if the name is generated.
    pub name: &'a str,
    pub user: &'a UserInfo,
    /// Whether the control plane itself makes the request.
    pub internal: bool,
    /// Whether nothing will be stored.
    pub dry_run: bool,
    /// The stored object, for updates and deletions.
    pub old: Option<&'a Value>,
    /// Receives warnings for the client.
    pub warnings: &'a Warnings,
}

impl AdmissionRequest<'_> {
    /// Logs an audit annotation of the webhook or policy named `source`.
    pub(crate) fn annotate(&self, source: &str, key: &str, value: &str) {
        let key: String = format!("{source}/{key}").chars().take(MAX_ANNOTATION_CHARS).collect();
        let value: String = value.chars().take(MAX_ANNOTATION_CHARS).collect();
        tracing::info!(
            operation = self.operation.as_str(),
            resource = self.kind.plural,
            namespace = self.namespace,
            name = self.name,
            user = self.user.username.as_deref(),
            key = key.as_str(),
            value = value.as_str(),
            "admission annotated a request"
        );
    }
}

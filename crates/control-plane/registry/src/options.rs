//! Option types: the registry's configuration, and the options of list, write and delete requests.

use bytes::Bytes;
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::authentication::v1::UserInfo;
use quorate_encryption::Keys;
use quorate_objects::net::Ipv4Net;
use quorate_objects::{
    FieldErrorKind, FieldSelector, FieldValidation, Invalid, Kind, Selector, decode_with,
};
use quorate_store::Term;
use serde_json::Value;

use crate::admission::pod_security::PodSecurityDefaults;
use crate::error::RegistryError;
use crate::warnings::Warnings;
use crate::write::request_id::{RequestId, WriteEffect};

/// Settings of a [`crate::Registry`].
#[derive(Clone, Debug)]
pub struct RegistryOptions {
    /// The CIDR for ClusterIPs, unless the cluster has already stored another: see
    /// [`crate::Registry::service_cidr`].
    pub service_cidr: Ipv4Net,
    /// The range from which NodePorts are allocated.
    pub node_ports: RangeInclusive<u16>,
    /// Number of changes retained per kind for watchers.
    pub watch_ring: usize,
    /// How long a request may take, retries included.
    pub request_timeout: Duration,
    /// The interval between bookmarks on an idle watch.
    pub bookmark_interval: Duration,
    /// Pod Security levels of namespaces without labels.
    pub pod_security: PodSecurityDefaults,
    /// Refuses writes that add to a Service's `externalIPs`.
    pub deny_external_ips: bool,
    /// The keys that encrypt Secrets at rest.
    pub keys: Keys,
}

impl Default for RegistryOptions {
    fn default() -> Self {
        Self {
            service_cidr: Ipv4Net::new([10, 208, 0, 0].into(), 16),
            node_ports: 30000..=32767,
            watch_ring: 16 * 1024,
            request_timeout: Duration::from_secs(10),
            bookmark_interval: Duration::from_secs(10),
            pod_security: PodSecurityDefaults::default(),
            deny_external_ips: false,
            keys: Keys::default(),
        }
    }
}

/// Options of a write.
#[derive(Clone, Debug, Default)]
pub struct WriteOptions {
    /// Whether the leader makes the write.
    pub origin: Origin,
    /// Validates the request without writing.
    pub dry_run: bool,
    /// How unknown fields are handled.
    pub field_validation: FieldValidation,
    /// Precondition: the object must be at this revision.
    pub revision: Option<u64>,
    /// The manager recorded in `metadata.managedFields` for the changed fields. `None` records no
    /// ownership, as for internal writes.
    pub field_manager: Option<String>,
    /// Lets a status write also change labels and annotations, as far as its kind allows.
    pub status_metadata: bool,
    /// An optional extra check that runs before the object is written.
    pub admission: Option<Admission>,
    /// Receives the warnings for the client.
    pub warnings: Warnings,
    /// The authenticated client; `None`: the control plane itself.
    pub user: Option<Arc<UserInfo>>,
    /// Bypasses webhooks, policies and Pod Security: for writes that must not depend on a webhook,
    /// and for those that are part of a request that has been admitted.
    pub skip_plugins: bool,
    /// The API version that the client used, for admission; `None`: the stored one.
    pub request_version: Option<GroupVersion>,
    /// Makes the write idempotent. It covers one object.
    pub request_id: Option<RequestId>,
}

/// The source of a write, which determines its fencing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Origin {
    /// Any master, leader or not, as for client requests.
    #[default]
    AnyMaster,
    /// The leader of this term: its controllers, scheduler and agent sessions.
    Leader(Term),
    /// That leader on a user's behalf: fenced, but otherwise a client's request.
    Delegate(Term),
}

impl Origin {
    /// The term after which the store refuses the write.
    pub(crate) fn fence(self) -> Option<Term> {
        match self {
            Self::AnyMaster => None,
            Self::Leader(term) | Self::Delegate(term) => Some(term),
        }
    }

    /// Whether the write is accepted at the storage quota, because it keeps workloads running.
    pub(crate) fn is_essential(self) -> bool {
        matches!(self, Self::Leader(_))
    }

    /// Whether new workloads and PVCs are copies of stored templates, which may predate a
    /// validation rule. Never true for client requests.
    pub(crate) fn copies_templates(self) -> bool {
        matches!(self, Self::Leader(_))
    }
}

impl From<Option<Term>> for Origin {
    fn from(fence: Option<Term>) -> Self {
        fence.map_or(Self::AnyMaster, Self::Leader)
    }
}

/// An API group, and a version of it.
pub type GroupVersion = (&'static str, &'static str);

type Check = dyn Fn(Subresource, Option<&Value>, &Value) -> Result<(), RegistryError> + Send + Sync;

/// A check that runs on the final object, after defaulting and validation.
#[derive(Clone)]
pub struct Admission(Arc<Check>);

impl Admission {
    /// `check` gets the subresource, the stored object of an update, and the new object. It may run
    /// several times for one write.
    pub fn new(
        check: impl Fn(Subresource, Option<&Value>, &Value) -> Result<(), RegistryError>
        + Send
        + Sync
        + 'static,
    ) -> Self {
        Self(Arc::new(check))
    }
}

impl fmt::Debug for Admission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Admission")
    }
}

impl WriteOptions {
    /// Decodes the result of a patch. Under [`FieldValidation::Warn`], adds a warning for each
    /// unknown field.
    ///
    /// # Errors
    /// The same as [`decode_with`].
    pub fn decode_patched(&self, value: Value, kind: &Kind) -> Result<Value, Invalid> {
        if self.field_validation == FieldValidation::Warn {
            let errors = match decode_with(value.clone(), kind, FieldValidation::Strict) {
                Ok(known) => return Ok(known),
                Err(invalid) => invalid.errors,
            };
            for error in errors.iter().filter(|error| error.kind == FieldErrorKind::UnknownField) {
                self.warnings.add(&error.to_string());
            }
        }
        decode_with(value, kind, self.field_validation)
    }

    /// Options for a write by the leader of `term`.
    #[must_use]
    pub fn fenced(term: Term) -> Self {
        Self { origin: Origin::Leader(term), ..Self::default() }
    }

    /// Whether the request, in this attempt or an earlier one, has created its object.
    #[must_use]
    pub fn has_created(&self) -> bool {
        self.request_id.as_ref().and_then(RequestId::effect) == Some(WriteEffect::Created)
    }

    /// Runs the `admission` check, if any.
    pub(crate) fn admit(
        &self,
        subresource: Subresource,
        old: Option<&Value>,
        new: &Value,
    ) -> Result<(), RegistryError> {
        self.admission.as_ref().map_or(Ok(()), |admission| (admission.0)(subresource, old, new))
    }
}

/// How a deletion propagates to the object's dependents.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Propagation {
    /// Dependents are deleted after the owner.
    #[default]
    Background,
    /// Dependents are deleted before the owner.
    Foreground,
    /// Dependents are kept.
    Orphan,
}

/// Options of a deletion.
#[derive(Clone, Debug, Default)]
pub struct DeleteOptions {
    /// Precondition: the object must have this uid.
    pub uid: Option<String>,
    /// Precondition: the object must be at this revision.
    pub revision: Option<u64>,
    /// A pod's termination grace period. `None` uses the pod's own, and 0 deletes it immediately.
    pub grace_seconds: Option<u32>,
    pub propagation: Propagation,
    /// If set, the deletion succeeds only while this leadership term lasts.
    pub fence: Option<Term>,
    /// Validates the request without deleting.
    pub dry_run: bool,
    /// As in [`WriteOptions`].
    pub warnings: Warnings,
    /// As in [`WriteOptions`].
    pub user: Option<Arc<UserInfo>>,
    /// As in [`WriteOptions`].
    pub skip_plugins: bool,
    /// As in [`WriteOptions`].
    pub request_version: Option<GroupVersion>,
    /// As in [`WriteOptions`].
    pub request_id: Option<RequestId>,
}

/// The revision that a list is served at.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ListRevision {
    /// The latest revision, subject to the list's consistency level.
    #[default]
    Newest,
    /// This revision or a newer one.
    NotOlderThan(u64),
    Exactly(u64),
}

/// Options of a list.
#[derive(Clone, Debug, Default)]
pub struct ListOptions {
    pub labels: Selector,
    pub fields: FieldSelector,
    /// Maximum number of objects; 0 means no limit.
    pub limit: usize,
    /// From [`crate::List::continue_token`]. The list continues at the revision of its first page.
    pub continue_token: Option<String>,
    pub at: ListRevision,
}

/// The format of a patch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PatchKind {
    /// JSON merge patch (RFC 7396).
    Merge,
    /// JSON patch (RFC 6902).
    Json,
    /// Kubernetes strategic merge patch.
    Strategic,
    /// The strategic merge patch of the gRPC API. Unless it has `$setElementOrder`, list items keep
    /// their places and new ones are appended.
    StrategicInPlace,
}

/// Which part of an object is written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Subresource {
    /// Everything but the status.
    #[default]
    Main,
    /// The status only.
    Status,
    /// A pod's ephemeral containers, which can only be added.
    EphemeralContainers,
    /// The CPU and memory of a pod's containers, and their resize policies.
    Resize,
    /// A namespace's finalizers.
    Finalize,
    /// The conditions of a CertificateSigningRequest, including `Approved` and `Denied`.
    Approval,
    /// A pod's node name, and its status with the PodScheduled condition.
    #[doc(hidden)]
    Bind,
}

/// One write of [`crate::Registry::write_batch`].
pub enum Write {
    /// Creates an object.
    Create(Value),
    /// Replaces an object's status.
    UpdateStatus(Value),
    /// Replaces a pod's status, except for the conditions that its agent does not own.
    PodStatus {
        /// The reporting agent's node. The pod must be bound to it.
        node: String,
        namespace: String,
        name: String,
        /// Precondition: the pod must have this uid.
        uid: String,
        /// The JSON text of the new status.
        status: Bytes,
    },
    /// Binds a pod to a node, unless it is already bound or is terminating.
    Bind {
        namespace: String,
        name: String,
        /// Precondition: the pod must have this uid, unless it is empty.
        uid: String,
        /// Precondition: the pod must be at this revision.
        revision: Option<u64>,
        node: String,
    },
    /// Deletes an object, bypassing webhooks and policies. The fence is that of the batch.
    Delete {
        kind: &'static Kind,
        /// Empty for cluster-scoped kinds.
        namespace: String,
        name: String,
        options: DeleteOptions,
    },
}

//! Error type of registry requests, with its mapping from store errors and to Kubernetes `Status`
//! reasons.

use quorate_encryption::EncryptionError;
use quorate_objects::{FieldError, Invalid, SelectorError};
use quorate_store::StoreError;

/// One field that another manager owns and that the applied configuration would change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConflictCause {
    /// Names the owning manager, in Kubernetes' format: `conflict with "kubectl" using apps/v1`.
    pub message: String,
    /// The field path, such as `.spec.replicas`.
    pub field: String,
}

/// The category of a [`RegistryError`], for mapping to gRPC and HTTP codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[expect(missing_docs, reason = "each is the variant of RegistryError of the same name")]
pub enum Code {
    NotFound,
    AlreadyExists,
    Conflict,
    Invalid,
    Gone,
    TooLarge,
    Forbidden,
    Unavailable,
    OutcomeUnknown,
    Timeout,
    TooManyRequests,
    BadRequest,
    Internal,
}

/// Why a request failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RegistryError {
    #[error("{resource} \"{name}\" not found")]
    NotFound {
        /// Such as `pods` or `deployments.apps`.
        resource: String,
        name: String,
    },
    #[error("{resource} \"{name}\" already exists")]
    AlreadyExists {
        /// Such as `pods` or `deployments.apps`.
        resource: String,
        name: String,
    },
    /// The stored object does not match the request's preconditions.
    #[error("Operation cannot be fulfilled on {resource} \"{name}\": {message}")]
    Conflict {
        /// Such as `pods` or `deployments.apps`.
        resource: String,
        name: String,
        message: String,
    },
    /// A server-side apply would change fields that other managers own.
    #[error("{message}")]
    ApplyConflict {
        /// A summary of all conflicts, in Kubernetes' format.
        message: String,
        /// One entry per conflicting field.
        causes: Vec<ConflictCause>,
    },
    /// The object failed validation.
    #[error(transparent)]
    Invalid(#[from] Invalid),
    /// The revision is too old; the client must relist.
    #[error("too old resource version: {requested} (oldest is {oldest})")]
    Gone {
        requested: u64,
        /// Oldest revision that can be watched from.
        oldest: u64,
    },
    /// The object exceeds the store's size limit.
    #[error("Request entity too large: {what} is {size} bytes, limit is {limit}")]
    TooLarge {
        what: String,
        /// In bytes.
        size: usize,
        /// In bytes.
        limit: usize,
    },
    /// The cluster's state forbids the request, for example because the namespace is terminating.
    #[error("{0}")]
    Forbidden(String),
    /// An admission plugin rejected the request, or failed. REST clients get exactly this `Status`.
    #[error("{message}")]
    Denied {
        /// The HTTP status code.
        code: u16,
        /// `Status.reason`; may be empty.
        reason: String,
        message: String,
    },
    /// The writer's leadership term has ended; nothing was written.
    #[error("{0}")]
    Fenced(String),
    /// No leader or no quorum; nothing was written.
    #[error("{reason}")]
    Unavailable {
        reason: String,
        /// Client URL of the leader, when known.
        leader: Option<String>,
    },
    /// The write may or may not take effect.
    #[error("the outcome of the write is unknown: {0}")]
    OutcomeUnknown(String),
    /// The deadline expired; nothing was written.
    #[error("timed out: {0}")]
    Timeout(String),
    /// A PodDisruptionBudget does not currently allow the eviction.
    #[error("{message} {cause}")]
    TooManyRequests {
        message: String,
        /// A human-readable reason.
        cause: String,
        /// 0 if unknown.
        retry_after_seconds: u32,
    },
    /// The request is malformed.
    #[error("{0}")]
    BadRequest(String),
    /// A bug or a disk failure.
    #[error("internal error: {0}")]
    Internal(String),
}

impl RegistryError {
    /// [`Self::Unavailable`] without a known leader.
    pub(crate) fn unavailable(reason: impl Into<String>) -> Self {
        Self::Unavailable { reason: reason.into(), leader: None }
    }

    /// A request that has used up its attempts because of concurrent writers.
    pub(crate) fn contended() -> Self {
        Self::unavailable("too many concurrent writes to the same objects; try again")
    }

    #[must_use]
    pub fn code(&self) -> Code {
        match self {
            Self::NotFound { .. } => Code::NotFound,
            Self::AlreadyExists { .. } => Code::AlreadyExists,
            Self::Conflict { .. } | Self::ApplyConflict { .. } => Code::Conflict,
            Self::Invalid(_) => Code::Invalid,
            Self::Gone { .. } => Code::Gone,
            Self::TooLarge { .. } => Code::TooLarge,
            Self::Denied { code: 400 | 422, .. } => Code::BadRequest,
            Self::Denied { code: 429, .. } => Code::TooManyRequests,
            Self::Denied { code: 500.., .. } => Code::Internal,
            // A webhook's 404 or 409 says nothing about the stored object.
            Self::Forbidden(_) | Self::Fenced(_) | Self::Denied { .. } => Code::Forbidden,
            Self::Unavailable { .. } => Code::Unavailable,
            Self::OutcomeUnknown(_) => Code::OutcomeUnknown,
            Self::Timeout(_) => Code::Timeout,
            Self::TooManyRequests { .. } => Code::TooManyRequests,
            Self::BadRequest(_) => Code::BadRequest,
            Self::Internal(_) => Code::Internal,
        }
    }

    /// The `reason` of the Kubernetes `Status`.
    #[must_use]
    pub fn reason(&self) -> &'static str {
        match self.code() {
            Code::NotFound => "NotFound",
            Code::AlreadyExists => "AlreadyExists",
            Code::Conflict => "Conflict",
            Code::Invalid => "Invalid",
            Code::Gone => "Expired",
            Code::TooLarge => "RequestEntityTooLarge",
            Code::Forbidden => "Forbidden",
            Code::Unavailable => "ServiceUnavailable",
            Code::OutcomeUnknown => "OutcomeUnknown",
            Code::Timeout => "Timeout",
            Code::TooManyRequests => "TooManyRequests",
            Code::BadRequest => "BadRequest",
            Code::Internal => "InternalError",
        }
    }

    /// The field errors of a validation failure; empty for other errors.
    #[must_use]
    pub fn fields(&self) -> &[FieldError] {
        match self {
            Self::Invalid(invalid) => &invalid.errors,
            _ => &[],
        }
    }

    /// The fields of other managers that an apply would change.
    #[must_use]
    pub fn conflicts(&self) -> &[ConflictCause] {
        match self {
            Self::ApplyConflict { causes, .. } => causes,
            _ => &[],
        }
    }

    /// Whether the request is safe to retry and may then succeed.
    #[must_use]
    pub fn retryable(&self) -> bool {
        matches!(self, Self::Unavailable { .. } | Self::Timeout(_))
    }

    /// Client URL of the leader, when the error carries one.
    #[must_use]
    pub fn leader(&self) -> Option<&str> {
        match self {
            Self::Unavailable { leader, .. } => leader.as_deref(),
            _ => None,
        }
    }

    #[must_use]
    pub fn is_not_found(&self) -> bool {
        self.code() == Code::NotFound
    }

    #[must_use]
    pub fn is_conflict(&self) -> bool {
        self.code() == Code::Conflict
    }
}

impl From<SelectorError> for RegistryError {
    fn from(error: SelectorError) -> Self {
        Self::BadRequest(error.to_string())
    }
}

impl From<EncryptionError> for RegistryError {
    fn from(error: EncryptionError) -> Self {
        let text = error.to_string();
        match error {
            // Another master may have the key.
            EncryptionError::MissingKey { .. } => Self::unavailable(text),
            _ => Self::Internal(text),
        }
    }
}

impl From<StoreError> for RegistryError {
    fn from(error: StoreError) -> Self {
        let text = error.to_string();
        match error {
            StoreError::Unavailable { leader, .. } => Self::Unavailable { reason: text, leader },
            // Another master may be able to serve the request; a client with several endpoints
            // tries the next one.
            StoreError::Overloaded(_) | StoreError::NoSpace(_) | StoreError::Corrupt(_) => {
                Self::unavailable(text)
            }
            StoreError::OutcomeUnknown(reason) => Self::OutcomeUnknown(reason),
            StoreError::Fenced(_) => Self::Fenced(text),
            StoreError::Compacted(oldest) => Self::Gone { requested: 0, oldest },
            StoreError::FutureRevision(_) => Self::Timeout(text),
            StoreError::TooLarge { what, size, limit } => {
                Self::TooLarge { what: what.to_owned(), size, limit }
            }
            StoreError::Invalid(_)
            | StoreError::MemberNotFound(_)
            | StoreError::MemberExists(_)
            | StoreError::Membership(_) => Self::BadRequest(text),
            StoreError::KeyNotFound(_)
            | StoreError::LeaseNotFound(_)
            | StoreError::LeaseExists(_)
            | StoreError::Unsupported(_)
            | StoreError::Internal(_) => Self::Internal(text),
        }
    }
}

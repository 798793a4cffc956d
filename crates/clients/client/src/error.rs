//! Client errors: [`ClientError`], the classification of gRPC statuses for retries, and the message
//! for a call that failed on every master.

use std::error::Error as _;
use std::fmt::Write as _;

use quorate_net_util::never_sent;
use tonic::{Code, Status};
use tonic_types::StatusExt as _;

use crate::certificates::{REMEDY, explain_rejection};

/// The reason of a call whose handshakes failed because of either side's certificate.
pub(crate) const CERTIFICATE_REJECTED: &str = "CertificateRejected";

/// One wrong field of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Field {
    /// `spec.containers[0].image`
    pub path: String,
    /// What is wrong with it.
    pub message: String,
}

/// What one endpoint answered, or why it did not.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attempt {
    /// URL of the master.
    pub endpoint: String,
    /// Did it take the connection?
    pub reached: bool,
    /// Whether the TLS handshake failed because of either side's certificate.
    pub rejected: bool,
    /// What happened there last.
    pub problem: String,
}

/// Why a call failed.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct ClientError {
    /// gRPC's code.
    pub code: Code,
    /// One word for programs: `NotFound`, `Conflict`, `Invalid`, `Expired`, `Unavailable`,
    /// `OutcomeUnknown`, …
    pub reason: String,
    /// For people.
    pub message: String,
    /// The wrong fields, when reason is `Invalid`.
    pub fields: Vec<Field>,
    /// URL of the leader, when the answering master knew one.
    pub leader: Option<String>,
    /// What each endpoint said, when none could carry the call out.
    pub tried: Vec<Attempt>,
}

impl ClientError {
    /// The last failure in one line, for a call to a single master.
    #[must_use]
    pub fn brief(&self) -> &str {
        self.tried.last().map_or(&self.message, |attempt| &attempt.problem)
    }

    /// An error made on this side of the wire.
    pub fn new(code: Code, reason: &str, message: impl Into<String>) -> Self {
        Self {
            code,
            reason: reason.to_owned(),
            message: message.into(),
            fields: Vec::new(),
            leader: None,
            tried: Vec::new(),
        }
    }

    pub(crate) fn bad_request(message: impl Into<String>) -> Self {
        Self::new(Code::InvalidArgument, "BadRequest", message)
    }

    /// The object does not exist.
    #[must_use]
    pub fn is_not_found(&self) -> bool {
        self.code == Code::NotFound
    }

    /// The name is taken.
    #[must_use]
    pub fn is_already_exists(&self) -> bool {
        self.code == Code::AlreadyExists
    }

    /// The object has changed since it was read.
    #[must_use]
    pub fn is_conflict(&self) -> bool {
        self.reason == "Conflict"
    }

    /// The revision is compacted: list again.
    #[must_use]
    pub fn is_gone(&self) -> bool {
        self.reason == "Expired"
    }

    /// The object is wrong; see `fields`.
    #[must_use]
    pub fn is_invalid(&self) -> bool {
        self.reason == "Invalid"
    }

    /// The TLS handshakes failed, or could not begin, because of either side's certificate.
    #[must_use]
    pub fn is_certificate_rejected(&self) -> bool {
        self.reason == CERTIFICATE_REJECTED
    }

    /// The write may or may not have taken effect.
    #[must_use]
    pub fn outcome_unknown(&self) -> bool {
        self.reason == "OutcomeUnknown"
    }

    /// Nothing was written, and the same call may succeed later.
    #[must_use]
    pub fn retryable(&self) -> bool {
        matches!(
            self.reason.as_str(),
            "Unavailable" | "ServiceUnavailable" | "Overloaded" | "Unreachable" | "Timeout"
        )
    }

    /// Adds a line to the message.
    pub(crate) fn followed_by(self, line: &str) -> Self {
        Self { message: format!("{}\n{line}", self.message), ..self }
    }

    pub(crate) fn outcome_unknown_at(endpoint: &str, what: &str, problem: &str) -> Self {
        Self::new(
            Code::Unknown,
            "OutcomeUnknown",
            format!(
                "{what}: no response from {endpoint} ({problem}), so the change may or may not \
                 have been made; check with `get` before retrying"
            ),
        )
    }
}

impl From<Status> for ClientError {
    fn from(status: Status) -> Self {
        let details = status.get_error_details();
        let info = details.error_info();
        let mut error = Self::new(
            status.code(),
            info.map_or_else(|| default_reason(status.code()), |info| info.reason.as_str()),
            status.message(),
        );
        error.leader = info.and_then(|info| info.metadata.get("leader").cloned());
        if let Some(bad) = details.bad_request() {
            let field = |v: &tonic_types::FieldViolation| Field {
                path: v.field.clone(),
                message: v.description.clone(),
            };
            error.fields = bad.field_violations.iter().map(field).collect();
        }
        if error.code == Code::Unauthenticated && error.message.contains("the client certificate") {
            return error.followed_by(REMEDY);
        }
        error
    }
}

/// For statuses that come from gRPC itself and not from a handler.
fn default_reason(code: Code) -> &'static str {
    match code {
        Code::NotFound => "NotFound",
        Code::AlreadyExists => "AlreadyExists",
        Code::Aborted => "Aborted",
        Code::InvalidArgument => "BadRequest",
        Code::OutOfRange => "TooLarge",
        Code::ResourceExhausted => "Overloaded",
        Code::PermissionDenied => "Forbidden",
        Code::Unauthenticated => "Unauthenticated",
        Code::Unavailable => "Unavailable",
        Code::DeadlineExceeded => "Timeout",
        Code::Unimplemented => "NotImplemented",
        Code::FailedPrecondition => "FailedPrecondition",
        Code::Cancelled => "Cancelled",
        _ => "Internal",
    }
}

/// What a failed attempt means for the next one.
pub(crate) enum Outcome {
    /// The master answered; this is the answer.
    Final(ClientError),
    /// The master answered that it cannot now; nothing was done.
    Unavailable(ClientError),
    /// The request was never put on a connection; nothing was done.
    NotSent(String),
    /// The handshake failed because of either side's certificate; nothing was done.
    Rejected(String),
    /// The connection broke after the request may have been sent.
    Interrupted(String),
}

pub(crate) fn classify(status: Status) -> Outcome {
    let from_master = status.get_error_details().error_info().is_some();
    if from_master {
        let error = ClientError::from(status);
        // A full store shares its reason with overload, but no other master and no pause helps.
        let later = error.retryable() && !error.message.contains("no space: ");
        return if later { Outcome::Unavailable(error) } else { Outcome::Final(error) };
    }
    if let Some(problem) = never_sent(&status) {
        let problem = innermost(problem);
        return explain_rejection(&problem).map_or(Outcome::NotSent(problem), Outcome::Rejected);
    }
    if status.source().is_some() || status.code() == Code::Unavailable {
        let problem = innermost(&status);
        return explain_rejection(&problem)
            .map_or(Outcome::Interrupted(problem), Outcome::Rejected);
    }
    Outcome::Final(ClientError::from(status))
}

/// TLS cannot be set up with this client's files, which says nothing about the masters.
pub(crate) fn unusable_certificates(error: &tonic::transport::Error) -> ClientError {
    let why = innermost(error);
    let message = format!("the client's certificate, key or CA cannot be used: {why}");
    ClientError::new(Code::InvalidArgument, CERTIFICATE_REJECTED, message).followed_by(REMEDY)
}

/// The root cause, without the wrappings and the operating system's number.
fn innermost(error: &(dyn std::error::Error + 'static)) -> String {
    let mut error = error;
    while let Some(source) = error.source() {
        error = source;
    }
    let text = match error.downcast_ref::<Status>() {
        Some(status) => status.message().to_owned(),
        None => error.to_string(),
    };
    let text = text.split(" (os error").next().unwrap_or_default().to_lowercase();
    // What rustls says when the peer's process has died.
    if text.contains("close_notify") {
        return "connection closed".into();
    }
    // What hyper's connector says when the connect time-out has passed.
    if text == "deadline has elapsed" { "connection timed out".into() } else { text }
}

/// The error for a call that failed on every master. `fallback` is listed, but is not counted as
/// a master. The client knows the number of `standbys`, but not which masters they are.
pub(crate) fn all_masters_failed(
    what: &str,
    tried: Vec<Attempt>,
    leader: Option<String>,
    fallback: Option<&str>,
    standbys: usize,
) -> ClientError {
    let masters = || tried.iter().filter(|attempt| Some(attempt.endpoint.as_str()) != fallback);
    let total = masters().count();
    let reached = masters().filter(|attempt| attempt.reached).count();
    let majority = total / 2 + 1;
    let rejected = masters().filter(|attempt| attempt.rejected).count() >= majority
        || (reached == 0 && tried.iter().any(|attempt| attempt.rejected));
    let quorum = total.saturating_sub(standbys) / 2 + 1;
    let may_lack_quorum = reached < total && reached.saturating_sub(standbys) < quorum;
    let mut message = if rejected {
        format!("{what}: the TLS handshake with the masters failed:")
    } else if reached == 0 {
        format!("{what}: {} responded:", none_of(total))
    } else if may_lack_quorum && standbys > 0 {
        let verdict = if reached < quorum { "there is" } else { "there may be" };
        format!("{what}: {reached} of {total} voters and standbys responded; {verdict} no quorum:")
    } else if may_lack_quorum {
        let are = if reached == 1 { "is" } else { "are" };
        format!("{what}: only {reached} of {total} masters {are} reachable, so there is no quorum:")
    } else {
        format!("{what}: the masters are reachable but did not complete the request in time:")
    };
    for attempt in &tried {
        let _ = write!(message, "\n  {}: {}", attempt.endpoint, attempt.problem);
    }
    if rejected {
        let error = ClientError::new(Code::Unavailable, CERTIFICATE_REJECTED, message);
        return ClientError { tried, ..error.followed_by(REMEDY) };
    }
    message.push_str(if reached == 0 {
        "\nIs the cluster running? Check with `quorate status`. Start a master with `systemctl \
         start quorate-master` on its machine, or a local cluster with `quorate up`."
    } else if may_lack_quorum {
        "\nWrites need a quorum; reads still work with --stale. Start the other masters, or see \
         `quorate status`."
    } else {
        "\nTry again in a moment; `quorate status` shows the current leader."
    });
    let reason = if reached == 0 { "Unreachable" } else { "Unavailable" };
    let mut error = ClientError::new(Code::Unavailable, reason, message);
    error.tried = tried;
    error.leader = leader;
    error
}

fn none_of(total: usize) -> String {
    match total {
        1 => "the master has not".into(),
        n => format!("none of {n} masters"),
    }
}

#[cfg(test)]
#[path = "error_test.rs"]
mod tests;

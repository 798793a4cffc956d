//! The proxy's own errors, which clients receive as Kubernetes `Status` objects.

use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use serde_json::json;
use tonic::{Code, Status};

#[derive(Debug, thiserror::Error)]
pub(super) enum ProxyError {
    #[error(
        "the failover proxy acts only with the caller's own credential, and does not hold this one of \
         {0:?}; use the load balancer's port (7000 by default), or run `quorate endpoint` with your own \
         --tls-dir"
    )]
    ForeignCertificate(String),
    #[error(
        "the failover proxy does not serve gRPC; use the load balancer's port (7000 by default)"
    )]
    Grpc,
    #[error("{0}")]
    BadRequest(String),
    #[error("no master is available ({0}); see `quorate status`")]
    Unavailable(String),
    #[error(
        "the request may or may not take effect: no master could complete it ({0}); see `quorate status`"
    )]
    OutcomeUnknown(String),
    /// Reported by an agent.
    #[error("{}", .0.message())]
    Stream(#[from] Status),
}

impl IntoResponse for ProxyError {
    fn into_response(self) -> Response {
        let (code, reason) = match &self {
            Self::Grpc => return Status::unimplemented(self.to_string()).into_http(),
            // kubectl hides the message of a 401.
            Self::ForeignCertificate(_) => (StatusCode::FORBIDDEN, "Forbidden"),
            Self::BadRequest(_) => (StatusCode::BAD_REQUEST, "BadRequest"),
            Self::Unavailable(_) => (StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable"),
            Self::OutcomeUnknown(_) => (StatusCode::GATEWAY_TIMEOUT, "Timeout"),
            Self::Stream(status) => match status.code() {
                Code::NotFound => (StatusCode::NOT_FOUND, "NotFound"),
                Code::InvalidArgument => (StatusCode::BAD_REQUEST, "BadRequest"),
                _ => (StatusCode::INTERNAL_SERVER_ERROR, "InternalError"),
            },
        };
        let status = json!({
            "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
            "message": self.to_string(), "reason": reason, "code": code.as_u16(),
        });
        (code, [(CONTENT_TYPE, "application/json")], status.to_string()).into_response()
    }
}

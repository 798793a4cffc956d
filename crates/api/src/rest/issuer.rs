//! Handlers for service account issuer discovery. They ignore `Accept`, as its clients expect.

use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse as _, Response};
use quorate_serve::auth::{Auth, TokenError, issuer_configuration};
use quorate_serve::kubernetes_status::{Result, StatusError};

use super::within;

pub(super) fn configuration() -> Response {
    ([(CONTENT_TYPE, "application/json")], issuer_configuration().to_string()).into_response()
}

pub(super) async fn key_set(auth: &Auth) -> Result<Response> {
    let keys = async {
        Box::pin(auth.key_set()).await.map_err(|error| match error {
            TokenError::Registry(error) => StatusError::from(error),
            other => StatusError::internal(other),
        })
    };
    let keys = within("nothing was changed", keys).await?;
    Ok(([(CONTENT_TYPE, "application/jwk-set+json")], keys.to_string()).into_response())
}

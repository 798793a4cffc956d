//! Handlers for resources that are created but never stored: access and token reviews, and
//! TokenRequest.

use std::sync::Arc;

use axum::body::Body;
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::Response;
use quorate_objects::time;
use quorate_serve::auth::issue_token;
use quorate_serve::auth::{Review, TokenError, TokenRequest, User};
use quorate_serve::kubernetes_status::{Result, StatusError};
use serde_json::{Value, json};

use crate::offload::Cost;
use crate::rest::request::accept::Accept;
use crate::rest::request::body;
use crate::rest::request::body::{decode, media_type};
use crate::rest::request::path::ResourceRequest;
use crate::rest::response::render::respond;
use crate::rest::{Call, Rest};

impl Rest {
    pub(in crate::rest) async fn review(
        self: Arc<Self>,
        review: Review,
        user: &User,
        request: &ResourceRequest,
        parts: &Parts,
        body: Body,
    ) -> Result<Response> {
        if request.verb != "create" || !request.name.is_empty() {
            return Err(StatusError::method_not_allowed());
        }
        let body = crate::rest::within("nothing was changed", body::read(body)).await?;
        let answer = async {
            let value = decode(media_type(&parts.headers), &body)?;
            self.auth
                .review(review, user, &request.namespace, value)
                .map_err(StatusError::bad_request)
        };
        let answer = Cost::of_body(body::size(&parts.headers, &body))?.run(answer).await??;
        let accept = Accept::of_whole_object(&parts.headers)?;
        respond(accept, StatusCode::CREATED, answer.to_string().into_bytes())
    }
}

impl Call {
    /// Serves `serviceaccounts/NAME/token`.
    pub(in crate::rest) async fn token(&self, body: &[u8]) -> Result<Response> {
        if self.request.verb != "create" {
            return Err(StatusError::method_not_allowed());
        }
        let mut value = decode(media_type(&self.headers), body)?;
        if !matches!(value["spec"], Value::Object(_) | Value::Null) {
            return Err(StatusError::bad_request("spec is not an object"));
        }
        let spec = &value["spec"];
        let audiences = spec["audiences"].as_array().into_iter().flatten();
        let reference = &spec["boundObjectRef"];
        let text = |field: &str| reference[field].as_str().unwrap_or_default().to_owned();
        let bound = Some((text("name"), text("uid")));
        let (pod, secret) = match text("kind").as_str() {
            "" => (None, None),
            "Pod" => (bound, None),
            "Secret" => (None, bound),
            other => {
                return Err(StatusError::bad_request(format!(
                    "tokens can be bound to a Pod or a Secret only, not to a {other}"
                )));
            }
        };
        let wanted = TokenRequest {
            namespace: self.request.namespace.clone(),
            account: self.request.name.clone(),
            audiences: audiences.filter_map(Value::as_str).map(str::to_owned).collect(),
            seconds: spec["expirationSeconds"].as_i64(),
            pod,
            secret,
        };
        let Rest { registry, auth, .. } = &*self.rest;
        let issued = issue_token(registry, auth, &self.user, wanted, &self.warnings);
        let issued = issued.await.map_err(failure)?;
        value["apiVersion"] = "authentication.k8s.io/v1".into();
        value["kind"] = "TokenRequest".into();
        value["metadata"] = json!({
            "name": self.request.name, "namespace": self.request.namespace,
        });
        value["spec"]["audiences"] = json!(issued.audiences);
        value["spec"]["expirationSeconds"] = issued.seconds.into();
        value["status"] = json!({
            "token": issued.token, "expirationTimestamp": time::format(issued.expires),
        });
        let accept = Accept::of_whole_object(&self.headers)?;
        respond(accept, StatusCode::CREATED, value.to_string().into_bytes())
    }
}

fn failure(error: TokenError) -> StatusError {
    match error {
        TokenError::Registry(error) => error.into(),
        TokenError::Request { .. } => {
            let code = StatusCode::UNPROCESSABLE_ENTITY;
            let text = format!("TokenRequest.authentication.k8s.io \"\" is invalid: {error}");
            StatusError::new(code, "Invalid", text)
        }
        TokenError::Invalid(_) | TokenError::Key(_) => StatusError::internal(error),
    }
}

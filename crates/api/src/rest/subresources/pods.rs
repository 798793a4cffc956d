//! Pod subresources: handles `binding` and `eviction`, and dispatches `log`, `exec`, `attach`,
//! `portforward`, `ephemeralcontainers` and `resize`.

use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::Response;
use bytes::Bytes;
use quorate_objects::kinds;
use quorate_registry::{Propagation, Subresource, WriteOptions};
use quorate_serve::kubernetes_status::{Result, StatusError};
use serde_json::json;

use crate::rest::Call;
use crate::rest::request::body::{decode, media_type};
use crate::rest::response::render::respond;
use crate::rest::verbs::delete::parse_options;

const CREATE_OPTIONS: &str = "CreateOptions.meta.k8s.io";

impl Call {
    pub(in crate::rest) async fn connect(&self, parts: &mut Parts) -> Result<Response> {
        let options = self.client_options();
        match self.request.subresource.as_str() {
            "portforward" => self.port_forward(parts, &options).await,
            _ => self.remote(parts, &options).await,
        }
    }

    pub(in crate::rest) async fn read_pod(&self, parts: &mut Parts) -> Result<Response> {
        match (self.request.subresource.as_str(), self.request.verb) {
            ("log", "get") if self.kind == &kinds::POD => self.log(parts).await,
            ("ephemeralcontainers" | "resize", "get") if self.kind == &kinds::POD => {
                self.get().await
            }
            _ => Err(self.unhandled()),
        }
    }

    pub(in crate::rest) async fn write_pod(&self, body: &Bytes) -> Result<Response> {
        if self.kind != &kinds::POD {
            return Err(self.unhandled());
        }
        let part = Subresource::EphemeralContainers;
        match (self.request.subresource.as_str(), self.request.verb) {
            ("ephemeralcontainers", "patch") => self.patch(body, part).await,
            ("ephemeralcontainers", "update") => self.update(body, part).await,
            ("resize", "patch") => self.patch(body, Subresource::Resize).await,
            ("resize", "update") => self.update(body, Subresource::Resize).await,
            ("binding", "create") => self.bind(body).await,
            ("eviction", "create") => self.evict(body).await,
            _ => Err(self.unhandled()),
        }
    }

    async fn bind(&self, body: &Bytes) -> Result<Response> {
        let binding = decode(media_type(&self.headers), body)?;
        let node = binding["target"]["name"].as_str().unwrap_or_default();
        if node.is_empty() {
            let error = quorate_objects::FieldError::required("target.name", "");
            return Err(StatusError::invalid("Binding", &self.request.name, error));
        }
        let uid = binding["metadata"]["uid"].as_str().unwrap_or_default();
        let dry_run = self.query.dry_run(CREATE_OPTIONS)?;
        self.writer(WriteOptions { dry_run, ..WriteOptions::default() }).bind(uid, node).await?;
        self.done(StatusCode::CREATED)
    }

    async fn evict(&self, body: &Bytes) -> Result<Response> {
        let eviction = decode(media_type(&self.headers), body)?;
        let mut options = parse_options(&eviction["deleteOptions"], Propagation::Background)?;
        options.dry_run |= self.query.dry_run(CREATE_OPTIONS)?;
        self.writer(WriteOptions::default()).evict(options).await?;
        self.done(StatusCode::CREATED)
    }

    fn done(&self, code: StatusCode) -> Result<Response> {
        let status = json!({
            "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success",
            "code": code.as_u16(),
        });
        respond(self.renderer()?.accept, code, status.to_string().into_bytes())
    }
}

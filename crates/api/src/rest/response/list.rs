//! List responses, rendered in chunks directly from the objects in the watch cache.

use std::sync::Arc;

use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderValue, StatusCode};
use axum::response::Response;
use quorate_registry::Object;
use quorate_serve::kubernetes_status::{Result, StatusError};
use quorate_serve::response_body::{CHUNK_BYTES, Chunked};
use serde_json::{Value, json};

use super::render::{Renderer, to_yaml};
use crate::rest::request::accept::ResponseFormat;

/// The `metadata` of a list response.
#[derive(Clone, Debug, Default)]
pub(crate) struct ListMeta {
    pub revision: u64,
    pub continue_token: Option<String>,
    pub remaining: Option<usize>,
}

impl ListMeta {
    fn json(&self) -> Value {
        let mut meta = json!({"resourceVersion": self.revision.to_string()});
        if let Some(token) = &self.continue_token {
            meta["continue"] = token.as_str().into();
        }
        if let Some(remaining) = self.remaining {
            meta["remainingItemCount"] = remaining.into();
        }
        meta
    }
}

/// Builds a list response, streaming it if it exceeds one chunk.
///
/// # Errors
/// If the first chunk cannot be encoded, which is a bug. A failure in a later chunk aborts the
/// response.
pub(in crate::rest) fn respond(
    renderer: Renderer,
    meta: &ListMeta,
    objects: Vec<Arc<Object>>,
) -> Result<Response> {
    let head = renderer.list_head(&meta.json(), true);
    if objects.is_empty() {
        return renderer.response(StatusCode::OK, format!("{head}]}}").into_bytes());
    }
    let head = if renderer.accept.yaml { yaml_head(&renderer, &head)? } else { head.into_bytes() };
    let mut chunks = Chunks { renderer, objects: objects.into_iter(), begun: false };
    let first = chunks.fill(head)?;
    let mut response = if chunks.objects.as_slice().is_empty() {
        Response::new(Body::from(first))
    } else {
        let all = std::iter::once(Ok(first)).chain(chunks);
        let mut response = Response::new(Body::from_stream(futures::stream::iter(all)));
        response.extensions_mut().insert(Chunked);
        response
    };
    let content_type = HeaderValue::from_static(renderer.accept.content_type());
    response.headers_mut().insert(CONTENT_TYPE, content_type);
    Ok(response)
}

/// Everything before the first item, as YAML.
fn yaml_head(renderer: &Renderer, head: &str) -> Result<Vec<u8>> {
    let field = if renderer.accept.form == ResponseFormat::Table { "rows" } else { "items" };
    let mut list: serde_json::Map<String, Value> =
        serde_json::from_str(&format!("{head}]}}")).map_err(StatusError::internal)?;
    list.remove(field);
    Ok(format!("{}{field}:\n", to_yaml(&list.into())?).into_bytes())
}

struct Chunks {
    renderer: Renderer,
    objects: std::vec::IntoIter<Arc<Object>>,
    begun: bool,
}

impl Chunks {
    /// Appends items until the chunk is full, and closes the list after the last item.
    fn fill(&mut self, mut chunk: Vec<u8>) -> Result<Vec<u8>> {
        let yaml = self.renderer.accept.yaml;
        while chunk.len() < CHUNK_BYTES
            && let Some(object) = self.objects.next()
        {
            let item = self.renderer.list_item(&object)?;
            if yaml {
                let item: Value = serde_json::from_slice(&item).map_err(StatusError::internal)?;
                chunk.extend_from_slice(to_yaml(&Value::Array(vec![item]))?.as_bytes());
                continue;
            }
            if std::mem::replace(&mut self.begun, true) {
                chunk.push(b',');
            }
            chunk.extend_from_slice(&item);
        }
        if !yaml && self.objects.as_slice().is_empty() {
            chunk.extend_from_slice(b"]}");
        }
        Ok(chunk)
    }
}

impl Iterator for Chunks {
    type Item = std::result::Result<Vec<u8>, String>;

    fn next(&mut self) -> Option<Self::Item> {
        let chunk = (!self.objects.as_slice().is_empty()).then(|| self.fill(Vec::new()))?;
        Some(chunk.map_err(|failure| failure.status().to_string()))
    }
}

//! Response rendering: objects, lists and watch events as full objects, Tables or metadata only.
//! Stored JSON is copied without being parsed again.

use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderValue, StatusCode};
use axum::response::Response;
use bytes::Bytes;
use k8s_openapi::jiff::Timestamp;
use quorate_objects::Kind;
use quorate_registry::{EventKind, Object, ObjectEvent};
use quorate_serve::kubernetes_status::{Result, StatusError};
use serde_json::{Value, json};

use crate::rest::request::accept::{Accept, ResponseFormat};
use crate::versions::Version;

/// The `includeObject` parameter: how much of the object each table row embeds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum IncludeObject {
    None,
    #[default]
    Metadata,
    Object,
}

impl IncludeObject {
    /// # Errors
    /// If the value is not `None`, `Metadata` or `Object`.
    pub fn parse(text: Option<&str>) -> Result<Self> {
        match text {
            None | Some("Metadata") => Ok(Self::Metadata),
            Some("None") => Ok(Self::None),
            Some("Object") => Ok(Self::Object),
            Some(other) => Err(StatusError::bad_request(format!(
                "invalid includeObject {other:?}: must be None, Metadata or Object"
            ))),
        }
    }
}

/// Renders objects of one kind in the negotiated format.
#[derive(Clone, Copy)]
pub(crate) struct Renderer {
    pub kind: &'static Kind,
    /// Set if the request's API version differs from the storage version.
    pub version: Option<Version>,
    pub accept: Accept,
    pub include: IncludeObject,
    /// The reference time for ages in tables.
    pub now: Timestamp,
}

impl Renderer {
    fn api_version(&self) -> String {
        self.version.as_ref().map_or_else(|| self.kind.api_version(), Version::api_version)
    }

    /// The kind that defines the table columns.
    fn shown(&self) -> &'static Kind {
        self.version.map_or(self.kind, |version| version.shown)
    }

    fn cells(&self, object: &Object) -> Vec<String> {
        let shown = self.shown();
        if std::ptr::eq(shown, object.kind) {
            return object.cells(self.now);
        }
        shown.row(&object.value(), self.now)
    }

    /// The object's JSON in the requested API version.
    fn json(&self, object: &Object) -> Bytes {
        let Some(version) = self.version else { return object.json.clone() };
        let mut value = object.value();
        version.serve(&mut value);
        value.to_string().into()
    }

    /// Renders a single object.
    ///
    /// # Errors
    /// If the metadata cannot be encoded, which is a bug.
    pub fn object(&self, object: &Object) -> Result<Vec<u8>> {
        quorate_serve::auth::Target::note_response(object.name());
        match self.accept.form {
            ResponseFormat::Object => Ok(self.json(object).to_vec()),
            ResponseFormat::Partial => partial(object, self.accept).map(String::into_bytes),
            ResponseFormat::Table => {
                let meta = json!({"resourceVersion": object.revision.to_string()});
                self.table(&meta, object, true)
            }
        }
    }

    /// The JSON of a list or table up to its first item. `columns` adds a table's column
    /// definitions.
    pub fn list_head(&self, meta: &Value, columns: bool) -> String {
        let version = self.accept.meta_version();
        let (api_version, kind) = match self.accept.form {
            ResponseFormat::Table => {
                let definitions = if columns { columns_of(self.shown()) } else { json!([]) };
                return format!(
                    "{{\"kind\":\"Table\",\"apiVersion\":\"{version}\",\"metadata\":{meta},\
                     \"columnDefinitions\":{definitions},\"rows\":["
                );
            }
            ResponseFormat::Partial => (version.to_owned(), "PartialObjectMetadataList".to_owned()),
            ResponseFormat::Object => (self.api_version(), format!("{}List", self.kind.kind)),
        };
        format!(
            "{{\"kind\":\"{kind}\",\"apiVersion\":\"{api_version}\",\"metadata\":{meta},\"items\":["
        )
    }

    /// Renders one list item or table row.
    ///
    /// # Errors
    /// Same as [`Self::object`].
    pub fn list_item(&self, object: &Object) -> Result<Bytes> {
        let included = match (self.accept.form, self.include) {
            (ResponseFormat::Object, _) => return Ok(self.json(object)),
            (ResponseFormat::Partial, _) => return partial(object, self.accept).map(Bytes::from),
            (ResponseFormat::Table, IncludeObject::None) => Bytes::new(),
            (ResponseFormat::Table, IncludeObject::Metadata) => {
                partial(object, self.accept)?.into()
            }
            (ResponseFormat::Table, IncludeObject::Object) => self.json(object),
        };
        let field = if included.is_empty() { "" } else { ",\"object\":" };
        let head = format!("{{\"cells\":{}{field}", json!(self.cells(object)));
        Ok([head.as_bytes(), &included, b"}"].concat().into())
    }

    /// Renders one newline-terminated watch event. A table has column definitions only if `first`
    /// is set.
    ///
    /// # Errors
    /// Same as [`Self::object`].
    pub fn event(&self, event: &ObjectEvent, first: bool) -> Result<Bytes> {
        let word = match event.kind {
            EventKind::Added => "ADDED",
            EventKind::Modified => "MODIFIED",
            EventKind::Deleted => "DELETED",
            EventKind::Bookmark => "BOOKMARK",
        };
        let content = match (&event.object, self.accept.form) {
            (Some(object), ResponseFormat::Table) => {
                let meta = json!({"resourceVersion": event.revision.to_string()});
                self.table(&meta, object, first)?
            }
            (Some(object), _) => self.object(object)?,
            (None, _) => self.bookmark(event.revision, false),
        };
        Ok(frame(word, &content))
    }

    /// Renders the object of a bookmark event. `initial` marks the end of the initial events.
    pub fn bookmark(&self, revision: u64, initial: bool) -> Vec<u8> {
        let mut meta = json!({"resourceVersion": revision.to_string(), "creationTimestamp": null});
        if initial {
            meta["annotations"] = json!({"k8s.io/initial-events-end": "true"});
        }
        let version = self.accept.meta_version();
        let value = match self.accept.form {
            ResponseFormat::Object => json!({
                "kind": self.kind.kind, "apiVersion": self.api_version(), "metadata": meta,
            }),
            ResponseFormat::Partial => json!({
                "kind": "PartialObjectMetadata", "apiVersion": version, "metadata": meta,
            }),
            ResponseFormat::Table => {
                let object = json!({
                    "kind": "PartialObjectMetadata", "apiVersion": version,
                    "metadata": meta,
                });
                json!({
                    "kind": "Table", "apiVersion": version,
                    "metadata": {"resourceVersion": revision.to_string()},
                    "columnDefinitions": [], "rows": [{"cells": [], "object": object}],
                })
            }
        };
        value.to_string().into_bytes()
    }

    /// Renders a single-row table.
    fn table(&self, meta: &Value, object: &Object, columns: bool) -> Result<Vec<u8>> {
        Ok([self.list_head(meta, columns).as_bytes(), &self.list_item(object)?, b"]}"].concat())
    }

    /// Builds the response from rendered JSON.
    ///
    /// # Errors
    /// If the client requested YAML and the conversion fails.
    pub fn response(&self, code: StatusCode, json: Vec<u8>) -> Result<Response> {
        respond(self.accept, code, json)
    }
}

/// Wraps `content` in a watch event line of type `word`.
pub(crate) fn frame(word: &str, content: &[u8]) -> Bytes {
    let mut text = Vec::with_capacity(content.len() + 40);
    text.extend_from_slice(b"{\"type\":\"");
    text.extend_from_slice(word.as_bytes());
    text.extend_from_slice(b"\",\"object\":");
    text.extend_from_slice(content);
    text.extend_from_slice(b"}\n");
    text.into()
}

/// Builds a response from JSON, converted to YAML if the client requested it.
///
/// # Errors
/// If the conversion to YAML fails.
pub(crate) fn respond(accept: Accept, code: StatusCode, json: Vec<u8>) -> Result<Response> {
    let content = if accept.yaml {
        let value: Value = serde_json::from_slice(&json).map_err(StatusError::internal)?;
        to_yaml(&value)?.into_bytes()
    } else {
        json
    };
    let mut response = Response::new(Body::from(content));
    *response.status_mut() = code;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(accept.content_type()));
    Ok(response)
}

pub(in crate::rest) fn to_yaml(value: &Value) -> Result<String> {
    quorate_yaml::to_string(value).map_err(StatusError::internal)
}

/// Renders the object as `PartialObjectMetadata`.
fn partial(object: &Object, accept: Accept) -> Result<String> {
    let version = accept.meta_version();
    let meta = object.metadata_json().map_err(StatusError::internal)?;
    Ok(format!(
        "{{\"kind\":\"PartialObjectMetadata\",\"apiVersion\":\"{version}\",\"metadata\":{meta}}}"
    ))
}

fn columns_of(kind: &Kind) -> Value {
    let definitions = kind.columns.iter().map(|column| {
        json!({
            "name": title(column.name), "type": "string",
            "format": if column.name == "NAME" { "name" } else { "" },
            "description": "", "priority": i32::from(column.wide),
        })
    });
    definitions.collect()
}

/// Converts a heading such as `UP-TO-DATE` to the column name `Up-To-Date`.
fn title(heading: &str) -> String {
    let mut upper = true;
    let one = |character: char| {
        let keep = std::mem::replace(&mut upper, !character.is_alphanumeric());
        if keep { character } else { character.to_ascii_lowercase() }
    };
    heading.chars().map(one).collect()
}

#[cfg(test)]
#[path = "render_test.rs"]
mod tests;

//! Request bodies: size limit, and decoding of JSON, YAML and protobuf.

use axum::body::Body;
use axum::http::HeaderMap;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use bytes::Bytes;
use quorate_objects::{FieldError, count, manifest};
use quorate_serve::kubernetes_status::{Result, StatusError};
use quorate_serve::limits::MAX_REQUEST_BYTES;
use serde_json::{Map, Value};

use super::accept::MediaType;
use crate::offload::Size;
use crate::protobuf::{self, MEDIA_TYPE as PROTOBUF};

/// Reads the whole body into memory.
///
/// # Errors
/// 413 if the body is too large, 400 if the client disconnects while sending it.
pub(crate) async fn read(body: Body) -> Result<Bytes> {
    axum::body::to_bytes(body, MAX_REQUEST_BYTES).await.map_err(|error| {
        let mut source: Option<&dyn std::error::Error> = Some(&error);
        while let Some(inner) = source {
            if inner.is::<http_body_util::LengthLimitError>() {
                let text = format!("Request entity too large: limit is {MAX_REQUEST_BYTES} bytes");
                let code = StatusCode::PAYLOAD_TOO_LARGE;
                return StatusError::new(code, "RequestEntityTooLarge", text);
            }
            source = inner.source();
        }
        StatusError::bad_request(format!("failed to read the request body: {error}"))
    })
}

/// The `Content-Type` without its parameters, or `""` if the header is missing.
pub(crate) fn media_type(headers: &HeaderMap) -> &str {
    let text = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
    MediaType::parse(text.unwrap_or_default()).essence
}

/// Measures a body without decoding it.
pub(crate) fn size(headers: &HeaderMap, body: &[u8]) -> Size {
    let values = match media_type(headers) {
        yaml if yaml.ends_with("yaml") => count::of_yaml(body),
        // Count as JSON too: a JSON-only handler may parse the body before checking the media type.
        PROTOBUF => protobuf::count::of_body(body).max(count::of_json(body)),
        _ => count::of_json(body),
    };
    Size { bytes: body.len(), values }
}

/// Decodes a body that holds one object.
///
/// # Errors
/// 415 for an unknown media type, 400 for a malformed body.
pub(crate) fn decode(media_type: &str, body: &[u8]) -> Result<Value> {
    Ok(decode_with_duplicates(media_type, body)?.0)
}

/// Like [`decode`], but also returns the fields that a JSON body repeats. In YAML they are an error.
pub(crate) fn decode_with_duplicates(
    media_type: &str,
    body: &[u8],
) -> Result<(Value, Vec<FieldError>)> {
    let (value, duplicates) = match media_type {
        // The Python client sends no `Content-Type`.
        "" | "application/json" => manifest::parse_json_with_duplicates(body).map_err(broken)?,
        "application/yaml" => (decode_yaml(body)?, Vec::new()),
        PROTOBUF => (protobuf::decode(body).map_err(broken)?, Vec::new()),
        other => {
            return Err(StatusError::media_type(format!(
                "the body of the request was in an unknown format {other:?} - accepted media \
                 types include: application/json, application/yaml, {PROTOBUF}"
            )));
        }
    };
    if !value.is_object() {
        return Err(StatusError::bad_request("the request body is not an object"));
    }
    Ok((value, duplicates))
}

/// Decodes a YAML body. Errors begin with `line N: `, which clients match.
pub(crate) fn decode_yaml(body: &[u8]) -> Result<Value> {
    manifest::parse_yaml(body).map_err(|error| {
        StatusError::bad_request(format!(
            "error decoding YAML: line {}: {} (column {})",
            error.line, error.message, error.column
        ))
    })
}

/// Like [`decode`], but decodes an empty body as an empty object.
pub(crate) fn decode_optional(media_type: &str, body: &[u8]) -> Result<Value> {
    if body.is_empty() {
        return Ok(Value::Object(Map::new()));
    }
    decode(media_type, body)
}

fn broken(error: impl std::fmt::Display) -> StatusError {
    StatusError::bad_request(format!("the object provided is unrecognized: {error}"))
}

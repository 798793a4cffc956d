//! Standard output writer, and JSON, YAML and JSONPath rendering. Commands print their results only
//! through this module.

use std::io::{self, Write as _};

use quorate_objects::jsonpath::JsonPath;
use serde::Serialize as _;
use serde_json::Value;

use super::escape;
use crate::error::{CliError, Result};

/// Writes text for people, with its control characters escaped.
///
/// # Errors
/// When the reader has gone.
pub fn text(text: &str) -> Result<()> {
    data(&escape::text(text))
}

/// [`text`] and a line feed.
///
/// # Errors
/// When the reader has gone.
pub fn line(line: &str) -> Result<()> {
    text(&format!("{line}\n"))
}

/// Writes JSON, YAML or the result of a JSONPath, which programs must get unchanged.
///
/// # Errors
/// When the reader has gone.
pub fn data(data: &str) -> Result<()> {
    bytes(data.as_bytes())
}

/// Writes bytes as they are, at once.
///
/// # Errors
/// When the reader has gone.
pub fn bytes(bytes: &[u8]) -> Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(bytes)?;
    Ok(out.flush()?)
}

/// JSON with four spaces, as `kubectl` prints it.
///
/// # Errors
/// Never for values made of JSON.
pub fn to_json(value: &Value) -> Result<String> {
    let mut buffer = Vec::new();
    let formatter = serde_json::ser::PrettyFormatter::with_indent(b"    ");
    value.serialize(&mut serde_json::Serializer::with_formatter(&mut buffer, formatter))?;
    buffer.push(b'\n');
    Ok(String::from_utf8_lossy(&buffer).into_owned())
}

/// YAML.
///
/// # Errors
/// Never for values made of JSON.
pub fn to_yaml(value: &Value) -> Result<String> {
    quorate_yaml::to_string(value).map_err(|e| CliError::local(format!("cannot write YAML: {e}")))
}

/// What a template of `-o jsonpath` makes of a value.
///
/// # Errors
/// When it asks for an item that a list does not have: scripts rely on that.
pub fn to_path(path: &JsonPath, value: &Value) -> Result<String> {
    path.try_render(value)
        .map_err(|problem| CliError::local(format!("error executing jsonpath: {problem}")))
}

//! Standard output writer, and JSON, YAML and JSONPath rendering. Commands print their results only
//! through this module. Writes fail with [`CliError::BrokenPipe`] when the reader has exited.

use std::io::{self, Write as _};

use quorate_objects::jsonpath::JsonPath;
use serde::Serialize;
use serde_json::Value;

use super::escape;
use crate::error::{CliError, Result};

/// Writes text for people, with its control characters escaped.
pub fn text(text: &str) -> Result<()> {
    data(&escape::text(text))
}

/// [`text`] and a line feed.
pub fn line(line: &str) -> Result<()> {
    text(&format!("{line}\n"))
}

/// Writes JSON, YAML or the result of a JSONPath, which programs must get unchanged.
pub fn data(data: &str) -> Result<()> {
    bytes(data.as_bytes())
}

pub fn json(value: &impl Serialize) -> Result<()> {
    data(&to_json(&serde_json::to_value(value)?)?)
}

pub fn yaml(value: &impl Serialize) -> Result<()> {
    data(&to_yaml(&serde_json::to_value(value)?)?)
}

/// Writes bytes as they are, at once.
pub fn bytes(bytes: &[u8]) -> Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(bytes)?;
    Ok(out.flush()?)
}

/// JSON with four spaces, as `kubectl` prints it.
pub fn to_json(value: &Value) -> Result<String> {
    let mut buffer = Vec::new();
    let formatter = serde_json::ser::PrettyFormatter::with_indent(b"    ");
    value.serialize(&mut serde_json::Serializer::with_formatter(&mut buffer, formatter))?;
    buffer.push(b'\n');
    Ok(String::from_utf8_lossy(&buffer).into_owned())
}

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

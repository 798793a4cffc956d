//! Manifest parser: reads the YAML and JSON that kubectl reads.

mod json;
mod split;
mod typing;

use quorate_yaml::Dialect;
use serde_json::Value;

pub use self::json::{parse_json, parse_json_with_duplicates};
use self::split::Part;
use self::typing::{Typing, UnknownKinds};
use crate::count;
use crate::error::Invalid;
use crate::kind::Kind;

/// One object of a manifest, without defaults.
#[derive(Clone, Debug)]
pub struct Document {
    /// Number of the document in the text, from 1. Items of a List share it.
    pub index: usize,
    /// First line of the document, from 1.
    pub line: usize,
    /// The object. It has an `apiVersion` and a `kind`.
    pub value: Value,
    /// Its kind, if that is built in; the object has then been decoded strictly. Only a master can
    /// check other objects.
    pub kind: Option<&'static Kind>,
}

/// What is wrong with one document.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("document {document} (line {line}): {problem}")]
pub struct ManifestError {
    /// Number of the document, from 1.
    pub document: usize,
    /// Line in the text, from 1.
    pub line: usize,
    /// What is wrong.
    pub problem: Problem,
}

/// What can be wrong with a document.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    /// Neither YAML nor JSON.
    #[error("{0}")]
    Syntax(String),
    /// `kind` or `apiVersion` is missing.
    #[error("{0}: Required value")]
    Missing(&'static str),
    /// A field that every object or List has is of the wrong type.
    #[error("{field}: must be {expected}")]
    WrongType {
        /// The field.
        field: &'static str,
        /// "a map" or "a list".
        expected: &'static str,
    },
    /// The object is not valid.
    #[error(transparent)]
    Invalid(#[from] Invalid),
}

/// Parses all documents, in order. Empty documents are skipped, Lists are replaced by their items,
/// and an invalid document does not hide the others.
#[must_use]
pub fn parse(text: &str) -> Vec<Result<Document, ManifestError>> {
    let mut typing = Typing::new(UnknownKinds::AsKubectl);
    let values = split::split(text).into_iter().flat_map(|part| values(&part, &mut typing));
    let mut results = Vec::new();
    for (index, (line, value)) in (1..).zip(values) {
        let objects = value.map_or_else(|text| vec![Err(Problem::Syntax(text))], objects);
        results.extend(objects.into_iter().map(|object| match object {
            Ok((value, kind)) => Ok(Document { index, line, value, kind }),
            Err(problem) => Err(ManifestError { document: index, line, problem }),
        }));
    }
    results
}

/// A document and its first line, or a syntax error and its line.
type Parsed = (usize, Result<Value, String>);

/// The documents between two separators: usually one, but JSON objects need no separators.
fn values(part: &Part, typing: &mut Typing) -> Vec<Parsed> {
    let after_brace = part.text.trim_start().strip_prefix('{').map(str::trim_start);
    let json = if after_brace.is_some() { json::stream(&part.text) } else { Vec::new() };
    let valid = |parsed: &[Parsed]| parsed.iter().all(|(_, value)| value.is_ok());
    let parsed = if after_brace.is_some() && valid(&json) {
        json
    } else {
        let yaml = yaml_stream(&part.text, typing);
        // JSON's own parser explains broken JSON better.
        let is_json = after_brace.is_some_and(|rest| rest.starts_with('"'));
        if is_json && !valid(&yaml) { json } else { yaml }
    };
    parsed.into_iter().map(|(line, value)| (part.line + line - 1, value)).collect()
}

fn yaml_stream(text: &str, typing: &mut Typing) -> Vec<Parsed> {
    let parsed = quorate_yaml::documents(text, Dialect::Kubernetes).map(|node| {
        match node.and_then(|node| Ok((node.line, typing.document(&node)?))) {
            Ok((line, value)) => (line, Ok(value)),
            Err(error) => (error.line, Err(format!("column {}: {}", error.column, error.message))),
        }
    });
    parsed.collect()
}

/// The kind of the items if `kind` names a list: `Pod` for `PodList`, and `""` for `List`. Without
/// items, a kind such as `AllowList` is a custom resource.
fn item_kind(kind: &str, has_items: bool) -> Option<&str> {
    kind.strip_suffix("List").filter(|item| has_items || item.is_empty())
}

/// One object, or the items of a list.
fn objects(mut value: Value) -> Vec<Result<(Value, Option<&'static Kind>), Problem>> {
    let kind = value["kind"].as_str().unwrap_or_default().to_owned();
    let Some(item_kind) = item_kind(&kind, value.get("items").is_some()) else {
        return vec![object(value)];
    };
    let mut items = match value["items"].take() {
        Value::Array(items) => items,
        Value::Null => Vec::new(),
        _ => return vec![Err(Problem::WrongType { field: "items", expected: "a list" })],
    };
    // The API leaves the kind out of the items of a `PodList`.
    for item in items.iter_mut().filter_map(Value::as_object_mut) {
        if !item_kind.is_empty() {
            item.entry("kind").or_insert_with(|| item_kind.into());
            item.entry("apiVersion").or_insert_with(|| value["apiVersion"].clone());
        }
    }
    items.into_iter().flat_map(objects).collect()
}

fn object(value: Value) -> Result<(Value, Option<&'static Kind>), Problem> {
    let text = |field: &'static str| {
        value[field].as_str().filter(|text| !text.is_empty()).ok_or(Problem::Missing(field))
    };
    match Kind::by_gvk(text("apiVersion")?, text("kind")?).filter(|kind| !kind.is_custom()) {
        Some(kind) => Ok((crate::decode(value, kind)?, Some(kind))),
        None if value["metadata"].is_object() || value["metadata"].is_null() => Ok((value, None)),
        None => Err(Problem::WrongType { field: "metadata", expected: "a map" }),
    }
}

/// Parses a request body: one YAML document, or null if there is none.
///
/// # Errors
/// When it is not one valid document, a key is repeated or is not a scalar, or nesting, alias
/// expansion or the [`count`] exceeds its limit. The count of plain JSON is the caller's to check,
/// because it can be taken without parsing.
pub fn parse_yaml(body: &[u8]) -> Result<Value, quorate_yaml::Error> {
    let text = quorate_yaml::decode(body)?;
    // Clients send JSON for server-side apply, and its own parser is faster.
    if text.trim_start().starts_with('{')
        && (text.as_bytes() == body || count::of_json(text.as_bytes()) <= count::MAX)
        && let Ok(value) = parse_json(text.as_bytes())
    {
        return Ok(value);
    }
    let mut documents = quorate_yaml::documents_within(&text, Dialect::Kubernetes, count::MAX);
    let Some(node) = documents.next().transpose()? else { return Ok(Value::Null) };
    if let Some(second) = documents.next().transpose()? {
        return Err(typing::error_at(&second, "a request can hold only one document".into()));
    }
    if count::of_node(&node, false) > count::MAX {
        return Err(typing::error_at(&node, count::TooMany.to_string()));
    }
    Typing::new(UnknownKinds::AsYaml12).document(&node)
}

#[cfg(test)]
#[path = "manifest_test.rs"]
mod tests;

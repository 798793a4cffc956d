//! Manifest parser: multi-document YAML or JSON, with limits on nesting and alias expansion.

mod yaml_scan;

use std::cell::Cell;
use std::fmt;

use serde::de::{self, DeserializeSeed, MapAccess, SeqAccess, Visitor};
use serde_json::Value;

use crate::error::{FieldError, FieldErrorKind, Invalid};
use crate::kind::Kind;

/// The byte order mark that some editors put first.
const BOM: &str = "\u{feff}";

/// One object of a manifest, decoded strictly. Defaults are the master's business.
#[derive(Clone, Debug)]
pub struct Document {
    /// Number of the document in the text, from 1. Items of a List share it.
    pub index: usize,
    /// First line of the document, from 1.
    pub line: usize,
    /// The object.
    pub value: Value,
    /// Its kind.
    pub kind: &'static Kind,
}

impl Document {
    /// `metadata.name`, or "".
    #[must_use]
    pub fn name(&self) -> &str {
        self.value["metadata"]["name"].as_str().unwrap_or_default()
    }

    /// `metadata.namespace`, or "".
    #[must_use]
    pub fn namespace(&self) -> &str {
        self.value["metadata"]["namespace"].as_str().unwrap_or_default()
    }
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
    /// No such kind here.
    #[error("no matches for kind \"{kind}\" in version \"{api_version}\"")]
    UnknownKind {
        /// The kind.
        kind: String,
        /// The version.
        api_version: String,
    },
    /// The object is not valid.
    #[error(transparent)]
    Invalid(#[from] Invalid),
}

/// Parses all documents. Empty documents are skipped.
///
/// # Errors
/// Everything that is wrong, in order, at least one entry.
pub fn parse(text: &str) -> Result<Vec<Document>, Vec<ManifestError>> {
    let mut documents = Vec::new();
    let mut errors = Vec::new();
    for (index, (line, source)) in split(text.trim_start_matches(BOM)).into_iter().enumerate() {
        let position = DocumentPosition { index: index + 1, line };
        match source_value(&source) {
            Ok(Value::Null) => {}
            Ok(value) => collect(value, position, &mut documents, &mut errors),
            Err((offset, message)) => {
                let line = line + offset;
                errors.push(DocumentPosition { line, ..position }.error(Problem::Syntax(message)));
            }
        }
    }
    if errors.is_empty() { Ok(documents) } else { Err(errors) }
}

#[derive(Clone, Copy)]
struct DocumentPosition {
    index: usize,
    line: usize,
}

impl DocumentPosition {
    fn error(self, problem: Problem) -> ManifestError {
        ManifestError { document: self.index, line: self.line, problem }
    }
}

/// One object, or the items of a List.
fn collect(
    value: Value,
    position: DocumentPosition,
    documents: &mut Vec<Document>,
    errors: &mut Vec<ManifestError>,
) {
    if value["kind"] == "List" && value["apiVersion"] == "v1" {
        for item in value["items"].as_array().into_iter().flatten() {
            collect(item.clone(), position, documents, errors);
        }
        return;
    }
    match object(value) {
        Ok((value, kind)) => {
            documents.push(Document { index: position.index, line: position.line, value, kind });
        }
        Err(problem) => errors.push(position.error(problem)),
    }
}

fn object(value: Value) -> Result<(Value, &'static Kind), Problem> {
    let text = |field: &'static str| {
        let text = value.get(field).and_then(Value::as_str).filter(|text| !text.is_empty());
        text.map(str::to_owned).ok_or(Problem::Missing(field))
    };
    let api_version = text("apiVersion")?;
    let kind_name = text("kind")?;
    let kind = Kind::by_gvk(&api_version, &kind_name)
        .ok_or(Problem::UnknownKind { kind: kind_name, api_version })?;
    Ok((decode(value, kind)?, kind))
}

/// Decodes with modes such as `0400` taken for the octal numbers that they are to kubectl, which
/// reads YAML 1.1: in YAML 1.2 they are texts, and only the type of their field tells them apart.
fn decode(mut value: Value, kind: &Kind) -> Result<Value, Invalid> {
    loop {
        let invalid = match crate::decode(value.clone(), kind) {
            Ok(known) => return Ok(known),
            Err(invalid) => invalid,
        };
        let Some((pointer, number)) = octal(&invalid.errors) else { return Err(invalid) };
        let Some(position) = value.pointer_mut(&pointer) else { return Err(invalid) };
        *position = number.into();
    }
}

/// The octal number whose text was refused, and its place as a JSON pointer.
fn octal(errors: &[FieldError]) -> Option<(String, u32)> {
    let [FieldError { path, kind: FieldErrorKind::WrongType, value: Some(text), .. }] = errors
    else {
        return None;
    };
    let digits = text.strip_prefix("\"0")?.strip_suffix('"')?;
    // A sign would do for the parser, too.
    if !digits.bytes().all(|digit| digit.is_ascii_digit()) {
        return None;
    }
    let number = u32::from_str_radix(digits, 8).ok()?;
    // No field that holds a number is below a key with a dot.
    Some((format!("/{}", path.replace(['.', '['], "/").replace(']', "")), number))
}

/// The documents with their first lines (from 1). Lines of `---` part them.
fn split(text: &str) -> Vec<(usize, String)> {
    let mut parts = Vec::new();
    let mut current = String::new();
    let mut first = 1;
    for (index, line) in text.lines().enumerate() {
        let marker = line.strip_prefix("---");
        if marker.is_some_and(|rest| rest.is_empty() || rest.starts_with([' ', '\t'])) {
            parts.push((first, std::mem::take(&mut current)));
            first = index + 2;
            // A document may begin on the marker's line.
            let rest = line[3..].trim_start();
            if !rest.is_empty() && !rest.starts_with('#') {
                first = index + 1;
                current.push_str(rest);
                current.push('\n');
            }
            continue;
        }
        if line.trim_end() == "..." {
            continue;
        }
        current.push_str(line);
        current.push('\n');
    }
    parts.push((first, current));
    let blank = |source: &str| {
        source.lines().all(|line| line.trim().is_empty() || line.trim_start().starts_with('#'))
    };
    parts.retain(|(_, source)| !blank(source));
    for (first, source) in &mut parts {
        let leading = source
            .lines()
            .take_while(|line| line.trim().is_empty() || line.trim_start().starts_with('#'))
            .count();
        *first += leading;
        // With the last line feed, which belongs to a block scalar that ends the document.
        *source = source.split_inclusive('\n').skip(leading).collect();
    }
    parts
}

/// The value of one document; the error has the offset of the line.
fn source_value(source: &str) -> Result<Value, (usize, String)> {
    let value = if source.trim_start().starts_with('{') {
        // JSON is YAML too, but its own parser says better what is wrong.
        parse_json(source.as_bytes()).map_err(|e| (e.line(), e.to_string()))
    } else {
        parse_yaml(source.as_bytes())
            .map_err(|e| (e.location().map_or(1, |at| at.line()), e.to_string()))
    };
    value.map_err(|(line, message)| (line.saturating_sub(1), message))
}

/// One JSON value, in which no object has the same field twice.
///
/// # Errors
/// When it is no JSON, or a field is given twice.
pub fn parse_json(text: &[u8]) -> Result<Value, serde_json::Error> {
    let budget = ExpansionBudget::of(text);
    let mut deserializer = serde_json::Deserializer::from_slice(text);
    let value = StrictVisitor::new(&budget).deserialize(&mut deserializer)?;
    deserializer.end()?;
    Ok(value)
}

/// One YAML value, in which no map has the same key twice.
///
/// # Errors
/// When it is not one valid document, a key is repeated or is not a scalar, or nesting or alias
/// expansion exceeds its limit.
pub fn parse_yaml(text: &[u8]) -> Result<Value, serde_yaml_ng::Error> {
    let text = text.strip_prefix(BOM.as_bytes()).unwrap_or(text);
    // Clients send JSON for server-side apply. It needs no estimate, which text with thousands of
    // unclosed brackets would fail.
    if text.trim_ascii_start().starts_with(b"{")
        && let Ok(value) = parse_json(text)
    {
        return Ok(value);
    }
    yaml_scan::check(&String::from_utf8_lossy(text))
        .map_err(<serde_yaml_ng::Error as de::Error>::custom)?;
    let budget = ExpansionBudget::of(text);
    StrictVisitor::new(&budget).deserialize(serde_yaml_ng::Deserializer::from_slice(text))
}

/// Limit on the size of a parsed document. Every YAML alias is expanded to a copy, so a small input
/// could otherwise exhaust memory.
struct ExpansionBudget {
    limit: usize,
    left: Cell<usize>,
    /// Counted apart, as the smallest map takes over 600 bytes of memory.
    maps_left: Cell<usize>,
}

impl ExpansionBudget {
    /// Cost of one value, in addition to its text.
    const VALUE_COST: usize = 4;
    /// Budget per input byte, more than any input costs without aliases: the worst case, `a,` in a
    /// map (a one-byte key and its null), costs 9 for 2 bytes.
    const EXPANSION_FACTOR: usize = 5;
    /// Minimum budget, so that small documents can use aliases freely.
    const MIN_BYTES: usize = 1 << 20;
    const MIN_MAPS: usize = 20_000;

    fn of(text: &[u8]) -> Self {
        let limit = text.len().saturating_mul(Self::EXPANSION_FACTOR).max(Self::MIN_BYTES);
        // A map that is written out takes at least two bytes.
        let maps = (text.len() / 2).max(Self::MIN_MAPS);
        Self { limit, left: Cell::new(limit), maps_left: Cell::new(maps) }
    }

    fn map<E: de::Error>(&self) -> Result<(), E> {
        let left = self.maps_left.get().checked_sub(1);
        self.maps_left.set(left.ok_or_else(|| E::custom("aliases expand to too many maps"))?);
        self.spend(Self::VALUE_COST)
    }

    fn spend<E: de::Error>(&self, cost: usize) -> Result<(), E> {
        let Some(left) = self.left.get().checked_sub(cost) else {
            let limit = self.limit;
            return Err(E::custom(format_args!("aliases expand to more than {limit} bytes")));
        };
        self.left.set(left);
        Ok(())
    }

    fn value<E: de::Error>(&self, value: impl Into<Value>) -> Result<Value, E> {
        self.spend::<E>(Self::VALUE_COST)?;
        Ok(value.into())
    }
}

/// Builds a value within an [`ExpansionBudget`], rejecting duplicate keys.
#[derive(Clone, Copy)]
struct StrictVisitor<'b> {
    budget: &'b ExpansionBudget,
    depth: usize,
}

impl<'b> StrictVisitor<'b> {
    /// The most that `serde_json` reads back.
    const MAX_DEPTH: usize = 127;

    fn new(budget: &'b ExpansionBudget) -> Self {
        Self { budget, depth: 0 }
    }

    /// For the members of a map or a list.
    fn inner<E: de::Error>(self) -> Result<Self, E> {
        if self.depth == Self::MAX_DEPTH {
            let text = format!("maps and lists are nested more than {} levels deep", self.depth);
            return Err(E::custom(text));
        }
        Ok(Self { depth: self.depth + 1, ..self })
    }
}

impl<'de> DeserializeSeed<'de> for StrictVisitor<'_> {
    type Value = Value;

    fn deserialize<D: de::Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for StrictVisitor<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_unit<E: de::Error>(self) -> Result<Value, E> {
        self.budget.value(Value::Null)
    }

    fn visit_none<E: de::Error>(self) -> Result<Value, E> {
        self.budget.value(Value::Null)
    }

    fn visit_bool<E: de::Error>(self, value: bool) -> Result<Value, E> {
        self.budget.value(value)
    }

    fn visit_i64<E: de::Error>(self, value: i64) -> Result<Value, E> {
        self.budget.value(value)
    }

    fn visit_u64<E: de::Error>(self, value: u64) -> Result<Value, E> {
        self.budget.value(value)
    }

    fn visit_f64<E: de::Error>(self, value: f64) -> Result<Value, E> {
        self.budget.value(value)
    }

    fn visit_str<E: de::Error>(self, value: &str) -> Result<Value, E> {
        self.budget.spend::<E>(value.len())?;
        self.budget.value(value)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Value, A::Error> {
        self.budget.spend::<A::Error>(ExpansionBudget::VALUE_COST)?;
        let (inner, mut items) = (self.inner::<A::Error>()?, Vec::new());
        while let Some(item) = seq.next_element_seed(inner)? {
            items.push(item);
        }
        Ok(Value::Array(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        self.budget.map::<A::Error>()?;
        let (inner, mut object) = (self.inner::<A::Error>()?, serde_json::Map::new());
        while let Some(key) = map.next_key_seed(inner)? {
            // YAML allows keys that are no strings, such as 8080 or true.
            let key = match key {
                Value::String(key) => key,
                // As text, such a key would double in size with each level.
                Value::Array(_) | Value::Object(_) => {
                    return Err(de::Error::custom(
                        "a key must be a scalar, not a map or a list; quote text that begins with \
                         '{' or '['",
                    ));
                }
                other => other.to_string(),
            };
            if object.contains_key(&key) {
                return Err(de::Error::custom(format_args!("key \"{key}\" already set in map")));
            }
            object.insert(key, map.next_value_seed(inner)?);
        }
        Ok(Value::Object(object))
    }
}

#[cfg(test)]
#[path = "manifest_test.rs"]
mod tests;

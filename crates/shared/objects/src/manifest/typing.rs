//! Converts YAML to JSON, giving ambiguous scalars the type of their field.
//!
//! kubectl reads YAML 1.1, where `yes` and `0755` are a boolean and a number; in YAML 1.2 they are
//! strings. Manifests of both kinds are in use, so `immutable: yes` is a boolean here, and an
//! environment variable's `value: yes` is a string.

use quorate_yaml::{Error, Node, Value as Yaml};
use schemars::SchemaGenerator;
use serde_json::Value;

use crate::kind::Kind;

/// How ambiguous scalars are read in an object whose kind is not in the table of kinds.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum UnknownKinds {
    /// As booleans and numbers, so that the CLI sends what kubectl sends.
    AsKubectl,
    /// As strings.
    AsYaml12,
}

/// Holds the schemas that have been needed so far. Most documents need none.
pub(super) struct Typing {
    schemas: SchemaGenerator,
    unknown: UnknownKinds,
}

impl Typing {
    pub fn new(unknown: UnknownKinds) -> Self {
        Self { schemas: SchemaGenerator::default(), unknown }
    }

    pub fn document(&mut self, node: &Node) -> Result<Value, Error> {
        if let Some(tagged) = find(node, &|node| node.tag.is_some()) {
            let message = "custom tags are not supported; quote text that begins with '!'";
            return Err(error_at(tagged, message.into()));
        }
        Ok(self.object(node, "", ""))
    }

    /// Converts an object, or a list of objects. `api_version` and `kind` are its defaults.
    fn object(&mut self, node: &Node, api_version: &str, kind: &str) -> Value {
        if find(node, &is_ambiguous).is_none() {
            return node.to_json();
        }
        let field = |name: &str| node.get(name).and_then(Node::as_str);
        let api_version = field("apiVersion").unwrap_or(api_version);
        let kind = field("kind").unwrap_or(kind);
        let known = Kind::by_gvk(api_version, kind);
        if known.is_none()
            && let Some(items) = node.get("items").and_then(Node::as_sequence)
            && let Some(item_kind) = super::item_kind(kind, true)
        {
            let mut list = node.to_json();
            list["items"] =
                items.iter().map(|item| self.object(item, api_version, item_kind)).collect();
            return list;
        }
        let schema = match (known, self.unknown) {
            (Some(kind), _) => Some(kind.schema(&mut self.schemas).to_value()),
            (None, UnknownKinds::AsYaml12) => Some(Value::Null),
            (None, UnknownKinds::AsKubectl) => None,
        };
        self.convert(node, schema.as_ref())
    }

    /// Without a schema, converts as kubectl does. A null schema describes an untyped field.
    fn convert(&self, node: &Node, schema: Option<&Value>) -> Value {
        let schema = schema.map(|schema| self.resolve(schema, node));
        let allows = |name: &str| schema.is_none_or(|schema| schema["type"] == name);
        match &node.value {
            Yaml::Mapping(entries) => {
                let fields = entries.iter().map(|entry| {
                    let field = schema.map(|schema| {
                        let declared = schema["properties"].get(&entry.key);
                        declared.unwrap_or(&schema["additionalProperties"])
                    });
                    (entry.key.clone(), self.convert(&entry.value, field))
                });
                fields.collect()
            }
            Yaml::Sequence(items) => {
                let item_schema = schema.map(|schema| &schema["items"]);
                items.iter().map(|item| self.convert(item, item_schema)).collect()
            }
            Yaml::Float(number) if is_whole(*number) && allows("integer") => {
                (*number as i64).into()
            }
            Yaml::Bool(_) if allows("boolean") => node.to_json(),
            Yaml::Int(_) | Yaml::Float(_) if allows("integer") || allows("number") => {
                node.to_json()
            }
            _ if node.is_string_in_yaml_1_2() => node.text().into(),
            _ => node.to_json(),
        }
    }

    /// Follows references, and picks among alternatives.
    fn resolve<'a>(&'a self, schema: &'a Value, node: &Node) -> &'a Value {
        if let Some(reference) = schema["$ref"].as_str() {
            let name = reference.rsplit('/').next().unwrap_or_default();
            let target = self.schemas.definitions().get(name);
            return target.map_or(&Value::Null, |target| self.resolve(target, node));
        }
        // In a CRD, some fields hold either a schema, or a list or a boolean.
        match schema["oneOf"].as_array().map(Vec::as_slice) {
            Some([map, other]) if map.get("$ref").is_some() => {
                self.resolve(if node.as_mapping().is_some() { map } else { other }, node)
            }
            _ => schema,
        }
    }
}

pub(super) fn error_at(node: &Node, message: String) -> Error {
    Error { line: node.line, column: node.column, message }
}

/// The first node of a tree that satisfies a predicate.
fn find<'a>(node: &'a Node, predicate: &impl Fn(&Node) -> bool) -> Option<&'a Node> {
    match &node.value {
        _ if predicate(node) => Some(node),
        Yaml::Sequence(items) => items.iter().find_map(|item| find(item, predicate)),
        Yaml::Mapping(entries) => entries.iter().find_map(|entry| find(&entry.value, predicate)),
        _ => None,
    }
}

fn is_ambiguous(node: &Node) -> bool {
    node.is_string_in_yaml_1_2() || matches!(node.value, Yaml::Float(number) if is_whole(number))
}

/// kubectl sends such a number, `3.0` or `1e3`, as an integer.
fn is_whole(number: f64) -> bool {
    const MAX_EXACT: f64 = (1_u64 << f64::MANTISSA_DIGITS) as f64;
    number.fract() == 0.0 && number.abs() <= MAX_EXACT
}

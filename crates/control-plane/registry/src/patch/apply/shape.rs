//! Merge topology for server-side apply: which lists are sets, which are keyed maps, and which
//! values are atomic.
//!
//! Built-in kinds use the [`merge_keys`] table and this file's list of atomic objects. Custom resources
//! use `x-kubernetes-list-type` and the related extensions in their schemas.

use quorate_objects::merge_keys;
use serde_json::{Map, Value};

use super::set::{Element, canonical};

/// How a value is merged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    /// An object that is merged field by field.
    Granular,
    /// A value that is replaced as a whole.
    Atomic,
    /// A list whose values are a set.
    Set,
    /// A list whose items are identified by these key fields.
    Keys(Vec<Key>),
}

/// A key field of a list item, with its default value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Key {
    pub name: String,
    pub default: Option<Value>,
}

/// Objects that are merged atomically: references and selectors, which are meaningless in part.
const ATOMIC: &[&str] = &[
    "selector",
    "podSelector",
    "namespaceSelector",
    "labelSelector",
    "nodeSelector",
    "matchLabelSelector",
    "fieldRef",
    "resourceFieldRef",
    "configMapKeyRef",
    "secretKeyRef",
    "secretRef",
    "configMapRef",
    "roleRef",
    "targetRef",
    "involvedObject",
    "claimRef",
    "required",
    "nodeSelectorTerms",
];

/// A position in the schema of a kind.
#[derive(Clone, Copy)]
pub(crate) enum SchemaCursor<'a> {
    /// In a built-in kind: the field, and the field that contains it.
    Builtin { parent: &'a str, field: &'a str },
    /// The root of a custom resource, with its schema.
    CustomTop(&'a Value),
    /// In a custom resource: the schema at this position, if any.
    Custom(Option<&'a Value>),
}

impl<'a> SchemaCursor<'a> {
    /// The root of a built-in kind.
    pub(crate) const TOP: SchemaCursor<'static> = SchemaCursor::Builtin { parent: "", field: "" };

    /// Descends into a field of the current object.
    pub(crate) fn child<'b>(self, name: &'b str) -> SchemaCursor<'b>
    where
        'a: 'b,
    {
        match self {
            Self::Builtin { field, .. } => SchemaCursor::Builtin { parent: field, field: name },
            // Metadata is the same in every kind, and CRD schemas do not describe it.
            Self::CustomTop(_) if name == "metadata" => {
                SchemaCursor::Builtin { parent: "", field: name }
            }
            Self::CustomTop(schema) => SchemaCursor::Custom(Some(schema)).child(name),
            Self::Custom(schema) => SchemaCursor::Custom(schema.and_then(|schema| {
                let own = schema.get("properties").and_then(|all| all.get(name));
                own.or_else(|| schema.get("additionalProperties").filter(|more| more.is_object()))
            })),
        }
    }

    /// Descends into an item of the current list.
    pub(crate) fn item(self) -> Self {
        match self {
            // Fields within items have the list as their parent.
            Self::Builtin { .. } => self,
            Self::CustomTop(_) => self,
            Self::Custom(schema) => Self::Custom(schema.and_then(|schema| schema.get("items"))),
        }
    }

    /// How the value at this position is merged.
    pub(crate) fn shape(self, value: &Value) -> Shape {
        match (self, value) {
            (Self::Builtin { field, .. }, Value::Object(_)) => {
                if ATOMIC.contains(&field) {
                    Shape::Atomic
                } else {
                    Shape::Granular
                }
            }
            (Self::Builtin { parent, field }, Value::Array(_)) => {
                match merge_keys::rule(parent, field) {
                    Some(rule) if !rule.apply.is_empty() => {
                        Shape::Keys(rule.apply.iter().map(|name| Key::builtin(name)).collect())
                    }
                    Some(rule) if rule.strategic.is_empty() => Shape::Set,
                    _ => Shape::Atomic,
                }
            }
            (Self::CustomTop(_), Value::Object(_)) => Shape::Granular,
            (Self::Custom(schema), Value::Object(_)) => {
                match text(schema, "x-kubernetes-map-type") {
                    "atomic" => Shape::Atomic,
                    _ => Shape::Granular,
                }
            }
            (Self::Custom(schema), Value::Array(_)) => {
                match text(schema, "x-kubernetes-list-type") {
                    "set" => Shape::Set,
                    "map" => Shape::Keys(custom_keys(schema)),
                    _ => Shape::Atomic,
                }
            }
            _ => Shape::Atomic,
        }
    }
}

fn text<'a>(schema: Option<&'a Value>, field: &str) -> &'a str {
    schema.and_then(|schema| schema.get(field)).and_then(Value::as_str).unwrap_or_default()
}

fn custom_keys(schema: Option<&Value>) -> Vec<Key> {
    let Some(schema) = schema else { return Vec::new() };
    let names = schema["x-kubernetes-list-map-keys"].as_array().into_iter().flatten();
    names
        .filter_map(Value::as_str)
        .map(|name| Key {
            name: name.to_owned(),
            default: schema["items"]["properties"][name].get("default").cloned(),
        })
        .collect()
}

impl Key {
    fn builtin(name: &str) -> Self {
        let default = merge_keys::key_default(name).map(Value::from);
        Self { name: name.to_owned(), default }
    }
}

/// The path element that identifies a list item.
///
/// # Errors
/// If the item lacks a key field that has no default.
pub(crate) fn element(shape: &Shape, item: &Value) -> Result<Element, String> {
    let Shape::Keys(keys) = shape else { return Ok(Element::Item(canonical(item))) };
    let mut found = Map::new();
    for key in keys {
        let value = item.get(&key.name).filter(|value| !value.is_null());
        let value = value.or(key.default.as_ref()).ok_or_else(|| {
            format!(
                "associative list with keys has an element that omits key field {:?} (and \
                 doesn't have default value)",
                key.name
            )
        })?;
        found.insert(key.name.clone(), value.clone());
    }
    Ok(Element::Key(canonical(&Value::Object(found))))
}

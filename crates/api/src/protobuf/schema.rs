//! The field numbers of `proto/kubernetes/*.proto`, indexed for decoding.

use std::collections::{BTreeMap, HashMap};
use std::sync::LazyLock;

use prost::Message as _;
use prost_types::field_descriptor_proto::{Label, Type as ProtoType};
use prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorSet};
use quorate_proto::KUBERNETES_DESCRIPTOR_SET;

/// The package of the types that all API groups share.
const META: &str = "meta.v1";

/// The value type of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Type {
    Text,
    Bytes,
    Integer,
    Bool,
    Double,
    /// Index into [`Schema::messages`].
    Message(usize),
}

/// A field's cardinality and its mapping to JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    /// A single value; zero and "" mean unset.
    Plain,
    /// A single optional value; an explicit zero is kept.
    Pointer,
    /// A repeated field.
    List,
    /// A map from strings to values of the field's type.
    Map,
    /// A single message whose fields are inlined into the parent in JSON.
    Inline,
}

#[derive(Debug)]
pub(crate) struct Field {
    pub name: String,
    pub shape: Shape,
    pub kind: Type,
}

/// Types with a custom JSON encoding instead of an object of their fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Special {
    Time,
    MicroTime,
    Quantity,
    IntOrString,
    Json,
    Items,
    /// One of several alternatives in a CRD's schema.
    Union,
}

#[derive(Debug, Default)]
pub(crate) struct Message {
    pub special: Option<Special>,
    pub fields: BTreeMap<u32, Field>,
}

#[derive(Debug, Default)]
pub(crate) struct Schema {
    pub messages: Vec<Message>,
    by_name: HashMap<String, usize>,
}

static SCHEMA: LazyLock<Schema> = LazyLock::new(|| {
    // The descriptor set is generated at build time. If it were invalid, the schema would be empty:
    // every body would be rejected with a clear error, and all decoding tests would fail.
    FileDescriptorSet::decode(KUBERNETES_DESCRIPTOR_SET)
        .map(|set| Schema::index(&set))
        .unwrap_or_default()
});

impl Schema {
    pub(crate) fn get() -> &'static Self {
        &SCHEMA
    }

    /// The top-level message of a kind. Shared kinds (DeleteOptions, Status) resolve in every
    /// group.
    pub(crate) fn root(&self, api_version: &str, kind: &str) -> Option<&Message> {
        let (group, version) = api_version.split_once('/').unwrap_or(("core", api_version));
        // The group "networking.k8s.io" maps to the package "networking".
        let group = group.split('.').next().unwrap_or(group);
        let own = format!("kubernetes.{group}.{version}.{kind}");
        let shared = format!("kubernetes.{META}.{kind}");
        let index = self.by_name.get(&own).or_else(|| self.by_name.get(&shared))?;
        self.messages.get(*index)
    }

    pub(crate) fn envelope(&self) -> Option<&Message> {
        self.root(META, "Unknown")
    }

    fn index(set: &FileDescriptorSet) -> Self {
        let mut schema = Self::default();
        let mut all: Vec<(&DescriptorProto, usize)> = Vec::new();
        for file in &set.file {
            for message in &file.message_type {
                let name = format!("{}.{}", file.package(), message.name());
                let index = all.len();
                schema.by_name.insert(name, index);
                all.push((message, index));
            }
        }
        for (message, _) in all {
            let fields = message.field.iter().filter_map(|field| {
                let number = u32::try_from(field.number()).ok()?;
                Some((number, schema.field(message, field)?))
            });
            let fields = fields.collect();
            schema.messages.push(Message { special: special(message.name()), fields });
        }
        schema
    }

    fn field(&self, parent: &DescriptorProto, field: &FieldDescriptorProto) -> Option<Field> {
        let list = field.label() == Label::Repeated;
        let entry = parent.nested_type.iter().find(|nested| {
            let map = nested.options.as_ref().is_some_and(|options| options.map_entry());
            map && field.type_name().ends_with(&format!("{}.{}", parent.name(), nested.name()))
        });
        let (value, shape) = match entry {
            Some(entry) => (entry.field.iter().find(|field| field.number() == 2)?, Shape::Map),
            None if list => (field, Shape::List),
            None if field.name() == "inline" => (field, Shape::Inline),
            None if field.proto3_optional() => (field, Shape::Pointer),
            None => (field, Shape::Plain),
        };
        let kind = match value.r#type() {
            ProtoType::String => Type::Text,
            ProtoType::Bytes => Type::Bytes,
            ProtoType::Bool => Type::Bool,
            ProtoType::Double => Type::Double,
            ProtoType::Int32 | ProtoType::Int64 => Type::Integer,
            ProtoType::Message => {
                let name = value.type_name().trim_start_matches('.');
                Type::Message(*self.by_name.get(name)?)
            }
            _ => return None,
        };
        let name = field.json_name.as_deref().unwrap_or(field.name());
        Some(Field { name: name.to_owned(), shape, kind })
    }
}

fn special(name: &str) -> Option<Special> {
    Some(match name {
        "Time" => Special::Time,
        "MicroTime" => Special::MicroTime,
        "Quantity" => Special::Quantity,
        "IntOrString" => Special::IntOrString,
        "RawExtension" | "FieldsV1" | "JSON" => Special::Json,
        "JSONSchemaPropsOrArray" | "JSONSchemaPropsOrBool" | "JSONSchemaPropsOrStringArray" => {
            Special::Union
        }
        "ExtraValue" => Special::Items,
        _ => return None,
    })
}

#[cfg(test)]
#[path = "schema_test.rs"]
mod tests;

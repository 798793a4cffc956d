//! Compares `proto/kubernetes` with k8s-openapi, because the decoder drops fields that it does not know.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::Resource;
use k8s_openapi::api::{authentication, authorization, autoscaling, events, policy};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::DeleteOptions;
use quorate_objects::kinds;
use schemars::{JsonSchema, SchemaGenerator};
use serde_json::{Map, Value};

use super::{Field, Message, Schema, Shape, Type};

/// Sent by older clients, and unknown to k8s-openapi.
const REMOVED_FIELDS: [&str; 1] = ["workloadRef"];

struct Comparison<'a> {
    definitions: &'a Map<String, Value>,
    differences: BTreeSet<String>,
    fields: usize,
    /// The messages around the current field. A CRD's schema contains itself.
    open: Vec<usize>,
}

impl<'a> Comparison<'a> {
    /// Resolves `$ref` and `allOf` to the underlying schema.
    fn resolve(&self, schema: &'a Value) -> &'a Value {
        if let Some(reference) = schema["$ref"].as_str() {
            return self.resolve(&self.definitions[reference.rsplit('/').next().unwrap()]);
        }
        schema["allOf"].get(0).map_or(schema, |first| self.resolve(first))
    }

    fn message(&mut self, path: &str, message: &Message, schema: &'a Value) {
        let mut fields = json_fields(message);
        for (name, property) in self.resolve(schema)["properties"].as_object().into_iter().flatten()
        {
            match fields.remove(name.as_str()) {
                Some(field) => self.field(&format!("{path}.{name}"), field, property),
                // These are in the envelope.
                None if name == "apiVersion" || name == "kind" => {}
                // Kubernetes 1.34 has no such status, and Quorate stores none.
                None if path == "CSINode" && name == "status" => {}
                None => drop(self.differences.insert(format!("{path}.{name} is missing"))),
            }
        }
        let extra = fields.into_keys().filter(|name| !REMOVED_FIELDS.contains(name));
        self.differences.extend(extra.map(|name| format!("{path}.{name} is not in k8s-openapi")));
    }

    fn field(&mut self, path: &str, field: &Field, property: &'a Value) {
        self.fields += 1;
        let property = self.resolve(property);
        let value = match field.shape {
            Shape::List => self.resolve(&property["items"]),
            Shape::Map => self.resolve(&property["additionalProperties"]),
            _ => property,
        };
        let expected = match field.kind {
            Type::Text | Type::Bytes => "string",
            Type::Integer => "integer",
            Type::Bool => "boolean",
            Type::Double => "number",
            Type::Message(index) => {
                let message = &Schema::get().messages[index];
                if message.special.is_some() || self.open.contains(&index) {
                    return;
                }
                self.open.push(index);
                self.message(path, message, value);
                self.open.pop();
                "object"
            }
        };
        if value["type"] != expected {
            self.differences.insert(format!("{path} is {}, not {expected}", value["type"]));
        }
    }
}

/// A message's fields by JSON name, including the fields of inline messages.
fn json_fields(message: &Message) -> BTreeMap<&str, &Field> {
    let mut fields = BTreeMap::new();
    for field in message.fields.values() {
        match (field.shape, field.kind) {
            (Shape::Inline, Type::Message(index)) => {
                fields.extend(json_fields(&Schema::get().messages[index]));
            }
            _ => drop(fields.insert(field.name.as_str(), field)),
        }
    }
    fields
}

fn root<T: Resource + JsonSchema>(
    generator: &mut SchemaGenerator,
) -> (String, &'static str, Value) {
    (T::API_VERSION.to_owned(), T::KIND, generator.subschema_for::<T>().to_value())
}

#[test]
fn schema_covers_all_k8s_openapi_fields() {
    let generator = &mut SchemaGenerator::default();
    let mut roots = vec![
        root::<authentication::v1::SelfSubjectReview>(generator),
        root::<authentication::v1::TokenRequest>(generator),
        root::<authentication::v1::TokenReview>(generator),
        root::<authorization::v1::LocalSubjectAccessReview>(generator),
        root::<authorization::v1::SelfSubjectAccessReview>(generator),
        root::<authorization::v1::SelfSubjectRulesReview>(generator),
        root::<authorization::v1::SubjectAccessReview>(generator),
        root::<autoscaling::v1::HorizontalPodAutoscaler>(generator),
        root::<autoscaling::v1::Scale>(generator),
        root::<events::v1::Event>(generator),
        root::<policy::v1::Eviction>(generator),
        ("v1".to_owned(), "DeleteOptions", generator.subschema_for::<DeleteOptions>().to_value()),
    ];
    for kind in kinds::builtin() {
        roots.push((kind.api_version(), kind.kind, kind.schema(generator).to_value()));
    }
    let definitions = generator.definitions();
    let mut comparison =
        Comparison { definitions, differences: BTreeSet::new(), fields: 0, open: Vec::new() };
    for (api_version, kind, schema) in &roots {
        match Schema::get().root(api_version, kind) {
            Some(message) => comparison.message(kind, message, schema),
            None => drop(comparison.differences.insert(format!("{api_version} {kind} is missing"))),
        }
    }
    assert!(comparison.differences.is_empty(), "{:#?}", comparison.differences);
    assert!(comparison.fields > 5_000, "only {} fields were compared", comparison.fields);
}

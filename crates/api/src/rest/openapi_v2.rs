//! Converts the schemas of the OpenAPI v3 documents to Swagger 2 definitions.

use serde_json::{Map, Value, json};

const INT_OR_STRING: &str = "io.k8s.apimachinery.pkg.util.intstr.IntOrString";
const QUANTITY: &str = "io.k8s.apimachinery.pkg.api.resource.Quantity";
/// Keywords that mean the same in both versions and contain no schema.
const SHARED_KEYWORDS: &[&str] = &[
    "default",
    "description",
    "enum",
    "exclusiveMaximum",
    "exclusiveMinimum",
    "format",
    "maxItems",
    "maxLength",
    "maxProperties",
    "maximum",
    "minItems",
    "minLength",
    "minProperties",
    "minimum",
    "multipleOf",
    "pattern",
    "required",
    "title",
    "type",
    "uniqueItems",
];

pub(super) fn definitions(schemas: &Map<String, Value>) -> Map<String, Value> {
    let one = |(name, schema): (&String, &Value)| {
        let description = &schema["description"];
        // Swagger 2 has no unions. Clients recognize these two by name and format.
        let converted = match name.as_str() {
            INT_OR_STRING => {
                json!({"description": description, "type": "string", "format": "int-or-string"})
            }
            QUANTITY => json!({"description": description, "type": "string"}),
            // A custom resource that may have any field is published without its schema.
            _ if schema["x-kubernetes-preserve-unknown-fields"] == true => {
                json!({"type": "object"})
            }
            _ => convert(schema),
        };
        (name.clone(), converted)
    };
    schemas.iter().map(one).collect()
}

/// Converts one schema. Constraints that Swagger 2 cannot express are dropped, so that no valid
/// object becomes invalid.
fn convert(schema: &Value) -> Value {
    let mut converted = Map::new();
    let nullable = schema["nullable"] == true;
    let closed = !nullable && schema["x-kubernetes-preserve-unknown-fields"] != true;
    for (key, value) in schema.as_object().into_iter().flatten() {
        let value: Value = match key.as_str() {
            "$ref" => {
                let name = value.as_str().and_then(|path| path.rsplit('/').next());
                format!("#/definitions/{}", name.unwrap_or_default()).into()
            }
            "properties" if closed => {
                let fields = value.as_object().into_iter().flatten();
                Value::Object(fields.map(|(name, field)| (name.clone(), convert(field))).collect())
            }
            "items" | "additionalProperties" if closed && value.is_object() => convert(value),
            // Swagger 2 requires `items` for an array, so `type` is dropped along with `items`.
            "type" if nullable || (!closed && value == "array") => continue,
            key if SHARED_KEYWORDS.contains(&key) || key.starts_with("x-kubernetes-") => {
                value.clone()
            }
            _ => continue,
        };
        converted.insert(key.clone(), value);
    }
    if let Some(Value::Array(required)) = converted.get_mut("required") {
        required.retain(|name| {
            name.as_str().is_some_and(|name| schema["properties"][name]["nullable"] != true)
        });
    }
    Value::Object(converted)
}

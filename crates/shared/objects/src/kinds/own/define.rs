//! What `k8s-openapi` generates for the types of Kubernetes, for ours.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use schemars::generate::SchemaSettings;
use schemars::transform::RecursiveTransform;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde_json::Value;

/// Defines an object's type: `metadata`, and the given fields. It serializes without nulls, so those
/// fields' types need no `skip_serializing_if`.
macro_rules! define {
    (
        $(#[doc = $doc:literal])+
        $name:ident($plural:literal, $scope:ident) { $($field:ident: $type:ty),+ $(,)? }
    ) => {
        $(#[doc = $doc])+
        #[derive(Clone, Debug, Default, PartialEq, serde::Deserialize)]
        #[serde(default)]
        pub struct $name {
            pub metadata: k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta,
            $(#[serde(deserialize_with = "super::define::or_default")] pub $field: $type,)+
        }

        impl k8s_openapi::Resource for $name {
            const API_VERSION: &'static str = "quorate.dev/v1";
            const GROUP: &'static str = $crate::own::GROUP;
            const KIND: &'static str = stringify!($name);
            const VERSION: &'static str = "v1";
            const URL_PATH_SEGMENT: &'static str = $plural;
            type Scope = k8s_openapi::$scope;
        }

        impl k8s_openapi::Metadata for $name {
            type Ty = k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

            fn metadata(&self) -> &Self::Ty {
                &self.metadata
            }

            fn metadata_mut(&mut self) -> &mut Self::Ty {
                &mut self.metadata
            }
        }

        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                use serde::ser::{Error as _, SerializeMap as _};
                let mut map = serializer.serialize_map(None)?;
                map.serialize_entry("apiVersion", "quorate.dev/v1")?;
                map.serialize_entry("kind", stringify!($name))?;
                map.serialize_entry("metadata", &self.metadata)?;
                $(
                    let mut value = serde_json::to_value(&self.$field).map_err(S::Error::custom)?;
                    super::define::remove_nulls(&mut value);
                    map.serialize_entry(stringify!($field), &value)?;
                )+
                map.end()
            }
        }

        impl schemars::JsonSchema for $name {
            fn schema_name() -> std::borrow::Cow<'static, str> {
                concat!("dev.quorate.v1.", stringify!($name)).into()
            }

            fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
                let fields = [$((stringify!($field), super::define::field_schema::<$type>())),+];
                super::define::object_schema(generator, concat!($($doc),+), &fields)
            }
        }
    };
}
pub(super) use define;

pub(super) fn or_default<'de, D: serde::Deserializer<'de>, T: serde::Deserialize<'de> + Default>(
    deserializer: D,
) -> Result<T, D::Error> {
    <Option<T> as serde::Deserialize>::deserialize(deserializer).map(Option::unwrap_or_default)
}

pub(super) fn remove_nulls(value: &mut Value) {
    match value {
        Value::Object(map) => {
            map.retain(|_, value| !value.is_null());
            map.values_mut().for_each(remove_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_nulls),
        _ => {}
    }
}

pub(super) fn object_schema(
    generator: &mut SchemaGenerator,
    description: &str,
    fields: &[(&str, Schema)],
) -> Schema {
    let mut properties = serde_json::json!({
        "apiVersion": {"type": "string", "description": "quorate.dev/v1"},
        "kind": {"type": "string", "description": "The kind of the object."},
        "metadata": generator.subschema_for::<ObjectMeta>(),
    });
    for (name, schema) in fields {
        properties[*name] = schema.as_value().clone();
    }
    json_schema!({"type": "object", "description": description.trim(), "properties": properties})
}

/// The schema of `T`, in the subset that kubectl and Terraform read.
pub(super) fn field_schema<T: JsonSchema>() -> Schema {
    let settings = SchemaSettings::draft07().with(|settings| {
        (settings.inline_subschemas, settings.meta_schema) = (true, None);
    });
    let settings = settings.with_transform(RecursiveTransform(simplify));
    settings.into_generator().into_root_schema_for::<T>()
}

/// Drops the `null` of an `Option`, and turns documented variants into a plain `enum`.
fn simplify(schema: &mut Schema) {
    let Some(map) = schema.as_object_mut() else { return };
    if let Some(Value::Object(some)) = map.remove("anyOf").map(|cases| cases[0].clone()) {
        for (key, value) in some {
            map.entry(key).or_insert(value);
        }
    }
    if let Some(Value::Array(variants)) = map.remove("oneOf") {
        let names = variants.iter().flat_map(|variant| {
            variant.get("const").into_iter().chain(variant["enum"].as_array().into_iter().flatten())
        });
        map.insert("enum".into(), names.cloned().collect());
        map.insert("type".into(), "string".into());
    }
    if let Some(first) = map.get("type").and_then(|types| types.get(0)).cloned() {
        map.insert("type".into(), first);
    }
    if let Some(Value::Array(names)) = map.get_mut("enum") {
        names.retain(|name| !name.is_null());
    }
    if map.get("type").is_some_and(|name| name == "integer") {
        map.insert("format".into(), "int64".into());
    }
    map.retain(|key, _| key != "default" && key != "title");
}

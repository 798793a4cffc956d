//! Custom resource kinds: a process-wide table of the kinds that CRDs define at run time.
//!
//! A [`Kind`] is referenced as `&'static` everywhere, so each distinct CRD identity (names, scope,
//! columns) is leaked once, at a few hundred bytes, and reused when the same CRD returns.
//! Reapplying or recreating a CRD therefore leaks nothing more. Schemas are large and change, so
//! they are not part of the identity and are replaced in place. After its CRD is deleted, a kind
//! can no longer be looked up by name and its schema is freed; the CRD's finalizer ensures that its
//! objects are gone by then.
//!
//! Objects are written in the storage version. Each other served version is a [`Kind`] of its own,
//! with its schema and columns, which is found only through [`other_versions`].

mod formats;
mod schema;
mod structural;
mod validator;

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock};

use jiff::Timestamp;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    CustomResourceDefinition, CustomResourceDefinitionNames, CustomResourceDefinitionVersion,
    WebhookConversion,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use quorate_process_local::ProcessLocal;
use schemars::SchemaGenerator;
use serde_json::{Map, Value, json};

use crate::error::{Errors, FieldError, Invalid};
use crate::jsonpath::JsonPath;
use crate::kind::{Column, Kind, Ops, ScalePaths};
use crate::values::time;

pub(crate) use schema::Schema;
pub(crate) use structural::{SchemaBudget, check};

/// What only custom resources have.
pub(crate) struct Custom {
    /// `None` while no CRD defines this version.
    schema: RwLock<Option<Arc<Schema>>>,
    columns: Vec<PrinterColumn>,
    scale: Option<ScalePaths>,
    /// Do clients get this version? Objects may be stored in one that they do not.
    pub served: bool,
    /// Does a webhook convert between the versions?
    converts: bool,
    /// The warning for clients of a deprecated version.
    deprecation: Option<String>,
}

/// A table column other than the name.
struct PrinterColumn {
    path: JsonPath,
    /// Is it a time, shown as an age?
    date: bool,
}

/// The names, scope and version of a CRD, without the schema. Kinds with the same identity are
/// reused.
type CrdIdentity = String;

/// A version of a custom resource beside the one in which its objects are stored.
#[derive(Clone, Copy, Debug)]
pub struct OtherVersion {
    /// The kind in this version.
    pub kind: &'static Kind,
    /// The kind in the version that is stored.
    pub stored: &'static Kind,
}

#[derive(Default)]
struct Table {
    /// Those that are served now, in the version that is stored.
    served: Vec<&'static Kind>,
    others: Vec<OtherVersion>,
    /// Conversion webhooks of served kinds. No part of the identity, because CA bundles rotate.
    webhooks: Vec<(&'static Kind, Arc<WebhookConversion>)>,
    /// All that ever were, by the name of their CRD.
    known: BTreeMap<String, Vec<(CrdIdentity, &'static Kind)>>,
}

impl Table {
    /// Removes a CRD's kinds, and frees the schemas of all versions but `kept`.
    fn retire(&mut self, resource: &str, kept: &[&str]) {
        self.served.retain(|kind| kind.resource() != resource);
        self.others.retain(|other| other.stored.resource() != resource);
        self.webhooks.retain(|(kind, _)| kind.resource() != resource);
        for (_, kind) in self.known.get(resource).into_iter().flatten() {
            if !kept.contains(&kind.version) {
                set_schema(kind, None);
            }
        }
    }

    /// The kind that a version of a definition makes, with its schema.
    fn kind(
        &mut self,
        definition: &CustomResourceDefinition,
        version: &CustomResourceDefinitionVersion,
    ) -> &'static Kind {
        let root = version.schema.as_ref().and_then(|schema| schema.open_api_v3_schema.as_ref());
        let root = root.and_then(|root| serde_json::to_value(root).ok()).unwrap_or_default();
        let schema = Arc::new(Schema::new(root));
        let identity = identity(definition, version);
        let all = self.known.entry(resource(definition)).or_default();
        let known = all.iter().find(|(other, _)| *other == identity).map(|(_, kind)| *kind);
        let kind = known.unwrap_or_else(|| {
            let kind: &'static Kind = Box::leak(Box::new(make(definition, version)));
            all.push((identity, kind));
            kind
        });
        // Requests and watches may still hold an earlier identity of this version.
        for (_, same) in all.iter().filter(|(_, other)| other.version == kind.version) {
            set_schema(same, Some(Arc::clone(&schema)));
        }
        kind
    }
}

fn set_schema(kind: &Kind, schema: Option<Arc<Schema>>) {
    if let Some(custom) = kind.custom() {
        *custom.schema.write().unwrap_or_else(PoisonError::into_inner) = schema;
    }
}

static TABLE: ProcessLocal<RwLock<Table>> = ProcessLocal::new(RwLock::default);

fn leak(text: &str) -> &'static str {
    Box::leak(text.to_owned().into_boxed_str())
}

fn leak_all(texts: Option<&Vec<String>>) -> &'static [&'static str] {
    let texts: Vec<&'static str> = texts.into_iter().flatten().map(|text| leak(text)).collect();
    Box::leak(texts.into_boxed_slice())
}

/// The custom resources that are served now.
pub(crate) fn served() -> Vec<&'static Kind> {
    TABLE.get().read().unwrap_or_else(PoisonError::into_inner).served.clone()
}

/// The first custom resource for which this is true.
pub(crate) fn find(fits: impl Fn(&Kind) -> bool) -> Option<&'static Kind> {
    let table = TABLE.get().read().unwrap_or_else(PoisonError::into_inner);
    table.served.iter().copied().find(|kind| fits(kind))
}

/// The versions beside the stored ones that are served now.
#[must_use]
pub fn other_versions() -> Vec<OtherVersion> {
    TABLE.get().read().unwrap_or_else(PoisonError::into_inner).others.clone()
}

/// Serves what a definition defines, in place of what was defined under its name before. Nothing
/// as long as its names are not accepted.
pub fn register(definition: &CustomResourceDefinition) {
    let mut table = TABLE.get().write().unwrap_or_else(PoisonError::into_inner);
    let versions = &definition.spec.versions;
    let kept: Vec<&str> = versions.iter().map(|version| version.name.as_str()).collect();
    table.retire(&resource(definition), &kept);
    let Some(storage) = versions.iter().find(|version| version.storage) else { return };
    if !is_established(definition) {
        return;
    }
    let stored = table.kind(definition, storage);
    for version in versions.iter().filter(|version| version.served && !version.storage) {
        let kind = table.kind(definition, version);
        table.others.push(OtherVersion { kind, stored });
    }
    if let Some(webhook) = webhook_of(definition) {
        table.webhooks.push((stored, Arc::new(webhook.clone())));
    }
    table.served.push(stored);
}

fn webhook_of(definition: &CustomResourceDefinition) -> Option<&WebhookConversion> {
    let conversion = definition.spec.conversion.as_ref()?;
    conversion.webhook.as_ref().filter(|_| conversion.strategy == "Webhook")
}

/// Whether the kind's CRD has the conversion strategy `Webhook`.
#[must_use]
pub fn converts_by_webhook(kind: &Kind) -> bool {
    kind.custom().is_some_and(|custom| custom.converts)
}

/// The conversion webhook that the kind's CRD has now.
#[must_use]
pub fn conversion_webhook(kind: &Kind) -> Option<Arc<WebhookConversion>> {
    let table = TABLE.get().read().unwrap_or_else(PoisonError::into_inner);
    let found = table.webhooks.iter().find(|(stored, _)| *stored == kind);
    found.map(|(_, webhook)| Arc::clone(webhook))
}

/// The warning for requests in this version of a custom resource, if the version is deprecated.
#[must_use]
pub fn deprecation_warning(kind: &Kind) -> Option<&str> {
    kind.custom()?.deprecation.as_deref()
}

/// Removes the fields that this version of a custom resource does not have.
pub fn prune(kind: &Kind, value: &mut Value) {
    if let Some(custom) = kind.custom() {
        custom.schema().prune(value);
    }
}

/// Fills in this version's defaults. Returns whether the object lacked any.
pub fn fill_defaults(kind: &Kind, value: &mut Value) -> bool {
    let Some(custom) = kind.custom() else { return false };
    // The schema of the metadata is not validated, so its defaults may be anything.
    let metadata = value.get_mut("metadata").map(Value::take);
    let added = custom.schema().default(value);
    if let Some(metadata) = metadata {
        value["metadata"] = metadata;
    }
    added
}

/// A hash that changes with this version's defaults; 0 if it has none. Not for storage.
#[must_use]
pub fn defaults_hash(kind: &Kind) -> u64 {
    kind.custom().map_or(0, |custom| custom.schema().defaults_hash)
}

/// Checks a new or updated object against this version's schema and rules, but not its metadata.
///
/// # Errors
/// All that is wrong.
pub fn validate_content(kind: &Kind, new: &Value, old: Option<&Value>) -> Result<(), Invalid> {
    let mut errors = Errors::default();
    if let Some(custom) = kind.custom() {
        custom.schema().validate_change(new, old, &mut errors);
    }
    kind.verdict(new, errors.0)
}

/// Checks the labels and annotations that a conversion webhook has returned.
#[must_use]
pub fn validate_converted_metadata(value: &Value) -> Vec<FieldError> {
    let mut errors = Errors::default();
    match metadata(value) {
        Ok(meta) => {
            let labels = meta.labels.as_ref();
            crate::validation::meta::validate_labels(labels, "metadata.labels", &mut errors);
            for key in meta.annotations.iter().flat_map(|all| all.keys()) {
                if let Err(message) = crate::validation::names::label_key(&key.to_lowercase()) {
                    errors.invalid("metadata.annotations", key, message);
                }
            }
        }
        Err(wrong) => return wrong,
    }
    errors.0
}

/// Serves a definition's kind no longer. `name`: `PLURAL.GROUP`, the definition's name.
pub fn unregister(name: &str) {
    TABLE.get().write().unwrap_or_else(PoisonError::into_inner).retire(name, &[]);
}

/// Are its names accepted, so that its objects can be made?
#[must_use]
pub fn is_established(definition: &CustomResourceDefinition) -> bool {
    let status = definition.status.as_ref();
    let mut conditions = status.and_then(|status| status.conditions.as_ref()).into_iter().flatten();
    conditions.any(|condition| condition.type_ == "Established" && condition.status == "True")
}

fn resource(definition: &CustomResourceDefinition) -> String {
    format!("{}.{}", definition.spec.names.plural, definition.spec.group)
}

/// The names that were accepted: others that are wished for later may belong to another kind.
fn names(definition: &CustomResourceDefinition) -> &CustomResourceDefinitionNames {
    let accepted = definition.status.as_ref().and_then(|status| status.accepted_names.as_ref());
    accepted.filter(|names| !names.kind.is_empty()).unwrap_or(&definition.spec.names)
}

fn identity(
    definition: &CustomResourceDefinition,
    version: &CustomResourceDefinitionVersion,
) -> CrdIdentity {
    let mut version = version.clone();
    version.schema = None;
    let (spec, names) = (&definition.spec, names(definition));
    let converts = webhook_of(definition).is_some();
    json!([spec.scope, names, version, converts]).to_string()
}

fn make(definition: &CustomResourceDefinition, version: &CustomResourceDefinitionVersion) -> Kind {
    let names = names(definition);
    let subresources = version.subresources.clone().unwrap_or_default();
    let mut columns = vec![Column::new("NAME")];
    let mut printed = Vec::new();
    for column in version.additional_printer_columns.iter().flatten() {
        let Ok(path) = format!("{{{}}}", column.json_path).parse() else { continue };
        let name = leak(&column.name.to_uppercase());
        let wide = column.priority.unwrap_or(0) > 0;
        columns.push(if wide { Column::wide(name) } else { Column::new(name) });
        printed.push(PrinterColumn { path, date: column.type_ == "date" });
    }
    if printed.is_empty()
        && let Ok(path) = "{.metadata.creationTimestamp}".parse()
    {
        columns.push(Column::new("AGE"));
        printed.push(PrinterColumn { path, date: true });
    }
    let fields = version.selectable_fields.iter().flatten();
    let fields: Vec<String> =
        fields.map(|field| field.json_path.trim_start_matches('.').to_owned()).collect();
    let dotted = |path: &str| leak(path.trim_start_matches('.'));
    let scale = subresources.scale.map(|scale| ScalePaths {
        spec_replicas: dotted(&scale.spec_replicas_path),
        status_replicas: dotted(&scale.status_replicas_path),
        selector: dotted(&scale.label_selector_path.unwrap_or_default()),
    });
    let singular = names.singular.clone().unwrap_or_else(|| names.kind.to_lowercase());
    Kind {
        group: leak(&definition.spec.group),
        version: leak(&version.name),
        kind: leak(&names.kind),
        plural: leak(&names.plural),
        singular: leak(&singular),
        short_names: leak_all(names.short_names.as_ref()),
        categories: leak_all(names.categories.as_ref()),
        namespaced: definition.spec.scope == "Namespaced",
        has_status: subresources.status.is_some(),
        on_restore: crate::kind::OnRestore::RollBack,
        selectable: leak_all(Some(&fields)),
        columns: Box::leak(columns.into_boxed_slice()),
        ops: Ops::Custom(Box::new(Custom {
            schema: RwLock::default(),
            columns: printed,
            scale,
            served: version.served,
            converts: webhook_of(definition).is_some(),
            deprecation: (version.deprecated == Some(true)).then(|| {
                version.deprecation_warning.clone().unwrap_or_else(|| {
                    format!(
                        "{}/{} {} is deprecated",
                        definition.spec.group, version.name, names.kind
                    )
                })
            }),
        })),
    }
}

impl Custom {
    pub fn schema(&self) -> Arc<Schema> {
        let current = self.schema.read().unwrap_or_else(PoisonError::into_inner).clone();
        current.unwrap_or_else(|| Arc::new(Schema::retired()))
    }

    pub fn scale(&self) -> Option<ScalePaths> {
        self.scale
    }

    /// Adds the schema that clients are shown to the generator's definitions, and refers to it.
    pub fn described(&self, kind: &Kind, generator: &mut SchemaGenerator) -> schemars::Schema {
        // The conformance suite looks for the first words of these descriptions.
        let mut meta = generator.subschema_for::<ObjectMeta>().to_value();
        meta["description"] = "Standard object's metadata.".into();
        let mut root = Value::clone(&self.schema().root);
        if !root["properties"].is_object() {
            root["properties"] = Value::Object(Map::new());
        }
        for (field, text) in [
            ("apiVersion", "APIVersion defines the object's group and version."),
            ("kind", "The object's kind."),
        ] {
            root["properties"][field] = json!({"type": "string", "description": text});
        }
        root["properties"]["metadata"] = meta;
        let reversed: Vec<&str> = kind.group.rsplit('.').collect();
        let name = format!("{}.{}.{}", reversed.join("."), kind.version, kind.kind);
        let reference = json!({"$ref": format!("#/components/schemas/{name}")});
        generator.definitions_mut().insert(name, root);
        // Any object is a schema.
        reference.try_into().unwrap_or_default()
    }

    pub fn decode(&self, value: &Value) -> Result<Value, Vec<FieldError>> {
        let mut known = value.clone();
        let meta = metadata(value)?;
        let meta = serde_json::to_value(&meta)
            .map_err(|error| vec![FieldError::invalid("metadata", "", error.to_string())])?;
        if let Some(map) = known.as_object_mut() {
            map.insert("metadata".into(), meta);
        }
        self.schema().prune(&mut known);
        Ok(known)
    }

    pub fn default(&self, value: &mut Value) {
        self.schema().default(value);
    }

    pub fn validate(&self, kind: &Kind, value: &Value) -> Vec<FieldError> {
        let mut errors = Errors::default();
        match metadata(value) {
            Ok(meta) => crate::validation::meta::validate(kind, &meta, &mut errors),
            Err(wrong) => return wrong,
        }
        self.schema().validate(value, &mut errors);
        errors.0
    }

    pub fn validate_update(&self, kind: &Kind, new: &Value, old: &Value) -> Vec<FieldError> {
        let mut errors = Errors::default();
        let meta = match metadata(new) {
            Ok(meta) => meta,
            Err(wrong) => return wrong,
        };
        crate::validation::meta::validate(kind, &meta, &mut errors);
        self.schema().validate_change(new, Some(old), &mut errors);
        if let Ok(old) = metadata(old) {
            crate::validation::meta::validate_update(&meta, &old, &mut errors);
        }
        errors.0
    }

    pub fn row(&self, value: &Value, now: Timestamp) -> Vec<String> {
        let name = value["metadata"]["name"].as_str().unwrap_or_default().to_owned();
        let cells = self.columns.iter().map(|column| {
            let text = column.path.render(value);
            match time::parse(&text) {
                Ok(at) if column.date => time::age(at, now),
                _ => text,
            }
        });
        [name].into_iter().chain(cells).collect()
    }
}

fn metadata(value: &Value) -> Result<ObjectMeta, Vec<FieldError>> {
    let empty = Value::Object(Map::new());
    let meta = value.get("metadata").filter(|meta| !meta.is_null()).unwrap_or(&empty);
    let text = format!("{{\"metadata\":{meta}}}");
    #[derive(serde::Deserialize)]
    struct Holder {
        metadata: ObjectMeta,
    }
    crate::decode::from_text::<Holder>(&text).map(|holder| holder.metadata)
}

#[cfg(test)]
#[path = "custom_test.rs"]
mod tests;

//! CustomResourceDefinition (CRD) kind: defaults, validation and table columns. Its custom
//! resources are served once the CRD controller has accepted its names.

use std::collections::BTreeSet;

use k8s_openapi::api::admissionregistration::v1 as admission;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    CustomResourceConversion, CustomResourceDefinition, CustomResourceDefinitionNames,
    CustomResourceDefinitionVersion, JSONSchemaProps, JSONSchemaPropsOrBool, WebhookClientConfig,
};

use crate::error::Errors;
use crate::jsonpath::JsonPath;
use crate::kind::{Typed, kind};
use crate::validation::{names, ratchet, webhook};

/// Keeps a definition until its objects are gone.
pub const CLEANUP_FINALIZER: &str = "customresourcecleanup.apiextensions.k8s.io";

/// The annotation required on CRDs in Kubernetes' own API groups.
const APPROVAL_ANNOTATION: &str = "api-approved.kubernetes.io";

/// Versions of one kind.
const MAX_VERSIONS: usize = 32;
/// Of one version.
const MAX_SELECTABLE_FIELDS: usize = 8;

kind!(CustomResourceDefinition {
    singular: "customresourcedefinition",
    short_names: &["crd", "crds"],
    categories: &["api-extensions"],
    has_status: true,
    on_restore: RollBack,
    columns: ["NAME", "CREATED AT"],
});

impl Typed for CustomResourceDefinition {
    fn set_defaults(&mut self) {
        let names = &mut self.spec.names;
        let lower = names.kind.to_lowercase();
        crate::validation::pod_spec::default_text(&mut names.singular, &lower);
        let list = format!("{}List", names.kind);
        crate::validation::pod_spec::default_text(&mut names.list_kind, &list);
        let none = || CustomResourceConversion { strategy: "None".into(), webhook: None };
        let conversion = self.spec.conversion.get_or_insert_with(none);
        let config = conversion.webhook.as_mut().and_then(|webhook| webhook.client_config.as_mut());
        if let Some(service) = config.and_then(|config| config.service.as_mut()) {
            service.port.get_or_insert(443);
        }
        if self.metadata.deletion_timestamp.is_none() {
            let finalizers = self.metadata.finalizers.get_or_insert_default();
            if !finalizers.iter().any(|finalizer| finalizer == CLEANUP_FINALIZER) {
                finalizers.push(CLEANUP_FINALIZER.into());
            }
        }
        // With the definition itself: from now on objects may be stored in this version.
        let stored = self.spec.versions.iter().find(|version| version.storage);
        if let Some(stored) = stored {
            let status = self.status.get_or_insert_default();
            let versions = status.stored_versions.get_or_insert_default();
            if !versions.contains(&stored.name) {
                versions.push(stored.name.clone());
            }
        }
    }

    fn validate(&self, errors: &mut Errors) {
        let spec = &self.spec;
        if let Err(message) = names::dns1123_subdomain(&spec.group) {
            errors.invalid("spec.group", &spec.group, message);
        } else if !spec.group.contains('.') {
            errors.invalid("spec.group", &spec.group, "should be a domain with at least one dot");
        }
        let annotations = self.metadata.annotations.as_ref();
        let approved = annotations.is_some_and(|all| all.contains_key(APPROVAL_ANNOTATION));
        if is_protected(&spec.group) && !approved {
            let text = "protected groups must have approval annotation \
                        \"api-approved.kubernetes.io\", see \
                        https://github.com/kubernetes/enhancements/pull/1111";
            errors.required(format!("metadata.annotations[{APPROVAL_ANNOTATION}]"), text);
        }
        errors.one_of("spec.scope", Some(&spec.scope), &["Cluster", "Namespaced"]);
        if spec.preserve_unknown_fields == Some(true) {
            errors.invalid("spec.preserveUnknownFields", true, "must be false");
        }
        let strategy = spec.conversion.as_ref().map(|conversion| conversion.strategy.as_str());
        errors.one_of("spec.conversion.strategy", strategy, &["None", "Webhook"]);
        let want = format!("{}.{}", spec.names.plural, spec.group);
        let name = self.metadata.name.as_deref().unwrap_or_default();
        if name != want {
            errors.invalid("metadata.name", name, "must be spec.names.plural+\".\"+spec.group");
        }
        validate_names(&spec.names, errors);
        validate_versions(&spec.versions, errors);
    }

    fn validate_limits(&self, old: Option<&Self>, errors: &mut Errors) {
        ratchet::validate(self, old, validate_conversion, errors);
        ratchet::validate(self, old, validate_deprecations, errors);
        ratchet::validate(self, old, validate_details, errors);
        let versions = &self.spec.versions;
        let unchanged = old.is_some_and(|old| {
            let stored = old.spec.versions.iter().map(|version| &version.schema);
            stored.eq(versions.iter().map(|version| &version.schema))
        });
        if !unchanged && versions.len() <= MAX_VERSIONS {
            validate_schemas(versions, errors);
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut Errors) {
        errors.immutable("spec.group", &self.spec.group, &old.spec.group);
        errors.immutable("spec.scope", &self.spec.scope, &old.spec.scope);
        // Kubernetes lets these two change before the names are accepted.
        errors.immutable("spec.names.plural", &self.spec.names.plural, &old.spec.names.plural);
        errors.immutable("spec.names.kind", &self.spec.names.kind, &old.spec.names.kind);
        let stored = old.status.as_ref().and_then(|status| status.stored_versions.as_ref());
        for (index, version) in stored.into_iter().flatten().enumerate() {
            if !self.spec.versions.iter().any(|known| known.name == *version) {
                let path = format!("status.storedVersions[{index}]");
                errors.invalid(path, version, "must appear in spec.versions");
            }
        }
    }
}

/// Is it one of Kubernetes' own groups?
fn is_protected(group: &str) -> bool {
    ["k8s.io", "kubernetes.io"].iter().any(|own| {
        group.strip_suffix(own).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
    })
}

fn validate_conversion(definition: &CustomResourceDefinition, errors: &mut Errors) {
    let Some(conversion) = &definition.spec.conversion else { return };
    let path = "spec.conversion.webhook";
    if conversion.strategy != "Webhook" {
        if conversion.webhook.as_ref().is_some_and(|hook| {
            hook.client_config.is_some() || !hook.conversion_review_versions.is_empty()
        }) {
            errors.forbidden(path, "should not be set when strategy is not set to Webhook");
        }
        return;
    }
    let Some(hook) = &conversion.webhook else {
        errors.required(path, "required when strategy is set to Webhook");
        return;
    };
    let versions = &hook.conversion_review_versions;
    webhook::validate_versions(versions, &format!("{path}.conversionReviewVersions"), errors);
    let path = format!("{path}.clientConfig");
    match &hook.client_config {
        Some(config) => webhook::validate_client(&as_admission(config), &path, errors),
        None => errors.required(path, "required when strategy is set to Webhook"),
    }
}

/// The two API groups define the same structure twice.
fn as_admission(config: &WebhookClientConfig) -> admission::WebhookClientConfig {
    let service = config.service.clone().map(|service| admission::ServiceReference {
        name: service.name,
        namespace: service.namespace,
        path: service.path,
        port: service.port,
    });
    admission::WebhookClientConfig { ca_bundle: None, service, url: config.url.clone() }
}

/// Rules for names and columns that stored definitions may violate.
fn validate_details(definition: &CustomResourceDefinition, errors: &mut Errors) {
    const FORMATS: [&str; 8] =
        ["byte", "date", "date-time", "double", "float", "int32", "int64", "password"];
    let given = &definition.spec.names;
    errors.check("spec.names.singular", names::non_empty(&given.singular), names::dns1035_label);
    if given.list_kind.as_ref() == Some(&given.kind) {
        errors.invalid("spec.names.listKind", &given.kind, "must differ from kind");
    }
    for (index, name) in given.categories.iter().flatten().enumerate() {
        errors.check(format!("spec.names.categories[{index}]"), Some(name), names::dns1035_label);
    }
    let approval =
        definition.metadata.annotations.as_ref().and_then(|a| a.get(APPROVAL_ANNOTATION));
    if let Some(text) = approval.filter(|_| is_protected(&definition.spec.group))
        && !text.starts_with("unapproved")
        && !text.contains("://")
    {
        let path = format!("metadata.annotations[{APPROVAL_ANNOTATION}]");
        errors.invalid(path, text, "must be a URL, or a reason that starts with \"unapproved\"");
    }
    for (index, version) in definition.spec.versions.iter().enumerate() {
        for (at, column) in version.additional_printer_columns.iter().flatten().enumerate() {
            let path = format!("spec.versions[{index}].additionalPrinterColumns[{at}]");
            errors.one_of(format!("{path}.format"), names::non_empty(&column.format), &FORMATS);
            if !column.json_path.starts_with('.') {
                errors.invalid(
                    format!("{path}.jsonPath"),
                    &column.json_path,
                    "must start with '.'",
                );
            }
        }
        validate_selectable(version, &format!("spec.versions[{index}].selectableFields"), errors);
    }
}

fn validate_selectable(version: &CustomResourceDefinitionVersion, path: &str, errors: &mut Errors) {
    let fields = version.selectable_fields.as_deref().unwrap_or_default();
    errors.at_most(path, fields.len(), MAX_SELECTABLE_FIELDS);
    let root = version.schema.as_ref().and_then(|schema| schema.open_api_v3_schema.as_ref());
    for (index, field) in fields.iter().enumerate().take(MAX_SELECTABLE_FIELDS) {
        let path = format!("{path}[{index}].jsonPath");
        let dotted =
            field.json_path.strip_prefix('.').filter(|rest| !rest.starts_with("metadata."));
        let schema =
            root.zip(dotted).and_then(|(root, dotted)| dotted.split('.').try_fold(root, member));
        let type_name = schema.and_then(|schema| schema.type_.as_deref());
        if !matches!(type_name, Some("boolean" | "integer" | "string")) {
            let text = "must point to a string, boolean or integer of the schema, outside metadata";
            errors.invalid(path, &field.json_path, text);
        } else if fields[..index].contains(field) {
            errors.duplicate(path, &field.json_path);
        }
    }
}

/// The schema of an object's property, or of a map's values.
fn member<'s>(schema: &'s JSONSchemaProps, name: &str) -> Option<&'s JSONSchemaProps> {
    match (&schema.properties, &schema.additional_properties) {
        (Some(properties), _) => properties.get(name),
        (None, Some(JSONSchemaPropsOrBool::Schema(values))) => Some(&**values),
        _ => None,
    }
}

fn validate_deprecations(definition: &CustomResourceDefinition, errors: &mut Errors) {
    for (index, version) in definition.spec.versions.iter().enumerate() {
        let Some(warning) = &version.deprecation_warning else { continue };
        let path = format!("spec.versions[{index}].deprecationWarning");
        if version.deprecated != Some(true) {
            errors.invalid(path, warning, "can only be set for deprecated versions");
        } else if warning.is_empty() || warning.len() > 256 || warning.contains(char::is_control) {
            errors.invalid(path, warning, "must be 1 to 256 bytes of printable characters");
        }
    }
}

fn validate_names(given: &CustomResourceDefinitionNames, errors: &mut Errors) {
    for (field, text) in [
        ("plural", Some(&given.plural)),
        ("singular", given.singular.as_ref()),
        ("kind", Some(&given.kind)),
        ("listKind", given.list_kind.as_ref()),
    ] {
        let path = format!("spec.names.{field}");
        let text = text.map(String::as_str).unwrap_or_default();
        errors.required_name(path, text, |text| names::dns1035_label(&text.to_lowercase()));
    }
    if given.plural != given.plural.to_lowercase() {
        errors.invalid("spec.names.plural", &given.plural, "must be lower case");
    }
    for (index, short) in given.short_names.iter().flatten().enumerate() {
        errors.check(format!("spec.names.shortNames[{index}]"), Some(short), names::dns1035_label);
    }
}

fn validate_versions(versions: &[CustomResourceDefinitionVersion], errors: &mut Errors) {
    if versions.len() > MAX_VERSIONS {
        errors.at_most("spec.versions", versions.len(), MAX_VERSIONS);
        return;
    }
    let mut seen = BTreeSet::new();
    for (index, version) in versions.iter().enumerate() {
        let path = format!("spec.versions[{index}]");
        if let Err(message) = names::dns1035_label(&version.name) {
            errors.invalid(format!("{path}.name"), &version.name, message);
        } else if !seen.insert(&version.name) {
            errors.duplicate(format!("{path}.name"), &version.name);
        }
        validate_columns(version, &path, errors);
        validate_subresources(version, &path, errors);
    }
    let storing = versions.iter().filter(|version| version.storage).count();
    if storing != 1 {
        let text = "must have exactly one version marked as storage version";
        errors.invalid("spec.versions", storing, text);
    }
}

fn validate_schemas(versions: &[CustomResourceDefinitionVersion], errors: &mut Errors) {
    let mut budget = crate::custom::SchemaBudget::default();
    for (index, version) in versions.iter().enumerate() {
        let schema = version.schema.as_ref().and_then(|schema| schema.open_api_v3_schema.as_ref());
        let place = format!("spec.versions[{index}].schema.openAPIV3Schema");
        match schema {
            None => errors.required(place, "schemas are required"),
            Some(schema) => {
                let root = serde_json::to_value(schema).unwrap_or_default();
                crate::custom::check(&root, &place, &mut budget, errors);
            }
        }
    }
}

fn validate_columns(version: &CustomResourceDefinitionVersion, path: &str, errors: &mut Errors) {
    for (at, column) in version.additional_printer_columns.iter().flatten().enumerate() {
        let place = format!("{path}.additionalPrinterColumns[{at}]");
        errors.not_empty(format!("{place}.name"), &column.name);
        errors.one_of(
            format!("{place}.type"),
            Some(&column.type_),
            &["integer", "number", "string", "boolean", "date"],
        );
        let parsed: Result<JsonPath, _> = format!("{{{}}}", column.json_path).parse();
        if let Err(message) = parsed {
            errors.invalid(format!("{place}.jsonPath"), &column.json_path, message);
        }
    }
}

/// Where replicas and the selector are: dotted paths, without lists.
fn validate_subresources(
    version: &CustomResourceDefinitionVersion,
    path: &str,
    errors: &mut Errors,
) {
    let scale = version.subresources.as_ref().and_then(|parts| parts.scale.as_ref());
    let Some(scale) = scale else { return };
    let mut check = |field: &str, given: &str, below: &[&str]| {
        let place = format!("{path}.subresources.scale.{field}");
        let plain = |part: &str| {
            !part.is_empty()
                && part.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b))
        };
        if given.is_empty() {
            errors.required(place, "");
        } else if !given.strip_prefix('.').is_some_and(|rest| rest.split('.').all(plain)) {
            errors.invalid(place, given, "should be a simple json path");
        } else if !below.iter().any(|start| given.starts_with(start)) {
            let text = format!("should be a json path under {}", below.join(" or "));
            errors.invalid(place, given, text);
        }
    };
    check("specReplicasPath", &scale.spec_replicas_path, &[".spec."]);
    check("statusReplicasPath", &scale.status_replicas_path, &[".status."]);
    if let Some(selector) = scale.label_selector_path.as_deref().filter(|path| !path.is_empty()) {
        check("labelSelectorPath", selector, &[".spec.", ".status."]);
    }
}

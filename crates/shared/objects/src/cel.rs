//! Validation rules of CRDs (`x-kubernetes-validations`).

use std::collections::HashMap;
use std::sync::Arc;

use serde_json::{Value, json};

pub use quorate_cel::{Program, Scope, compile, compile_with};
use quorate_cel::{is_unsupported, property};

use crate::error::{Errors, FieldError, FieldErrorKind, MAX_ERRORS};

const RULES: &str = "x-kubernetes-validations";
const VARIABLES: &[&str] = &["self", "oldSelf"];
const REASONS: &[&str] =
    &["FieldValueDuplicate", "FieldValueForbidden", "FieldValueInvalid", "FieldValueRequired"];
/// The search for rules to warn about stops at this many warnings.
const MAX_WARNINGS: usize = 8;

fn rules(schema: &Value) -> &[Value] {
    schema[RULES].as_array().map(Vec::as_slice).unwrap_or_default()
}

fn text<'a>(rule: &'a Value, field: &str) -> &'a str {
    rule[field].as_str().unwrap_or_default()
}

fn program(rule: &Value) -> Result<Arc<Program>, String> {
    compile_with(text(rule, "rule"), VARIABLES)
}

/// Checks the rules of one node of a CRD's schema. `path` is that of the node.
///
/// An unknown function may be one of a newer Kubernetes, so it is left to [`definition_warnings`].
pub fn check_rules(schema_node: &Value, path: &str, errors: &mut Errors) {
    for (index, rule) in rules(schema_node).iter().enumerate() {
        let at = |field: &str| format!("{path}.{RULES}[{index}].{field}");
        let source = text(rule, "rule");
        if source.trim().is_empty() {
            errors.required(at("rule"), "rule is not specified");
            continue;
        }
        match program(rule) {
            Err(_) if is_unsupported(source) => {}
            Err(why) => errors.invalid(at("rule"), source, format!("compilation failed: {why}")),
            Ok(program) if rule["optionalOldSelf"] == true && !program.reads("oldSelf") => {
                let message = "may not be set if oldSelf is not used in rule";
                errors.invalid(at("optionalOldSelf"), true, message);
            }
            Ok(_) => {}
        }
        let message = text(rule, "message");
        if message.trim().contains('\n') {
            errors.invalid(at("message"), message, "message must not contain line breaks");
        }
        let expression = text(rule, "messageExpression");
        if !expression.is_empty()
            && !is_unsupported(expression)
            && let Err(why) = compile_with(expression, VARIABLES)
        {
            let message = format!("messageExpression compilation failed: {why}");
            errors.invalid(at("messageExpression"), expression, message);
        }
        errors.one_of(at("reason"), rule["reason"].as_str(), REASONS);
        let field_path = text(rule, "fieldPath");
        if resolve(schema_node, "", field_path).is_none() {
            errors.invalid(at("fieldPath"), field_path, "must be a valid path");
        }
    }
}

/// Appends a rule's `fieldPath`, such as `.a['b.c']`, to `path`, if the schema has that field.
fn resolve(mut schema: &Value, path: &str, mut rest: &str) -> Option<String> {
    let mut path = path.to_owned();
    while !rest.is_empty() {
        let (name, after) = match rest.strip_prefix("['") {
            Some(quoted) => quoted.split_once("']")?,
            None => {
                let plain = rest.strip_prefix('.')?;
                plain.split_at(plain.find(['.', '[']).unwrap_or(plain.len()))
            }
        };
        path = child_path(schema, &path, name);
        schema = Some(property(schema, name)).filter(|child| child.is_object())?;
        rest = after;
    }
    Some(path)
}

fn child_path(schema: &Value, path: &str, name: &str) -> String {
    match (schema["properties"].get(name), path) {
        (None, _) => format!("{path}[{name}]"),
        (Some(_), "") => name.to_owned(),
        (Some(_), _) => format!("{path}.{name}"),
    }
}

/// A value with its schema and the value that it replaces.
struct Site<'a> {
    schema: &'a Value,
    value: &'a Value,
    old: Option<&'a Value>,
    path: &'a str,
    /// The update changes neither this value nor, in a list without keys, the list.
    unchanged: bool,
    /// No list without keys lies above, so the value can be matched with its predecessor.
    correlatable: bool,
}

/// Visits each value that has rules, until `visit` returns false.
fn walk(site: &Site<'_>, visit: &mut dyn FnMut(&Site<'_>) -> bool) -> bool {
    if site.value.is_null() {
        return true;
    }
    if !rules(site.schema).is_empty() && !visit(site) {
        return false;
    }
    let keys = site.schema["x-kubernetes-list-map-keys"].as_array();
    let correlatable = site.correlatable && (!site.value.is_array() || keys.is_some());
    let mut descend = |schema: &Value, value: &Value, old: Option<&Value>, path: String| {
        let old = old.filter(|old| !old.is_null());
        let unchanged = site.unchanged || old == Some(value);
        walk(&Site { schema, value, old, path: &path, unchanged, correlatable }, visit)
    };
    match site.value {
        Value::Object(fields) => fields.iter().all(|(name, value)| {
            let schema = property(site.schema, name);
            let old = site.old.and_then(|old| old.get(name));
            !may_have_rules(schema)
                || descend(schema, value, old, child_path(site.schema, site.path, name))
        }),
        Value::Array(items) if may_have_rules(&site.schema["items"]) => {
            let identity = |item: &Value| -> Vec<String> {
                let keys = keys.into_iter().flatten().filter_map(Value::as_str);
                keys.map(|key| item[key].to_string()).collect()
            };
            let old = site.old.and_then(Value::as_array).filter(|_| keys.is_some());
            let old: HashMap<_, _> =
                old.into_iter().flatten().map(|item| (identity(item), item)).collect();
            items.iter().enumerate().all(|(index, item)| {
                let old = old.get(&identity(item)).copied();
                descend(&site.schema["items"], item, old, format!("{}[{index}]", site.path))
            })
        }
        _ => true,
    }
}

fn may_have_rules(schema: &Value) -> bool {
    [RULES, "properties", "additionalProperties", "items"].iter().any(|key| !schema[*key].is_null())
}

/// The top level of an object as rules see it: of the metadata, only the names.
fn visible(object: &Value) -> Value {
    let mut object = object.clone();
    if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.retain(|field, _| field == "name" || field == "generateName");
    }
    object
}

/// Whether the schema has rules for any part of the value.
fn applies(schema: &Value, value: &Value) -> bool {
    !walk(&root(schema, value, None), &mut |_| false)
}

fn root<'a>(schema: &'a Value, value: &'a Value, old: Option<&'a Value>) -> Site<'a> {
    Site { schema, value, old, path: "", unchanged: old == Some(value), correlatable: true }
}

/// Evaluates all rules of a schema on an object. On an update, a rule that does not read `oldSelf`
/// applies only to values that change. Rules that do not compile are left to [`unenforced_rules`].
#[must_use]
pub fn validate_rules(schema: &Value, object: &Value, old: Option<&Value>) -> Vec<FieldError> {
    let mut errors = Vec::new();
    if !applies(schema, object) {
        return errors;
    }
    let (object, old) = (visible(object), old.map(visible));
    let mut scope = Scope::default();
    walk(&root(schema, &object, old.as_ref()), &mut |site| {
        validate_site(site, &mut scope, &mut errors)
    });
    errors
}

/// Returns whether validation may continue.
fn validate_site(site: &Site<'_>, scope: &mut Scope, errors: &mut Vec<FieldError>) -> bool {
    let (mut new, mut old) = (None, None);
    scope.forget_converted();
    for rule in rules(site.schema) {
        let Ok(program) = program(rule) else { continue };
        let optional = rule["optionalOldSelf"] == true;
        let transition = program.reads("oldSelf");
        let skipped = if transition { site.old.is_none() && !optional } else { site.unchanged };
        if skipped {
            continue;
        }
        let new = new.get_or_insert_with(|| scope.convert(site.value, site.schema));
        if old.is_none() && (transition || rule.get("messageExpression").is_some()) {
            old = site.old.map(|old| scope.convert(old, site.schema));
        }
        scope.bind_transition(new, old.as_ref(), optional);
        let (source, message) = (text(rule, "rule").trim(), text(rule, "message").trim());
        match scope.test(&program) {
            Ok(true) => {}
            Ok(false) => {
                let computed = scope.message(rule["messageExpression"].as_str());
                let message = computed.unwrap_or_else(|| match message {
                    "" => format!("failed rule: {source}"),
                    message => message.to_owned(),
                });
                errors.push(violation(site, rule, message));
            }
            Err(why) => {
                let name = if message.is_empty() { source } else { message };
                let message = format!("{why} evaluating rule: {name}");
                errors.push(FieldError::invalid(site.path, shown(site.value), message));
                if scope.is_exhausted() {
                    return false;
                }
            }
        }
    }
    errors.len() < MAX_ERRORS
}

fn violation(site: &Site<'_>, rule: &Value, message: String) -> FieldError {
    let path = resolve(site.schema, site.path, text(rule, "fieldPath"));
    let path = path.unwrap_or_else(|| site.path.to_owned());
    let value = shown(site.value);
    match text(rule, "reason") {
        "FieldValueRequired" => FieldError::required(path, message),
        "FieldValueForbidden" => FieldError::forbidden(path, message),
        "FieldValueDuplicate" => {
            FieldError::new(FieldErrorKind::Duplicate, path, Some(value.to_string()), message)
        }
        _ => FieldError::invalid(path, value, message),
    }
}

/// A value as an error quotes it: by its type if it may be large.
fn shown(value: &Value) -> Value {
    match value {
        Value::Object(_) => json!("object"),
        Value::Array(_) => json!("array"),
        Value::String(text) if text.len() > 256 => json!("string"),
        scalar => scalar.clone(),
    }
}

/// Why a rule cannot be evaluated, if it cannot.
fn why_unenforced(rule: &Value, correlatable: bool) -> Option<String> {
    match program(rule) {
        Err(why) => Some(why),
        Ok(program) => (program.reads("oldSelf") && !correlatable)
            .then(|| "oldSelf has no value within a list that is not of type map".to_owned()),
    }
}

fn shown_path(path: &str) -> &str {
    if path.is_empty() { "the object" } else { path }
}

fn unenforced(path: &str, why: &str) -> String {
    format!("a rule for {} is not enforced; correct the CRD: {why}", shown_path(path))
}

/// Warnings about the rules that cover a part of this object but cannot be evaluated.
#[must_use]
pub fn unenforced_rules(schema: &Value, object: &Value) -> Vec<String> {
    let mut warnings = Vec::new();
    walk(&root(schema, object, None), &mut |site| {
        let reasons = rules(site.schema).iter().map(|rule| why_unenforced(rule, site.correlatable));
        warnings.extend(reasons.flatten().map(|why| unenforced(site.path, &why)));
        warnings.len() < MAX_WARNINGS
    });
    warnings
}

/// Warnings for the author of a CRD about its rules and message expressions that cannot be
/// evaluated.
#[must_use]
pub fn definition_warnings(definition: &Value) -> Vec<String> {
    let mut warnings = Vec::new();
    for version in definition["spec"]["versions"].as_array().into_iter().flatten() {
        add_schema_warnings(&version["schema"]["openAPIV3Schema"], "", true, &mut warnings);
    }
    warnings
}

fn add_schema_warnings(schema: &Value, path: &str, correlatable: bool, warnings: &mut Vec<String>) {
    if !schema.is_object() || warnings.len() >= MAX_WARNINGS {
        return;
    }
    for rule in rules(schema) {
        warnings.extend(why_unenforced(rule, correlatable).map(|why| unenforced(path, &why)));
        let expression = text(rule, "messageExpression");
        if !expression.is_empty()
            && let Err(why) = compile_with(expression, VARIABLES)
        {
            let path = shown_path(path);
            warnings.push(format!("a messageExpression for {path} is not used: {why}"));
        }
    }
    for (name, inner) in schema["properties"].as_object().into_iter().flatten() {
        add_schema_warnings(inner, &child_path(schema, path, name), correlatable, warnings);
    }
    let (path, keyed) = (format!("{path}[*]"), schema["x-kubernetes-list-map-keys"].is_array());
    add_schema_warnings(&schema["additionalProperties"], &path, correlatable, warnings);
    add_schema_warnings(&schema["items"], &path, correlatable && keyed, warnings);
}

#[cfg(test)]
#[path = "cel_test.rs"]
mod tests;

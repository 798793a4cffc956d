//! CRD schema validation: accepts only structural schemas, as `apiextensions.k8s.io/v1` requires.
//!
//! A schema is structural if every field has one type, declared outside `allOf`, `anyOf`, `oneOf`
//! and `not`. That makes pruning and defaulting unambiguous.

use std::collections::HashSet;

use serde_json::{Map, Value};

use super::schema::MAX_DEPTH;
use super::validator::Validator;
use crate::error::{Errors, FieldError, FieldErrorKind};
use quorate_cel::pattern::{MAX_TOTAL_BYTES, Pattern};

/// A schema as JSON, in bytes.
const MAX_BYTES: usize = 1024 * 1024;
/// Schemas of one version, counting all that are inside.
const MAX_SCHEMAS: usize = 20_000;
/// Errors that are told at once.
const MAX_ERRORS: usize = 20;

const TYPES: [&str; 6] = ["array", "boolean", "integer", "number", "object", "string"];
/// Not allowed in v1: what they mean depends on other schemas, or they would not be structural.
const FORBIDDEN: [&str; 5] =
    ["$ref", "additionalItems", "definitions", "dependencies", "patternProperties"];
/// What allOf, anyOf, oneOf and not may not say: it would be no longer clear what a field is.
const NOT_IN_JUNCTORS: [&str; 9] = [
    "additionalProperties",
    "default",
    "description",
    "nullable",
    "title",
    "type",
    "x-kubernetes-preserve-unknown-fields",
    "x-kubernetes-embedded-resource",
    "x-kubernetes-validations",
];

/// Usage of the limits that all versions of one CRD share.
#[derive(Default)]
pub(crate) struct SchemaBudget {
    patterns: HashSet<String>,
    pattern_bytes: usize,
    /// Checks the defaults.
    validator: Validator,
}

/// Checks the schema of a version; `place` is its path in the definition.
pub(crate) fn check(root: &Value, place: &str, budget: &mut SchemaBudget, errors: &mut Errors) {
    let size = root.to_string().len();
    if size > MAX_BYTES {
        let text = format!("may not be more than {MAX_BYTES} bytes, is {size}");
        errors.push(FieldError::new(FieldErrorKind::TooLong, place, None, text));
        return;
    }
    let untyped = !is_set(&root["type"]) && root["x-kubernetes-preserve-unknown-fields"] == true;
    if root["type"] != "object" && !untyped {
        errors.invalid(format!("{place}.type"), &root["type"], "must be object at the root");
    }
    if root["nullable"] == true {
        errors.forbidden(format!("{place}.nullable"), "nullable cannot be true at the root");
    }
    if let Err((path, message)) = check_patterns(root, place, budget, 0) {
        errors.invalid(path, "", message);
        return;
    }
    let mut check =
        SchemaChecker { validator: &budget.validator, count: 0, errors: Errors::default() };
    check.visit(root, place, false, 0);
    for error in check.errors.0.into_iter().take(MAX_ERRORS) {
        errors.push(error);
    }
}

struct SchemaChecker<'a> {
    validator: &'a Validator,
    count: usize,
    errors: Errors,
}

impl SchemaChecker<'_> {
    fn visit(&mut self, schema: &Value, place: &str, in_junctor: bool, depth: usize) {
        self.count += 1;
        if self.count > MAX_SCHEMAS {
            if self.count == MAX_SCHEMAS + 1 {
                let text = format!("has more than {MAX_SCHEMAS} nested schemas");
                self.errors.push(FieldError::new(FieldErrorKind::TooLong, place, None, text));
            }
            return;
        }
        for field in FORBIDDEN.iter().filter(|field| is_set(&schema[**field])) {
            self.errors.forbidden(format!("{place}.{field}"), "is not supported");
        }
        if schema["uniqueItems"] == true {
            let text = "uniqueItems cannot be set to true since the runtime complexity becomes \
                        quadratic";
            self.errors.forbidden(format!("{place}.uniqueItems"), text);
        }
        if in_junctor {
            for field in NOT_IN_JUNCTORS.iter().filter(|field| is_set(&schema[**field])) {
                let text = "must not be set within allOf, anyOf, oneOf and not";
                self.errors.forbidden(format!("{place}.{field}"), text);
            }
        } else {
            self.check_type(schema, place);
            self.check_list(schema, place);
            self.check_default(schema, place);
            crate::cel::check_rules(schema, place, &mut self.errors);
        }
        self.visit_inner(schema, place, in_junctor, depth);
    }

    fn check_type(&mut self, schema: &Value, place: &str) {
        let free = schema["x-kubernetes-int-or-string"] == true
            || schema["x-kubernetes-preserve-unknown-fields"] == true;
        match schema["type"].as_str().filter(|text| !text.is_empty()) {
            None if free => {}
            None => {
                let text = "must not be empty for specified object fields";
                self.errors.required(format!("{place}.type"), text);
            }
            Some(text) if TYPES.contains(&text) => {}
            Some(other) => {
                let error = FieldError::not_supported(format!("{place}.type"), other, &TYPES);
                self.errors.push(error);
            }
        }
        if schema["x-kubernetes-embedded-resource"] == true && schema["type"] != "object" {
            let text = "must be object if x-kubernetes-embedded-resource is true";
            self.errors.invalid(format!("{place}.type"), &schema["type"], text);
        }
        if schema["type"] == "array" && !schema["items"].is_object() {
            self.errors.required(format!("{place}.items"), "must be specified");
        }
        if is_set(&schema["properties"]) && schema["additionalProperties"].is_object() {
            let text = "additionalProperties and properties are mutual exclusive";
            let path = format!("{place}.additionalProperties");
            self.errors.forbidden(path, text);
        }
    }

    /// What makes a list a set or a map must be such that items can be told apart.
    fn check_list(&mut self, schema: &Value, place: &str) {
        let keys = schema["x-kubernetes-list-map-keys"].as_array();
        let is_map = schema["x-kubernetes-list-type"] == "map";
        if let Some(kind) = schema["x-kubernetes-list-type"].as_str() {
            let path = format!("{place}.x-kubernetes-list-type");
            if !["atomic", "set", "map"].contains(&kind) {
                let all = ["atomic", "map", "set"];
                self.errors.push(FieldError::not_supported(path, kind, &all));
            } else if schema["type"] != "array" {
                let text = "must be array if x-kubernetes-list-type is specified";
                self.errors.invalid(format!("{place}.type"), &schema["type"], text);
            }
        }
        let path = format!("{place}.x-kubernetes-list-map-keys");
        match keys {
            None if is_map => {
                self.errors.required(path, "must not be empty if x-kubernetes-list-type is map");
            }
            Some(_) if !is_map => {
                self.errors.forbidden(path, "must be empty if x-kubernetes-list-type is not map");
            }
            _ => {}
        }
        let items = &schema["items"];
        for (index, key) in keys.into_iter().flatten().filter_map(Value::as_str).enumerate() {
            let known = &items["properties"][key];
            let path = format!("{place}.x-kubernetes-list-map-keys[{index}]");
            if !known.is_object() {
                self.errors.invalid(path, key, "must be the name of a property of the items");
            } else if known["type"] == "array" || known["type"] == "object" {
                self.errors.invalid(path, key, "the property must be a scalar");
            } else if known.get("default").is_none()
                && !items["required"].as_array().is_some_and(|all| all.iter().any(|f| f == key))
            {
                self.errors.invalid(path, key, "the property must be required or have a default");
            }
        }
    }

    fn check_default(&mut self, schema: &Value, place: &str) {
        if let Some(given) = schema.get("default") {
            let path = format!("{place}.default");
            self.validator.validate(given, None, schema, &path, &mut self.errors);
        }
    }

    fn visit_inner(&mut self, schema: &Value, place: &str, in_junctor: bool, depth: usize) {
        for (name, inner) in schema["properties"].as_object().into_iter().flatten() {
            // Of the metadata nothing may be said but what its name is like.
            if depth == 0 && name == "metadata" {
                continue;
            }
            self.visit(inner, &format!("{place}.properties[{name}]"), in_junctor, depth + 1);
        }
        for field in ["items", "additionalProperties"] {
            if schema[field].is_object() {
                self.visit(&schema[field], &format!("{place}.{field}"), in_junctor, depth + 1);
            } else if schema[field].is_array() {
                let text = "must be a single schema, not a list";
                self.errors.forbidden(format!("{place}.{field}"), text);
            }
        }
        // An int-or-string says of itself that it is one of two types.
        let in_or = schema["x-kubernetes-int-or-string"] == true;
        for field in ["allOf", "anyOf", "oneOf"] {
            for (index, inner) in schema[field].as_array().into_iter().flatten().enumerate() {
                let path = format!("{place}.{field}[{index}]");
                if in_or && names_int_or_string(inner) {
                    continue;
                }
                self.visit(inner, &path, true, depth + 1);
            }
        }
        if schema["not"].is_object() {
            self.visit(&schema["not"], &format!("{place}.not"), true, depth + 1);
        }
    }
}

/// Whether the schema is one of the two types of an int-or-string, or an `anyOf` of them.
fn names_int_or_string(schema: &Value) -> bool {
    let is_one = |schema: &Value| schema["type"] == "integer" || schema["type"] == "string";
    is_one(schema) || schema["anyOf"].as_array().is_some_and(|all| all.iter().all(is_one))
}

fn is_set(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => false,
        Value::String(text) => !text.is_empty(),
        Value::Object(map) => !map.is_empty(),
        Value::Array(list) => !list.is_empty(),
        _ => true,
    }
}

/// Compiles the patterns of a schema.
///
/// # Errors
/// Path and message of the first that is invalid or over the budget, or of a schema that is too deep.
fn check_patterns(
    schema: &Value,
    path: &str,
    budget: &mut SchemaBudget,
    depth: usize,
) -> Result<(), (String, String)> {
    if depth > MAX_DEPTH {
        let text = format!("schemas may be nested at most {MAX_DEPTH} levels deep");
        return Err((path.to_owned(), text));
    }
    if let Some(pattern) = schema["pattern"].as_str()
        && budget.patterns.insert(pattern.to_owned())
    {
        let error = |message| (format!("{path}.pattern"), message);
        if budget.pattern_bytes <= MAX_TOTAL_BYTES {
            let compiled = Pattern::cached(pattern).map_or_else(|| Pattern::compile(pattern), Ok);
            let compiled = compiled
                .map_err(|reason| error(format!("must be a valid regular expression: {reason}")))?;
            budget.pattern_bytes += compiled.bytes;
        }
        if budget.pattern_bytes > MAX_TOTAL_BYTES {
            return Err(error(format!(
                "the distinct patterns of a CRD may take at most {} MiB when compiled; use \
                 maxLength instead of counted repetitions, and ASCII classes instead of \\pL",
                MAX_TOTAL_BYTES >> 20
            )));
        }
    }
    let empty = Map::new();
    for (name, inner) in schema["properties"].as_object().unwrap_or(&empty) {
        check_patterns(inner, &format!("{path}.properties[{name}]"), budget, depth + 1)?;
    }
    for field in ["items", "additionalProperties", "not"] {
        if schema[field].is_object() {
            check_patterns(&schema[field], &format!("{path}.{field}"), budget, depth + 1)?;
        }
    }
    for field in ["allOf", "anyOf", "oneOf"] {
        for (index, inner) in schema[field].as_array().into_iter().flatten().enumerate() {
            check_patterns(inner, &format!("{path}.{field}[{index}]"), budget, depth + 1)?;
        }
    }
    Ok(())
}

#[cfg(test)]
#[path = "structural_test.rs"]
mod tests;

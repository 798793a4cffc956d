//! Validation of custom resources against their schema, with a bound on the work.
//!
//! Messages are those of Kubernetes' validator. Validation ratchets: a value that an update leaves
//! unchanged is not checked, so that a stricter schema locks no stored object.

use std::cell::Cell;
use std::collections::BTreeSet;

use serde_json::{Map, Value};

use super::formats::is_format;
use super::schema::{COMMON_FIELDS, MAX_DEPTH};
use crate::error::{Errors, FieldError, FieldErrorKind, MAX_ERRORS};
use quorate_cel::pattern::Pattern;

/// Steps of one validation, which would otherwise grow with the size of the object times that of
/// the schema. A step is about as much work as one regex state takes for one byte.
const MAX_STEPS: usize = 200_000_000;
/// Steps for comparing one value with one schema, beside those that depend on their sizes.
const VALUE_STEPS: usize = 50;
/// Steps for each byte of JSON or error text that is written, and for each member that is compared.
const TEXT_STEPS: usize = 8;

/// One validation, and the steps that it has taken.
#[derive(Default)]
pub(super) struct Validator {
    steps: Cell<usize>,
}

impl Validator {
    /// Checks a value at `path`, or with an empty path a whole object, of whose metadata only the
    /// names are checked. `old`: the value before an update.
    pub fn validate(
        &self,
        value: &Value,
        old: Option<&Value>,
        schema: &Value,
        path: &str,
        errors: &mut Errors,
    ) {
        self.check(value, old, schema, path, errors, usize::from(!path.is_empty()));
        if path.is_empty() && old.is_none() {
            for field in ["name", "generateName"] {
                if let Some(name) = value["metadata"].get(field) {
                    let inner = &schema["properties"]["metadata"]["properties"][field];
                    self.check(name, None, inner, &join("metadata", field), errors, 1);
                }
            }
        }
        if !self.spend(0) {
            let text = format!(
                "validation against the schema takes more than {MAX_STEPS} steps; use shorter \
                 strings and lists, or simpler patterns and fewer alternatives in the CRD"
            );
            errors.push(FieldError::new(FieldErrorKind::TooLong, path, None, text));
        }
    }

    /// Counts steps; false once there are too many.
    fn spend(&self, steps: usize) -> bool {
        self.steps.set(self.steps.get().saturating_add(steps));
        self.steps.get() <= MAX_STEPS
    }

    /// Charges for building the path of one more member; false once the step limit is exceeded.
    fn charge_path(&self, path: &str) -> bool {
        self.spend(path.len() / TEXT_STEPS)
    }

    fn check(
        &self,
        value: &Value,
        old: Option<&Value>,
        schema: &Value,
        path: &str,
        errors: &mut Errors,
        depth: usize,
    ) {
        if old == Some(value) {
            return;
        }
        let size = |value: &Value| match value {
            Value::String(text) => text.len() / TEXT_STEPS,
            Value::Array(items) => items.len(),
            Value::Object(map) => map.len(),
            _ => 0,
        };
        let members = size(value) + size(&schema["enum"]) + size(&schema["required"]);
        let before = errors.0.len();
        if before >= MAX_ERRORS || !self.spend(VALUE_STEPS + path.len() + members * TEXT_STEPS) {
            return;
        }
        self.check_value(value, old, schema, path, errors, depth);
        // Errors repeat values and enums. Those below this path have been counted there.
        let own = errors.0[before..].iter().filter(|error| error.path == path);
        let bytes = own.map(|one| one.message.len() + one.value.as_ref().map_or(0, String::len));
        self.spend(bytes.sum::<usize>() * TEXT_STEPS);
    }

    fn check_pattern(&self, text: &str, source: &str, path: &str, errors: &mut Errors) {
        let compile = || {
            let compiled = Pattern::compile(source);
            self.spend(compiled.as_ref().map_or(MAX_STEPS / 10, |pattern| pattern.bytes / 2));
            compiled
        };
        match Pattern::cached(source).map_or_else(compile, Ok) {
            Ok(pattern) => {
                let steps = pattern.width.saturating_mul(text.len() + 1);
                if self.spend(steps.saturating_add(pattern.bytes / 256)) && !pattern.is_match(text)
                {
                    let message = format!("{} in body should match '{source}'", shown(path));
                    errors.invalid(path, text, message);
                }
            }
            Err(reason) => {
                errors.invalid(path, text, format!("the CRD's pattern cannot be used: {reason}"));
            }
        }
    }

    fn check_value(
        &self,
        value: &Value,
        old: Option<&Value>,
        schema: &Value,
        path: &str,
        errors: &mut Errors,
        depth: usize,
    ) {
        if depth > MAX_DEPTH || (value.is_null() && schema["nullable"] == true) {
            return;
        }
        if !self.check_type(value, schema, path, errors) {
            return;
        }
        if let Some(allowed) = schema["enum"].as_array()
            && !allowed.contains(value)
        {
            let texts: Vec<String> = allowed.iter().map(ToString::to_string).collect();
            let message = format!("supported values: {}", texts.join(", "));
            let kind = FieldErrorKind::NotSupported;
            errors.push(FieldError::new(kind, path, Some(value.to_string()), message));
        }
        match value {
            Value::String(text) => self.check_text(text, schema, path, errors),
            Value::Number(_) => check_number(value, schema, path, errors),
            Value::Array(items) => {
                self.spend(check_list(items, schema, path, errors) * TEXT_STEPS);
                let inner = &schema["items"];
                if inner.is_object() {
                    for (index, item) in
                        items.iter().enumerate().take_while(|_| self.charge_path(path))
                    {
                        let (old, path) =
                            (old.and_then(|old| old.get(index)), format!("{path}[{index}]"));
                        self.check(item, old, inner, &path, errors, depth + 1);
                    }
                }
            }
            Value::Object(map) => {
                if depth > 0 && schema["x-kubernetes-embedded-resource"] == true {
                    check_embedded(value, path, errors);
                }
                self.check_object(map, old, schema, path, errors, depth);
            }
            _ => {}
        }
        self.check_combined(value, schema, path, errors, depth);
    }

    fn check_type(&self, value: &Value, schema: &Value, path: &str, errors: &mut Errors) -> bool {
        let is = type_of(value);
        let wanted = if schema["x-kubernetes-int-or-string"] == true {
            if matches!(is, "integer" | "string") {
                return true;
            }
            "integer,string"
        } else {
            match schema["type"].as_str() {
                None => return true,
                Some(wanted) if wanted == is || (wanted, is) == ("number", "integer") => {
                    return true;
                }
                Some(wanted) => wanted,
            }
        };
        let text = format!("{} in body must be of type {wanted}: {is:?}", shown(path));
        errors.invalid(path, is, text);
        false
    }

    fn check_text(&self, text: &str, schema: &Value, path: &str, errors: &mut Errors) {
        let length = text.chars().count() as u64;
        if let Some(least) = schema["minLength"].as_u64().filter(|least| length < *least) {
            let message = format!("{} in body should be at least {least} chars long", shown(path));
            errors.invalid(path, text, message);
        }
        if let Some(most) = schema["maxLength"].as_u64().filter(|most| length > *most) {
            let message = format!("may not be more than {most} bytes");
            errors.push(FieldError::new(FieldErrorKind::TooLong, path, None, message));
        }
        if let Some(pattern) = schema["pattern"].as_str() {
            self.check_pattern(text, pattern, path, errors);
        }
        if let Some(format) = schema["format"].as_str().filter(|format| !is_format(format, text)) {
            let message = format!("{} in body must be of type {format}: {text:?}", shown(path));
            errors.invalid(path, text, message);
        }
    }

    fn check_object(
        &self,
        map: &Map<String, Value>,
        old: Option<&Value>,
        schema: &Value,
        path: &str,
        errors: &mut Errors,
        depth: usize,
    ) {
        let count = map.len() as u64;
        if let Some(least) = schema["minProperties"].as_u64().filter(|least| count < *least) {
            let text = format!("{} in body should have at least {least} properties", shown(path));
            errors.invalid(path, count, text);
        }
        if let Some(most) = schema["maxProperties"].as_u64().filter(|most| count > *most) {
            let text = format!("must have at most {most} items");
            errors.push(FieldError::new(FieldErrorKind::TooLong, path, None, text));
        }
        for field in schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str) {
            if !map.contains_key(field) && self.spend(VALUE_STEPS + path.len() + field.len()) {
                errors.required(join(path, field), "");
            }
        }
        let top = depth == 0;
        let fields = map.iter().filter(|(field, _)| !top || !COMMON_FIELDS.contains(&&***field));
        for (field, value) in fields.take_while(|_| self.charge_path(path)) {
            let own = schema["properties"].get(field);
            let inner = own.or_else(|| schema.get("additionalProperties"));
            if let Some(inner) = inner.filter(|inner| inner.is_object()) {
                let old = old.and_then(|old| old.get(field));
                self.check(value, old, inner, &join(path, field), errors, depth + 1);
            }
        }
    }

    /// allOf, anyOf, oneOf, not.
    fn check_combined(
        &self,
        value: &Value,
        schema: &Value,
        path: &str,
        errors: &mut Errors,
        depth: usize,
    ) {
        let fits = |inner: &Value| {
            let mut inside = Errors::default();
            self.check(value, None, inner, path, &mut inside, depth + 1);
            inside.0.is_empty()
        };
        let list = |field: &str| schema[field].as_array().map(Vec::as_slice).unwrap_or_default();
        for inner in list("allOf") {
            self.check(value, None, inner, path, errors, depth + 1);
        }
        let any = list("anyOf");
        if !any.is_empty() && !any.iter().any(fits) {
            let text = format!("{} in body must validate at least one schema (anyOf)", shown(path));
            errors.invalid(path, value, text);
        }
        let one = list("oneOf");
        if !one.is_empty() && one.iter().filter(|inner| fits(inner)).count() != 1 && self.spend(0) {
            let text =
                format!("{} in body must validate one and only one schema (oneOf)", shown(path));
            errors.invalid(path, value, text);
        }
        if schema["not"].is_object() && fits(&schema["not"]) && self.spend(0) {
            let text = format!("{} in body must not validate the schema (not)", shown(path));
            errors.invalid(path, value, text);
        }
    }
}

fn check_number(value: &Value, schema: &Value, path: &str, errors: &mut Errors) {
    let Some(number) = value.as_f64() else { return };
    let bounds = [
        ("minimum", "exclusiveMinimum", "greater than"),
        ("maximum", "exclusiveMaximum", "less than"),
    ];
    for (field, exclusive, words) in bounds {
        let Some(bound) = schema[field].as_f64() else { continue };
        let strict = schema[exclusive] == true;
        let beyond = if field == "minimum" { number < bound } else { number > bound };
        if beyond || (strict && number == bound) {
            let or_equal = if strict { "" } else { " or equal to" };
            let text = format!("{} in body should be {words}{or_equal} {bound}", shown(path));
            errors.invalid(path, value, text);
        }
    }
    if let Some(step) = schema["multipleOf"].as_f64().filter(|step| *step > 0.0) {
        let times = number / step;
        if (times - times.round()).abs() > 1e-9 {
            let text = format!("{} in body should be a multiple of {step}", shown(path));
            errors.invalid(path, value, text);
        }
    }
}

/// Returns the bytes of JSON that it has written to compare the items.
fn check_list(items: &[Value], schema: &Value, path: &str, errors: &mut Errors) -> usize {
    let count = items.len() as u64;
    if let Some(least) = schema["minItems"].as_u64().filter(|least| count < *least) {
        let text = format!("{} in body should have at least {least} items", shown(path));
        errors.invalid(path, count, text);
    }
    if let Some(most) = schema["maxItems"].as_u64().filter(|most| count > *most) {
        let text = format!("must have at most {most} items");
        errors.push(FieldError::new(FieldErrorKind::TooLong, path, None, text));
    }
    let keys: Vec<&str> = match schema["x-kubernetes-list-type"].as_str() {
        Some("map") => {
            let keys = schema["x-kubernetes-list-map-keys"].as_array();
            keys.into_iter().flatten().filter_map(Value::as_str).collect()
        }
        Some("set") => Vec::new(),
        _ if schema["uniqueItems"] == true => Vec::new(),
        _ => return 0,
    };
    let (mut seen, mut bytes) = (BTreeSet::new(), 0);
    for (index, item) in items.iter().enumerate() {
        if errors.0.len() >= MAX_ERRORS || bytes > MAX_STEPS / TEXT_STEPS {
            break;
        }
        let id = if keys.is_empty() {
            item.clone()
        } else {
            keys.iter()
                .map(|key| ((*key).to_owned(), item[*key].clone()))
                .collect::<Map<_, _>>()
                .into()
        };
        let text = id.to_string();
        bytes += text.len();
        if !seen.insert(text) {
            errors.duplicate(format!("{path}[{index}]"), id);
        }
    }
    bytes
}

fn type_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => match number.as_f64() {
            // 1.0 is an integer to JSON schema.
            Some(number) if number.fract() == 0.0 => "integer",
            _ => "number",
        },
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

/// The fields that every embedded resource has, whatever its schema says.
fn check_embedded(value: &Value, path: &str, errors: &mut Errors) {
    for field in ["apiVersion", "kind"] {
        if value[field].as_str().is_none_or(str::is_empty) {
            errors.required(join(path, field), "must not be empty");
        }
    }
    match super::metadata(value) {
        Ok(meta) => {
            let place = join(path, "metadata.labels");
            crate::validation::meta::validate_labels(meta.labels.as_ref(), &place, errors);
        }
        Err(wrong) => {
            for error in wrong {
                errors.push(FieldError { path: join(path, &error.path), ..error });
            }
        }
    }
}

fn join(path: &str, field: &str) -> String {
    if path.is_empty() { field.to_owned() } else { format!("{path}.{field}") }
}

fn shown(path: &str) -> &str {
    if path.is_empty() { "<nil>" } else { path }
}

//! The deviations from RFC 6902 that kube-apiserver allows in a JSON patch, and that clients and
//! webhooks rely on.

use json_patch::PatchOperation;
use serde_json::Value;

/// Turns an operation on `document` into a standard one; `None` if there is nothing to do.
///
/// A missing `value` is null, and so is a missing member of an existing object. A negative index
/// counts from the end of its list.
pub(super) fn parse(
    given: &Value,
    document: &Value,
) -> Result<Option<PatchOperation>, serde_json::Error> {
    let mut operation = given.as_object().cloned().unwrap_or_default();
    let name = given["op"].as_str().unwrap_or_default();
    let mut resolve = |field: &str, inserts: bool| {
        let pointer = absolute(given[field].as_str()?, document, inserts);
        let missing = is_missing_member(&pointer, document);
        operation.insert(field.to_owned(), pointer.into());
        Some(missing)
    };
    let target_missing = resolve("path", matches!(name, "add" | "copy" | "move")) == Some(true);
    let source_missing = resolve("from", false) == Some(true);
    operation.entry("value").or_insert(Value::Null);
    match name {
        "test" if target_missing && given["value"].is_null() => return Ok(None),
        "replace" if target_missing => {
            operation.insert("op".into(), "add".into());
        }
        "copy" if source_missing => {
            operation.insert("op".into(), "add".into());
            operation.insert("value".into(), Value::Null);
        }
        _ => {}
    }
    serde_json::from_value(Value::Object(operation)).map(Some)
}

fn is_missing_member(pointer: &str, document: &Value) -> bool {
    let parent = pointer.rsplit_once('/').and_then(|(parent, _)| document.pointer(parent));
    parent.is_some_and(Value::is_object) && document.pointer(pointer).is_none()
}

/// Replaces negative indices. If the operation `inserts`, -1 at the end of the pointer appends.
fn absolute(pointer: &str, document: &Value, inserts: bool) -> String {
    if !pointer.starts_with('/') || !pointer.contains("/-") {
        return pointer.to_owned();
    }
    let mut resolved = String::new();
    let mut current = Some(document);
    let mut tokens = pointer.split('/').skip(1).peekable();
    while let Some(token) = tokens.next() {
        let extra = usize::from(inserts && tokens.peek().is_none());
        let from_end = token.strip_prefix('-').and_then(|digits| digits.parse::<usize>().ok());
        let index = current
            .and_then(Value::as_array)
            .zip(from_end.filter(|count| *count > 0))
            .and_then(|(items, count)| (items.len() + extra).checked_sub(count));
        let step = index.map_or_else(|| format!("/{token}"), |index| format!("/{index}"));
        current = current.and_then(|value| value.pointer(&step));
        resolved.push_str(&step);
    }
    resolved
}

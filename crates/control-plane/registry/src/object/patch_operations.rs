//! JSON patch (RFC 6902), with limits on the work that one patch may cause.

use json_patch::PatchOperation;
use quorate_objects::count;
use serde_json::Value;

use super::lenient_patch;

/// Maximum number of operations in a JSON patch, as in Kubernetes.
const MAX_OPERATIONS: usize = 10_000;
/// Maximum total bytes that a patch may copy, as in Kubernetes. Each copy can double the document.
const MAX_COPIED: usize = 3 << 20;
/// Maximum total number of values that a patch may visit or shift. Each operation can touch the
/// whole document.
const MAX_MOVED: usize = 50_000_000;
/// Maximum nesting depth of a patch's result. The JSON decoder limits input to 128 levels.
const MAX_DEPTH: usize = 100;

/// The operations of a patch, or why `body` is not a valid patch.
pub(crate) fn operations(body: &Value) -> Result<&[Value], String> {
    let list = body.as_array().filter(|list| list.iter().all(Value::is_object));
    let list = list.ok_or("the body is not a valid JSON patch: it must be a list of objects")?;
    if list.len() > MAX_OPERATIONS {
        return Err(format!(
            "The allowed maximum operations in a JSON patch is {MAX_OPERATIONS}, got {}",
            list.len()
        ));
    }
    Ok(list.as_slice())
}

/// Applies a JSON patch one operation at a time, enforcing the limits above.
pub(crate) fn operate(value: &mut Value, patch: &[Value]) -> Result<(), String> {
    let (mut copied, mut copied_values, mut moved) = (0, 0, 0);
    for (number, given) in patch.iter().enumerate() {
        let operation = lenient_patch::parse(given, value)
            .map_err(|error| format!("operation {number}: {error}"))?;
        let Some(operation) = &operation else { continue };
        let source = match operation {
            PatchOperation::Add(one) => Some(&one.value),
            PatchOperation::Replace(one) => Some(&one.value),
            PatchOperation::Move(one) => value.pointer(one.from.as_str()),
            PatchOperation::Copy(one) => value.pointer(one.from.as_str()),
            PatchOperation::Remove(_) | PatchOperation::Test(_) => None,
        };
        let at = operation.path().as_str().matches('/').count();
        let levels = MAX_DEPTH.saturating_sub(at);
        if source.is_some_and(|source| !fits(source, levels, &mut moved)) {
            return Err(format!("operation {number} nests deeper than {MAX_DEPTH} levels"));
        }
        moved += shifted(value, operation);
        if moved > MAX_MOVED {
            return Err(format!(
                "operations move more than {MAX_MOVED} values in total; replace whole lists instead"
            ));
        }
        if let (PatchOperation::Copy(_), Some(source)) = (operation, source) {
            copied += source.to_string().len();
            if copied > MAX_COPIED {
                return Err(format!("copy operations exceed {MAX_COPIED} bytes in total"));
            }
            copied_values = count::of_value(source).saturating_add(copied_values);
            if copied_values > count::SMALL {
                return Err(format!(
                    "copy operations exceed {} values in total; add the values instead",
                    count::SMALL
                ));
            }
        }
        json_patch::patch(value, std::slice::from_ref(operation))
            .map_err(|error| format!("operation {number} at {:?}: {}", error.path, error.kind))?;
    }
    Ok(())
}

/// Whether `value` is nested at most `levels` deep. Adds the number of values visited to `seen`.
fn fits(value: &Value, levels: usize, seen: &mut usize) -> bool {
    *seen += 1;
    match value {
        Value::Object(map) => levels > 0 && map.values().all(|inner| fits(inner, levels - 1, seen)),
        Value::Array(items) => {
            levels > 0 && items.iter().all(|inner| fits(inner, levels - 1, seen))
        }
        _ => true,
    }
}

/// The number of list items that the operation shifts.
fn shifted(value: &Value, operation: &PatchOperation) -> usize {
    let behind = |place: &str| {
        let (list, index) = place.rsplit_once('/')?;
        let items = value.pointer(list)?.as_array()?;
        // The index "-" appends, which shifts nothing.
        Some(items.len().saturating_sub(index.parse().ok()?))
    };
    let (from, to) = match operation {
        PatchOperation::Move(one) => (Some(one.from.as_str()), Some(one.path.as_str())),
        PatchOperation::Remove(one) => (Some(one.path.as_str()), None),
        PatchOperation::Add(_) | PatchOperation::Copy(_) => (None, Some(operation.path().as_str())),
        PatchOperation::Replace(_) | PatchOperation::Test(_) => (None, None),
    };
    [from, to].into_iter().flatten().filter_map(behind).sum()
}

//! Validation of the resource lists in a status. Go clients cannot decode a list of objects if one
//! of them has a malformed quantity.

use quorate_objects::quantity::Quantity;
use quorate_objects::{Errors, Invalid, Kind};
use serde_json::Value;

/// Those of Nodes, Pods, PVCs and ResourceQuotas.
const LISTS: [&str; 5] = ["capacity", "allocatable", "allocatedResources", "hard", "used"];

/// Checks the entries that differ from `old`, so that a stored fault blocks no other write.
pub(super) fn validate(kind: &Kind, new: &Value, old: &Value) -> Result<(), Invalid> {
    if !kind.group.is_empty() {
        return Ok(());
    }
    let mut errors = Errors::default();
    for list in LISTS {
        let entries = new["status"][list].as_object().into_iter().flatten();
        for (name, amount) in entries.filter(|(name, it)| **it != old["status"][list][*name]) {
            let text = amount.as_str().map_or_else(|| amount.to_string(), str::to_owned);
            let problem = match Quantity::parse(&text) {
                Ok(parsed) if parsed.is_negative() => "must be greater than or equal to 0".into(),
                Ok(_) => continue,
                Err(error) => error.to_string(),
            };
            errors.invalid(format!("status.{list}[{name}]"), &text, problem);
        }
    }
    let name = new["metadata"]["name"].as_str().unwrap_or_default();
    if errors.0.is_empty() { Ok(()) } else { Err(Invalid::new(kind, name, errors.0)) }
}

#[cfg(test)]
#[path = "status_quantities_test.rs"]
mod tests;

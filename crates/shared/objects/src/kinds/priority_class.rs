//! PriorityClass kind: defaults, validation and table columns.

use jiff::Timestamp;
use k8s_openapi::api::scheduling::v1::PriorityClass;

use crate::error::Errors;
use crate::kind::{Typed, kind};
use crate::validation::ratchet;

/// Higher priorities are reserved for the system classes.
const MAX_USER_PRIORITY: i32 = 1_000_000_000;
const SYSTEM: [(&str, i32); 2] =
    [("system-cluster-critical", 2_000_000_000), ("system-node-critical", 2_000_001_000)];

kind!(PriorityClass {
    singular: "priorityclass",
    short_names: &["pc"],
    on_restore: RollBack,
    columns: ["NAME", "VALUE", "GLOBAL-DEFAULT", "AGE", "PREEMPTIONPOLICY"],
});

impl Typed for PriorityClass {
    fn set_defaults(&mut self) {
        self.value.get_or_insert(0);
        self.preemption_policy.get_or_insert_with(|| "PreemptLowerPriority".into());
    }

    fn validate(&self, errors: &mut Errors) {
        let name = self.metadata.name.as_deref().unwrap_or_default();
        if name.starts_with("system-") {
            if !SYSTEM.iter().any(|(known, _)| *known == name) {
                let text = "priority class names with 'system-' prefix are reserved for system \
                            use only. error: unknown system priority class";
                errors.forbidden("metadata.name", text);
            }
        } else if self.value.unwrap_or(0) > MAX_USER_PRIORITY {
            let text =
                format!("maximum allowed value of a user defined priority is {MAX_USER_PRIORITY}");
            errors.forbidden("value", text);
        }
        errors.one_of(
            "preemptionPolicy",
            self.preemption_policy.as_deref(),
            &["Never", "PreemptLowerPriority"],
        );
    }

    fn validate_update(&self, old: &Self, errors: &mut Errors) {
        if self.value.unwrap_or(0) != old.value.unwrap_or(0) {
            errors.forbidden("value", "may not be changed in an update");
        }
        errors.immutable("preemptionPolicy", &self.preemption_policy, &old.preemption_policy);
    }

    fn validate_limits(&self, old: Option<&Self>, errors: &mut Errors) {
        ratchet::validate(self, old, validate_system_class, errors);
    }

    fn cells(&self, _now: Timestamp) -> Vec<String> {
        vec![
            self.value.unwrap_or(0).to_string(),
            self.global_default.unwrap_or(false).to_string(),
            self.preemption_policy.clone().unwrap_or_default(),
        ]
    }
}

fn validate_system_class(class: &PriorityClass, errors: &mut Errors) {
    let name = class.metadata.name.as_deref();
    if let Some((_, value)) = SYSTEM.into_iter().find(|(known, _)| name == Some(*known))
        && (class.value != Some(value) || class.global_default == Some(true))
    {
        let text = format!("this system class must have the value {value} and not be the default");
        errors.forbidden("metadata.name", text);
    }
}

#[cfg(test)]
#[path = "priority_class_test.rs"]
mod tests;

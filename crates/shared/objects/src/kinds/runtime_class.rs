//! RuntimeClass kind: defaults, validation and table columns.

use std::collections::BTreeSet;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PodSpec, Toleration};
use k8s_openapi::api::node::v1::RuntimeClass;

use crate::error::Errors;
use crate::kind::{Typed, kind};
use crate::validation::{meta, names, pod_fields};
use crate::values::quantity::{Quantity, canonicalize_list};

kind!(RuntimeClass {
    singular: "runtimeclass",
    on_restore: RollBack,
    columns: ["NAME", "HANDLER", "AGE"],
});

impl Typed for RuntimeClass {
    fn set_defaults(&mut self) {
        if let Some(overhead) = &mut self.overhead {
            canonicalize_list(&mut overhead.pod_fixed);
        }
    }

    fn validate(&self, errors: &mut Errors) {
        errors.check("handler", Some(&self.handler), names::dns1123_label);
        for (name, amount) in self.overhead.iter().flat_map(|all| all.pod_fixed.iter().flatten()) {
            let path = format!("overhead.podFixed[{name}]");
            match Quantity::parse(&amount.0) {
                Ok(parsed) if parsed.is_negative() => {
                    errors.invalid(path, &amount.0, "must be greater than or equal to 0");
                }
                Ok(_) => {}
                Err(error) => errors.invalid(path, &amount.0, error.to_string()),
            }
        }
        let overhead = self.overhead.as_ref().and_then(|all| all.pod_fixed.clone());
        let spec = PodSpec { overhead, ..PodSpec::default() };
        pod_fields::validate(spec, "spec.overhead", "overhead.podFixed", errors);
        let Some(scheduling) = &self.scheduling else { return };
        meta::validate_labels(scheduling.node_selector.as_ref(), "scheduling.nodeSelector", errors);
        let spec = PodSpec { tolerations: scheduling.tolerations.clone(), ..PodSpec::default() };
        pod_fields::validate(spec, "spec.tolerations", "scheduling.tolerations", errors);
        let mut seen = BTreeSet::new();
        for (index, toleration) in scheduling.tolerations.iter().flatten().enumerate() {
            let path = format!("scheduling.tolerations[{index}]");
            validate_toleration(toleration, &path, errors);
            let Toleration { key, operator, value, effect, .. } = toleration;
            if !seen.insert([key, operator, value, effect].map(names::non_empty)) {
                errors.duplicate(path, toleration);
            }
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut Errors) {
        errors.immutable("handler", &self.handler, &old.handler);
    }

    fn cells(&self, _now: Timestamp) -> Vec<String> {
        vec![self.handler.clone()]
    }
}

fn validate_toleration(toleration: &Toleration, path: &str, errors: &mut Errors) {
    let operator = toleration.operator.as_deref().filter(|text| !text.is_empty());
    errors.one_of(format!("{path}.operator"), operator, &["Equal", "Exists"]);
    let effect = toleration.effect.as_deref().filter(|text| !text.is_empty());
    let effects = ["NoSchedule", "PreferNoSchedule", "NoExecute"];
    errors.one_of(format!("{path}.effect"), effect, &effects);
    if toleration.key.as_deref().is_none_or(str::is_empty) && operator != Some("Exists") {
        let text = "operator must be Exists when `key` is empty";
        errors.invalid(format!("{path}.operator"), operator, text);
    }
}

//! PodDisruptionBudget kind: defaults, validation and table columns.

use jiff::Timestamp;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use crate::error::Errors;
use crate::kind::{Typed, kind};
use crate::validation::{pod_spec, ratchet};

kind!(PodDisruptionBudget {
    singular: "poddisruptionbudget",
    short_names: &["pdb"],
    has_status: true,
    on_restore: RollBack,
    columns: ["NAME", "MIN AVAILABLE", "MAX UNAVAILABLE", "ALLOWED DISRUPTIONS", "AGE"],
});

impl Typed for PodDisruptionBudget {
    fn set_defaults(&mut self) {
        self.spec.get_or_insert_default();
        // Typed clients fail to decode a status without these.
        let status = self.status.get_or_insert_default();
        status.current_healthy.get_or_insert(0);
        status.desired_healthy.get_or_insert(0);
        status.disruptions_allowed.get_or_insert(0);
        status.expected_pods.get_or_insert(0);
    }

    fn validate(&self, errors: &mut Errors) {
        let Some(spec) = &self.spec else { return };
        if spec.min_available.is_some() && spec.max_unavailable.is_some() {
            errors.invalid("spec", "", "minAvailable and maxUnavailable cannot be both set");
        }
        pod_spec::validate_amount(spec.min_available.as_ref(), "spec.minAvailable", errors);
        pod_spec::validate_amount(spec.max_unavailable.as_ref(), "spec.maxUnavailable", errors);
        if let Some(selector) = &spec.selector {
            crate::selector::validate(selector, "spec.selector", errors);
        }
        errors.one_of(
            "spec.unhealthyPodEvictionPolicy",
            spec.unhealthy_pod_eviction_policy.as_deref(),
            &["AlwaysAllow", "IfHealthyBudget"],
        );
    }

    fn validate_limits(&self, old: Option<&Self>, errors: &mut Errors) {
        ratchet::validate(self, old, validate_percentages, errors);
    }

    fn cells(&self, _now: Timestamp) -> Vec<String> {
        let spec = self.spec.clone().unwrap_or_default();
        let amount = |amount: Option<IntOrString>| match amount {
            Some(IntOrString::Int(number)) => number.to_string(),
            Some(IntOrString::String(text)) => text,
            None => "N/A".into(),
        };
        let allowed = self.status.as_ref().and_then(|status| status.disruptions_allowed);
        vec![
            amount(spec.min_available),
            amount(spec.max_unavailable),
            allowed.unwrap_or(0).to_string(),
        ]
    }
}

fn validate_percentages(budget: &PodDisruptionBudget, errors: &mut Errors) {
    let Some(spec) = &budget.spec else { return };
    pod_spec::validate_percent(spec.min_available.as_ref(), "spec.minAvailable", errors);
    pod_spec::validate_percent(spec.max_unavailable.as_ref(), "spec.maxUnavailable", errors);
}

#[cfg(test)]
#[path = "pod_disruption_budget_test.rs"]
mod tests;

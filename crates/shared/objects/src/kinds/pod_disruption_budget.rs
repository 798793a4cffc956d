//! PodDisruptionBudget kind: defaults, validation and table columns.

use jiff::Timestamp;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use crate::error::Errors;
use crate::kind::{Column, Kind, OnRestore, Ops, Typed};
use crate::validation::{pod_spec, ratchet};
use crate::values::time;

/// PodDisruptionBudget.
pub static KIND: Kind = Kind {
    group: "policy",
    version: "v1",
    kind: "PodDisruptionBudget",
    plural: "poddisruptionbudgets",
    singular: "poddisruptionbudget",
    short_names: &["pdb"],
    categories: &[],
    namespaced: true,
    has_status: true,
    on_restore: OnRestore::RollBack,
    selectable: &[],
    columns: &[
        Column::new("NAME"),
        Column::new("MIN AVAILABLE"),
        Column::new("MAX UNAVAILABLE"),
        Column::new("ALLOWED DISRUPTIONS"),
        Column::new("AGE"),
    ],
    ops: Ops::of::<PodDisruptionBudget>(),
};

impl Typed for PodDisruptionBudget {
    fn kind() -> &'static Kind {
        &KIND
    }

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
            let text = "minAvailable and maxUnavailable cannot be both set";
            errors.invalid("spec", "", text);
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

    fn cells(&self, now: Timestamp) -> Vec<String> {
        let spec = self.spec.clone().unwrap_or_default();
        let amount = |amount: Option<IntOrString>| match amount {
            Some(IntOrString::Int(number)) => number.to_string(),
            Some(IntOrString::String(text)) => text,
            None => "N/A".into(),
        };
        let allowed = self.status.as_ref().and_then(|status| status.disruptions_allowed);
        vec![
            self.metadata.name.clone().unwrap_or_default(),
            amount(spec.min_available),
            amount(spec.max_unavailable),
            allowed.unwrap_or(0).to_string(),
            time::age_of(self.metadata.creation_timestamp.as_ref(), now),
        ]
    }
}

fn validate_percentages(budget: &PodDisruptionBudget, errors: &mut Errors) {
    let Some(spec) = &budget.spec else { return };
    for (path, amount) in
        [("spec.minAvailable", &spec.min_available), ("spec.maxUnavailable", &spec.max_unavailable)]
    {
        if let Some(IntOrString::String(text)) = amount
            && text.trim_end_matches('%').parse::<u16>().is_ok_and(|percent| percent > 100)
        {
            errors.invalid(path, text, "must not be greater than 100%");
        }
    }
}

#[cfg(test)]
#[path = "pod_disruption_budget_test.rs"]
mod tests;

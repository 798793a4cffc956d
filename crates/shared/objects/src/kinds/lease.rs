//! Lease kind (`coordination.k8s.io`), which third-party controllers use for leader election:
//! validation and table columns.

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;

use crate::error::Errors;
use crate::kind::{Typed, kind};
use crate::validation::names;

kind!(Lease { singular: "lease", on_restore: RollBack, columns: ["NAME", "HOLDER", "AGE"] });

impl Typed for Lease {
    fn validate(&self, errors: &mut Errors) {
        let Some(spec) = &self.spec else { return };
        if let Some(seconds) = spec.lease_duration_seconds.filter(|seconds| *seconds <= 0) {
            errors.invalid("spec.leaseDurationSeconds", seconds, "must be greater than 0");
        }
        errors.non_negative("spec.leaseTransitions", spec.lease_transitions.map(i64::from));
        // An empty holder is how one releases it.
        if let Some(strategy) = spec.strategy.as_deref() {
            if !strategy.contains('/') {
                errors.one_of("spec.strategy", Some(strategy), &["OldestEmulationVersion"]);
            } else if let Err(message) = names::label_key(strategy) {
                errors.invalid("spec.strategy", strategy, message);
            }
        } else if spec.preferred_holder.as_deref().is_some_and(|holder| !holder.is_empty()) {
            errors.forbidden("spec.preferredHolder", "must be empty when strategy is not set");
        }
    }

    fn cells(&self, _now: Timestamp) -> Vec<String> {
        let holder = self.spec.as_ref().and_then(|spec| spec.holder_identity.clone());
        vec![holder.unwrap_or_default()]
    }
}

//! ClusterRole kind: validation and table columns.

use k8s_openapi::api::rbac::v1::ClusterRole;

use crate::error::Errors;
use crate::kind::{Typed, kind};
use crate::validation::rbac;

kind!(ClusterRole {
    singular: "clusterrole",
    on_restore: RollBack,
    columns: ["NAME", "CREATED AT"],
});

impl Typed for ClusterRole {
    fn validate(&self, errors: &mut Errors) {
        rbac::validate_rules(self.rules.as_deref(), KIND.namespaced, errors);
        let Some(aggregation) = &self.aggregation_rule else { return };
        let path = "aggregationRule.clusterRoleSelectors";
        let selectors = aggregation.cluster_role_selectors.as_deref().unwrap_or_default();
        if selectors.is_empty() {
            let text = "at least one clusterRoleSelector required if aggregationRule is non-nil";
            errors.required(path, text);
        }
        for (index, selector) in selectors.iter().enumerate() {
            crate::selector::validate(selector, &format!("{path}[{index}]"), errors);
        }
    }
}

//! RoleBinding kind: defaults, validation and table columns.

use jiff::Timestamp;
use k8s_openapi::api::rbac::v1::RoleBinding;

use crate::error::Errors;
use crate::kind::{Typed, kind};
use crate::validation::rbac;

kind!(RoleBinding {
    singular: "rolebinding",
    on_restore: RollBack,
    columns: ["NAME", "ROLE", "AGE"],
    wide: ["USERS", "GROUPS", "SERVICEACCOUNTS"],
});

impl Typed for RoleBinding {
    fn set_defaults(&mut self) {
        rbac::default_binding(&mut self.role_ref, self.subjects.as_mut());
    }

    fn validate(&self, errors: &mut Errors) {
        rbac::validate_binding(&self.role_ref, self.subjects.as_deref(), KIND.namespaced, errors);
    }

    fn validate_update(&self, old: &Self, errors: &mut Errors) {
        rbac::validate_role_ref(&self.role_ref, &old.role_ref, errors);
    }

    fn cells(&self, _now: Timestamp) -> Vec<String> {
        rbac::binding_cells(&self.role_ref, self.subjects.as_deref())
    }
}

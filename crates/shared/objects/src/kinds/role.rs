//! Role kind: validation and table columns.

use k8s_openapi::api::rbac::v1::Role;

use crate::error::Errors;
use crate::kind::{Typed, kind};
use crate::validation::rbac;

kind!(Role { singular: "role", on_restore: RollBack, columns: ["NAME", "CREATED AT"] });

impl Typed for Role {
    fn validate(&self, errors: &mut Errors) {
        rbac::validate_rules(self.rules.as_deref(), KIND.namespaced, errors);
    }
}

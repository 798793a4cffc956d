//! ServiceAccount kind: API names and table columns.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::ServiceAccount;

use crate::kind::{Typed, kind};

kind!(ServiceAccount {
    singular: "serviceaccount",
    short_names: &["sa"],
    on_restore: RollBack,
    columns: ["NAME", "SECRETS", "AGE"],
});

impl Typed for ServiceAccount {
    fn cells(&self, _now: Timestamp) -> Vec<String> {
        vec![self.secrets.as_ref().map_or(0, Vec::len).to_string()]
    }
}

//! ControllerRevision kind: validation and table columns.

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::ControllerRevision;

use crate::domain::pod;
use crate::error::Errors;
use crate::kind::{Typed, kind};
use crate::validation::ratchet;

kind!(ControllerRevision {
    singular: "controllerrevision",
    on_restore: RollBack,
    columns: ["NAME", "CONTROLLER", "REVISION", "AGE"],
});

impl Typed for ControllerRevision {
    fn validate(&self, errors: &mut Errors) {
        errors.non_negative("revision", self.revision);
    }

    fn validate_limits(&self, old: Option<&Self>, errors: &mut Errors) {
        let check = |revision: &Self, errors: &mut Errors| {
            if !revision.data.0.is_object() {
                errors.required("data", "must be a JSON object");
            }
        };
        ratchet::validate(self, old, check, errors);
    }

    fn validate_update(&self, old: &Self, errors: &mut Errors) {
        errors.immutable("data", &self.data, &old.data);
    }

    fn cells(&self, _now: Timestamp) -> Vec<String> {
        let owner = pod::controller_of(&self.metadata);
        let owner = owner.map(|owner| format!("{}/{}", owner.kind.to_lowercase(), owner.name));
        vec![
            owner.unwrap_or_else(|| "<none>".into()),
            self.revision.unwrap_or_default().to_string(),
        ]
    }
}

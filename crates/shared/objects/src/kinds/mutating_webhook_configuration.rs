//! MutatingWebhookConfiguration kind: defaults, validation and table columns.

use jiff::Timestamp;
use k8s_openapi::api::admissionregistration::v1::MutatingWebhookConfiguration;

use crate::error::Errors;
use crate::kind::{Typed, kind};
use crate::validation::webhook;

kind!(MutatingWebhookConfiguration {
    singular: "mutatingwebhookconfiguration",
    categories: &["api-extensions"],
    on_restore: RollBack,
    columns: ["NAME", "WEBHOOKS", "AGE"],
});

impl Typed for MutatingWebhookConfiguration {
    fn set_defaults(&mut self) {
        for hook in self.webhooks.iter_mut().flatten() {
            webhook::set_defaults!(hook);
            hook.reinvocation_policy.get_or_insert_with(|| "Never".to_owned());
        }
    }

    fn validate(&self, errors: &mut Errors) {
        webhook::validate(self.webhooks.as_deref().unwrap_or_default(), errors);
    }

    fn cells(&self, _now: Timestamp) -> Vec<String> {
        vec![self.webhooks.as_ref().map_or(0, Vec::len).to_string()]
    }
}

//! ValidatingWebhookConfiguration kind: defaults, validation and table columns.

use jiff::Timestamp;
use k8s_openapi::api::admissionregistration::v1::{
    MutatingWebhook, ValidatingWebhookConfiguration,
};

use crate::error::Errors;
use crate::kind::{Typed, kind};
use crate::validation::webhook;

kind!(ValidatingWebhookConfiguration {
    singular: "validatingwebhookconfiguration",
    categories: &["api-extensions"],
    on_restore: RollBack,
    columns: ["NAME", "WEBHOOKS", "AGE"],
});

impl Typed for ValidatingWebhookConfiguration {
    fn set_defaults(&mut self) {
        for hook in self.webhooks.iter_mut().flatten() {
            webhook::set_defaults!(hook);
        }
    }

    fn validate(&self, errors: &mut Errors) {
        let hooks = self.webhooks.iter().flatten().cloned().map(|hook| MutatingWebhook {
            admission_review_versions: hook.admission_review_versions,
            client_config: hook.client_config,
            failure_policy: hook.failure_policy,
            match_conditions: hook.match_conditions,
            match_policy: hook.match_policy,
            name: hook.name,
            namespace_selector: hook.namespace_selector,
            object_selector: hook.object_selector,
            rules: hook.rules,
            side_effects: hook.side_effects,
            timeout_seconds: hook.timeout_seconds,
            reinvocation_policy: None,
        });
        webhook::validate(&hooks.collect::<Vec<_>>(), errors);
    }

    fn cells(&self, _now: Timestamp) -> Vec<String> {
        vec![self.webhooks.as_ref().map_or(0, Vec::len).to_string()]
    }
}

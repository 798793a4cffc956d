//! MutatingWebhookConfiguration kind: defaults, validation and table columns.

use jiff::Timestamp;
use k8s_openapi::api::admissionregistration::v1::MutatingWebhookConfiguration;

use crate::error::Errors;
use crate::kind::{Kind, OnRestore, Ops, Typed};
use crate::validation::webhook;

/// MutatingWebhookConfiguration.
pub static KIND: Kind = Kind {
    group: "admissionregistration.k8s.io",
    version: "v1",
    kind: "MutatingWebhookConfiguration",
    plural: "mutatingwebhookconfigurations",
    singular: "mutatingwebhookconfiguration",
    short_names: &[],
    categories: &["api-extensions"],
    namespaced: false,
    has_status: false,
    on_restore: OnRestore::RollBack,
    selectable: &[],
    columns: webhook::COLUMNS,
    ops: Ops::of::<MutatingWebhookConfiguration>(),
};

impl Typed for MutatingWebhookConfiguration {
    fn kind() -> &'static Kind {
        &KIND
    }

    fn set_defaults(&mut self) {
        for hook in self.webhooks.iter_mut().flatten() {
            webhook::set_defaults!(hook);
            hook.reinvocation_policy.get_or_insert_with(|| "Never".to_owned());
        }
    }

    fn validate(&self, errors: &mut Errors) {
        webhook::validate(self.webhooks.as_deref().unwrap_or_default(), errors);
    }

    fn cells(&self, now: Timestamp) -> Vec<String> {
        webhook::cells(&self.metadata, self.webhooks.as_ref().map_or(0, Vec::len), now)
    }
}

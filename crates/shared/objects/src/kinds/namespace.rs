//! Namespace kind: defaults, validation and table columns.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Namespace;

use crate::error::Errors;
use crate::kind::{Typed, kind};
use crate::validation::{meta, names, ratchet};

kind!(Namespace {
    singular: "namespace",
    short_names: &["ns"],
    has_status: true,
    on_restore: RollBack,
    selectable: &["status.phase"],
    columns: ["NAME", "STATUS", "AGE"],
});

impl Typed for Namespace {
    fn set_defaults(&mut self) {
        let spec = self.spec.get_or_insert_default();
        // Removed when everything in the namespace is gone.
        if self.metadata.deletion_timestamp.is_none() {
            let finalizers = spec.finalizers.get_or_insert_default();
            if !finalizers.iter().any(|finalizer| finalizer == "kubernetes") {
                finalizers.push("kubernetes".into());
            }
        }
        let name = self.metadata.name.clone().unwrap_or_default();
        if !name.is_empty() {
            let labels = self.metadata.labels.get_or_insert_default();
            labels.insert("kubernetes.io/metadata.name".into(), name);
        }
        let status = self.status.get_or_insert_default();
        status.phase.get_or_insert_with(|| "Active".into());
    }

    fn validate_limits(&self, old: Option<&Self>, errors: &mut Errors) {
        ratchet::validate(self, old, validate_finalizers, errors);
    }

    fn cells(&self, _now: Timestamp) -> Vec<String> {
        let phase = self.status.as_ref().and_then(|status| status.phase.clone());
        vec![phase.unwrap_or_default()]
    }
}

fn validate_finalizers(namespace: &Namespace, errors: &mut Errors) {
    for name in namespace.spec.iter().flat_map(|spec| spec.finalizers.iter().flatten()) {
        errors.check("spec.finalizers", Some(name), names::label_key);
        errors.check("spec.finalizers", Some(name), meta::finalizer_domain);
    }
}

//! PodTemplate kind: defaults, validation and table columns.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::PodTemplate;

use super::cells;
use crate::Selector;
use crate::error::Errors;
use crate::kind::{Typed, kind};
use crate::validation::pod_spec::{self, Owner};

kind!(PodTemplate {
    singular: "podtemplate",
    on_restore: RollBack,
    columns: ["NAME", "CONTAINERS", "IMAGES", "POD LABELS"],
});

impl Typed for PodTemplate {
    fn set_defaults(&mut self) {
        if let Some(spec) = self.template.as_mut().and_then(|template| template.spec.as_mut()) {
            pod_spec::default_spec(spec);
        }
    }

    fn validate(&self, errors: &mut Errors) {
        let template = self.template.clone().unwrap_or_default();
        let labels = template.metadata.as_ref().and_then(|meta| meta.labels.as_ref());
        crate::validation::meta::validate_labels(labels, "template.metadata.labels", errors);
        match &template.spec {
            Some(spec) => pod_spec::validate_spec(spec, "template.spec", errors),
            None => errors.required("template.spec.containers", ""),
        }
    }

    fn validate_limits(&self, old: Option<&Self>, errors: &mut Errors) {
        Owner::PodTemplate.validate_template(self, old, |o| o.template.as_ref(), errors);
    }

    fn cells(&self, _now: Timestamp) -> Vec<String> {
        let template = self.template.clone().unwrap_or_default();
        let labels = template.metadata.and_then(|meta| meta.labels).unwrap_or_default();
        let (containers, images) = cells::containers(template.spec.as_ref());
        vec![containers, images, Selector::from_map(&labels).to_string()]
    }
}

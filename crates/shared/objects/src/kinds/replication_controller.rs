//! ReplicationController kind: defaults, validation and table columns.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::ReplicationController;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;

use super::cells;
use crate::Selector;
use crate::error::Errors;
use crate::kind::{ScalePaths, Typed, kind};
use crate::validation::pod_spec::{self, Owner};
use crate::validation::replicas;

kind!(ReplicationController {
    singular: "replicationcontroller",
    short_names: &["rc"],
    categories: &["all"],
    has_status: true,
    on_restore: RollBack,
    selectable: &["status.replicas"],
    columns: ["NAME", "DESIRED", "CURRENT", "READY", "AGE"],
    wide: ["CONTAINERS", "IMAGES", "SELECTOR"],
});

impl Typed for ReplicationController {
    const SCALE: Option<ScalePaths> = Some(ScalePaths::APPS);

    fn set_defaults(&mut self) {
        self.status.get_or_insert_default();
        let spec = self.spec.get_or_insert_default();
        spec.replicas.get_or_insert(1);
        let Some(template) = &mut spec.template else { return };
        let labels = template.metadata.as_ref().and_then(|meta| meta.labels.clone());
        if self.metadata.labels.as_ref().is_none_or(|own| own.is_empty()) {
            self.metadata.labels.clone_from(&labels);
        }
        if spec.selector.as_ref().is_none_or(|selector| selector.is_empty()) {
            spec.selector = labels;
        }
        pod_spec::default_template(template);
    }

    fn validate(&self, errors: &mut Errors) {
        let spec = self.spec.clone().unwrap_or_default();
        errors.non_negative("spec.replicas", spec.replicas.map(i64::from));
        errors.non_negative("spec.minReadySeconds", spec.min_ready_seconds.map(i64::from));
        let selector = LabelSelector { match_labels: spec.selector, ..LabelSelector::default() };
        match &spec.template {
            Some(template) => pod_spec::validate_template(&selector, template, errors),
            None => errors.required("spec.template", ""),
        }
    }

    fn validate_limits(&self, old: Option<&Self>, errors: &mut Errors) {
        Owner::LongRunning.validate_template(
            self,
            old,
            |o| o.spec.as_ref()?.template.as_ref(),
            errors,
        );
        replicas::validate(self, old, "spec.replicas", |o| o.spec.as_ref()?.replicas, errors);
    }

    fn cells(&self, _now: Timestamp) -> Vec<String> {
        let spec = self.spec.clone().unwrap_or_default();
        let status = self.status.clone().unwrap_or_default();
        let pod = spec.template.and_then(|template| template.spec);
        let (containers, images) = cells::containers(pod.as_ref());
        vec![
            spec.replicas.unwrap_or(1).to_string(),
            status.replicas.to_string(),
            status.ready_replicas.unwrap_or(0).to_string(),
            containers,
            images,
            Selector::from_map(&spec.selector.unwrap_or_default()).to_string(),
        ]
    }
}

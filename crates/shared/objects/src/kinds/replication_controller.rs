//! ReplicationController kind: defaults, validation and table columns.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::ReplicationController;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;

use crate::Selector;
use crate::error::Errors;
use crate::kind::{Column, Kind, OnRestore, Ops, ScalePaths, Typed};
use crate::validation::pod_spec;
use crate::values::time;

/// ReplicationController.
pub static KIND: Kind = Kind {
    group: "",
    version: "v1",
    kind: "ReplicationController",
    plural: "replicationcontrollers",
    singular: "replicationcontroller",
    short_names: &["rc"],
    categories: &["all"],
    namespaced: true,
    has_status: true,
    on_restore: OnRestore::RollBack,
    selectable: &["status.replicas"],
    columns: &[
        Column::new("NAME"),
        Column::new("DESIRED"),
        Column::new("CURRENT"),
        Column::new("READY"),
        Column::new("AGE"),
        Column::wide("CONTAINERS"),
        Column::wide("IMAGES"),
        Column::wide("SELECTOR"),
    ],
    ops: Ops::of::<ReplicationController>(),
};

impl Typed for ReplicationController {
    const SCALE: Option<ScalePaths> = Some(ScalePaths::APPS);

    fn kind() -> &'static Kind {
        &KIND
    }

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
        pod_spec::validate_template_rules(
            self,
            old,
            pod_spec::Owner::LongRunning,
            |o| o.spec.as_ref()?.template.as_ref(),
            errors,
        );
        let count = |object: &Self| object.spec.as_ref()?.replicas;
        crate::validation::replicas::validate(
            "spec.replicas",
            count(self),
            old.and_then(count),
            errors,
        );
    }

    fn cells(&self, now: Timestamp) -> Vec<String> {
        let spec = self.spec.clone().unwrap_or_default();
        let status = self.status.clone().unwrap_or_default();
        let pod = spec.template.and_then(|template| template.spec).unwrap_or_default();
        let names: Vec<&str> = pod.containers.iter().map(|one| one.name.as_str()).collect();
        let images: Vec<&str> =
            pod.containers.iter().filter_map(|one| one.image.as_deref()).collect();
        vec![
            self.metadata.name.clone().unwrap_or_default(),
            spec.replicas.unwrap_or(1).to_string(),
            status.replicas.to_string(),
            status.ready_replicas.unwrap_or(0).to_string(),
            time::age_of(self.metadata.creation_timestamp.as_ref(), now),
            names.join(","),
            images.join(","),
            Selector::from_map(&spec.selector.unwrap_or_default()).to_string(),
        ]
    }
}

//! ReplicaSet kind: defaults, validation and table columns.

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::ReplicaSet;

use super::cells;
use crate::error::Errors;
use crate::kind::{ScalePaths, Typed, kind};
use crate::validation::pod_spec::{self, Owner};
use crate::validation::replicas;

kind!(ReplicaSet {
    singular: "replicaset",
    short_names: &["rs"],
    categories: &["all"],
    has_status: true,
    on_restore: RollBack,
    selectable: &["status.replicas"],
    columns: ["NAME", "DESIRED", "CURRENT", "READY", "AGE"],
    wide: ["CONTAINERS", "IMAGES", "SELECTOR"],
});

impl Typed for ReplicaSet {
    const SCALE: Option<ScalePaths> = Some(ScalePaths::APPS);

    fn set_defaults(&mut self) {
        // Typed clients read the required counters without checking for a status.
        self.status.get_or_insert_default();
        let spec = &mut self.spec;
        spec.replicas.get_or_insert(1);
        if let Some(template) = &mut spec.template {
            pod_spec::default_template(template);
        }
    }

    fn validate(&self, errors: &mut Errors) {
        let spec = &self.spec;
        errors.non_negative("spec.replicas", spec.replicas.map(i64::from));
        errors.non_negative("spec.minReadySeconds", spec.min_ready_seconds.map(i64::from));
        match &spec.template {
            Some(template) => pod_spec::validate_template(&spec.selector, template, errors),
            None => errors.required("spec.template", ""),
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut Errors) {
        errors.immutable("spec.selector", &self.spec.selector, &old.spec.selector);
    }

    fn validate_limits(&self, old: Option<&Self>, errors: &mut Errors) {
        Owner::LongRunning.validate_template(self, old, |o| o.spec.template.as_ref(), errors);
        replicas::validate(self, old, "spec.replicas", |o| o.spec.replicas, errors);
    }

    fn cells(&self, _now: Timestamp) -> Vec<String> {
        let status = self.status.clone().unwrap_or_default();
        let desired = self.spec.replicas.unwrap_or(1);
        let template = self.spec.template.as_ref();
        let pod = template.and_then(|template| template.spec.as_ref());
        let (containers, images) = cells::containers(pod);
        vec![
            desired.to_string(),
            status.replicas.to_string(),
            status.ready_replicas.unwrap_or(0).to_string(),
            containers,
            images,
            cells::selector(&self.spec.selector),
        ]
    }
}

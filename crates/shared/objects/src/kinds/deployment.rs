//! Deployment kind: defaults, validation and table columns.

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{Deployment, DeploymentStrategy};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::cells;
use crate::error::Errors;
use crate::kind::{ScalePaths, Typed, kind};
use crate::validation::pod_spec::{self, Owner};
use crate::validation::{ratchet, replicas};

kind!(Deployment {
    singular: "deployment",
    short_names: &["deploy"],
    categories: &["all"],
    has_status: true,
    on_restore: RollBack,
    columns: ["NAME", "READY", "UP-TO-DATE", "AVAILABLE", "AGE"],
    wide: ["CONTAINERS", "IMAGES", "SELECTOR"],
});

impl Typed for Deployment {
    const SCALE: Option<ScalePaths> = Some(ScalePaths::APPS);

    fn set_defaults(&mut self) {
        self.status.get_or_insert_default();
        let spec = &mut self.spec;
        spec.replicas.get_or_insert(1);
        spec.revision_history_limit.get_or_insert(10);
        spec.progress_deadline_seconds.get_or_insert(600);
        let strategy = spec.strategy.get_or_insert_default();
        pod_spec::default_text(&mut strategy.type_, "RollingUpdate");
        if strategy.type_.as_deref() == Some("RollingUpdate") {
            let quarter = || IntOrString::String("25%".into());
            let rolling = strategy.rolling_update.get_or_insert_default();
            rolling.max_surge.get_or_insert_with(quarter);
            rolling.max_unavailable.get_or_insert_with(quarter);
        }
        pod_spec::default_template(&mut spec.template);
    }

    fn validate(&self, errors: &mut Errors) {
        let spec = &self.spec;
        errors.non_negative("spec.replicas", spec.replicas.map(i64::from));
        errors.non_negative("spec.minReadySeconds", spec.min_ready_seconds.map(i64::from));
        errors
            .non_negative("spec.revisionHistoryLimit", spec.revision_history_limit.map(i64::from));
        let deadline = spec.progress_deadline_seconds;
        errors.non_negative("spec.progressDeadlineSeconds", deadline.map(i64::from));
        if let Some(deadline) = deadline.filter(|d| *d <= spec.min_ready_seconds.unwrap_or(0)) {
            let text = "must be greater than minReadySeconds";
            errors.invalid("spec.progressDeadlineSeconds", deadline, text);
        }
        validate_strategy(spec.strategy.as_ref(), errors);
        pod_spec::validate_template(&spec.selector, &spec.template, errors);
    }

    fn validate_update(&self, old: &Self, errors: &mut Errors) {
        errors.immutable("spec.selector", &self.spec.selector, &old.spec.selector);
    }

    fn validate_limits(&self, old: Option<&Self>, errors: &mut Errors) {
        ratchet::validate(self, old, validate_percentages, errors);
        Owner::LongRunning.validate_template(self, old, |o| Some(&o.spec.template), errors);
        replicas::validate(self, old, "spec.replicas", |o| o.spec.replicas, errors);
    }

    fn cells(&self, _now: Timestamp) -> Vec<String> {
        let status = self.status.clone().unwrap_or_default();
        let desired = self.spec.replicas.unwrap_or(1);
        let (containers, images) = cells::containers(self.spec.template.spec.as_ref());
        vec![
            format!("{}/{desired}", status.ready_replicas.unwrap_or(0)),
            status.updated_replicas.unwrap_or(0).to_string(),
            status.available_replicas.unwrap_or(0).to_string(),
            containers,
            images,
            cells::selector(&self.spec.selector),
        ]
    }
}

fn validate_strategy(strategy: Option<&DeploymentStrategy>, errors: &mut Errors) {
    let Some(strategy) = strategy else { return };
    let kind = strategy.type_.as_deref();
    errors.one_of("spec.strategy.type", kind, &["Recreate", "RollingUpdate"]);
    let Some(rolling) = &strategy.rolling_update else { return };
    if kind == Some("Recreate") {
        errors.forbidden(
            "spec.strategy.rollingUpdate",
            "may not be specified when strategy `type` is 'Recreate'",
        );
    }
    let path = "spec.strategy.rollingUpdate";
    let surge_path = format!("{path}.maxSurge");
    let surge = pod_spec::validate_amount(rolling.max_surge.as_ref(), &surge_path, errors);
    let unavailable_path = format!("{path}.maxUnavailable");
    let unavailable =
        pod_spec::validate_amount(rolling.max_unavailable.as_ref(), &unavailable_path, errors);
    if (surge, unavailable) == (Some(0), Some(0)) {
        errors.invalid(unavailable_path, 0, "may not be 0 when `maxSurge` is 0");
    }
}

fn validate_percentages(object: &Deployment, errors: &mut Errors) {
    let rolling = object.spec.strategy.as_ref().and_then(|all| all.rolling_update.as_ref());
    let unavailable = rolling.and_then(|rolling| rolling.max_unavailable.as_ref());
    pod_spec::validate_percent(unavailable, "spec.strategy.rollingUpdate.maxUnavailable", errors);
}

//! DaemonSet kind: defaults, validation and table columns.

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{DaemonSet, DaemonSetUpdateStrategy};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::cells;
use crate::error::Errors;
use crate::kind::{Typed, kind};
use crate::validation::pod_spec::{self, Owner};
use crate::validation::ratchet;

kind!(DaemonSet {
    singular: "daemonset",
    short_names: &["ds"],
    categories: &["all"],
    has_status: true,
    on_restore: RollBack,
    columns: [
        "NAME",
        "DESIRED",
        "CURRENT",
        "READY",
        "UP-TO-DATE",
        "AVAILABLE",
        "NODE SELECTOR",
        "AGE"
    ],
    wide: ["CONTAINERS", "IMAGES", "SELECTOR"],
});

impl Typed for DaemonSet {
    fn set_defaults(&mut self) {
        // Typed clients read the required counters without checking for a status.
        self.status.get_or_insert_default();
        let spec = &mut self.spec;
        spec.revision_history_limit.get_or_insert(10);
        let strategy = spec.update_strategy.get_or_insert_default();
        pod_spec::default_text(&mut strategy.type_, "RollingUpdate");
        if strategy.type_.as_deref() == Some("RollingUpdate") {
            let rolling = strategy.rolling_update.get_or_insert_default();
            rolling.max_unavailable.get_or_insert(IntOrString::Int(1));
            rolling.max_surge.get_or_insert(IntOrString::Int(0));
        }
        pod_spec::default_template(&mut spec.template);
    }

    fn validate(&self, errors: &mut Errors) {
        let spec = &self.spec;
        errors.non_negative("spec.minReadySeconds", spec.min_ready_seconds.map(i64::from));
        errors
            .non_negative("spec.revisionHistoryLimit", spec.revision_history_limit.map(i64::from));
        validate_strategy(spec.update_strategy.as_ref(), errors);
        pod_spec::validate_template(&spec.selector, &spec.template, errors);
    }

    fn validate_update(&self, old: &Self, errors: &mut Errors) {
        errors.immutable("spec.selector", &self.spec.selector, &old.spec.selector);
    }

    fn validate_limits(&self, old: Option<&Self>, errors: &mut Errors) {
        ratchet::validate(self, old, validate_percentages, errors);
        Owner::LongRunning.validate_template(self, old, |o| Some(&o.spec.template), errors);
    }

    fn cells(&self, _now: Timestamp) -> Vec<String> {
        let status = self.status.clone().unwrap_or_default();
        let pod = self.spec.template.spec.as_ref();
        let (containers, images) = cells::containers(pod);
        let nodes = pod.and_then(|pod| pod.node_selector.as_ref()).into_iter().flatten();
        let nodes: Vec<String> = nodes.map(|(key, value)| format!("{key}={value}")).collect();
        vec![
            status.desired_number_scheduled.to_string(),
            status.current_number_scheduled.to_string(),
            status.number_ready.to_string(),
            status.updated_number_scheduled.unwrap_or(0).to_string(),
            status.number_available.unwrap_or(0).to_string(),
            if nodes.is_empty() { "<none>".into() } else { nodes.join(",") },
            containers,
            images,
            cells::selector(&self.spec.selector),
        ]
    }
}

fn validate_strategy(strategy: Option<&DaemonSetUpdateStrategy>, errors: &mut Errors) {
    let Some(strategy) = strategy else { return };
    let kind = strategy.type_.as_deref();
    errors.one_of("spec.updateStrategy.type", kind, &["OnDelete", "RollingUpdate"]);
    let Some(rolling) = strategy.rolling_update.as_ref().filter(|_| kind == Some("RollingUpdate"))
    else {
        return;
    };
    let path = "spec.updateStrategy.rollingUpdate";
    let surge_path = format!("{path}.maxSurge");
    let surge = pod_spec::validate_amount(rolling.max_surge.as_ref(), &surge_path, errors);
    let unavailable_path = format!("{path}.maxUnavailable");
    let unavailable =
        pod_spec::validate_amount(rolling.max_unavailable.as_ref(), &unavailable_path, errors);
    match (surge, unavailable) {
        (Some(0), Some(0)) => {
            errors.invalid(unavailable_path, 0, "cannot be 0 when `maxSurge` is 0");
        }
        (Some(1..), Some(1..)) => {
            errors.invalid(surge_path, surge, "may not be set when `maxUnavailable` is non-zero");
        }
        _ => {}
    }
}

fn validate_percentages(object: &DaemonSet, errors: &mut Errors) {
    let strategy = object.spec.update_strategy.as_ref();
    let strategy = strategy.filter(|all| all.type_.as_deref() == Some("RollingUpdate"));
    let Some(rolling) = strategy.and_then(|all| all.rolling_update.as_ref()) else { return };
    for (field, value) in
        [("maxSurge", &rolling.max_surge), ("maxUnavailable", &rolling.max_unavailable)]
    {
        let path = format!("spec.updateStrategy.rollingUpdate.{field}");
        pod_spec::validate_percent(value.as_ref(), &path, errors);
    }
}

//! HorizontalPodAutoscaler kind: defaults, validation and table columns.

use jiff::Timestamp;
use k8s_openapi::api::autoscaling::v2::{
    CrossVersionObjectReference, HPAScalingPolicy, HPAScalingRules, HorizontalPodAutoscaler,
    MetricIdentifier, MetricSpec, MetricStatus, MetricTarget, MetricValueStatus,
    ResourceMetricSource,
};

use super::cells;
use crate::error::{Errors, FieldError};
use crate::kind::{Typed, kind};
use crate::validation::{names, pod_spec, ratchet, replicas};
use crate::values::quantity::{Quantity, canonicalize};

/// What is aimed at when nothing is said: percent of the requested processor.
const CPU_TARGET: i32 = 80;

kind!(HorizontalPodAutoscaler {
    singular: "horizontalpodautoscaler",
    short_names: &["hpa"],
    categories: &["all"],
    has_status: true,
    on_restore: RollBack,
    columns: ["NAME", "REFERENCE", "TARGETS", "MINPODS", "MAXPODS", "REPLICAS", "AGE"],
});

impl Typed for HorizontalPodAutoscaler {
    fn set_defaults(&mut self) {
        self.status.get_or_insert_default();
        let spec = &mut self.spec;
        spec.metrics.iter_mut().flatten().for_each(canonicalize_target);
        spec.min_replicas.get_or_insert(1);
        if spec.metrics.as_ref().is_none_or(Vec::is_empty) {
            spec.metrics = Some(vec![MetricSpec {
                type_: "Resource".into(),
                resource: Some(ResourceMetricSource {
                    name: "cpu".into(),
                    target: MetricTarget {
                        type_: "Utilization".into(),
                        average_utilization: Some(CPU_TARGET),
                        ..MetricTarget::default()
                    },
                }),
                ..MetricSpec::default()
            }]);
        }
        let Some(behavior) = &mut spec.behavior else { return };
        let up = behavior.scale_up.get_or_insert_default();
        up.stabilization_window_seconds.get_or_insert(0);
        default_rules(up, &[("Pods", 4), ("Percent", 100)]);
        let down = behavior.scale_down.get_or_insert_default();
        default_rules(down, &[("Percent", 100)]);
    }

    fn validate(&self, errors: &mut Errors) {
        let spec = &self.spec;
        let min = spec.min_replicas.unwrap_or(1);
        if min < 1 {
            errors.invalid("spec.minReplicas", min, "must be greater than or equal to 1");
        }
        if spec.max_replicas < 1 {
            errors.invalid("spec.maxReplicas", spec.max_replicas, "must be greater than 0");
        }
        if spec.max_replicas < min {
            let text = "must be greater than or equal to `minReplicas`";
            errors.invalid("spec.maxReplicas", spec.max_replicas, text);
        }
        for (field, value) in
            [("kind", &spec.scale_target_ref.kind), ("name", &spec.scale_target_ref.name)]
        {
            errors.not_empty(format!("spec.scaleTargetRef.{field}"), value);
        }
        for (index, metric) in spec.metrics.iter().flatten().enumerate() {
            validate_metric(metric, &format!("spec.metrics[{index}]"), errors);
        }
        let behavior = spec.behavior.clone().unwrap_or_default();
        for (field, rules) in [("scaleUp", behavior.scale_up), ("scaleDown", behavior.scale_down)] {
            if let Some(rules) = rules {
                validate_rules(&rules, &format!("spec.behavior.{field}"), errors);
            }
        }
    }

    fn validate_limits(&self, old: Option<&Self>, errors: &mut Errors) {
        ratchet::validate(self, old, validate_ratcheted, errors);
        replicas::validate(self, old, "spec.minReplicas", |o| o.spec.min_replicas, errors);
    }

    fn cells(&self, _now: Timestamp) -> Vec<String> {
        let spec = self.spec.clone();
        let status = self.status.clone().unwrap_or_default();
        let target = &spec.scale_target_ref;
        vec![
            format!("{}/{}", target.kind, target.name),
            shown_targets(self),
            spec.min_replicas.map_or_else(|| "<unset>".into(), |min| min.to_string()),
            spec.max_replicas.to_string(),
            status.current_replicas.unwrap_or(0).to_string(),
        ]
    }
}

fn canonicalize_target(metric: &mut MetricSpec) {
    let targets = [
        metric.resource.as_mut().map(|source| &mut source.target),
        metric.container_resource.as_mut().map(|source| &mut source.target),
        metric.pods.as_mut().map(|source| &mut source.target),
        metric.object.as_mut().map(|source| &mut source.target),
        metric.external.as_mut().map(|source| &mut source.target),
    ];
    for target in targets.into_iter().flatten() {
        target.value.iter_mut().chain(&mut target.average_value).for_each(canonicalize);
    }
}

fn validate_ratcheted(object: &HorizontalPodAutoscaler, errors: &mut Errors) {
    let target = &object.spec.scale_target_ref;
    validate_api_version(target, "spec.scaleTargetRef", errors);
    for (field, value) in [("kind", &target.kind), ("name", &target.name)] {
        errors.check(format!("spec.scaleTargetRef.{field}"), Some(value), names::path_segment);
    }
    for (index, metric) in object.spec.metrics.iter().flatten().enumerate() {
        let path = format!("spec.metrics[{index}]");
        for (field, set) in [
            ("resource", metric.resource.is_some()),
            ("containerResource", metric.container_resource.is_some()),
            ("pods", metric.pods.is_some()),
            ("object", metric.object.is_some()),
            ("external", metric.external.is_some()),
        ] {
            if set && !field.eq_ignore_ascii_case(&metric.type_) {
                let text = "must populate the given metric source only";
                errors.forbidden(format!("{path}.{field}"), text);
            }
        }
        if let Some(source) = &metric.object {
            let path = format!("{path}.object.describedObject");
            validate_api_version(&source.described_object, &path, errors);
        }
        let Some(source) = &metric.container_resource else { continue };
        let (path, name) = (format!("{path}.containerResource"), source.name.as_str());
        if !source.container.is_empty() {
            pod_spec::label_name(&source.container, format!("{path}.container"), errors);
        }
        let known = matches!(name, "" | "cpu" | "memory" | "ephemeral-storage")
            || name.starts_with("hugepages-")
            || (name.contains('/') && names::label_key(name).is_ok());
        if !known {
            errors.invalid(
                format!("{path}.name"),
                name,
                "must be a container resource, such as cpu",
            );
        }
    }
}

fn validate_api_version(reference: &CrossVersionObjectReference, path: &str, errors: &mut Errors) {
    let version = reference.api_version.as_deref().unwrap_or_default();
    if version.matches('/').count() > 1 {
        errors.invalid(format!("{path}.apiVersion"), version, "must be VERSION or GROUP/VERSION");
    }
}

fn default_rules(rules: &mut HPAScalingRules, policies: &[(&str, i32)]) {
    const PERIOD: i32 = 15;
    rules.select_policy.get_or_insert_with(|| "Max".to_owned());
    if rules.policies.is_none() {
        let policy = |(type_, value): &(&str, i32)| HPAScalingPolicy {
            type_: (*type_).to_owned(),
            value: *value,
            period_seconds: PERIOD,
        };
        rules.policies = Some(policies.iter().map(policy).collect());
    }
}

fn validate_metric(metric: &MetricSpec, path: &str, errors: &mut Errors) {
    let (field, target) = match metric.type_.as_str() {
        "Resource" => ("resource", metric.resource.as_ref().map(|s| &s.target)),
        "ContainerResource" => {
            ("containerResource", metric.container_resource.as_ref().map(|s| &s.target))
        }
        "Pods" => ("pods", metric.pods.as_ref().map(|s| &s.target)),
        "Object" => ("object", metric.object.as_ref().map(|s| &s.target)),
        "External" => ("external", metric.external.as_ref().map(|s| &s.target)),
        "" => return errors.required(format!("{path}.type"), "must specify a metric source type"),
        other => {
            let known = ["ContainerResource", "External", "Object", "Pods", "Resource"];
            return errors.push(FieldError::not_supported(format!("{path}.type"), other, &known));
        }
    };
    let path = format!("{path}.{field}");
    let Some(target) = target else {
        let text = format!("must populate information for the given metric source: {field}");
        return errors.required(path, &text);
    };
    for (name, value) in names_of(metric, field) {
        if value.is_empty() {
            errors.required(format!("{path}.{name}"), "");
        } else if let (true, Err(message)) = (name.contains('.'), names::path_segment(value)) {
            // Metric and object names become part of a URL.
            errors.invalid(format!("{path}.{name}"), value, message);
        }
    }
    validate_target(target, field, &format!("{path}.target"), errors);
}

/// The required names of the metric source in `field`, with their paths.
fn names_of<'a>(metric: &'a MetricSpec, field: &str) -> Vec<(&'static str, &'a str)> {
    let named = |metric: &'a MetricIdentifier| ("metric.name", metric.name.as_str());
    let all = match field {
        "resource" => metric.resource.as_ref().map(|s| vec![("name", s.name.as_str())]),
        "containerResource" => metric
            .container_resource
            .as_ref()
            .map(|s| vec![("name", s.name.as_str()), ("container", s.container.as_str())]),
        "pods" => metric.pods.as_ref().map(|s| vec![named(&s.metric)]),
        "external" => metric.external.as_ref().map(|s| vec![named(&s.metric)]),
        _ => metric.object.as_ref().map(|s| {
            vec![
                named(&s.metric),
                ("describedObject.kind", s.described_object.kind.as_str()),
                ("describedObject.name", s.described_object.name.as_str()),
            ]
        }),
    };
    all.unwrap_or_default()
}

fn validate_target(target: &MetricTarget, source: &str, path: &str, errors: &mut Errors) {
    let known = ["AverageValue", "Utilization", "Value"];
    errors.one_of(format!("{path}.type"), Some(&target.type_), &known);
    // Resource metrics do not use `value`, and stored ones may hold any.
    let value = target.value.as_ref().filter(|_| matches!(source, "pods" | "object" | "external"));
    for (field, quantity) in [("value", value), ("averageValue", target.average_value.as_ref())] {
        if let Some(quantity) = quantity
            && !Quantity::parse(&quantity.0).is_ok_and(|parsed| parsed > Quantity::default())
        {
            errors.invalid(format!("{path}.{field}"), &quantity.0, "must be positive");
        }
    }
    if let Some(percent) = target.average_utilization.filter(|percent| *percent < 1) {
        errors.invalid(format!("{path}.averageUtilization"), percent, "must be greater than 0");
    }
    let average = target.average_value.is_some();
    let (valid, rule) = match source {
        "pods" => (average, "must set averageValue"),
        "object" => (average || value.is_some(), "must set value or averageValue"),
        "external" => (average != value.is_some(), "must set either value or averageValue"),
        _ => (
            average != target.average_utilization.is_some(),
            "must set either averageUtilization or averageValue",
        ),
    };
    if !valid {
        errors.required(path, rule);
    }
}

fn validate_rules(rules: &HPAScalingRules, path: &str, errors: &mut Errors) {
    const WINDOW_MAX: i32 = 3600;
    const PERIOD_MAX: i32 = 1800;
    errors.one_of(
        format!("{path}.selectPolicy"),
        rules.select_policy.as_deref(),
        &["Disabled", "Max", "Min"],
    );
    if let Some(window) = rules.stabilization_window_seconds
        && !(0..=WINDOW_MAX).contains(&window)
    {
        let text = format!("must be between 0 and {WINDOW_MAX}, inclusive");
        errors.invalid(format!("{path}.stabilizationWindowSeconds"), window, text);
    }
    if rules.policies.as_ref().is_some_and(Vec::is_empty) {
        errors.required(format!("{path}.policies"), "must specify at least one policy");
    }
    for (index, policy) in rules.policies.iter().flatten().enumerate() {
        let path = format!("{path}.policies[{index}]");
        errors.one_of(format!("{path}.type"), Some(&policy.type_), &["Percent", "Pods"]);
        if policy.value <= 0 {
            errors.invalid(format!("{path}.value"), policy.value, "must be greater than zero");
        }
        if !(1..=PERIOD_MAX).contains(&policy.period_seconds) {
            let text = format!("must be between 1 and {PERIOD_MAX}, inclusive");
            errors.invalid(format!("{path}.periodSeconds"), policy.period_seconds, text);
        }
    }
}

/// `cpu: 12%/80%, memory: <unknown>/200Mi`
fn shown_targets(this: &HorizontalPodAutoscaler) -> String {
    let metrics = this.spec.metrics.as_ref();
    let current = this.status.as_ref().and_then(|status| status.current_metrics.clone());
    let current = current.unwrap_or_default();
    let one = |(index, metric): (usize, &MetricSpec)| {
        let status = current.get(index);
        let (name, target, value) = match (&metric.resource, &metric.container_resource) {
            (Some(source), _) => {
                let value = status.and_then(|s| s.resource.as_ref()).map(|r| &r.current);
                (source.name.as_str(), &source.target, value)
            }
            (None, Some(source)) => {
                let value = status.and_then(|s| s.container_resource.as_ref()).map(|r| &r.current);
                (source.name.as_str(), &source.target, value)
            }
            (None, None) => return shown_adapter_metric(metric, status),
        };
        format!("{name}: {}", shown_target(target, value))
    };
    let shown: Vec<String> = metrics.into_iter().flatten().enumerate().map(one).collect();
    cells::shortened(&shown, 2, ", ", "<none>")
}

/// `3/5` for a Pods, Object or External metric, with ` (avg)` where a total is divided among pods.
fn shown_adapter_metric(metric: &MetricSpec, status: Option<&MetricStatus>) -> String {
    let (target, current) = match (&metric.pods, &metric.object, &metric.external) {
        (Some(source), ..) => {
            let current = status.and_then(|s| s.pods.as_ref()).map(|s| &s.current);
            return shown_target(&source.target, current);
        }
        (_, Some(source), _) => {
            (&source.target, status.and_then(|s| s.object.as_ref()).map(|s| &s.current))
        }
        (.., Some(source)) => {
            (&source.target, status.and_then(|s| s.external.as_ref()).map(|s| &s.current))
        }
        _ => return "<unknown type>".to_owned(),
    };
    match (&target.average_value, &target.value) {
        (None, Some(value)) => {
            let now = current.and_then(|c| c.value.as_ref());
            format!("{}/{}", now.map_or("<unknown>", |now| now.0.as_str()), value.0)
        }
        _ => format!("{} (avg)", shown_target(target, current)),
    }
}

fn shown_target(target: &MetricTarget, current: Option<&MetricValueStatus>) -> String {
    let unknown = || "<unknown>".to_owned();
    match (target.average_utilization, &target.average_value) {
        (Some(percent), _) => {
            let now = current.and_then(|c| c.average_utilization);
            let now = now.map_or_else(unknown, |now| format!("{now}%"));
            format!("{now}/{percent}%")
        }
        (None, Some(value)) => {
            let now = current.and_then(|c| c.average_value.clone());
            format!("{}/{}", now.map_or_else(unknown, |now| now.0), value.0)
        }
        (None, None) => unknown(),
    }
}

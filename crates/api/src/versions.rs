//! API version conversion. Each kind is stored in one version; requests and responses in other
//! served versions are converted. Custom resources need more steps, which are in
//! [`crate::served_kind`].

use k8s_openapi::api::autoscaling::v1;
use k8s_openapi::api::events::v1::Event;
use quorate_objects::{Kind, custom, kinds};
use schemars::{Schema, SchemaGenerator};
use serde_json::{Map, Value, json};

/// A served version of a kind other than its storage version.
#[derive(Clone, Copy)]
pub(crate) struct Version {
    pub group: &'static str,
    pub version: &'static str,
    /// The kind in its storage version.
    pub kind: &'static Kind,
    /// The kind that defines this version's table columns.
    pub shown: &'static Kind,
    /// Renamed top-level fields, as (name in this version, name in the storage version).
    renamed: &'static [(&'static str, &'static str)],
    /// Converts to the storage version, except for apiVersion and the `renamed` fields.
    to_stored: fn(&mut Value),
    /// The inverse of `to_stored`.
    from_stored: fn(&mut Value),
    /// Adds this version's schema to a generator and returns a reference to it. If `None`, the
    /// schema of `shown` is used.
    schema: Option<fn(&mut SchemaGenerator) -> Schema>,
}

/// The non-storage versions of built-in kinds.
static BUILTIN: &[Version] = &[
    Version {
        group: "autoscaling",
        version: "v1",
        kind: &kinds::HORIZONTAL_POD_AUTOSCALER,
        shown: &kinds::HORIZONTAL_POD_AUTOSCALER,
        renamed: &[],
        to_stored: autoscaler_to_v2,
        from_stored: autoscaler_to_v1,
        schema: Some(SchemaGenerator::subschema_for::<v1::HorizontalPodAutoscaler>),
    },
    Version {
        group: "events.k8s.io",
        version: "v1",
        kind: &kinds::EVENT,
        shown: &kinds::EVENT,
        renamed: &[
            ("regarding", "involvedObject"),
            ("note", "message"),
            ("reportingController", "reportingComponent"),
            ("deprecatedSource", "source"),
            ("deprecatedFirstTimestamp", "firstTimestamp"),
            ("deprecatedLastTimestamp", "lastTimestamp"),
            ("deprecatedCount", "count"),
        ],
        to_stored: |_| {},
        from_stored: |_| {},
        schema: Some(SchemaGenerator::subschema_for::<Event>),
    },
];

/// Prefix of the annotations that hold the HPA fields missing from `autoscaling/v1`, so that a
/// read-modify-write by a v1 client loses nothing.
const ROUND_TRIP_PREFIX: &str = "autoscaling.alpha.kubernetes.io/";

impl Version {
    /// All non-storage versions, built-in and custom.
    pub fn all() -> Vec<Self> {
        let custom = custom::other_versions().into_iter().map(|other| Self {
            group: other.kind.group,
            version: other.kind.version,
            kind: other.stored,
            shown: other.kind,
            renamed: &[],
            to_stored: |_| {},
            from_stored: |_| {},
            schema: None,
        });
        BUILTIN.iter().copied().chain(custom).collect()
    }

    pub fn find(group: &str, version: &str, plural: &str) -> Option<Self> {
        Self::all()
            .into_iter()
            .find(|one| one.version == version && one.group == group && one.kind.plural == plural)
    }

    /// Adds this version's schema to the generator's definitions and returns a reference to it.
    pub fn schema(&self, generator: &mut SchemaGenerator) -> Schema {
        match self.schema {
            Some(schema) => schema(generator),
            None => self.shown.schema(generator),
        }
    }

    pub fn api_version(&self) -> String {
        format!("{}/{}", self.group, self.version)
    }

    /// Rewrites a field selector to use the storage version's field names.
    pub fn field_selector(&self, text: &str) -> String {
        let part = |part: &str| {
            let part = part.trim();
            let (field, rest) = part.split_at(part.find(['.', '=', '!']).unwrap_or(part.len()));
            let renamed = self.renamed.iter().find(|(here, _)| *here == field);
            format!("{}{rest}", renamed.map_or(field, |(_, there)| *there))
        };
        text.split(',').map(part).collect::<Vec<_>>().join(",")
    }

    /// Converts an object of a built-in kind to the storage version. Leaves a custom resource
    /// unchanged, because it is first validated in its own version.
    pub fn store(&self, value: &mut Value) {
        if self.kind.is_custom() {
            return;
        }
        for (here, there) in self.renamed {
            rename(value, here, there);
        }
        (self.to_stored)(value);
        value["apiVersion"] = self.kind.api_version().into();
    }

    pub fn serve(&self, value: &mut Value) {
        for (here, there) in self.renamed {
            rename(value, there, here);
        }
        (self.from_stored)(value);
        custom::prune(self.shown, value);
        value["apiVersion"] = self.api_version().into();
    }
}

fn rename(value: &mut Value, from: &str, to: &str) {
    let Some(object) = value.as_object_mut() else { return };
    if let Some(content) = object.remove(from) {
        object.insert(to.to_owned(), content);
    }
}

fn is_cpu(metric: &Value) -> bool {
    metric["type"] == "Resource"
        && metric["resource"]["name"] == "cpu"
        && metric["resource"]["target"]["type"] == "Utilization"
}

fn take(value: &mut Value, part: &str, field: &str) -> Option<Value> {
    value.get_mut(part)?.as_object_mut()?.remove(field)
}

/// Keeps a field that `autoscaling/v1` lacks in an annotation, unless it is an empty list.
fn keep(value: &mut Value, field: &str, content: Option<Value>) {
    let Some(content) = content.filter(|content| !content.as_array().is_some_and(Vec::is_empty))
    else {
        return;
    };
    let metadata = &mut value["metadata"];
    if !metadata["annotations"].is_object() {
        metadata["annotations"] = Value::Object(Map::new());
    }
    metadata["annotations"][format!("{ROUND_TRIP_PREFIX}{field}")] = content.to_string().into();
}

/// The inverse of [`keep`].
fn take_kept(value: &mut Value, field: &str) -> Option<Value> {
    let metadata = value.get_mut("metadata")?.as_object_mut()?;
    let annotations = metadata.get_mut("annotations")?.as_object_mut()?;
    let text = annotations.remove(&format!("{ROUND_TRIP_PREFIX}{field}"))?;
    if annotations.is_empty() {
        metadata.remove("annotations");
    }
    serde_json::from_str(text.as_str()?).ok()
}

fn status_to_v2(value: &mut Value) {
    let cpu = take(value, "status", "currentCPUUtilizationPercentage").map(|percent| {
        let current = json!({"averageUtilization": percent});
        json!([{"type": "Resource", "resource": {"name": "cpu", "current": current}}])
    });
    let metrics = take_kept(value, "current-metrics").or(cpu);
    let conditions = take_kept(value, "conditions");
    let Some(status) = value.get_mut("status").and_then(Value::as_object_mut) else { return };
    for (field, content) in [("currentMetrics", metrics), ("conditions", conditions)] {
        if let Some(content) = content {
            status.insert(field.into(), content);
        }
    }
}

fn status_to_v1(value: &mut Value) {
    let metrics = take(value, "status", "currentMetrics");
    let conditions = take(value, "status", "conditions");
    let mut all = metrics.as_ref().and_then(Value::as_array).into_iter().flatten();
    let cpu = all.find(|one| one["type"] == "Resource" && one["resource"]["name"] == "cpu");
    let percent = cpu.and_then(|cpu| cpu["resource"]["current"]["averageUtilization"].as_i64());
    if let Some(percent) = percent {
        value["status"]["currentCPUUtilizationPercentage"] = percent.into();
    }
    // Both are required in this version, and generated clients reject an object without them.
    for field in ["currentReplicas", "desiredReplicas"] {
        if value["status"][field].is_null() {
            value["status"][field] = json!(0);
        }
    }
    keep(value, "current-metrics", metrics);
    keep(value, "conditions", conditions);
}

fn autoscaler_to_v2(value: &mut Value) {
    let mut metrics = Vec::new();
    if let Some(percent) = take(value, "spec", "targetCPUUtilizationPercentage") {
        let target = json!({"type": "Utilization", "averageUtilization": percent});
        metrics.push(json!({
            "type": "Resource", "resource": {"name": "cpu", "target": target},
        }));
    }
    status_to_v2(value);
    let (others, behavior) = (take_kept(value, "metrics"), take_kept(value, "behavior"));
    metrics.extend(others.as_ref().and_then(Value::as_array).into_iter().flatten().cloned());
    // A `spec` that is not an object is rejected later, during decoding.
    let Some(spec) = value.get_mut("spec").and_then(Value::as_object_mut) else { return };
    if !metrics.is_empty() {
        spec.insert("metrics".into(), metrics.into());
    }
    if let Some(behavior) = behavior {
        spec.insert("behavior".into(), behavior);
    }
}

fn autoscaler_to_v1(value: &mut Value) {
    let metrics = take(value, "spec", "metrics");
    let metrics = metrics.as_ref().and_then(Value::as_array).cloned().unwrap_or_default();
    let behavior = take(value, "spec", "behavior");
    let percent = metrics.iter().find(|metric| is_cpu(metric));
    let percent = percent.map(|cpu| cpu["resource"]["target"]["averageUtilization"].clone());
    let others: Vec<Value> = match metrics.iter().position(is_cpu) {
        Some(cpu) => {
            metrics.iter().enumerate().filter(|(i, _)| *i != cpu).map(|(_, m)| m.clone()).collect()
        }
        None => metrics,
    };
    if let Some(percent) = percent {
        value["spec"]["targetCPUUtilizationPercentage"] = percent;
    }
    keep(value, "metrics", Some(Value::from(others)));
    keep(value, "behavior", behavior);
    status_to_v1(value);
}

#[cfg(test)]
#[path = "versions_test.rs"]
mod tests;

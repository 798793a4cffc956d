//! Size limits on the parts of an object that are copied most. Every replica has its own copy of a
//! pod template, on each master and on its node, and every cached object has its metadata decoded.

use serde_json::{Map, Value};

use super::fields::pod_spec_path;
use crate::count;
use crate::error::{FieldError, FieldErrorKind, Invalid};
use crate::kind::{Kind, name_of};

/// Limit on the [`count`] of a pod spec: about 1,700 variables, mounts or other list items.
const MAX_POD_SPEC: usize = 32_000;
/// Limit on the number of labels, and of annotations.
const MAX_ENTRIES: usize = 4_096;
/// Limit on a pod's containers and init containers together. Each costs its node a process outside
/// the pod's resource limits.
pub const MAX_CONTAINERS: usize = 256;
/// Limit on a pod's volumes. Each costs its node a directory or a mount.
pub const MAX_VOLUMES: usize = 1_024;

/// Checks a client's write. A part of the `old` object that is over its limit may stay as large.
///
/// # Errors
/// When a part is too large.
pub fn check(kind: &Kind, new: &Value, old: Option<&Value>) -> Result<(), Invalid> {
    let mut errors = Vec::new();
    let mut limit = |path: &str, size: fn(&Value) -> usize, limit: usize, what: &str| {
        let of = |object: &Value| size(path.split('.').fold(object, |value, field| &value[field]));
        let found = of(new);
        if found > limit && old.is_none_or(|old| found > of(old)) {
            let text = format!("may have at most {limit} {what}");
            errors.push(FieldError::new(FieldErrorKind::TooLong, path, None, text));
        }
    };
    let spec = pod_spec_path(kind);
    let template = spec.and_then(|path| path.strip_suffix("spec")).filter(|path| !path.is_empty());
    for prefix in [""].into_iter().chain(template) {
        for field in ["labels", "annotations"] {
            let entries = |value: &Value| value.as_object().map_or(0, Map::len);
            let what = "entries; put bulk data into a ConfigMap";
            limit(&format!("{prefix}metadata.{field}"), entries, MAX_ENTRIES, what);
        }
    }
    if let Some(path) = spec {
        let what = "values, where a map in a list counts as 16; use envFrom for many variables, or \
                    split the pod";
        limit(path, count::of_value, MAX_POD_SPEC, what);
        let containers = |spec: &Value| items(&spec["containers"]) + items(&spec["initContainers"]);
        limit(path, containers, MAX_CONTAINERS, "containers and initContainers; split the pod");
        limit(&format!("{path}.volumes"), items, MAX_VOLUMES, "items; split the pod");
    }
    if errors.is_empty() { Ok(()) } else { Err(Invalid::new(kind, name_of(new), errors)) }
}

fn items(list: &Value) -> usize {
    list.as_array().map_or(0, Vec::len)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::kinds;

    #[test]
    fn a_pod_that_no_agent_would_start_is_refused() {
        let list = |count: usize| vec![json!({}); count];
        let error = |spec: Value| check(&kinds::POD, &json!({"spec": spec}), None).err();
        assert!(error(json!({"containers": list(256), "volumes": list(1024)})).is_none());
        for (spec, text) in [
            (json!({"containers": list(256), "initContainers": list(1)}), "256 containers"),
            (json!({"volumes": list(1025)}), "spec.volumes"),
        ] {
            assert!(error(spec).is_some_and(|error| error.to_string().contains(text)), "{text}");
        }
    }

    #[test]
    fn large_parts_are_refused_unless_already_stored() {
        let with = |variables: usize, labels: usize| {
            let env = vec![json!({"name": "a", "value": "b"}); variables];
            let labels: Map<_, _> = (0..labels).map(|n| (n.to_string(), json!(""))).collect();
            let pod =
                json!({"metadata": {"labels": labels}, "spec": {"containers": [{"env": env}]}});
            json!({"spec": {"template": pod}})
        };
        let error = |new: &Value, old: Option<&Value>| {
            check(&kinds::DEPLOYMENT, new, old).err().map(|error| error.to_string())
        };
        assert_eq!(error(&with(1700, MAX_ENTRIES), None), None);
        for (large, path) in [(with(1800, 0), "template.spec"), (with(0, 5000), "metadata.labels")]
        {
            assert!(error(&large, None).is_some_and(|text| text.contains(path)), "{path}");
            assert_eq!(error(&large, Some(&large)), None);
            assert!(error(&with(1900, 6000), Some(&large)).is_some_and(|text| text.contains(path)));
        }
    }
}

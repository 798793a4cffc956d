//! Runtime handler labels. An agent labels its node with each runtime of its container engine, and
//! admission adds the label of a RuntimeClass's handler to the pod's `nodeSelector`. That keeps the
//! pod off nodes without the runtime, and tells the agent the handler in a field that is immutable.

use k8s_openapi::api::core::v1::PodSpec;

const PREFIX: &str = "runtime.quorate.dev/";

/// The key and value of a handler's label.
#[must_use]
pub fn label(handler: &str) -> (String, String) {
    (format!("{PREFIX}{handler}"), "true".to_owned())
}

/// The handler that a label key stands for.
#[must_use]
pub fn of_label(key: &str) -> Option<&str> {
    key.strip_prefix(PREFIX)
}

/// The pod's handler; `None` for a pod without a RuntimeClass.
///
/// # Errors
/// If the pod names a class but does not select exactly one handler.
pub fn of_pod(spec: &PodSpec) -> Result<Option<&str>, String> {
    let Some(class) = spec.runtime_class_name.as_deref().filter(|name| !name.is_empty()) else {
        return Ok(None);
    };
    let mut handlers = spec.node_selector.iter().flatten().filter_map(|(key, _)| of_label(key));
    match (handlers.next(), handlers.next()) {
        (Some(handler), None) => Ok(Some(handler)),
        _ => Err(format!(
            "the handler of RuntimeClass \"{class}\" is unknown, because spec.nodeSelector does \
             not have exactly one {PREFIX} key; upgrade all masters and create the pod again"
        )),
    }
}

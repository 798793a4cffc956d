//! Runtime handler labels. An agent labels its node with each runtime of its container engine, and
//! admission adds the label of a RuntimeClass's handler to the pod's node affinity. That keeps the
//! pod off nodes without the runtime, unless no node has it, and tells the agent the handler in a
//! field that is immutable. Stored pods may have it in their `nodeSelector` instead.

use k8s_openapi::api::core::v1::{NodeSelectorRequirement, PodSpec};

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

/// The requirement that admission adds to each term of a pod's required node affinity. No node has
/// the second value, which distinguishes it from a user's own requirement on the label.
#[must_use]
pub fn requirement(handler: &str) -> NodeSelectorRequirement {
    let (key, value) = label(handler);
    let values = Some(vec![value, "runtime-class".to_owned()]);
    NodeSelectorRequirement { key, operator: "In".to_owned(), values }
}

/// The handler, if this is a [`requirement`].
#[must_use]
pub fn of_requirement(one: &NodeSelectorRequirement) -> Option<&str> {
    of_label(&one.key).filter(|handler| *one == requirement(handler))
}

/// The handler of each [`requirement`] of a pod.
fn in_affinity(spec: &PodSpec) -> impl Iterator<Item = &str> {
    spec.affinity
        .iter()
        .filter_map(|all| all.node_affinity.as_ref())
        .filter_map(|node| node.required_during_scheduling_ignored_during_execution.as_ref())
        .flat_map(|required| &required.node_selector_terms)
        .flat_map(|term| term.match_expressions.iter().flatten())
        .filter_map(of_requirement)
}

/// The pod's handler; `None` for a pod without a RuntimeClass.
///
/// # Errors
/// If the pod names a class but does not select exactly one handler.
pub fn of_pod(spec: &PodSpec) -> Result<Option<&str>, String> {
    let Some(class) = spec.runtime_class_name.as_deref().filter(|name| !name.is_empty()) else {
        return Ok(None);
    };
    let selected = spec.node_selector.iter().flatten().filter_map(|(key, _)| of_label(key));
    let mut handlers = selected.chain(in_affinity(spec));
    match handlers.next() {
        Some(handler) if handlers.all(|other| other == handler) => Ok(Some(handler)),
        _ => Err(format!(
            "the handler of RuntimeClass \"{class}\" is unknown, because the pod does \
             not select exactly one {PREFIX} label; upgrade all masters and create the pod again"
        )),
    }
}

//! Table cells that several kinds share, formatted as by kubectl.

use k8s_openapi::api::core::v1::PodSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;

use crate::Selector;

/// The first `max` items and how many more there are, or `empty`.
pub(super) fn shortened(list: &[String], max: usize, separator: &str, empty: &str) -> String {
    match list.len() {
        0 => empty.to_owned(),
        count if count > max => {
            format!("{} + {} more...", list[..max].join(separator), count - max)
        }
        _ => list.join(separator),
    }
}

/// The columns CONTAINERS and IMAGES.
pub(super) fn containers(pod: Option<&PodSpec>) -> (String, String) {
    let containers = pod.map(|pod| pod.containers.as_slice()).unwrap_or_default();
    let names: Vec<&str> = containers.iter().map(|one| one.name.as_str()).collect();
    let images: Vec<&str> = containers.iter().filter_map(|one| one.image.as_deref()).collect();
    (names.join(","), images.join(","))
}

/// The column SELECTOR; empty if the selector is invalid.
pub(super) fn selector(selector: &LabelSelector) -> String {
    Selector::from_label_selector(selector).map(|parsed| parsed.to_string()).unwrap_or_default()
}

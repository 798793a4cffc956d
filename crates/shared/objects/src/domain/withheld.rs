//! Placeholders that an agent receives for ConfigMaps and Secrets over its memory budget. Unlike a
//! missing object, a placeholder fails optional references too, so no pod runs with part of its
//! configuration.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

/// Marks a placeholder. The value is the reason, with its remedy.
pub const ANNOTATION: &str = "quorate.dev/withheld";

/// Why the object's content was withheld, if it is a placeholder.
#[must_use]
pub fn reason(metadata: &ObjectMeta) -> Option<&str> {
    metadata.annotations.as_ref()?.get(ANNOTATION).map(String::as_str)
}

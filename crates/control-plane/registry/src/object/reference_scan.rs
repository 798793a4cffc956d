//! Reference scan: tells from a pod's JSON, without decoding it, that it references no other objects.

use std::sync::LazyLock;

use memchr::memmem::Finder;

use super::Object;

/// A pod whose JSON has none of these fields, and no ConfigMap volume but the token volume,
/// references only the CA certificate's ConfigMap.
const REFERENCE_FIELDS: [&str; 8] = [
    "secret",
    "nodePublishSecretRef",
    "persistentVolumeClaim",
    "ephemeral",
    "imagePullSecrets",
    "envFrom",
    "valueFrom",
    "automountServiceAccountToken",
];
/// The ConfigMap source of the token volume, as it is stored.
const TOKEN_VOLUME_SOURCE: &[u8] =
    br#""configMap":{"items":[{"key":"ca.crt","path":"ca.crt"}],"name":"kube-root-ca.crt"}"#;

/// Building a finder costs more than its search.
static FIELD_FINDERS: LazyLock<[Finder<'static>; 8]> = LazyLock::new(|| {
    REFERENCE_FIELDS.map(|field| Finder::new(&format!("\"{field}\"")).into_owned())
});
static CONFIG_MAP_FINDER: LazyLock<Finder<'static>> =
    LazyLock::new(|| Finder::new("\"configMap\""));

/// Whether the pod must be decoded to find its references.
pub(crate) fn may_have_references(object: &Object) -> bool {
    let json: &[u8] = &object.json;
    CONFIG_MAP_FINDER.find_iter(json).any(|at| !json[at..].starts_with(TOKEN_VOLUME_SOURCE))
        || FIELD_FINDERS.iter().any(|field| field.find(json).is_some())
}

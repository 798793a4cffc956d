//! Reference scan: tells from a pod's JSON, without decoding it, that it references no other objects.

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

/// Whether the pod must be decoded to find its references.
pub(crate) fn may_have_references(object: &Object) -> bool {
    let json: &[u8] = &object.json;
    let mut config_maps = memchr::memmem::find_iter(json, b"\"configMap\"");
    config_maps.any(|at| !json[at..].starts_with(TOKEN_VOLUME_SOURCE))
        || REFERENCE_FIELDS.iter().any(|member| object.mentions(member))
}

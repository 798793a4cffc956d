//! Objects that every namespace has, so that its pods can reach the API.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

/// The ConfigMap with the cluster's CA certificate.
pub const ROOT_CA: &str = "kube-root-ca.crt";
/// The service account of pods that name none.
pub const DEFAULT: &str = "default";

/// Type of the Secrets that hold a token which does not expire.
pub const TOKEN_SECRET_TYPE: &str = "kubernetes.io/service-account-token";
/// Namespace of [`KEY_SECRET`].
pub const KEY_NAMESPACE: &str = "kube-system";
/// The Secret with the key that signs tokens.
pub const KEY_SECRET: &str = "service-account-key";
/// Its field with that key, in PKCS #8.
pub const KEY_FIELD: &str = "key.der";
/// Its field with the replaced key, which still verifies tokens until a rotation is finished.
pub const PREVIOUS_KEY_FIELD: &str = "previous.der";
/// Annotation with the ID of a signing key: on [`KEY_SECRET`] the current one, and on a token Secret
/// the one that signed its token. A cluster's first key has none.
pub const KEY_ID: &str = "quorate.dev/signing-key";

/// The value of [`KEY_ID`].
#[must_use]
pub fn key_id(meta: &ObjectMeta) -> Option<&str> {
    meta.annotations.as_ref()?.get(KEY_ID).map(String::as_str)
}

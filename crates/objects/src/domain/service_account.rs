//! Objects that every namespace has, so that its pods can reach the API.

/// The ConfigMap with the cluster's CA certificate.
pub const ROOT_CA: &str = "kube-root-ca.crt";
/// The service account of pods that name none.
pub const DEFAULT: &str = "default";

//! Ingress constants that validation and admission share.

/// The annotation that named an Ingress's class before `spec.ingressClassName` existed.
pub const CLASS_ANNOTATION: &str = "kubernetes.io/ingress.class";

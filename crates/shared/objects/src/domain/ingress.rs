//! Shared constants of Ingresses.

/// The annotation that named an Ingress's class before `spec.ingressClassName` existed.
pub const CLASS_ANNOTATION: &str = "kubernetes.io/ingress.class";
/// Where the Traefik addon and ingress-nginx are installed.
pub const CONTROLLER_NAMESPACES: [&str; 2] = ["ingress-nginx", "traefik"];

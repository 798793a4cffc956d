//! The 404 for resources that Kubernetes serves at the version in `/version`, and Quorate does not.

use axum::http::StatusCode;
use quorate_serve::kubernetes_status::StatusError;

/// The error for a resource that is neither built in nor defined by a CRD.
pub(super) fn error(group: &str, version: &str, resource: &str) -> StatusError {
    let remedy = match (group, resource) {
        (
            "admissionregistration.k8s.io",
            "mutatingadmissionpolicies" | "mutatingadmissionpolicybindings",
        ) => "use a mutating webhook",
        ("certificates.k8s.io", "clustertrustbundles") => "use a ConfigMap",
        ("certificates.k8s.io", "podcertificaterequests") => "use a Secret",
        ("metrics.k8s.io", "nodes" | "pods") => "use metrics.k8s.io/v1beta1",
        ("resource.k8s.io", _) => "request extended resources instead",
        ("storagemigration.k8s.io", "storageversionmigrations") => {
            "update each object to store it again"
        }
        _ => return StatusError::no_resource(),
    };
    let text = format!("Quorate does not serve {resource} of {group}/{version}; {remedy}");
    StatusError::new(StatusCode::NOT_FOUND, "NotFound", text)
}

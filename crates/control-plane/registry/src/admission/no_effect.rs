//! Warnings about objects that are stored, but that nothing in the cluster acts on.

use quorate_objects::kinds;
use quorate_objects::signing_request::CLIENT_SIGNER;

use crate::object::Object;

/// The warning for an object that a client has written, if it has no effect.
pub(super) fn warning(object: &Object) -> Option<String> {
    let kind = object.kind;
    let reason = if *kind == kinds::SERVICE_CIDR {
        "ClusterIPs come only from the --service-cidr that the cluster was created with"
    } else if *kind == kinds::IP_ADDRESS {
        "it reserves no address; to hold a ClusterIP, create a Service with it"
    } else if *kind == kinds::CERTIFICATE_SIGNING_REQUEST {
        let signer = object.field("spec.signerName")?;
        return (signer.starts_with("kubernetes.io/") && signer != CLIENT_SIGNER).then(|| {
            format!(
                "spec.signerName: Quorate does not sign for {signer}, only for {CLIENT_SIGNER}; \
                 nodes get their certificates from `quorate join`"
            )
        });
    } else {
        return None;
    };
    Some(format!("this {kind} is stored but has no effect: {reason}"))
}

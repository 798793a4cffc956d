//! CertificateSigningRequest kind: validation and table columns. The API server checks the PEM
//! content of the request and the certificate.

use std::collections::BTreeSet;

use jiff::Timestamp;
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;

use crate::domain::signing_request::{APPROVED, DENIED, FAILED, certificate, conditions, has};
use crate::error::Errors;
use crate::kind::{Typed, kind};
use crate::validation::names::{self, Check};
use crate::values::time;

const MIN_EXPIRATION_SECONDS: i32 = 600;
const MAX_SIGNER_NAME_BYTES: usize = 571;
const USAGES: [&str; 23] = [
    "any",
    "cert sign",
    "client auth",
    "code signing",
    "content commitment",
    "crl sign",
    "data encipherment",
    "decipher only",
    "digital signature",
    "email protection",
    "encipher only",
    "ipsec end system",
    "ipsec tunnel",
    "ipsec user",
    "key agreement",
    "key encipherment",
    "microsoft sgc",
    "netscape sgc",
    "ocsp signing",
    "s/mime",
    "server auth",
    "signing",
    "timestamping",
];

kind!(CertificateSigningRequest {
    singular: "certificatesigningrequest",
    short_names: &["csr"],
    has_status: true,
    // An approved request that came back would be signed again, even for a revoked user.
    on_restore: Keep,
    selectable: &["spec.signerName"],
    columns: ["NAME", "AGE", "SIGNERNAME", "REQUESTOR", "REQUESTEDDURATION", "CONDITION"],
});

impl Typed for CertificateSigningRequest {
    fn set_defaults(&mut self) {
        self.status.get_or_insert_default();
    }

    fn validate(&self, errors: &mut Errors) {
        let spec = &self.spec;
        if spec.request.0.is_empty() {
            errors.required("spec.request", "");
        }
        errors.check("spec.signerName", Some(spec.signer_name.as_str()), signer_name);
        if let Some(seconds) = spec.expiration_seconds.filter(|it| *it < MIN_EXPIRATION_SECONDS) {
            let text = format!("must be at least {MIN_EXPIRATION_SECONDS}");
            errors.invalid("spec.expirationSeconds", seconds, text);
        }
        let mut seen = BTreeSet::new();
        for (index, usage) in spec.usages.iter().flatten().enumerate() {
            let path = format!("spec.usages[{index}]");
            errors.one_of(path.as_str(), Some(usage.as_str()), &USAGES);
            if !seen.insert(usage) {
                errors.duplicate(path, usage);
            }
        }
        if seen.is_empty() {
            errors.required("spec.usages", "");
        }
        validate_conditions(self, errors);
    }

    fn validate_update(&self, old: &Self, errors: &mut Errors) {
        if self.spec != old.spec {
            errors.forbidden("spec", "is immutable; create a new request");
        }
        for condition in [APPROVED, DENIED, FAILED] {
            if has(old, condition) && !has(self, condition) {
                let text = format!("updates may not remove a condition of type {condition:?}");
                errors.forbidden("status.conditions", text);
            }
        }
        if !certificate(old).is_empty() && certificate(self) != certificate(old) {
            let text = "updates may not modify existing certificate content";
            errors.forbidden("status.certificate", text);
        }
    }

    fn cells(&self, _now: Timestamp) -> Vec<String> {
        let spec = &self.spec;
        let decision = [DENIED, APPROVED].into_iter().find(|condition| has(self, condition));
        let mut state = vec![decision.unwrap_or("Pending")];
        state.extend(has(self, FAILED).then_some(FAILED));
        state.extend((!certificate(self).is_empty()).then_some("Issued"));
        let duration = spec.expiration_seconds.map(|seconds| time::duration(seconds.into()));
        vec![
            spec.signer_name.clone(),
            spec.username.clone().unwrap_or_default(),
            duration.unwrap_or_else(|| "<none>".to_owned()),
            state.join(","),
        ]
    }
}

fn signer_name(text: &str) -> Check {
    if text == "kubernetes.io/legacy-unknown" {
        return Err("the legacy signerName is not allowed via this API version".into());
    }
    let parts = text.split_once('/').filter(|(domain, _)| domain.contains('.'));
    let Some((domain, path)) = parts.filter(|_| text.len() <= MAX_SIGNER_NAME_BYTES) else {
        return Err("must be a domain and a path, such as example.com/signer-name".into());
    };
    names::dns1123_subdomain(domain)?;
    domain.split('.').try_for_each(names::dns1123_label)?;
    path.split('.').try_for_each(names::dns1123_subdomain)
}

fn validate_conditions(request: &CertificateSigningRequest, errors: &mut Errors) {
    let mut seen = BTreeSet::new();
    for (index, condition) in conditions(request).iter().enumerate() {
        let at = |field: &str| format!("status.conditions[{index}].{field}");
        let name = condition.type_.as_str();
        if name.is_empty() {
            errors.required(at("type"), "");
        } else if !seen.insert(name) {
            errors.duplicate(at("type"), name);
        }
        let is_final = [APPROVED, DENIED, FAILED].contains(&name);
        let allowed: &[&str] = if is_final { &["True"] } else { &["False", "True", "Unknown"] };
        errors.one_of(at("status"), Some(condition.status.as_str()), allowed);
    }
    if has(request, APPROVED) && has(request, DENIED) {
        let text = "Approved and Denied conditions are mutually exclusive";
        errors.invalid("status.conditions", DENIED, text);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::kinds_test::{with, wrong};

    #[test]
    fn validation() {
        let request = json!({
            "apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest",
            "metadata": {"name": "Ann@example.com"},
            "spec": {"request": "YQ==", "signerName": "example.com/a.b", "usages": ["client auth"]},
        });
        assert_eq!(wrong(request.clone()), [""; 0]);
        let condition = |name: &str, status: &str| json!({"type": name, "status": status});
        let both = [condition("Approved", "True"), condition("Denied", "True")];
        for (pointer, value, path) in [
            ("/spec/signerName", json!("example/a"), "signerName"),
            ("/spec/signerName", json!("example.com/a/b"), "signerName"),
            ("/spec/signerName", json!("kubernetes.io/legacy-unknown"), "signerName"),
            ("/spec/expirationSeconds", json!(599), "expirationSeconds"),
            ("/spec/usages", json!([]), "usages"),
            ("/spec/usages", json!(["login"]), "usages[0]"),
            ("/status", json!({"conditions": [condition("Approved", "False")]}), "[0].status"),
            ("/status", json!({"conditions": both}), "mutually exclusive"),
        ] {
            let errors = wrong(with(request.clone(), pointer, value));
            assert!(errors.len() == 1 && errors[0].contains(path), "{pointer}: {errors:?}");
        }
    }
}

use rcgen::{CertificateParams, DnType, KeyPair};
use serde_json::json;

use super::*;

/// The description's lines, without their padding.
fn described(pem: &str) -> Vec<String> {
    let spec = json!({"request": STANDARD.encode(pem), "signerName": "example.com/signer",
        "username": "jo", "expirationSeconds": 600});
    let value = json!({"apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest",
        "metadata": {"name": "jo"}, "spec": spec});
    let mut w = Writer::new(time::timestamp());
    describe(&value, &mut w);
    w.finish().lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect()
}

#[test]
fn shows_the_subject_and_the_alternative_names() {
    let hosts = ["a.example.com", "192.0.2.1", "b.example.com"].map(str::to_owned);
    let mut params = CertificateParams::new(hosts).unwrap();
    params.distinguished_name.push(DnType::CommonName, "jo\nStatus: Approved");
    params.distinguished_name.push(DnType::OrganizationName, "system:masters");
    let request = params.serialize_request(&KeyPair::generate().unwrap()).unwrap();
    let expected = [
        "Requested Duration: 10m",
        "Usages: <none>",
        "Status: Pending",
        "Subject:",
        r"Common Name: jo\nStatus: Approved",
        "Organization: system:masters",
        "Subject Alternative Names:",
        "DNS Names: a.example.com",
        "b.example.com",
        "IP Addresses: 192.0.2.1",
    ];
    let lines = described(&request.pem().unwrap());
    assert_eq!(lines[lines.len() - expected.len()..], expected);
}

#[test]
fn says_why_a_request_is_unreadable() {
    let lines = described("nonsense");
    assert!(lines.last().unwrap().starts_with("Subject: <unreadable: PEM block"), "{lines:?}");
}

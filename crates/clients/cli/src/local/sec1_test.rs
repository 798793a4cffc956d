use quorate_pki::{CertificateAuthority, LiveTls, Profile};

use super::from_pkcs8;

#[test]
fn an_issued_key_still_matches_its_certificate() {
    let tls = CertificateAuthority::new().unwrap().issue(&Profile::user("alice")).unwrap();
    let key = from_pkcs8(&tls.key).unwrap();
    assert!(key.starts_with("-----BEGIN EC PRIVATE KEY-----\n"), "{key}");
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("ca.crt"), &tls.ca).unwrap();
    tls.save(dir.path(), "alice").unwrap();
    let live = LiveTls::load(dir.path(), "alice").unwrap();
    std::fs::write(dir.path().join("alice.key"), key).unwrap();
    // A reload checks the key against the certificate.
    assert!(live.reload().unwrap());
}

#[test]
fn other_keys_are_not_converted() {
    let p384 = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P384_SHA384).unwrap();
    assert_eq!(from_pkcs8(&p384.serialize_pem()), None);
    assert_eq!(from_pkcs8("not a key"), None);
}

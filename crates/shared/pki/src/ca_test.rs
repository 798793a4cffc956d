use super::*;
use crate::{CertificateInfo, NODE_LIFETIME, NODES, Subject, fingerprint, issuer_in, save_bundle};

fn subject(certificate: &str) -> Subject {
    let (_, pem) = x509_parser::pem::parse_x509_pem(certificate.as_bytes()).unwrap();
    Subject::of(&pem.contents).unwrap()
}

#[test]
fn a_request_gets_a_certificate_for_what_the_signer_says() {
    let authority = CertificateAuthority::new().unwrap();
    let (key, request) = request().unwrap();
    let signed = authority.sign(&Profile::node("n1"), &request).unwrap();
    let organisations = vec![NODES.to_owned()];
    let common_name = "system:node:n1".to_owned();
    assert_eq!(subject(&signed), Subject { common_name, organisations });
    // It is for that key, and of that authority.
    let tls = Tls { ca: authority.certificate().to_owned(), cert: signed, key };
    let (_, ca) = x509_parser::pem::parse_x509_pem(tls.ca.as_bytes()).unwrap();
    let (_, cert) = x509_parser::pem::parse_x509_pem(tls.cert.as_bytes()).unwrap();
    let (ca, cert) = (ca.parse_x509().unwrap(), cert.parse_x509().unwrap());
    cert.verify_signature(Some(ca.public_key())).unwrap();
    let own = KeyPair::from_pem(&tls.key).unwrap();
    assert_eq!(cert.public_key().subject_public_key.data.as_ref(), own.public_key_raw());
    for wrong in ["", "no request", tls.cert.as_str()] {
        assert!(authority.sign(&Profile::admin(), wrong).is_err(), "{wrong:?}");
    }
}

#[test]
fn an_authority_is_read_again_as_it_was() {
    let dir = tempfile::tempdir().unwrap();
    let authority = CertificateAuthority::new().unwrap();
    std::fs::write(dir.path().join("ca.crt"), authority.certificate()).unwrap();
    assert!(CertificateAuthority::load(dir.path()).unwrap().is_none(), "without its key");
    std::fs::write(dir.path().join("ca.key"), authority.key()).unwrap();
    let again = CertificateAuthority::load(dir.path()).unwrap().unwrap();
    assert_eq!((again.certificate(), again.key()), (authority.certificate(), authority.key()));
    std::fs::write(dir.path().join("ca.key"), "x").unwrap();
    let error = CertificateAuthority::load(dir.path()).unwrap_err().to_string();
    assert!(error.contains("ca.key"), "{error}");
}

#[test]
fn each_key_finds_its_certificate_in_a_bundle() {
    let dir = tempfile::tempdir().unwrap();
    let [old, new, foreign] = [(); 3].map(|()| CertificateAuthority::new().unwrap());
    let bundle = format!("{}{}", new.certificate(), old.certificate());
    save_bundle(dir.path(), &bundle).unwrap();
    for (file, authority) in [("ca.key", &old), ("ca-next.key", &new)] {
        std::fs::write(dir.path().join(file), authority.key()).unwrap();
        let loaded = CertificateAuthority::load_key(dir.path(), file).unwrap().unwrap();
        assert_eq!(loaded.certificate(), authority.certificate());
        let tls = loaded.issue(&Profile::admin()).unwrap();
        assert_eq!(tls.ca, bundle);
        assert_eq!(issuer_in(&bundle, &tls.cert), fingerprint(authority.certificate()));
    }
    assert_eq!(issuer_in(&bundle, &foreign.issue(&Profile::admin()).unwrap().cert), None);
    let error = CertificateAuthority::from_pem(bundle, &foreign.key()).unwrap_err();
    assert!(matches!(error, CertificateError::KeyMismatch), "{error}");
}

#[test]
fn a_renewed_certificate_keeps_subject_hosts_and_id() {
    let authority = CertificateAuthority::new().unwrap();
    let profile = Profile::master(&["fd00::1".to_owned()], Some([10, 96, 0, 1].into()));
    let first = authority.issue(&profile).unwrap().info().unwrap();
    assert_eq!((&first.hosts, first.serves), (&profile.hosts, true));
    let renewing = Profile::renewing(&first).valid_for(Some(NODE_LIFETIME));
    let second = authority.issue(&renewing).unwrap().info().unwrap();
    assert_eq!(second.not_after - second.not_before, 90 * 86_400 + 3600);
    let (not_before, not_after) = (first.not_before, first.not_after);
    assert_eq!(CertificateInfo { not_before, not_after, ..second }, first);
    assert_ne!(authority.issue(&profile).unwrap().info().unwrap().id, first.id);
}

#[test]
fn a_request_proves_possession_of_one_key() {
    let tls = CertificateAuthority::new().unwrap().issue(&Profile::node("n1")).unwrap();
    assert!(request_matches(&request_for(&tls.key).unwrap(), &tls.cert));
    assert!(!request_matches(&request().unwrap().1, &tls.cert));
    assert!(!request_matches("", &tls.cert));
}

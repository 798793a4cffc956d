use quorate_pki::{CertificateAuthority, NODE_LIFETIME, Profile};

use super::super::finding::Level;
use super::*;
use crate::local::pki;

const DAY: i64 = 24 * 3600;

#[test]
fn expiry_foreign_issuers_and_open_keys_are_found() {
    let dir = tempfile::tempdir().unwrap();
    let authority = CertificateAuthority::new().unwrap();
    let profile = Profile::node("n1").valid_for(Some(NODE_LIFETIME));
    pki::write_ca(dir.path(), &authority).unwrap();
    pki::write(dir.path(), "node-n1", &authority.issue(&profile).unwrap()).unwrap();
    let now = quorate_objects::time::timestamp().as_second();
    let last = |days: i64| check(dir.path(), now + days * DAY).pop().unwrap();
    let levels = [-1, 0, 50, 80, 91].map(|days| last(days).level);
    assert_eq!(levels, [Level::Failure, Level::Ok, Level::Ok, Level::Warning, Level::Failure]);
    assert!(last(91).remedy.contains("quorate join"));

    pki::write_ca(dir.path(), &CertificateAuthority::new().unwrap()).unwrap();
    assert_eq!(last(0).message, "node-n1.crt was not issued by a CA in ca.crt");
    fs::set_permissions(dir.path().join("node-n1.key"), fs::Permissions::from_mode(0o644)).unwrap();
    assert!(last(0).remedy.starts_with("chmod 600"));
}

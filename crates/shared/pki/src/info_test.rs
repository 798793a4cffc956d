use super::*;
use crate::{CertificateAuthority, Profile};

#[test]
fn renewal_is_due_after_half_of_the_lifetime_without_the_backdating() {
    let profile = Profile::node("n1").valid_for(Some(Duration::from_secs(1000)));
    let info = CertificateAuthority::new().unwrap().issue(&profile).unwrap().info().unwrap();
    assert_eq!((info.serves, Some(info.lifetime())), (false, profile.lifetime));
    let aged = |seconds: i64| {
        let (not_before, not_after) = (info.not_before - seconds, info.not_after - seconds);
        let aged = CertificateInfo { not_before, not_after, ..info.clone() };
        (aged.is_due(), aged.is_expired())
    };
    assert_eq!([0, 500, 1000].map(aged), [(false, false), (true, false), (true, true)]);
}

#[test]
fn a_certificate_without_an_id_is_identified_by_its_key() {
    let key = rcgen::KeyPair::generate().unwrap();
    let id = |key: &rcgen::KeyPair| {
        let certificate = rcgen::CertificateParams::default().self_signed(key).unwrap();
        CertificateInfo::from_pem(&certificate.pem()).unwrap().id
    };
    assert_eq!((id(&key), id(&key).created_ms()), (id(&key), 0));
    assert_ne!(id(&key), id(&rcgen::KeyPair::generate().unwrap()));
    assert_eq!(id(&key).to_string().parse::<CredentialId>().unwrap(), id(&key));
}

#[test]
fn new_keys_are_p256() {
    let key = rcgen::KeyPair::from_pem(&crate::site_key().unwrap()).unwrap();
    assert_eq!(key.algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256);
}

use super::*;
use crate::{CertificateAuthority, Profile};

#[test]
fn a_name_covers_earlier_credentials_only_even_with_a_clock_ahead() {
    let authority = CertificateAuthority::new().unwrap();
    let info = |profile: Profile| authority.issue(&profile).unwrap().info().unwrap();
    let old = info(Profile::user("ann"));
    let until = old.id.created_ms() + 86_400_000;
    let names = [("ann".to_owned(), until)].into();
    let revocations = Revocations { names, ..Revocations::default() };
    assert!(revocations.covers(&old) && revocations.covers(&info(Profile::renewing(&old))));
    assert!(!revocations.covers(&info(Profile::user("bob"))));
    let new = Profile::user("ann").with_id(CredentialId::after(until).unwrap());
    assert!(!revocations.covers(&info(new)));
}

#[test]
fn the_text_form_keeps_any_name() {
    let names = ["system:node:n1", "a b", "a\nid 1-ab", "%0A%25"].map(|name| (name.to_owned(), 7));
    let ids = [CredentialId::new().unwrap()].into();
    let revocations = Revocations { names: names.into(), ids };
    assert_eq!(Revocations::from_text(&revocations.to_text()), Some(revocations));
    assert_eq!(Revocations::from_text(""), Some(Revocations::default()));
    for malformed in ["x", "id 1", "id 1-xy", "name ann", "name x ann"] {
        assert_eq!(Revocations::from_text(malformed), None, "{malformed}");
    }
}

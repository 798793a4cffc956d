use super::*;
use crate::CertificateAuthority;

#[test]
fn remembers_the_oldest_copy_for_a_day() {
    let authority = CertificateAuthority::new().unwrap();
    let issue = |profile: Profile, not_after: i64| {
        let info = authority.issue(&profile).unwrap().info().unwrap();
        CertificateInfo { not_after, ..info }
    };
    let (day, mut copies) = (24 * 3600, Copies::default());
    let renewed = issue(Profile::admin(), 200 * day);
    copies.see(&issue(Profile::user("ann"), 5 * day), 0);
    copies.see(&issue(Profile::admin(), 10 * day), 0);
    copies.see(&renewed, 1);
    assert_eq!(copies.oldest("admin", day - 1).unwrap().not_after, 10 * day);
    assert!(copies.oldest("monitoring", 1).is_none());
    assert!(copies.oldest("admin", day).is_none());
    copies.see(&renewed, day);
    assert_eq!(copies.oldest("admin", day).unwrap().not_after, 200 * day);
}

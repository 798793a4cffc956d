use super::*;

#[test]
fn suggests_remedy_only_for_certificate_errors() {
    let remedy = |status: Status, expired| explain(&status, expired).map(|(_, remedy)| remedy);
    assert_eq!(remedy(Status::unavailable("connection refused"), false), None);
    assert_eq!(remedy(Status::unavailable("broken pipe"), true), Some(REJOIN));
    assert_eq!(remedy(Status::unauthenticated("revoked"), false), Some(REJOIN));
    assert_eq!(remedy(Status::unknown("received fatal alert: UnknownCA"), false), Some(REJOIN));
    assert_eq!(remedy(Status::permission_denied("another node"), false), Some(WRONG_NAME));
}

use super::*;

#[test]
fn a_revoked_node_must_join_again() {
    let error = ClientError::new(Code::Unauthenticated, "Unauthenticated", "revoked\nadvice");
    let finding = node_failure(&error);
    assert_eq!(finding.message, "the node cannot authenticate: revoked");
    assert!(finding.remedy.starts_with("run `quorate join`"), "{finding:?}");
}

#[test]
fn a_master_is_excluded_only_when_the_others_say_so() {
    let m1 = |error: &str| {
        let (reachable, error) = (error.is_empty(), error.to_owned());
        [Master { name: "m1".into(), reachable, error, ..Master::default() }]
    };
    assert!(is_excluded("m2", &m1("")) && is_excluded("m2", &m1("it has been revoked")));
    assert!(!is_excluded("m1", &m1("")) && !is_excluded("m2", &m1("connection refused")));
}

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
    let m1 = |reachable, rejects_as_revoked| {
        [Master { name: "m1".into(), reachable, rejects_as_revoked, ..Master::default() }]
    };
    assert!(is_excluded("m2", &m1(true, false)) && is_excluded("m2", &m1(false, true)));
    assert!(!is_excluded("m1", &m1(true, false)) && !is_excluded("m2", &m1(false, false)));
}

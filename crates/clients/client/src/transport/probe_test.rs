use super::*;

/// Members `m1`, `m2`, … with these last contacts.
fn members(contacts: &[Option<u64>]) -> Vec<v1::Member> {
    let member = |(number, last_contact_ms): (u32, &Option<u64>)| v1::Member {
        client_url: format!("https://m{number}:7001"),
        last_contact_ms: *last_contact_ms,
        ..Default::default()
    };
    (1..).zip(contacts).map(member).collect()
}

#[test]
fn only_a_leader_with_a_quorum_can_report_a_master_as_lost() {
    let lost = |contacts: &[_]| is_lost(&members(contacts), "https://m1:7001/", LOST_AFTER_MS);
    assert!(lost(&[None, Some(0), Some(40)]), "it has not responded to the new leader");
    assert!(lost(&[Some(LOST_AFTER_MS), Some(0), Some(40)]), "a follower that stopped");
    assert!(!lost(&[Some(400), Some(0), Some(40)]), "a busy follower");
    assert!(!lost(&[None, None, None]), "the view of a follower");
    assert!(!lost(&[None, Some(0), None]), "a leader that has reached nobody yet");
    assert!(!lost(&[Some(5_000), Some(0), Some(5_000)]), "a leader that is cut off");
}

#[test]
fn an_unknown_url_is_not_lost_and_learners_make_no_quorum() {
    let mut members = members(&[None, Some(0), Some(40)]);
    assert!(!is_lost(&members, "https://load-balancer:7000", LOST_AFTER_MS));
    members[2].learner = true;
    assert!(!is_lost(&members, "https://m1:7001", LOST_AFTER_MS));
}

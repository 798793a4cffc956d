use quorate_store::Member;

use super::*;

fn member(id: MemberId) -> MemberStatus {
    let (peer_url, client_url) = (String::new(), String::new());
    let member = Member { id, name: format!("m{id}"), peer_url, client_url, ..Member::default() };
    MemberStatus { member, matched_index: None, last_contact_ms: None }
}

fn report(value: Value) -> Report {
    serde_json::from_value(value).unwrap()
}

#[test]
fn merges_leader_lag_with_member_details() {
    let reports = Reports::from([
        (1, Some(report(json!({"leads": 3, "lag": {"m4": 1}, "details": {"lastBackup": 10}})))),
        (2, Some(report(json!({"leads": 4, "lag": {"m4": 90}, "addedLater": true})))),
        (3, None),
    ]);
    let shown = members(&[1, 2, 3, 4].map(member), &reports);
    assert_eq!(shown[0]["details"]["lastBackup"], 10);
    assert_eq!(shown[1]["details"]["lastBackup"], 0);
    let starting = json!({
        "name": "m3", "learner": false, "answers": true, "lag": null, "details": null,
        "standby": false, "zone": "", "leaderPriority": 50,
    });
    assert_eq!(shown[2], starting);
    let unreachable = json!({
        "name": "m4", "learner": false, "answers": false, "lag": 90, "details": null,
        "standby": false, "zone": "", "leaderPriority": 50,
    });
    assert_eq!(shown[3], unreachable);
}

use super::JoinDecision::{DataLost, New, NoCluster, NotMember, Undecided};
use super::*;
use crate::raft::types::MemberInfo;

fn answer(instances: &[(MemberId, u64)], voters: &[MemberId]) -> PeerState {
    let instance = |&(member, instance): &(MemberId, u64)| pb::Instance { member, instance };
    PeerState {
        id: NO_MEMBER,
        instances: instances.iter().map(instance).collect(),
        voters: voters.to_vec(),
        members: voters.to_vec(),
        admitted: true,
        knows_cluster: false,
    }
}

fn none() -> PeerState {
    answer(&[], &[])
}

#[test]
fn bootstrap_requires_all_initial_members() {
    assert_eq!(judge(1, 3, false, &[]), Undecided);
    assert_eq!(judge(1, 3, false, &[none()]), Undecided, "the third may have the data");
    assert_eq!(judge(1, 3, false, &[none(), none()]), NoCluster);
    let last = Some(pb::LogId { term: 1, index: 9 });
    let crashed = PeerState::new(pb::StateReply { last, ..Default::default() });
    assert_eq!(judge(1, 3, false, &[none(), crashed]), Undecided, "its log is not applied yet");
    assert_eq!(judge(1, 1, false, &[]), NoCluster);
    assert_eq!(judge(1, 5, false, &[none()]), Undecided);
}

#[test]
fn joining_master_prevents_bootstrap() {
    let joins = || PeerState { knows_cluster: true, ..none() };
    assert_eq!(judge(1, 3, false, &[joins()]), Undecided);
    assert_eq!(judge(1, 3, false, &[none(), joins()]), Undecided);
    assert_eq!(judge(90, 3, true, &[none(), none()]), Undecided, "it was told so itself");
}

#[test]
fn one_peer_suffices_to_detect_data_loss() {
    let knows = answer(&[(1, 1), (2, 2), (3, 3)], &[1, 2, 3]);
    assert_eq!(judge(3, 3, false, &[knows]), DataLost);
}

#[test]
fn lagging_peer_alone_cannot_admit_member() {
    // This peer has not applied member 3's registration, which the other two may have committed.
    let lags = || answer(&[(1, 1), (2, 2)], &[1, 2, 3]);
    assert_eq!(judge(3, 3, false, &[lags()]), Undecided);
    assert_eq!(judge(3, 3, false, &[lags(), lags()]), New);
    let five = || answer(&[(1, 1)], &[1, 2, 3, 4, 5]);
    assert_eq!(judge(3, 5, false, &[five(), five()]), Undecided);
    assert_eq!(judge(3, 5, false, &[five(), five(), five()]), New);
}

#[test]
fn unknown_master_is_not_member() {
    let others = || answer(&[(1, 1), (2, 2)], &[1, 2, 3]);
    assert_eq!(judge(7, 4, false, &[others()]), Undecided);
    assert_eq!(judge(7, 4, false, &[others(), others()]), NotMember);
}

/// A state reply whose membership is given as (ID, name, peer URL).
fn list(index: u64, members: &[(MemberId, &str, &str)]) -> pb::StateReply {
    let member = |(id, name, url): &(MemberId, &str, &str)| pb::Member {
        id: *id,
        name: (*name).to_owned(),
        peer_url: (*url).to_owned(),
        ..pb::Member::default()
    };
    let members = members.iter().map(member).collect();
    let membership = Some(pb::Membership { members, ..pb::Membership::default() });
    pb::StateReply { membership_index: index, membership, ..pb::StateReply::default() }
}

#[test]
fn ignores_previous_member_at_same_address() {
    let others = [(2, "m2", "http://b"), (3, "m3", "http://c")];
    let before = || list(10, &[(1, "m1", "http://a"), others[0], others[1]]);
    let after = || list(12, &[others[0], others[1], (90, "m1-2", "http://a")]);
    let id = |replies| own_id("m1-2", "http://a", replies);
    // A lagging master responds first, or is the only one to respond.
    assert_eq!(id(vec![before(), after()]), Some(90));
    assert_eq!(id(vec![before()]), None, "it waits until somebody knows it");
    assert_eq!(id(Vec::new()), None);
}

#[test]
fn unnamed_member_is_matched_by_address() {
    let before = list(10, &[(50, "", "http://a"), (2, "m2", "http://b")]);
    let after = list(12, &[(2, "m2", "http://b"), (90, "", "http://a")]);
    let id = |replies| own_id("m1-2", "http://a", replies);
    assert_eq!(id(vec![before.clone(), after.clone()]), Some(90), "the newest list counts");
    assert_eq!(id(vec![after.clone()]), Some(90));
    assert_eq!(own_id("m9", "http://z", vec![before, after]), None);
}

#[tokio::test(start_paused = true)]
async fn join_waits_for_unreachable_cluster() {
    let closed = crate::tests::cluster_test::free_address();
    let peer_url = format!("http://{closed}");
    let info = |name: &str| {
        let (name, peer_url) = (name.to_owned(), peer_url.clone());
        MemberNode::new(MemberInfo { name, peer_url, ..MemberInfo::default() })
    };
    let nodes = BTreeMap::from([(1, info("m1")), (2, info("m2-2"))]);
    let peers = Peers::new("test", None, Default::default()).unwrap();
    let find = find_id(&peers, "m2-2", &nodes);
    let waited = tokio::time::timeout(10 * JOIN_TIMEOUT, find).await;
    assert!(waited.is_err(), "{waited:?}");
}

#[test]
fn only_voters_confirm_a_removal() {
    let from = |id| PeerState { id, members: vec![1, 2, 3, 4, 5], ..answer(&[], &[1, 2, 3]) };
    assert!(is_removed(9, &[1, 2].map(from)));
    assert!(!is_removed(9, &[1, 4, 5].map(from)));
    assert!(!is_removed(5, &[1, 2, 3].map(from)));
}

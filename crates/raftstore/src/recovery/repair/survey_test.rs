use super::*;
use crate::log::unbounded;
use crate::raft::codec::log_id_to;
use crate::raft::types::{MemberInfo, log_id};

fn at(index: u64) -> Option<LogId> {
    Some(log_id(1, index))
}

fn torn() -> Promise {
    Promise { certain: at(5), possible: at(9) }
}

fn synced() -> Promise {
    Promise::exactly(at(9))
}

/// The verdict for a member whose log ends at 5. Each peer is its last index and its doubt.
fn judge(doubt: Promise, peers: &[(u64, Option<Promise>)], silent: usize) -> Verdict {
    let answer = |(last, doubt): &(u64, Option<Promise>)| {
        let (last, doubt) = (at(*last).map(log_id_to), doubt.map(Into::into));
        (MemberNode::default(), pb::StateReply { last, doubt, ..Default::default() })
    };
    let answers = peers.iter().map(answer).collect();
    Survey { answers, silent: vec!["m9".into(); silent], ..Survey::default() }.judge(at(5), doubt)
}

#[test]
fn one_holder_is_enough() {
    assert_eq!(judge(synced(), &[(9, None)], 1), Verdict::Held);
    assert_eq!(judge(synced(), &[(9, None), (0, Some(synced()))], 0), Verdict::Held);
}

#[test]
fn silent_voter_keeps_doubt_open() {
    assert_eq!(judge(torn(), &[(5, None)], 1), Verdict::Undecided);
    assert_eq!(judge(torn(), &[(5, None); 3], 1), Verdict::Undecided);
    assert_eq!(judge(Promise::exactly(unbounded()), &[(99, None)], 1), Verdict::Undecided);
}

#[test]
fn entries_of_a_minority_are_dropped() {
    let dropped = Verdict::Uncommitted { last: at(7), is_torn: false };
    assert_eq!(judge(synced(), &[(7, None), (2, None)], 0), dropped);
}

#[test]
fn write_torn_everywhere_is_dropped() {
    let dropped = Verdict::Uncommitted { last: at(5), is_torn: true };
    assert_eq!(judge(torn(), &[(5, Some(torn())); 2], 0), dropped);
    assert_eq!(judge(torn(), &[], 0), dropped);
}

#[test]
fn a_swap_does_not_enlarge_the_quorum() {
    // Member 4 has replaced member 3. Member 1 and one other have lost entries.
    let judge_with = |damaged: MemberId| {
        let answer = |member: MemberId| {
            let (last, doubt) =
                (at(5).map(log_id_to), (member == damaged).then(|| synced().into()));
            (MemberNode::default(), pb::StateReply { member, last, doubt, ..Default::default() })
        };
        let answers = (2..=4).map(answer).collect();
        let survey = Survey { answers, id: 1, newest_voters: vec![1, 2, 4], ..Survey::default() };
        survey.judge(at(5), synced())
    };
    assert_eq!(judge_with(2), Verdict::Lost);
    assert_eq!(judge_with(4), Verdict::Lost);
    assert_eq!(judge_with(3), Verdict::Uncommitted { last: at(5), is_torn: false });
}

#[test]
fn entries_synced_by_a_quorum_are_lost() {
    assert_eq!(judge(synced(), &[(0, Some(synced())), (5, None)], 0), Verdict::Lost);
    assert_eq!(judge(synced(), &[], 0), Verdict::Lost);
}

#[test]
fn a_standby_witnesses_what_it_has_applied() {
    let survey = |applied: u64| {
        let voter = pb::StateReply { doubt: Some(synced().into()), ..Default::default() };
        let (last, applied) = (at(9).map(log_id_to), at(applied).map(log_id_to));
        let standby = MemberNode::new(MemberInfo { name: "m4".into(), ..MemberInfo::default() });
        let learners = vec![(standby, pb::StateReply { last, applied, ..Default::default() })];
        Survey { answers: vec![(MemberNode::default(), voter); 2], learners, ..Survey::default() }
    };
    assert_eq!(survey(9).judge(at(5), synced()), Verdict::Held);
    assert!(survey(9).holder(at(9)).contains("--rebuild, which copies them from m4"));
    assert_eq!(survey(8).judge(at(5), synced()), Verdict::Lost);
    assert!(survey(8).obstacle(at(9), "restore").contains("`quorate recover` on m4"));
}

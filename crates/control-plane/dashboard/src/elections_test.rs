use std::time::Duration;

use quorate_store::Member;

use super::*;

fn leadership(term: Term, leader: Option<&str>) -> Leadership {
    let member = |name: &str| Member { id: 1, name: name.to_owned(), ..Member::default() };
    Leadership { term, leader: leader.map(member), ready: None }
}

fn election(term: Term, leader: &str, age_ms: u64, exact: bool) -> Election {
    Election { term, leader: leader.to_owned(), age_ms, exact }
}

#[test]
fn records_one_election_per_term() {
    let (mut history, start) = (History::default(), Instant::now());
    let at = |seconds| start + Duration::from_secs(seconds);
    history.observe(&leadership(1, Some("m1")), at(0));
    history.observe(&leadership(1, None), at(1));
    history.observe(&leadership(1, Some("m1")), at(2));
    history.observe(&leadership(2, None), at(3));
    history.observe(&leadership(3, Some("m2")), at(4));
    let expected = [election(1, "m1", 10_000, false), election(3, "m2", 6_000, true)];
    assert_eq!(history.list(at(10)), expected);
}

#[test]
fn history_keeps_only_newest_elections() {
    let (mut history, now) = (History::default(), Instant::now());
    for term in 1..=60 {
        history.observe(&leadership(term, Some("m1")), now);
    }
    let terms: Vec<Term> = history.list(now).iter().map(|election| election.term).collect();
    assert_eq!(terms, (11..=60).collect::<Vec<Term>>());
}

#[test]
fn merge_keeps_earliest_observation_of_term() {
    let restarted = [election(2, "m2", 100, false)];
    let running = [election(1, "m1", 9_000, false), election(2, "m2", 5_000, true)];
    let expected = [running[1].clone(), running[0].clone()];
    assert_eq!(merge(restarted.into_iter().chain(running)), expected);
}

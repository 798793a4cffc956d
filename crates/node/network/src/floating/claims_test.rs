//! Tests of the arbitration between two holders.

use super::*;

const IP: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 10);

fn claim(revision: u64) -> [Claim; 1] {
    [Claim { ip: IP, mac: [2; 6], revision }]
}

fn own(revision: u64) -> Revisions {
    Revisions::from([(IP, revision)])
}

#[test]
fn yields_to_newer_claims_and_answers_older_ones() {
    for (revision, yields, answers) in [(0, false, 1), (6, false, 1), (7, false, 0), (8, true, 0)] {
        let mut rivals = Rivals::default();
        let contested = rivals.update(&own(7), &claim(revision), Instant::now());
        assert_eq!((rivals.hold(IP), contested.len()), (yields, answers), "{revision}");
    }
}

#[test]
fn yields_only_while_the_claim_is_repeated() {
    let (mut rivals, start) = (Rivals::default(), Instant::now());
    let repeated = start + CLAIM_LIFETIME / 2;
    rivals.update(&own(7), &claim(u64::MAX), start);
    rivals.update(&own(7), &claim(u64::MAX), repeated);
    rivals.update(&own(7), &claim(6), start + CLAIM_LIFETIME);
    assert!(rivals.hold(IP));
    rivals.update(&own(7), &[], repeated + CLAIM_LIFETIME);
    assert!(!rivals.hold(IP));
}

#[test]
fn a_new_assignment_outranks_the_rival_at_once() {
    let (mut rivals, now) = (Rivals::default(), Instant::now());
    rivals.update(&own(7), &claim(8), now);
    rivals.update(&own(9), &[], now);
    assert!(!rivals.hold(IP));
}

#[test]
fn claims_of_other_addresses_are_not_stored() {
    let mut rivals = Rivals::default();
    assert!(rivals.update(&Revisions::new(), &claim(8), Instant::now()).is_empty());
    assert_eq!(rivals.claims().count(), 0);
}

use super::INVARIANT;
use crate::evidence::{Evidence, MemberContents};
use crate::invariants::violations;

fn member(name: &str, revision: u64, contents: &[(&str, &str)]) -> MemberContents {
    let contents = contents.iter().map(|(k, v)| ((*k).into(), (*v).into())).collect();
    MemberContents { member: name.into(), part: "Pod".into(), revision, contents }
}

fn check(members: &[MemberContents]) -> Vec<String> {
    violations(&INVARIANT, &Evidence { members: members.to_vec(), ..Evidence::default() })
}

#[test]
fn a_hash_tells_of_keys_that_are_no_objects() {
    let hash = |name: &str, compacted, hash| MemberContents::of_hash(name, 9, compacted, hash);
    let mut members = vec![hash("m1", 4, 77), hash("m2", 4, 77), hash("m3", 5, 78)];
    assert_eq!(check(&members), Vec::<String>::new(), "m3 has compacted more");
    members.push(hash("m4", 4, 78));
    let found = check(&members);
    assert!(found.len() == 1 && found[0].starts_with("m1 and m4 differ in"), "{found:?}");
}

#[test]
fn members_may_differ_at_different_revisions_only() {
    let good = vec![
        member("m1", 5, &[("a", "1")]),
        member("m2", 5, &[("a", "1")]),
        member("m3", 6, &[("a", "2")]),
    ];
    assert!(check(&good).is_empty());
    for other in [&[][..], &[("a", "2")], &[("a", "1"), ("b", "1")]] {
        let mut bad = good.clone();
        bad.push(member("m4", 5, other));
        assert_eq!(check(&bad).len(), 1, "{other:?}");
    }
}

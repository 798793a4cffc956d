use super::*;

fn of(host: &str, is_renewal: bool) -> Vec<Limit> {
    limits(LetsEncrypt::Production.url(), &BTreeSet::from([host.to_owned()]), is_renewal)
}

fn free_at(limits: &[Limit], usage: &[Usage]) -> i64 {
    limits.iter().map(|limit| limit.free_at(usage.iter())).fold(0, i64::max)
}

#[test]
fn the_sixth_duplicate_waits_in_any_namespace() {
    let (shop, mut usage) = (of("shop.test", false), [Usage::default(), Usage::default()]);
    for index in [0, 1, 0, 1, 0] {
        assert_eq!(free_at(&shop, &usage), 0);
        usage[index].record(&shop, 0);
    }
    assert_eq!(free_at(&shop, &usage), WEEK / 5);
    assert_eq!(free_at(&of("www.shop.test", false), &usage), 0);
}

#[test]
fn a_full_domain_holds_back_neither_renewals_nor_other_domains() {
    let mut usage = [Usage::default()];
    for index in 0..PER_DOMAIN {
        usage[0].record(&of(&format!("{index}.shop.co.uk"), false), 99 * WEEK);
    }
    // The clock was wrong.
    usage[0].prune(0);
    assert_eq!(free_at(&of("shop.co.uk", false), &usage), WEEK / 50);
    assert_eq!(free_at(&of("shop.co.uk", true), &usage), 0);
    assert_eq!(free_at(&of("other.co.uk", false), &usage), 0);
    usage[0].prune(WEEK);
    assert!(usage[0].is_empty());
}

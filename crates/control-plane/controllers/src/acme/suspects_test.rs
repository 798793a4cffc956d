use super::*;

fn set(hosts: &str) -> BTreeSet<String> {
    hosts.split_whitespace().map(str::to_owned).collect()
}

/// Orders four times a day from a CA that names only the first of that day's bad hosts. Returns the
/// day and the hosts of each certificate, which lasts 90 days. That of day 0 has `initial`.
fn simulate(initial: &str, requested: &str, bad: impl Fn(i64) -> &'static str) -> Vec<String> {
    let issue = |hosts: BTreeSet<String>, now: i64| SiteCertificate {
        not_before: now,
        not_after: now + 90 * DAY,
        hosts: Vec::from_iter(hosts),
        authority_key_id: None,
        serial: Vec::new(),
    };
    let (mut suspects, mut issued) = (Suspects::default(), Vec::new());
    let mut current = (!initial.is_empty()).then(|| issue(set(initial), 0));
    for now in (0..400).map(|step| step * DAY / 4) {
        suspects.prune(&set(requested), now);
        let is_due = current.as_ref().is_none_or(|it| now >= it.renew_at());
        let ordered = suspects.choose(&set(requested), current.as_ref(), is_due, now);
        let refused: BTreeSet<String> =
            ordered.intersection(&set(bad(now / DAY))).take(1).cloned().collect();
        suspects.record(&ordered, &refused, now);
        if refused.is_empty() && !ordered.is_empty() {
            let certificate = current.insert(issue(ordered, now));
            issued.push(format!("{}: {}", now / DAY, certificate.hosts.join(" ")));
        }
    }
    issued
}

#[test]
fn an_added_bad_host_does_not_delay_the_renewal() {
    assert_eq!(simulate("a", "a www", |_| "www"), ["60: a"]);
}

#[test]
fn each_host_gets_its_certificate_once_it_works() {
    let bad = |day: i64| if day < 50 { "x y" } else { "x" };
    assert_eq!(simulate("", "a x y", bad), ["0: a", "50: a y"]);
}

#[test]
fn a_host_that_turns_bad_is_dropped_late() {
    assert_eq!(simulate("a b", "a b", |day| if day < 70 { "b" } else { "" }), ["70: a b"]);
    assert_eq!(simulate("a b", "a b", |_| "b"), ["75: a"]);
}

#[test]
fn a_new_host_waits_a_day_for_one_that_has_turned_bad() {
    assert_eq!(simulate("a b", "a b c", |_| "b"), ["1: a c", "61: a c"]);
}

#[test]
fn a_host_without_a_route_is_left_out_unless_none_has_one() {
    for (broken, wanted) in [("b", "a"), ("a b", "a b"), ("", "a b")] {
        let mut suspects = Suspects::default();
        suspects.record_route(&set("a b"), &set(broken), DAY + 1);
        let stored = serde_json::to_string(&suspects).unwrap();
        suspects.record_route(&set("a b"), &set(broken), DAY + 31);
        assert_eq!(serde_json::to_string(&suspects).unwrap(), stored);
        assert_eq!(suspects.choose(&set("a b"), None, true, DAY + 31), set(wanted));
    }
}

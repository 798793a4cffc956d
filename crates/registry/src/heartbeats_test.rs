use super::*;

fn heard(node: &str, ago: Duration) -> Heartbeats {
    let heartbeats = Heartbeats::default();
    // The machine has been up for longer.
    heartbeats.record_all([node], Instant::now().checked_sub(ago).expect("an earlier time"));
    heartbeats
}

/// Far more than a test takes.
const GRACE: Duration = Duration::from_secs(10);

fn note(ours: &Heartbeats, theirs: &Heartbeats) -> usize {
    ours.note(theirs.ages_ms(vec!["n1".into(), "n2".into()]), Instant::now(), GRACE)
}

#[test]
fn what_another_master_hears_counts_but_is_not_heard_here() {
    let (ours, theirs) = (heard("n1", 3 * GRACE), heard("n1", GRACE / 4));
    assert_eq!(note(&ours, &theirs), 1);
    assert!(ours.last("n1").expect("known").elapsed() < GRACE);
    assert!(ours.last_here("n1").expect("known").elapsed() >= 3 * GRACE);
}

#[test]
fn what_nobody_hears_stays_silent_and_time_does_not_go_back() {
    let (ours, theirs) = (heard("n1", 3 * GRACE), heard("n1", 5 * GRACE));
    let before = ours.last("n1");
    assert_eq!(note(&ours, &theirs), 0);
    assert_eq!(ours.last("n1"), before);
}

#[test]
fn hearsay_is_not_passed_on() {
    let (deaf, hears) = (heard("n1", 3 * GRACE), heard("n1", Duration::ZERO));
    note(&deaf, &hears);
    let third = heard("n1", 3 * GRACE);
    assert_eq!(note(&third, &deaf), 0);
}

#[test]
fn a_node_that_only_others_have_ever_heard_is_alive() {
    let (ours, theirs) = (Heartbeats::default(), heard("n1", Duration::ZERO));
    assert_eq!(note(&ours, &theirs), 1);
    assert!(ours.last("n1").expect("hearsay").elapsed() < GRACE);
    assert!(ours.last_here("n1").is_none() && ours.last("n2").is_none());
}

#[test]
fn stalls_extend_the_grace_period_and_outages_do_not() {
    let (heartbeats, start, ms) = (Heartbeats::default(), Instant::now(), Duration::from_millis);
    heartbeats.record_all(["calm", "stalled", "starved", "rebooted"], start);
    for (node, gap, extra) in
        [("calm", 500, 0), ("stalled", 1500, 1000), ("starved", 3500, 2000), ("rebooted", 9000, 0)]
    {
        let now = start + ms(gap);
        heartbeats.record_all([node], now);
        assert_eq!(heartbeats.extra_grace(node, ms(2000), now), ms(extra), "{node}");
        assert_eq!(heartbeats.extra_grace(node, ms(2000), now + ms(600_000)), ms(0), "{node}");
    }
}

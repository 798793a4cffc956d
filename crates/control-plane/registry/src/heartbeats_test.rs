use super::*;

fn heard(node: &str, ago: Duration) -> Heartbeats {
    let heartbeats = Heartbeats::default();
    // Assumes that the machine's uptime exceeds `ago`.
    heartbeats.record_all([node], Instant::now().checked_sub(ago).expect("an earlier time"));
    heartbeats
}

/// Much longer than a test runs.
const GRACE: Duration = Duration::from_secs(10);

fn note(ours: &Heartbeats, theirs: &Heartbeats) -> usize {
    ours.note(theirs.ages_ms(vec!["n1".into(), "n2".into()]), Instant::now(), GRACE)
}

#[test]
fn peer_heartbeat_updates_last_but_not_last_here() {
    let (ours, theirs) = (heard("n1", 3 * GRACE), heard("n1", GRACE / 4));
    assert_eq!(note(&ours, &theirs), 1);
    assert!(ours.last("n1").expect("known").elapsed() < GRACE);
    assert!(ours.last_here("n1").expect("known").elapsed() >= 3 * GRACE);
}

#[test]
fn older_peer_heartbeat_is_ignored() {
    let (ours, theirs) = (heard("n1", 3 * GRACE), heard("n1", 5 * GRACE));
    let before = ours.last("n1");
    assert_eq!(note(&ours, &theirs), 0);
    assert_eq!(ours.last("n1"), before);
}

#[test]
fn peer_heartbeats_are_not_relayed() {
    let (deaf, hears) = (heard("n1", 3 * GRACE), heard("n1", Duration::ZERO));
    note(&deaf, &hears);
    let third = heard("n1", 3 * GRACE);
    assert_eq!(note(&third, &deaf), 0);
}

#[test]
fn node_seen_only_by_peers_is_alive() {
    let (ours, theirs) = (Heartbeats::default(), heard("n1", Duration::ZERO));
    assert_eq!(note(&ours, &theirs), 1);
    assert!(ours.last("n1").expect("hearsay").elapsed() < GRACE);
    assert!(ours.last_here("n1").is_none() && ours.last("n2").is_none());
}

#[test]
fn stalls_extend_grace_but_outages_do_not() {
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

#[test]
fn only_departed_nodes_expire() {
    let (heartbeats, later) = (Heartbeats::default(), Instant::now() + 100 * GRACE);
    let names = ["down", "deleted", "connected"];
    for name in names {
        heartbeats.expect_sync(name);
        heartbeats.record(name);
    }
    heartbeats.record_all(["connected"], later);
    heartbeats.retain(later, |name, age| name == "down" || age < GRACE);
    assert_eq!(names.map(|name| heartbeats.last(name).is_some()), [true, false, true]);
    assert_eq!(names.map(|name| heartbeats.unsynced_since(name).is_some()), [true, false, true]);
}

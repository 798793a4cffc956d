use super::*;

fn nodes(count: u8) -> Targets {
    (1..=count).map(|n| (Ipv4Addr::new(10, 144, n, 254), format!("n{n}"))).collect()
}

/// Runs `rounds` rounds. `answers(node, is_full_size)` decides whether a request gets a response.
fn run(
    peers: &mut Peers,
    targets: &Targets,
    rounds: u32,
    answers: fn(u8, bool) -> bool,
) -> Verdict {
    for _ in 0..rounds {
        let asked = peers.begin_round(targets);
        assert!(asked.len() <= 2 * SAMPLE);
        for (address, full_size) in asked.iter().flat_map(|ip| [(*ip, false), (*ip, true)]) {
            if answers(address.octets()[2], full_size) {
                peers.record_answer(address, full_size);
            }
        }
    }
    peers.verdict(targets)
}

#[test]
fn isolation_needs_threshold_and_clears_immediately() {
    let (mut peers, targets) = (Peers::default(), nodes(200));
    assert_eq!(run(&mut peers, &targets, 1, |_, _| true), Verdict::Reachable);
    assert_eq!(run(&mut peers, &targets, FAILURE_THRESHOLD - 1, |_, _| false), Verdict::Undecided);
    assert_eq!(run(&mut peers, &targets, 1, |_, _| false), Verdict::Isolated);
    assert_eq!(run(&mut peers, &targets, 1, |_, _| true), Verdict::Reachable);
}

#[test]
fn broken_peers_do_not_isolate_a_healthy_node() {
    let verdict = run(&mut Peers::default(), &nodes(4), 20, |node, _| node == 4);
    assert_eq!(verdict, Verdict::Unreachable(vec!["n1".into(), "n2".into(), "n3".into()]));
    let verdict = run(&mut Peers::default(), &nodes(1), 20, |_, _| false);
    assert_eq!(verdict, Verdict::Unreachable(vec!["n1".into()]));
}

#[test]
fn detects_loss_of_large_packets() {
    let verdict = run(&mut Peers::default(), &nodes(2), 5, |node, large| node == 1 || !large);
    assert_eq!(verdict, Verdict::LargePacketsLost(vec!["n2".into()]));
}

#[test]
fn forgets_peer_that_is_no_longer_ready() {
    let mut peers = Peers::default();
    assert_ne!(run(&mut peers, &nodes(3), 5, |node, _| node != 3), Verdict::Reachable);
    assert_eq!(run(&mut peers, &nodes(2), 1, |node, _| node != 3), Verdict::Reachable);
}

#[test]
fn rounds_without_a_leader_neither_raise_nor_clear_a_failure() {
    let (mut peers, targets) = (Peers::default(), nodes(2));
    for _ in 0..20 {
        run(&mut peers, &targets, 1, |_, _| false);
        peers.restart_undecided();
        assert_eq!(peers.verdict(&targets), Verdict::Undecided);
    }
    assert_eq!(run(&mut peers, &targets, FAILURE_THRESHOLD - 1, |_, _| false), Verdict::Undecided);
    run(&mut peers, &targets, 1, |_, _| false);
    peers.restart_undecided();
    assert_eq!(peers.verdict(&targets), Verdict::Isolated);
}

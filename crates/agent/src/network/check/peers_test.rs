use super::*;

fn nodes(count: u8) -> Targets {
    (1..=count).map(|n| (Ipv4Addr::new(10, 144, n, 254), format!("n{n}"))).collect()
}

/// Runs rounds in which node `n` answers a small or full-size request if `answers` says so.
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
fn isolation_takes_several_rounds_and_ends_at_once() {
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
fn lost_large_packets_are_told_apart() {
    let verdict = run(&mut Peers::default(), &nodes(2), 5, |node, large| node == 1 || !large);
    assert_eq!(verdict, Verdict::LargePacketsLost(vec!["n2".into()]));
}

#[test]
fn a_node_that_is_no_longer_ready_is_forgotten() {
    let mut peers = Peers::default();
    assert_ne!(run(&mut peers, &nodes(3), 5, |node, _| node != 3), Verdict::Reachable);
    assert_eq!(run(&mut peers, &nodes(2), 1, |node, _| node != 3), Verdict::Reachable);
}

use super::*;

fn options(election: u64, heartbeat: u64) -> Options {
    let address = SocketAddr::from(([127, 0, 0, 1], 0));
    let member = InitialMember {
        name: "m1".into(),
        peer_url: "http://127.0.0.1:7101".into(),
        client_url: "http://127.0.0.1:7001".into(),
    };
    Options {
        election_timeout: Duration::from_millis(election),
        heartbeat: Duration::from_millis(heartbeat),
        ..Options::new("/nowhere", "c", "m1", address, vec![member])
    }
}

#[test]
fn effective_election_timeout_matches_option() {
    let config = options(1_000, 100).raft_config().expect("a configuration");
    // A follower waits for the leader lease (the maximum timeout) plus a random timeout.
    let (least, most) = (config.election_timeout_min, config.election_timeout_max);
    assert_eq!((most + least, most + most), (1_000, 1_200));
}

#[test]
fn valid_timers_produce_valid_raft_config() {
    for (election, heartbeat) in [(50, 10), (300, 100), (60_000, 5_000)] {
        let options = options(election, heartbeat);
        options.validate().expect("allowed");
        options.raft_config().expect("a configuration");
    }
    let error = options(250, 100).validate().expect_err("too short").to_string();
    assert!(error.contains("three heartbeats"), "{error}");
}

#[test]
fn timeouts_scale_with_heartbeat_interval() {
    for (election, heartbeat) in [(1_000, 100), (2_000, 200)] {
        let options = options(election, heartbeat);
        let config = options.raft_config().expect("a configuration");
        assert_eq!(config.heartbeat_interval, heartbeat);
        assert_eq!(options.timers().scale(DEFAULT_HEARTBEAT), options.heartbeat);
    }
    assert_eq!(options(50, 10).timers().scale(DEFAULT_HEARTBEAT), DEFAULT_HEARTBEAT);
}

#[test]
fn suspicion_timeout_scales_up_but_not_down() {
    let overdue = |election, heartbeat| options(election, heartbeat).leader_overdue().as_millis();
    assert_eq!(overdue(1_000, 100), 250);
    assert_eq!(overdue(10_000, 100), 2_500);
    assert_eq!(overdue(1_000, 200), 500);
    assert_eq!(overdue(50, 10), 250);
}

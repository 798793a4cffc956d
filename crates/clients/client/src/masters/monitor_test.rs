use futures::FutureExt as _;

use super::*;
use crate::ClientOptions;

#[test]
fn addresses_are_what_urls_say() {
    assert_eq!(address("https://127.0.0.1:7001/"), "127.0.0.1:7001");
    assert_eq!(address("http://m1:7001"), "m1:7001");
}

#[test]
fn one_master_adds_members_but_only_a_majority_removes_them() {
    let status = |name: &str, members: &[&str]| {
        let member = |name: &&str| {
            let (name, client_url) = ((*name).to_owned(), (*name).to_owned());
            crate::v1::Member { name, client_url, ..Default::default() }
        };
        let members = members.iter().map(member).collect();
        StatusResponse { name: name.into(), members, ..Default::default() }
    };
    let next = |known: &BTreeSet<String>, answers: &[StatusResponse]| {
        next_members(known, &Membership::new("", answers))
    };
    let all = next(&BTreeSet::new(), &[status("a", &["a", "b", "c"])]);
    assert_eq!(all.len(), 3);
    assert_eq!(next(&all, &[status("a", &["a"])]), all);
    let rest = next(&all, &[status("b", &["b", "c"]), status("c", &["b", "c"])]);
    assert_eq!(Vec::from_iter(rest), ["b", "c"]);
}

#[tokio::test]
async fn a_replaced_client_keeps_no_connections() {
    let (_ports, [given, joined]) = crate::testing::ports([true, true]);
    let client = |url: String| Client::new(vec![url], ClientOptions::default()).unwrap();
    let monitor = Monitor::new(client(given));
    let mut checks = Box::pin(monitor.check_health(|_| {}));
    assert!(checks.as_mut().now_or_never().is_none());
    let old = Arc::downgrade(&monitor.client.send_replace(client(joined)).pool);
    let released = async {
        while old.strong_count() > 0 {
            sleep(PROBE_AFTER).await;
        }
    };
    tokio::select! {
        () = checks => unreachable!(),
        result = timeout(Duration::from_secs(20), released) => result.unwrap(),
    }
}

#[tokio::test]
async fn traffic_reveals_a_failed_master_without_a_health_check() {
    let (_ports, urls) = crate::testing::ports([true, false]);
    let monitor = Monitor::new(Client::new(urls.to_vec(), ClientOptions::default()).unwrap());
    let [failed, slow] = urls.map(|url| address(&url));
    let in_use = async {
        loop {
            monitor.note_traffic();
            sleep(PROBE_AFTER).await;
        }
    };
    tokio::select! {
        () = monitor.probe_while_in_use() => unreachable!(),
        () = in_use => unreachable!(),
        died = timeout(Duration::from_secs(20), monitor.fails(&failed)) => died.unwrap(),
    }
    assert_eq!(monitor.states.borrow()[&slow].health, Health::Healthy);
}

#[tokio::test]
async fn a_partitioned_master_first_loses_work_that_can_move() {
    let urls = ["http://a:1", "http://b:1", "http://c:1"].map(str::to_owned);
    let monitor = Monitor::new(Client::new(urls.to_vec(), ClientOptions::default()).unwrap());
    let member = |(url, ms): (&String, u64)| crate::v1::Member {
        client_url: url.clone(),
        last_contact_ms: Some(ms),
        ..Default::default()
    };
    let members = urls.iter().zip([0, 50, 5_000]).map(member).collect();
    let status = StatusResponse { members, ..Default::default() };
    monitor.publish(judge(&urls.map(|url| (url, Ok(status.clone())))));
    assert_eq!(monitor.states.borrow()["c:1"].health, Health::Suspect);
    assert!(monitor.is_superseded("c:1").now_or_never().is_some());
    assert!(monitor.is_superseded("b:1").now_or_never().is_none());
}

#[tokio::test]
async fn connections_leave_after_a_second_and_only_for_a_healthy_master() {
    use Health::{Failed, Healthy, Suspect};

    let urls = vec!["http://a:1".to_owned(), "http://b:1".to_owned()];
    let monitor = Monitor::new(Client::new(urls, ClientOptions::default()).unwrap());
    let is_closed = || monitor.is_abandoned("a:1").now_or_never().is_some();
    let mut connection = Box::pin(monitor.is_abandoned("a:1"));
    assert!(connection.as_mut().now_or_never().is_none());
    monitor.demote("a:1", Failed);
    assert!(connection.now_or_never().is_none(), "a probe closes nothing");

    let mut losses = Losses::default();
    let rounds = [
        (Suspect, Healthy, false),
        (Suspect, Healthy, false),
        (Healthy, Healthy, false),
        (Suspect, Healthy, false),
        (Suspect, Healthy, false),
        (Suspect, Healthy, true),
        (Healthy, Healthy, false),
        (Failed, Healthy, true),
        (Failed, Failed, false),
    ];
    for (round, (own, other, closes)) in rounds.into_iter().enumerate() {
        let took = if own == Failed { TIMED_OUT } else { QUICK };
        monitor.publish(losses.mark(pair(own, other), &[], took));
        assert_eq!(is_closed(), closes, "round {round}");
    }
}

const QUICK: Round = Round { elapsed: Duration::ZERO, stalled: Duration::ZERO };
const TIMED_OUT: Round = Round { elapsed: Duration::from_secs(1), ..QUICK };

fn pair(own: Health, other: Health) -> BTreeMap<String, MasterState> {
    let state = |health| MasterState { health, ..MasterState::default() };
    [("a:1".to_owned(), state(own)), ("b:1".to_owned(), state(other))].into()
}

fn rounds_until_lost(losses: &mut Losses, replicating: &[String], round: Round) -> Option<u32> {
    let states = pair(Health::Failed, Health::Healthy);
    (1..20).find(|_| losses.mark(states.clone(), replicating, round)["a:1"].is_lost)
}

#[test]
fn only_a_stopping_master_gets_time_to_drain() {
    let replicating = ["a:1".to_owned()];
    assert_eq!(rounds_until_lost(&mut Losses::default(), &replicating, QUICK), Some(7));
    assert_eq!(rounds_until_lost(&mut Losses::default(), &replicating, TIMED_OUT), Some(1));
    assert_eq!(rounds_until_lost(&mut Losses::default(), &[], QUICK), Some(3));
}

#[test]
fn a_master_that_was_just_silent_is_no_better() {
    for (calm_rounds, expected) in [(0, 4), (20, 1)] {
        let mut losses = Losses::default();
        for _ in 0..10 {
            losses.mark(pair(Health::Failed, Health::Failed), &[], TIMED_OUT);
        }
        for _ in 0..calm_rounds {
            losses.mark(pair(Health::Healthy, Health::Healthy), &[], QUICK);
        }
        assert_eq!(rounds_until_lost(&mut losses, &[], TIMED_OUT), Some(expected));
    }
}

#[tokio::test(start_paused = true)]
async fn the_monitors_own_stall_does_not_count() {
    let ((), waited) = Round::measure(Box::pin(sleep(TIMED_OUT.elapsed))).await;
    assert_eq!(rounds_until_lost(&mut Losses::default(), &[], waited), Some(1));
    let stall = tokio::time::advance(Duration::from_secs(5));
    let ((), stalled) = Round::measure(Box::pin(stall)).await;
    assert_eq!(rounds_until_lost(&mut Losses::default(), &[], stalled), Some(3));
}

#[test]
fn only_a_serving_master_outranks() {
    let answer = |name: &str, leader_priority, lag| {
        let own =
            crate::v1::Member { name: name.into(), leader_priority, lag, ..Default::default() };
        StatusResponse { name: name.into(), members: vec![own], ..Default::default() }
    };
    let outranks = |other: StatusResponse| {
        let answers = [("a".into(), Ok(answer("a", Some(10), None))), ("b".into(), Ok(other))];
        judge(&answers)["a"].is_outranked
    };
    assert!(outranks(answer("b", None, None)));
    assert!(!outranks(answer("b", Some(10), None)));
    assert!(!outranks(answer("b", None, Some(MAX_LAG + 1))));
    assert!(!outranks(StatusResponse {
        alarms: vec!["CORRUPT".into()],
        ..answer("b", None, None)
    }));
}

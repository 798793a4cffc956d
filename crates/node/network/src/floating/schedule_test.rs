use super::*;
use crate::floating::program::tests::{IP, command};

pub fn requests(round: i64) -> Requests {
    [(IP, Request { command: command(), round: (String::new(), round) })].into()
}

/// The seconds at which commands start, given the requests and the leader's presence at each.
fn runs(seconds: u64, fails: bool, input: impl Fn(u64) -> (Requests, bool)) -> Vec<u64> {
    let (start, mut schedule, mut runs) = (Instant::now(), Schedule::default(), Vec::new());
    for second in 0..seconds {
        let (now, (requests, has_leader)) = (start + Duration::from_secs(second), input(second));
        schedule.update(requests, has_leader, now);
        while let Some((ip, request)) = schedule.start(now) {
            schedule.finish(ip, &request, fails.then(String::new), now);
            assert_eq!(schedule.errors().any(|(failed, _)| failed == ip), fails);
            runs.push(second);
        }
    }
    runs
}

#[test]
fn repeats_successes_and_retries_failures() {
    assert_eq!(runs(400, false, |_| (requests(0), true)), [0, 5, 15, 35, 75, 155, 275, 395]);
    assert_eq!(runs(200, true, |_| (requests(0), true)), [0, 2, 6, 14, 30, 62, 122, 182]);
}

#[test]
fn a_new_round_restarts_the_schedule() {
    let input = |second: u64| (requests(i64::from(second >= 40)), true);
    assert_eq!(runs(60, false, input), [0, 5, 15, 35, 40, 45, 55]);
}

#[test]
fn nothing_runs_without_a_leader() {
    let input = |second: u64| (requests(0), !(3..500).contains(&second));
    assert_eq!(runs(510, false, input), [0, 502, 507]);
}

#[test]
fn a_round_that_begins_during_a_run_gets_its_own() {
    let (now, mut schedule) = (Instant::now(), Schedule::default());
    schedule.update(requests(0), true, now);
    let (ip, started) = schedule.start(now).unwrap();
    schedule.update(requests(1), true, now);
    assert!(schedule.allows(ip, &started));
    schedule.finish(ip, &started, None, now);
    assert!(schedule.start(now).is_some());
}

#[test]
fn churn_stays_within_the_rate_limit() {
    let input = |second: u64| {
        let request = requests(i64::try_from(second).unwrap()).remove(&IP).unwrap();
        let all = (0..50).map(|last| (Ipv4Addr::new(192, 0, 2, last), request.clone()));
        (all.collect::<Requests>(), true)
    };
    assert_eq!(runs(3601, true, input).len(), 20 + 360);
}

use super::*;
use crate::evidence::ordinary::Event;
use crate::invariants::{Outcome, Verdict, verdict};

const SECOND: Nanos = 1_000 * NANOS_PER_MS;
const ALL: [&Invariant; 4] = [&UNNOTICED, &EXACTLY_ONCE, &WATCH, &POD_STREAMS];

/// Checks a correct history after `change`. Each round N keeps `kN` and `aN`, and deletes `tN`.
fn check(invariant: &Invariant, change: impl FnOnce(&mut OrdinaryHistory)) -> Verdict {
    use Verb::{Append, Create, Delete, Read};
    let mut history = OrdinaryHistory::default();
    history.faults.push(SECOND..4 * SECOND);
    for round in 0..MIN_REQUESTS {
        for (verb, id) in [(Create, "k"), (Append, "a"), (Create, "t"), (Delete, "t"), (Read, "r")]
        {
            let (id, time) = (format!("{id}{round}"), 2 * SECOND..3 * SECOND);
            history.requests.push(Request { verb, id, time, error: None });
        }
        stored(&mut history).extend([format!("k{round}"), format!("a{round}")]);
    }
    let writes = history.acknowledged().cloned().zip(1..);
    let data = writes.map(|(Request { verb, id, .. }, revision)| Event { verb, id, revision });
    history.watch = stream(data.collect());
    *exec(&mut history) = stream(Sequence { sent: 3, received: "1\n2\n3\n4".into() });
    change(&mut history);
    verdict(invariant, &Evidence { ordinary: history, ..Evidence::default() })
}

fn stream<T>(data: T) -> Stream<T> {
    Stream { data, arrivals: vec![0, 2 * SECOND, 5 * SECOND], error: None }
}

fn stored(history: &mut OrdinaryHistory) -> &mut Vec<String> {
    history.stored.get_or_insert_default()
}

fn exec(history: &mut OrdinaryHistory) -> &mut Stream<Sequence> {
    history.pod_streams.entry("exec".into()).or_default()
}

#[track_caller]
fn violates(invariant: &Invariant, text: &str, change: impl FnOnce(&mut OrdinaryHistory)) {
    assert_eq!(check(invariant, change).outcome, Outcome::Violated(vec![text.to_owned()]));
}

#[test]
fn a_correct_history_holds() {
    for invariant in ALL {
        assert_eq!(check(invariant, |_| {}).outcome, Outcome::Held, "{}", invariant.name);
    }
}

#[test]
fn nothing_holds_vacuously() {
    let mut verdicts = Vec::from(ALL.map(|invariant| check(invariant, |h| h.faults.clear())));
    verdicts.extend([
        check(&UNNOTICED, |h| h.requests[4].time = 0..1),
        check(&EXACTLY_ONCE, |h| h.requests[1].error = Some("503".into())),
        check(&EXACTLY_ONCE, |h| h.stored = None),
        check(&WATCH, |h| h.watch.arrivals.truncate(2)),
        check(&POD_STREAMS, |h| exec(h).arrivals[0] = 2 * SECOND),
        check(&POD_STREAMS, |h| h.pod_streams.clear()),
        check(&POD_STREAMS, |h| h.pod_streams.extend([("log".into(), Stream::default())])),
    ]);
    assert!(verdicts.iter().all(|v| v.outcome == Outcome::NotChecked), "{verdicts:#?}");
}

#[test]
fn failures_are_noticed() {
    let error = || Some("reset".to_owned());
    violates(&UNNOTICED, "Read r0 at 2.0 s failed: reset", |h| h.requests[4].error = error());
    violates(&UNNOTICED, "the watch broke: reset", |h| h.watch.error = error());
    violates(&UNNOTICED, "the exec broke: reset", |h| exec(h).error = error());
}

#[test]
fn the_longest_wait_of_all_windows_is_reported() {
    let mut sum = check(&UNNOTICED, |h| h.requests[0].time.end += SECOND);
    sum.add(check(&UNNOTICED, |_| {}), 2);
    assert_eq!(sum.extent(), "30 checked; longest wait 2000 ms");
    assert_eq!(check(&POD_STREAMS, |_| {}).longest_wait_ms, Some(3_000));
}

#[test]
fn repeated_and_lost_writes_are_found() {
    for (verb, id) in [("Create", "k0"), ("Append", "a0")] {
        let text = |problem| format!("{verb} {id} at 2.0 s {problem}");
        violates(&EXACTLY_ONCE, &text("is stored more than once"), |h| stored(h).push(id.into()));
        violates(&EXACTLY_ONCE, &text("was lost"), |h| stored(h).retain(|other| other != id));
    }
    let text = "Delete t0 at 2.0 s was lost, or its object was created twice";
    violates(&EXACTLY_ONCE, text, |h| stored(h).push("t0".into()));
}

#[test]
fn a_failed_write_applies_at_most_once() {
    for copies in 0..=2 {
        let verdict = check(&EXACTLY_ONCE, |h| {
            h.requests[0].error = Some("503".into());
            stored(h).splice(..1, vec!["k0".to_owned(); copies]);
        });
        assert_eq!(verdict.outcome == Outcome::Held, copies < 2, "{verdict:?}");
    }
}

#[test]
fn missing_repeated_and_reordered_events_are_found() {
    violates(&WATCH, "no event for Append a0 at 2.0 s", |h| drop(h.watch.data.remove(1)));
    violates(&WATCH, "no event for Delete t2 at 2.0 s", |h| drop(h.watch.data.pop()));
    violates(&WATCH, "revision 1 arrived after 2", |h| h.watch.data.swap(0, 1));
    violates(&WATCH, "extra event for Create k0 at revision 1", |h| {
        h.watch.data.insert(0, h.watch.data[0].clone());
    });
}

#[test]
fn missing_repeated_and_reordered_bytes_are_found() {
    for (received, text) in [
        ("1\n3\n2\n", r#"exec: line 2 is "3\n""#),
        ("1\n2\n3\n3\n", r#"exec: line 4 is "3\n""#),
        ("1\n23\n", r#"exec: line 2 is "23\n""#),
        ("1\n2\n3", "exec: only 2 of 3 lines arrived"),
    ] {
        violates(&POD_STREAMS, text, |h| exec(h).data.received = received.into());
    }
}

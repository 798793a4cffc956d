use super::*;
use crate::evidence::{FlowFailure, FlowStep};
use crate::invariants::{Outcome, STALL_MS, verdict, violations};

/// One step per entry, beginning at 100, 200 and so on, with that many responses on the flow `udp`.
fn history(responses: &[u64]) -> Evidence {
    let step = |(number, udp): (u64, &u64)| FlowStep {
        faults: format!("kill n{number}"),
        from: number * 100,
        active_ms: SILENCE_MS,
        responses: BTreeMap::from([("tcp".to_owned(), 50), ("udp".to_owned(), *udp)]),
        late_ms: 0,
    };
    let steps = (1_u64..).zip(responses).map(step).collect();
    Evidence { flows: FlowHistory { steps, failures: Vec::new() }, ..Evidence::default() }
}

fn outcome(evidence: &Evidence) -> Outcome {
    verdict(&INVARIANT, evidence).outcome
}

#[test]
fn it_holds_only_with_enough_responses_on_every_flow() {
    assert_eq!(outcome(&history(&[MIN_RESPONSES - 1, 1])), Outcome::Held);
    assert_eq!(outcome(&history(&[MIN_RESPONSES - 2, 1])), Outcome::NotChecked);
}

#[test]
fn a_failure_is_reported_once_with_its_step_even_if_the_machine_stalled() {
    let mut evidence = history(&[50, 3, 0]);
    evidence.flows.steps[1].late_ms = STALL_MS;
    let failure = FlowFailure { flow: "udp".into(), sent: 250, error: "refused".into() };
    evidence.flows.failures.push(failure);
    assert_eq!(violations(&INVARIANT, &evidence), ["udp failed during or after: kill n2; refused"]);
}

#[test]
fn silence_is_a_violation_unless_the_fault_was_short_or_the_machine_stalled() {
    let mut evidence = history(&[50, 0, 0, 0]);
    evidence.flows.steps[1].late_ms = STALL_MS;
    evidence.flows.steps[2].active_ms = SILENCE_MS - 1;
    let expected = ["udp got no response for 1000 ms during: kill n4"];
    assert_eq!(violations(&INVARIANT, &evidence), expected);
}

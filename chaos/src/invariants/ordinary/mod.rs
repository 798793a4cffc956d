//! Checkers of the ordinary clients: the failover proxy hides master faults from them.

use std::collections::{BTreeMap, BTreeSet};

use crate::evidence::Evidence;
use crate::evidence::ordinary::{OrdinaryHistory, Request, Sequence, Stream, Verb};
use crate::history::Nanos;
use crate::invariants::{Findings, Invariant};

/// With fewer requests of any verb in flight during faults, requests count as not checked.
const MIN_REQUESTS: usize = 3;
const NANOS_PER_MS: Nanos = 1_000_000;

pub(super) const UNNOTICED: Invariant = Invariant {
    name: "no client notices",
    description: "no request fails and no stream breaks for clients of the failover proxy that \
                  never retry",
    check: check_unnoticed,
};

pub(super) const EXACTLY_ONCE: Invariant = Invariant {
    name: "writes apply exactly once",
    description: "no create, JSON patch or delete through the failover proxy is applied twice, or \
                  lost after it was acknowledged",
    check: check_writes,
};

pub(super) const WATCH: Invariant = Invariant {
    name: "proxied watches are intact",
    description: "a watch through the failover proxy delivers one event for every write, in order",
    check: check_watch,
};

pub(super) const POD_STREAMS: Invariant = Invariant {
    name: "pod streams are intact",
    description: "exec, followed logs and port-forward through the failover proxy deliver every \
                  byte once, in order",
    check: check_pod_streams,
};

fn check_unnoticed(Evidence { ordinary: history, .. }: &Evidence, findings: &mut Findings) {
    let streams = history.pod_streams.iter().map(|(name, stream)| (name.as_str(), &stream.error));
    for (name, error) in streams.chain([("watch", &history.watch.error)]) {
        findings.violations.extend(error.iter().map(|error| format!("the {name} broke: {error}")));
    }
    for request in &history.requests {
        findings.count_check();
        let failure =
            request.error.iter().map(|error| format!("{} failed: {error}", title(request)));
        findings.violations.extend(failure);
    }
    let waits = history.requests.iter().map(|r| r.time.end.saturating_sub(r.time.start));
    findings.longest_wait_ms = waits.max().map(|wait| wait / NANOS_PER_MS);
    checked_if(requests_met_faults(history), findings);
}

fn check_writes(Evidence { ordinary: history, .. }: &Evidence, findings: &mut Findings) {
    let Some(stored) = &history.stored else { return };
    let mut copies: BTreeMap<&str, usize> = BTreeMap::new();
    for id in stored {
        *copies.entry(id).or_default() += 1;
    }
    // A delete follows the create with the same ID, and replaces it here.
    let writes = history.requests.iter().filter(|request| request.verb != Verb::Read);
    let last_writes: BTreeMap<_, _> = writes.map(|write| (write.id.as_str(), write)).collect();
    for (id, write) in last_writes {
        let problem = match (write.verb, &write.error, copies.get(id).copied().unwrap_or(0)) {
            (Verb::Delete, None, 1..) => "was lost, or its object was created twice",
            (_, _, 2..) => "is stored more than once",
            (Verb::Create | Verb::Append, None, 0) => "was lost",
            _ => "",
        };
        findings.expect(problem.is_empty(), || format!("{} {problem}", title(write)));
    }
    checked_if(requests_met_faults(history), findings);
}

fn check_watch(Evidence { ordinary: history, .. }: &Evidence, findings: &mut Findings) {
    let mut unseen: BTreeSet<_> = history.requests.iter().map(|r| (r.verb, &r.id)).collect();
    let mut previous = 0;
    for event in &history.watch.data {
        let (verb, id, revision) = (event.verb, &event.id, event.revision);
        findings.expect(unseen.remove(&(verb, id)), || {
            format!("extra event for {verb:?} {id} at revision {revision}")
        });
        if revision < previous {
            findings.violation(format!("revision {revision} arrived after {previous}"));
        }
        previous = revision;
    }
    for write in history.unwatched() {
        findings.violation(format!("no event for {}", title(write)));
    }
    findings.longest_wait_ms = longest_gap_ms(&history.watch);
    checked_if(spans_a_fault(history, &history.watch), findings);
}

fn check_pod_streams(Evidence { ordinary: history, .. }: &Evidence, findings: &mut Findings) {
    for (name, stream) in &history.pod_streams {
        findings.checked += stream.data.sent;
        findings
            .violations
            .extend(first_defect(&stream.data).map(|text| format!("{name}: {text}")));
    }
    let mut streams = history.pod_streams.values();
    findings.longest_wait_ms = streams.clone().filter_map(longest_gap_ms).max();
    checked_if(streams.all(|s| s.data.sent > 0 && spans_a_fault(history, s)), findings);
}

fn first_defect(sequence: &Sequence) -> Option<String> {
    for (number, line) in (1_usize..).zip(sequence.received.split_inclusive('\n')) {
        // The client may have closed the stream in the middle of the last line.
        if !format!("{number}\n").starts_with(line) {
            return Some(format!("line {number} is {line:?}"));
        }
    }
    let (received, sent) = (sequence.received_lines(), sequence.sent);
    (received < sent).then(|| format!("only {received} of {sent} lines arrived"))
}

/// Without enough data, violations still count but their absence does not.
fn checked_if(enough_data: bool, findings: &mut Findings) {
    if !enough_data {
        findings.checked = 0;
    }
}

fn requests_met_faults(history: &OrdinaryHistory) -> bool {
    let met_fault = |Request { time, .. }: &&Request| {
        history.faults.iter().any(|fault| time.start < fault.end && fault.start < time.end)
    };
    [Verb::Create, Verb::Append, Verb::Delete, Verb::Read].into_iter().all(|verb| {
        let succeeded = history.requests.iter().filter(|r| r.verb == verb && r.error.is_none());
        succeeded.filter(met_fault).count() >= MIN_REQUESTS
    })
}

/// Whether data arrived both before and after one of the faults.
fn spans_a_fault<T>(history: &OrdinaryHistory, stream: &Stream<T>) -> bool {
    let [first, .., last] = stream.arrivals[..] else { return false };
    history.faults.iter().any(|fault| first < fault.start && fault.end < last)
}

fn longest_gap_ms<T>(stream: &Stream<T>) -> Option<u64> {
    stream.arrivals.windows(2).map(|pair| pair[1].saturating_sub(pair[0]) / NANOS_PER_MS).max()
}

fn title(Request { verb, id, time, .. }: &Request) -> String {
    format!("{verb:?} {id} at {:.1} s", time.start as f64 / 1e9)
}

#[cfg(test)]
#[path = "ordinary_test.rs"]
mod tests;

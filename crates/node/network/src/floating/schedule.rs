//! Schedule of address commands: retries, repetitions and the rate limit. No I/O.
//!
//! A provider applies calls in the order in which they arrive, and nothing fences the call of an
//! earlier holder. So a success is never final: the command is repeated, at first soon.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Service;
use quorate_net_util::Backoff;
use quorate_objects::load_balancer::{ADDRESS_COMMAND, AddressCommand, condition};

const RETRIES: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(60));
const REPETITIONS: Backoff = Backoff::new(Duration::from_secs(5), Duration::from_secs(120));
/// A node starts `BURST` commands at once, and after that one in each `RUN_INTERVAL`.
const BURST: u32 = 20;
const RUN_INTERVAL: Duration = Duration::from_secs(10);
/// The first message of a leader may not yet say that an address has moved.
const LEADER_DELAY: Duration = Duration::from_secs(2);

/// The leader's request to claim an address. Any change of it starts the schedule again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Request {
    pub command: AddressCommand,
    /// The condition's message and time.
    pub round: (String, i64),
}

pub(super) type Requests = BTreeMap<Ipv4Addr, Request>;

impl Request {
    pub fn of(service: &Service) -> Option<Self> {
        let recorded = condition(service, ADDRESS_COMMAND)?;
        let round = (recorded.message.clone(), recorded.last_transition_time.0.as_second());
        Some(Self { command: AddressCommand::of(service)?, round })
    }
}

struct Entry {
    request: Request,
    due: Instant,
    retries: Backoff,
    repetitions: Backoff,
    error: Option<String>,
}

impl Entry {
    fn new(request: Request, due: Instant, error: Option<String>) -> Self {
        Self { request, due, retries: RETRIES, repetitions: REPETITIONS, error }
    }
}

#[derive(Default)]
pub(super) struct Schedule {
    entries: BTreeMap<Ipv4Addr, Entry>,
    has_leader: bool,
    /// When the rate limit will have recovered from all runs so far.
    recovered_at: Option<Instant>,
}

impl Schedule {
    /// Without a leader nothing runs, because the addresses may have moved.
    pub fn update(&mut self, requests: Requests, has_leader: bool, now: Instant) {
        let mut old = std::mem::take(&mut self.entries);
        let is_back = has_leader && !self.has_leader;
        self.has_leader = has_leader;
        for (ip, request) in requests {
            let entry = match old.remove(&ip) {
                None => Entry::new(request, now, None),
                Some(entry) if is_back => Entry::new(request, now + LEADER_DELAY, entry.error),
                Some(entry) if entry.request == request => entry,
                // It keeps its place in the queue.
                Some(entry) => Entry::new(request, entry.due.min(now), entry.error),
            };
            self.entries.insert(ip, entry);
        }
    }

    /// The request that has been due for longest, if the rate limit allows a run.
    pub fn start(&mut self, now: Instant) -> Option<(Ipv4Addr, Request)> {
        let (ip, entry) = self.entries.iter().min_by_key(|(_, entry)| entry.due)?;
        let recovered_at = self.recovered_at.map_or(now, |at| at.max(now)) + RUN_INTERVAL;
        if !self.has_leader || entry.due > now || recovered_at > now + RUN_INTERVAL * BURST {
            return None;
        }
        self.recovered_at = Some(recovered_at);
        Some((*ip, entry.request.clone()))
    }

    /// Whether a command that has started may go on.
    pub fn allows(&self, ip: Ipv4Addr, started: &Request) -> bool {
        let entry = self.entries.get(&ip).filter(|_| self.has_leader);
        entry.is_some_and(|entry| entry.request.command == started.command)
    }

    pub fn finish(&mut self, ip: Ipv4Addr, started: &Request, error: Option<String>, now: Instant) {
        let Some(entry) = self.entries.get_mut(&ip) else { return };
        let delay = if entry.request != *started {
            Duration::ZERO
        } else if error.is_some() {
            entry.retries.next_delay()
        } else {
            entry.retries.reset();
            entry.repetitions.next_delay()
        };
        (entry.due, entry.error) = (now + delay, error);
    }

    /// The addresses whose last run has failed.
    pub fn errors(&self) -> impl Iterator<Item = (Ipv4Addr, String)> {
        self.entries.iter().filter_map(|(ip, entry)| Some((*ip, entry.error.clone()?)))
    }
}

#[cfg(test)]
#[path = "schedule_test.rs"]
pub(super) mod tests;

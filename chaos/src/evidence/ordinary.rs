//! Recorded history of the ordinary clients, which use the failover proxy and never retry.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::history::Nanos;

/// What the ordinary clients of one window recorded.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct OrdinaryHistory {
    /// When faults were active.
    pub faults: Vec<Range<Nanos>>,
    /// All requests of the writers and readers.
    pub requests: Vec<Request>,
    /// The IDs of the creates and appends in all objects at the end; `None` if they were not read.
    pub stored: Option<Vec<String>>,
    /// The watch on those objects.
    pub watch: Stream<Vec<Event>>,
    /// The exec, the followed log and the port-forward, by name.
    pub pod_streams: BTreeMap<String, Stream<Sequence>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Verb {
    /// Creates an object with `generateName`, whose list holds the ID.
    Create,
    /// Appends the ID to an object's list with a JSON patch.
    Append,
    /// Deletes the object that was created with the ID.
    Delete,
    /// Lists a resource.
    Read,
}

/// One request, which was sent once.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Request {
    pub verb: Verb,
    /// For a write, an ID that is unique together with the verb. For a read, the resource.
    pub id: String,
    /// When it was in flight.
    pub time: Range<Nanos>,
    pub error: Option<String>,
}

/// A stream that was opened once.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Stream<T> {
    /// What it carried.
    pub data: T,
    /// When data arrived, in order.
    pub arrivals: Vec<Nanos>,
    /// Why it ended before the client closed it.
    pub error: Option<String>,
}

/// A watch event, identified by the write that caused it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Event {
    pub verb: Verb,
    pub id: String,
    /// The object's `resourceVersion`.
    pub revision: u64,
}

/// A byte stream that carries the lines `1`, `2`, `3` and so on.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Sequence {
    /// The number of lines that are known to have been sent.
    pub sent: usize,
    /// All that arrived.
    pub received: String,
}

impl Sequence {
    /// The number of complete lines that arrived.
    #[must_use]
    pub fn received_lines(&self) -> usize {
        self.received.matches('\n').count()
    }
}

impl OrdinaryHistory {
    /// The writes that succeeded.
    pub fn acknowledged(&self) -> impl Iterator<Item = &Request> {
        self.requests.iter().filter(|request| request.verb != Verb::Read && request.error.is_none())
    }

    /// Those of them for which the watch has no event.
    pub fn unwatched(&self) -> impl Iterator<Item = &Request> {
        let events: BTreeSet<_> = self.watch.data.iter().map(|e| (e.verb, &e.id)).collect();
        self.acknowledged().filter(move |write| !events.contains(&(write.verb, &write.id)))
    }
}

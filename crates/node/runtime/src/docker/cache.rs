//! Cache of container inspections, which makes listing containers a single call.
//!
//! An entry is used only while Docker's container list shows the same state. Events and the agent's
//! own calls invalidate it, which covers changes that the list shows late or not at all.

use std::collections::{HashMap, HashSet};

use bollard::models::ContainerSummaryStateEnum as Listed;
use parking_lot::Mutex;

use crate::{ContainerInfo, RunState};

enum Entry {
    /// The inspection with this ticket is in flight.
    Pending(u64),
    Known(Box<ContainerInfo>),
}

#[derive(Default)]
struct State {
    containers: HashMap<String, Entry>,
    last_ticket: u64,
    /// The "repository@digest" names of images, by image id.
    digests: HashMap<String, Vec<String>>,
}

/// Cached inspections of this node's containers, and the digests of their images.
#[derive(Default)]
pub struct Cache(Mutex<State>);

impl Cache {
    /// The cached record of a container, if it matches the listed state. A container that has not
    /// started is never served from the cache, because the list does not show a failed start.
    pub fn get(&self, id: &str, listed: Option<Listed>) -> Option<ContainerInfo> {
        let expected = match listed? {
            Listed::RUNNING | Listed::PAUSED => RunState::Running,
            Listed::EXITED => RunState::Exited,
            _ => return None,
        };
        match self.0.lock().containers.get(id)? {
            Entry::Known(record) if record.state == expected => Some((**record).clone()),
            _ => None,
        }
    }

    /// Marks an inspection as in flight, and returns the ticket needed to store its result.
    pub fn begin(&self, id: &str) -> u64 {
        let mut state = self.0.lock();
        state.last_ticket += 1;
        let ticket = state.last_ticket;
        state.containers.insert(id.to_owned(), Entry::Pending(ticket));
        ticket
    }

    /// Stores a record, unless the container changed during the inspection.
    pub fn store(&self, ticket: u64, record: &ContainerInfo) {
        if let Some(entry) = self.0.lock().containers.get_mut(&record.id)
            && matches!(entry, Entry::Pending(pending) if *pending == ticket)
        {
            *entry = Entry::Known(Box::new(record.clone()));
        }
    }

    /// Drops the record of a container that has changed.
    pub fn invalidate(&self, id: &str) {
        self.0.lock().containers.remove(id);
    }

    /// Drops all entries except the containers and images in `ids`.
    pub fn retain(&self, ids: &HashSet<&str>) {
        let mut state = self.0.lock();
        state.containers.retain(|id, _| ids.contains(id.as_str()));
        state.digests.retain(|id, _| ids.contains(id.as_str()));
    }

    pub fn digests(&self, image_id: &str) -> Option<Vec<String>> {
        self.0.lock().digests.get(image_id).cloned()
    }

    pub fn store_digests(&self, image_id: &str, digests: Vec<String>) {
        self.0.lock().digests.insert(image_id.to_owned(), digests);
    }

    /// Drops all digests, because a pull may have added a digest to an existing image.
    pub fn invalidate_digests(&self) {
        self.0.lock().digests.clear();
    }
}

#[cfg(test)]
#[path = "cache_test.rs"]
mod tests;

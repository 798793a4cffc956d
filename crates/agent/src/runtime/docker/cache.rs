//! Cache of container inspections, which makes listing containers a single call.
//!
//! An entry is used only while Docker's list shows the same state. Events and the agent's own calls
//! drop it, which covers changes that the list does not show, or shows late.

use std::collections::{HashMap, HashSet};

use bollard::models::ContainerSummaryStateEnum as Listed;
use parking_lot::Mutex;

use crate::runtime::{ContainerInfo, RunState};

enum Entry {
    /// The inspection with this ticket is under way.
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

/// What is known of this node's containers and their images.
#[derive(Default)]
pub struct Cache(Mutex<State>);

impl Cache {
    /// The record of a container, if it agrees with the listed state. A container that has not
    /// started is always inspected, because the list does not show that its start failed.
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

    /// Announces an inspection, and returns the ticket for storing its result.
    pub fn begin(&self, id: &str) -> u64 {
        let mut state = self.0.lock();
        state.last_ticket += 1;
        let ticket = state.last_ticket;
        state.containers.insert(id.to_owned(), Entry::Pending(ticket));
        ticket
    }

    /// Stores a record, unless the container changed while it was inspected.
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

    /// Drops everything except these containers and images.
    pub fn retain(&self, ids: &HashSet<&str>) {
        let mut state = self.0.lock();
        state.containers.retain(|id, _| ids.contains(id.as_str()));
        state.digests.retain(|id, _| ids.contains(id.as_str()));
    }

    /// The digests of an image, if they are known.
    pub fn digests(&self, image_id: &str) -> Option<Vec<String>> {
        self.0.lock().digests.get(image_id).cloned()
    }

    /// Stores the digests of an image.
    pub fn store_digests(&self, image_id: &str, digests: Vec<String>) {
        self.0.lock().digests.insert(image_id.to_owned(), digests);
    }

    /// Drops all digests, because a pull may have added one to an image that was present.
    pub fn invalidate_digests(&self) {
        self.0.lock().digests.clear();
    }
}

#[cfg(test)]
#[path = "cache_test.rs"]
mod tests;

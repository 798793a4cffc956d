//! Concurrency limit of backups and restores. It is in memory, because users can edit records.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

const MAX_JOBS: usize = 16;
/// So that no namespace can take all slots.
const MAX_JOBS_PER_NAMESPACE: usize = 2;

/// The PVCs that have a job, by namespace and name, and when an agent last answered for each.
#[derive(Default)]
pub(super) struct Slots(Mutex<BTreeMap<(String, String), Instant>>);

fn key(namespace: &str, name: &str) -> (String, String) {
    (namespace.to_owned(), name.to_owned())
}

impl Slots {
    /// Whether the PVC has a slot, after taking a free one.
    pub fn acquire(&self, namespace: &str, name: &str) -> bool {
        let mut slots = self.0.lock();
        let beside = slots.keys().filter(|(other, _)| other == namespace).count();
        if slots.len() < MAX_JOBS && beside < MAX_JOBS_PER_NAMESPACE {
            slots.entry(key(namespace, name)).or_insert_with(Instant::now);
        }
        slots.contains_key(&key(namespace, name))
    }

    pub fn release(&self, namespace: &str, name: &str) {
        self.0.lock().remove(&key(namespace, name));
    }

    pub fn touch(&self, namespace: &str, name: &str) {
        self.0.lock().entry(key(namespace, name)).and_modify(|at| *at = Instant::now());
    }

    /// The time since the slot was taken or touched.
    pub fn idle(&self, namespace: &str, name: &str) -> Duration {
        self.0.lock().get(&key(namespace, name)).map(Instant::elapsed).unwrap_or_default()
    }

    pub fn holders(&self) -> Vec<(String, String)> {
        self.0.lock().keys().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jobs_are_limited() {
        let slots = Slots::default();
        assert_eq!(
            ["a", "b", "c", "a"].map(|name| slots.acquire("x", name)),
            [true, true, false, true]
        );
        slots.release("x", "a");
        assert!(slots.acquire("x", "c"));
        let others = (0..100).filter(|number| slots.acquire(&number.to_string(), "a")).count();
        assert_eq!(others, MAX_JOBS - MAX_JOBS_PER_NAMESPACE);
    }
}

//! Statics of which each simulated process has its own.
//!
//! The simulator runs several masters in one operating system process. State that belongs to one
//! master, and that is too widely used to be passed around, is kept in a [`ProcessLocal`].

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, OnceLock, PoisonError};

/// The simulated process that is running, or 0 outside the simulator.
static CURRENT: AtomicUsize = AtomicUsize::new(0);

/// Selects the values of this simulated process, on all threads.
pub fn enter(process: usize) {
    CURRENT.store(process, Ordering::Relaxed);
}

/// A lazily initialized static. Simulated processes each get their own value, which is never freed.
#[derive(Debug)]
pub struct ProcessLocal<T: 'static> {
    init: fn() -> T,
    real: OnceLock<T>,
    simulated: Mutex<BTreeMap<usize, &'static T>>,
}

impl<T> ProcessLocal<T> {
    pub const fn new(init: fn() -> T) -> Self {
        Self { init, real: OnceLock::new(), simulated: Mutex::new(BTreeMap::new()) }
    }

    pub fn get(&'static self) -> &'static T {
        match CURRENT.load(Ordering::Relaxed) {
            0 => self.real.get_or_init(self.init),
            process => {
                let mut values = self.simulated.lock().unwrap_or_else(PoisonError::into_inner);
                values.entry(process).or_insert_with(|| Box::leak(Box::new((self.init)())))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_process_keeps_its_own_value() {
        static COUNT: ProcessLocal<AtomicUsize> = ProcessLocal::new(AtomicUsize::default);
        let before = [0, 1, 1, 2, 0, 1].map(|process| {
            enter(process);
            COUNT.get().fetch_add(1, Ordering::Relaxed)
        });
        assert_eq!(before, [0, 0, 1, 0, 1, 2]);
    }
}

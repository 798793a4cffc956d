//! Operation history: each client request with its response and timestamps. This is the input of
//! the linearizability checker.

use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// Nanoseconds since the beginning of the run.
pub type Nanos = u64;

/// The run's clock: monotonic, shared by all clients of one process.
#[derive(Clone, Copy, Debug)]
pub struct Clock(Instant);

impl Clock {
    /// A clock that reads zero now.
    #[must_use]
    pub fn start() -> Self {
        Self(Instant::now())
    }

    /// Now.
    #[must_use]
    pub fn now(&self) -> Nanos {
        u64::try_from(self.0.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }
}

/// One call of one client. Calls that were definitely refused are not part of a history: they
/// had no effect, and the verdict on refused writes looks at them separately.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation<I, O> {
    /// Who asked.
    pub client: u32,
    /// When the call began.
    pub sent: Nanos,
    /// When the answer was there. `None`: nobody knows whether it was carried out, and if so,
    /// it may have been at any time after `sent`.
    pub answered: Option<Nanos>,
    /// What was asked.
    pub input: I,
    /// What was answered; `None` exactly when `answered` is.
    pub output: Option<O>,
}

/// An append-only log of operations, shared by many clients.
#[derive(Debug)]
pub struct OperationLog<I, O> {
    operations: Arc<Mutex<Vec<Operation<I, O>>>>,
}

impl<I, O> Clone for OperationLog<I, O> {
    fn clone(&self) -> Self {
        Self { operations: Arc::clone(&self.operations) }
    }
}

impl<I, O> Default for OperationLog<I, O> {
    fn default() -> Self {
        Self { operations: Arc::default() }
    }
}

impl<I, O> OperationLog<I, O> {
    /// Adds an operation.
    pub fn push(&self, operation: Operation<I, O>) {
        self.operations.lock().push(operation);
    }

    /// Takes everything out.
    #[must_use]
    pub fn take(&self) -> Vec<Operation<I, O>> {
        std::mem::take(&mut *self.operations.lock())
    }
}

//! Operation history: each client request with its response and timestamps. This is the input of
//! the linearizability checker.

use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

/// Nanoseconds since the beginning of the run.
pub type Nanos = u64;

pub(crate) fn nanos(duration: Duration) -> Nanos {
    Nanos::try_from(duration.as_nanos()).unwrap_or(Nanos::MAX)
}

/// The run's clock: monotonic, shared by all clients of one process.
#[derive(Clone, Copy, Debug)]
pub struct Clock(Instant);

impl Clock {
    /// A clock that reads zero now.
    #[must_use]
    pub fn start() -> Self {
        Self(Instant::now())
    }

    #[must_use]
    pub fn now(&self) -> Nanos {
        nanos(self.0.elapsed())
    }
}

/// One call of one client. Calls that were definitely refused are not part of a history: they
/// had no effect, and the verdict on refused writes looks at them separately.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation<I, O> {
    pub client: u32,
    pub sent: Nanos,
    /// When the answer was there. `None`: nobody knows whether it was carried out, and if so,
    /// it may have been at any time after `sent`.
    pub answered: Option<Nanos>,
    pub input: I,
    /// What was answered; `None` exactly when `answered` is.
    pub output: Option<O>,
}

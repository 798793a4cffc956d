//! Running clock: monotonic time that stands still while this process is stalled.
//!
//! A stalled master has learned nothing about its peers, so its leases and timeouts must not expire
//! during the stall. etcd gets the same effect by counting ticks. Safety never depends on this
//! clock.
//!
//! A pending [`Sleep`] reads the clock about every [`STEP`], and [`keep_running`] always has one pending. A
//! much longer gap between two readings is therefore a stall.

use std::ops::{Add, AddAssign, Sub, SubAssign};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use openraft::Instant as _;
use parking_lot::Mutex;
use quorate_process_local::ProcessLocal;

const STEP: Duration = Duration::from_millis(50);

static LAST_READING: ProcessLocal<Mutex<RunningInstant>> = ProcessLocal::new(|| {
    let now = Instant::now();
    Mutex::new(RunningInstant { running: now, real: now })
});

/// A reading of the running clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RunningInstant {
    running: Instant,
    real: Instant,
}

impl RunningInstant {
    /// Time since this reading, including stalls.
    pub(crate) fn real_elapsed(&self) -> Duration {
        self.real.elapsed()
    }

    /// The next reading after this one, taken at real time `real`.
    fn next(self, real: Instant) -> Self {
        let gap = real.saturating_duration_since(self.real);
        // On average, a stall begins in the middle of a step.
        let ran = if gap > STEP * 2 { STEP / 2 } else { gap };
        // The threads of a simulated process read the time out of order.
        Self { running: self.running + ran, real: self.real + gap }
    }
}

impl openraft::Instant for RunningInstant {
    fn now() -> Self {
        let mut last = LAST_READING.get().lock();
        *last = last.next(Instant::now());
        *last
    }

    fn checked_add(&self, time: Duration) -> Option<Self> {
        Some(Self { running: self.running.checked_add(time)?, real: self.real.checked_add(time)? })
    }

    fn checked_sub(&self, time: Duration) -> Option<Self> {
        Some(Self { running: self.running.checked_sub(time)?, real: self.real.checked_sub(time)? })
    }
}

impl Add<Duration> for RunningInstant {
    type Output = Self;

    fn add(self, time: Duration) -> Self {
        Self { running: self.running + time, real: self.real + time }
    }
}

impl Sub<Duration> for RunningInstant {
    type Output = Self;

    fn sub(self, time: Duration) -> Self {
        Self { running: self.running - time, real: self.real - time }
    }
}

impl Sub for RunningInstant {
    type Output = Duration;

    fn sub(self, earlier: Self) -> Duration {
        self.running.saturating_duration_since(earlier.running)
    }
}

impl AddAssign<Duration> for RunningInstant {
    fn add_assign(&mut self, time: Duration) {
        *self = *self + time;
    }
}

impl SubAssign<Duration> for RunningInstant {
    fn sub_assign(&mut self, time: Duration) {
        *self = *self - time;
    }
}

/// Background task that reads the clock regularly. A member that does not campaign has no Raft timer,
/// so its idle time would count as a stall, and its leader's lease would hardly expire.
pub(crate) async fn keep_running() {
    loop {
        sleep(Duration::from_secs(3600)).await;
    }
}

/// Completes when the running clock reaches a deadline.
#[derive(Debug)]
pub struct Sleep {
    deadline: RunningInstant,
    step: Option<Pin<Box<tokio::time::Sleep>>>,
}

pub(crate) fn sleep_until(deadline: RunningInstant) -> Sleep {
    Sleep { deadline, step: None }
}

pub(crate) fn sleep(duration: Duration) -> Sleep {
    sleep_until(RunningInstant::now() + duration)
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        loop {
            if let Some(step) = &mut self.step {
                ready!(step.poll_unpin(context));
            }
            let left = self.deadline - RunningInstant::now();
            if left.is_zero() {
                return Poll::Ready(());
            }
            let end = tokio::time::Instant::now() + left.min(STEP);
            let wake_up = end.min(quorate_host::next_tick(STEP));
            self.step = Some(Box::pin(tokio::time::sleep_until(wake_up)));
        }
    }
}

/// A future with a deadline on the running clock.
#[derive(Debug)]
pub struct Timeout<F> {
    future: Pin<Box<F>>,
    deadline: Sleep,
}

/// The error of a [`Timeout`].
#[derive(Debug, thiserror::Error)]
#[error("timed out")]
pub struct Elapsed;

pub(crate) fn timeout_at<F>(deadline: RunningInstant, future: F) -> Timeout<F> {
    Timeout { future: Box::pin(future), deadline: sleep_until(deadline) }
}

pub(crate) fn timeout<F>(duration: Duration, future: F) -> Timeout<F> {
    timeout_at(RunningInstant::now() + duration, future)
}

impl<F: Future> Future for Timeout<F> {
    type Output = Result<F::Output, Elapsed>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match self.future.poll_unpin(context) {
            Poll::Ready(output) => Poll::Ready(Ok(output)),
            Poll::Pending => self.deadline.poll_unpin(context).map(|()| Err(Elapsed)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stall_counts_as_less_than_one_step() {
        let start = RunningInstant::now();
        let late = start.next(start.real + STEP * 2);
        assert_eq!(late - start, STEP * 2, "a late timer is not a stall");
        let stalled = late.next(late.real + Duration::from_secs(60));
        assert!(stalled > late && stalled - late < STEP);
        assert_eq!(stalled.real - late.real, Duration::from_secs(60));
    }

    /// openraft spins on a deadline that compares as later, but leaves no time to sleep.
    #[test]
    fn readings_out_of_order_reach_deadline() {
        let start = RunningInstant::now();
        let again = start.next(start.real + STEP).next(start.real).next(start.real + STEP);
        assert_eq!(again, start + STEP);
    }

    #[tokio::test]
    async fn timeout_honours_deadline_and_prefers_ready_result() {
        let deadline = RunningInstant::now() + STEP * 3;
        assert!(timeout_at(deadline, std::future::pending::<()>()).await.is_err());
        assert_eq!(deadline - RunningInstant::now(), Duration::ZERO);
        assert!(timeout_at(deadline, std::future::ready(())).await.is_ok());
    }
}

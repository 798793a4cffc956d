//! The pace of one receiver: one request at a time, in a task of its own.

use std::time::Duration;

use quorate_health::Section;
use quorate_health::receivers::Receiver;
use quorate_net_util::Backoff;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::delivery::{DeliveryError, Sender};
use super::message::{Message, State};
use super::refusals::Refusals;

const MAX_RETRY: Duration = Duration::from_secs(30);
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), MAX_RETRY);
/// Messages about applications alone are this many times the receiver's delay apart.
const THROTTLE_FACTOR: u32 = 5;
const MAX_THROTTLE: Duration = Duration::from_secs(300);

type Outcome = (Message, Result<(), DeliveryError>);

pub(super) struct Channel {
    pub receiver: Receiver,
    pub refusals: Refusals,
    in_flight: Option<AbortOnDropHandle<Outcome>>,
    backoff: Backoff,
    not_before: Instant,
    /// Of `resolved` and of `firing`, so that neither starves the other.
    throttled_until: [Instant; 2],
}

impl Channel {
    pub fn new(receiver: Receiver) -> Self {
        let now = Instant::now();
        Self {
            receiver,
            refusals: Refusals::default(),
            in_flight: None,
            backoff: RETRY,
            not_before: now,
            throttled_until: [now; 2],
        }
    }

    pub fn after(&self) -> i64 {
        i64::from(self.receiver.after_seconds)
    }

    pub fn is_ready(&self) -> bool {
        self.in_flight.is_none() && Instant::now() >= self.not_before
    }

    pub fn is_throttled(&self, state: State) -> bool {
        Instant::now() < self.throttled_until[usize::from(state == State::Firing)]
    }

    pub fn start(&mut self, sender: &Sender, message: Message) {
        let (sender, receiver) = (sender.clone(), self.receiver.clone());
        self.not_before = Instant::now();
        // Task "delivery": ends at its timeout. If it dies, the message is sent again.
        self.in_flight = Some(AbortOnDropHandle::new(tokio::spawn(async move {
            let sent = sender.send(&receiver, &message).await;
            (message, sent)
        })));
    }

    /// The outcome of the request, if it has ended. Does not wait for it.
    pub async fn outcome(&mut self) -> Option<Outcome> {
        let task = self.in_flight.take_if(|task| task.is_finished())?;
        let (message, sent) = task.await.ok()?;
        let after = Duration::from_secs(u64::from(self.receiver.after_seconds));
        if sent.is_ok() {
            self.backoff.reset();
            if message.state == State::Heartbeat {
                self.not_before += after;
            } else if message.findings.iter().all(|it| it.section == Section::Applications) {
                self.throttled_until[usize::from(message.state == State::Firing)] =
                    Instant::now() + (after * THROTTLE_FACTOR).min(MAX_THROTTLE);
            }
        } else {
            let mut delay = self.backoff.next_delay();
            match &sent {
                Err(DeliveryError::Status { retry_after, .. }) => delay = delay.max(*retry_after),
                // Quick retries would only use up its rate limit.
                Err(DeliveryError::Ignored(_)) => delay = MAX_RETRY,
                _ => {}
            }
            self.not_before = Instant::now() + delay;
        }
        Some((message, sent))
    }
}

//! Status reporting: sends pod statuses, Events and node conditions to the leader, with one batch
//! in flight at a time.

use std::time::Duration;

use quorate_proto::v1;
use quorate_proto::v1::agent_message::Message as ToMaster;
use tokio::time::Instant;
use tracing::warn;

use super::Agent;
use crate::node::{self, NodeProblems, conditions};
use crate::pods::outbox::Batch;

/// A batch that is not acknowledged within this time is resent.
const ACK_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay before retrying a batch that could not be sent or written.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Timer delay when nothing is due.
const FAR_FUTURE: Duration = Duration::from_secs(365 * 24 * 3600);

/// A batch that the leader has not acknowledged yet.
pub(super) struct InFlight {
    sequence: u64,
    batch: Option<Batch>,
    problems: Option<NodeProblems>,
    sent: Instant,
}

impl Agent {
    pub(super) fn acknowledged(&mut self, session: u64, ack: &v1::StatusAck) {
        if self.leader != Some(session) {
            return;
        }
        let Some(sent) = self.in_flight.take_if(|sent| sent.sequence == ack.sequence) else {
            return;
        };
        if ack.refused || ack.retry_node_status || !ack.retry_uids.is_empty() {
            self.hold = Some(Instant::now() + RETRY_DELAY);
        }
        if ack.refused {
            return;
        }
        if let Some(batch) = &sent.batch {
            self.outbox.acknowledge(batch, &ack.retry_uids);
        }
        if sent.problems.is_some() && !ack.retry_node_status {
            self.reported_problems = sent.problems;
        }
    }

    /// Makes `send` repeat the node's status, even if one is in flight.
    pub(super) fn report_node_again(&mut self) {
        self.reported_problems = None;
        if let Some(sent) = &mut self.in_flight {
            sent.problems = None;
        }
    }

    /// The next time `send` must run even without an event: the ack timeout, or the end of the
    /// retry delay.
    pub(super) fn due(&self) -> Instant {
        let acknowledged = self.in_flight.as_ref().map(|sent| sent.sent + ACK_TIMEOUT);
        let due = self.leader.and_then(|_| acknowledged.or(self.hold));
        due.unwrap_or_else(|| Instant::now() + FAR_FUTURE)
    }

    /// Sends unreported changes to the leader, unless a batch is in flight.
    pub(super) fn send(&mut self) {
        let Some(leader) = self.leader.and_then(|session| self.up.get(&session)) else { return };
        if self.in_flight.take_if(|sent| sent.sent.elapsed() >= ACK_TIMEOUT).is_some() {
            warn!("status batch not acknowledged by the leader in time; resending");
        }
        if self.in_flight.is_some() {
            return;
        }
        if self.hold.is_some_and(|until| Instant::now() < until) {
            return;
        }
        self.hold = None;
        let batch = self.outbox.batch();
        let problems = (self.reported_problems.as_ref() != Some(&self.problems))
            .then(|| self.problems.clone());
        if batch.is_none() && problems.is_none() {
            return;
        }
        let node_status = problems.as_ref().map(|problems| {
            self.reported_conditions =
                conditions(problems, &self.reported_conditions, quorate_objects::time::timestamp());
            let mut status = node::status(
                self.reported_conditions.clone(),
                problems,
                self.context.node_address,
                self.context.images.is_some(),
            );
            quorate_devices::advertise(&problems.devices, &self.resources, &mut status);
            serde_json::to_vec(&status).unwrap_or_default()
        });
        self.sequence += 1;
        let message = ToMaster::Status(v1::StatusBatch {
            sequence: self.sequence,
            pods: batch.as_ref().map(|b| b.pods.clone()).unwrap_or_default(),
            node_status_json: node_status.unwrap_or_default().into(),
            public_key: problems.as_ref().and_then(|p| p.public_key.clone()).unwrap_or_default(),
            csi: problems.as_ref().and_then(|p| Some(p.csi.as_ref()?.encode())),
            removed_volumes: batch.as_ref().map(|b| b.removed.clone()).unwrap_or_default(),
            events: batch.as_ref().map(|b| b.events.clone()).unwrap_or_default(),
        });
        if leader.control.try_send(message).is_ok() {
            let sequence = self.sequence;
            self.in_flight = Some(InFlight { sequence, batch, problems, sent: Instant::now() });
        } else {
            // The session's queue is full.
            self.hold = Some(Instant::now() + RETRY_DELAY);
        }
    }
}

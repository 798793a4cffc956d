//! Group commit: concurrent commands are proposed as one Raft log entry, so that they share the
//! per-entry cost of consensus, the log record and replication.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::join_all;
use openraft::errors::ClientWriteError;
use openraft::raft::ClientWriteResult;
use parking_lot::Mutex;
use quorate_store::{BATCH_STALL_TIMEOUT, Batcher, CommandResult, Fit, Next};
use tokio::runtime::Handle;
use tokio::time::Instant;

use crate::raft::Raft;
use crate::raft::types::{CallbackResponder, Proposal, TypeConfig};
use crate::waiters::{Waiter, answer_all};
use crate::write::outcome::{Applied, ProposeError};

/// Maximum number of log entries in flight; exceeded only when they are slow to commit.
const MAX_ENTRIES_IN_FLIGHT: usize = 2;
/// Maximum time that a batch queues behind in-flight entries. With stalled or distant members,
/// waiting a round trip costs much more than an extra entry.
const MAX_QUEUE_DELAY: Duration = Duration::from_millis(5);
/// Maximum number of commands per entry.
const MAX_ENTRY_COMMANDS: usize = 256;
/// Maximum bytes per entry, unless a single command is larger.
const MAX_ENTRY_BYTES: usize = 256 << 10;

/// The results of commands that were applied together, and the index of their entry.
type Outcome = Result<(Vec<CommandResult>, u64), ProposeError>;

/// One caller's commands, which always fit into a single entry.
struct PendingProposal {
    number: u64,
    commands: Vec<Bytes>,
    done: Waiter<Outcome>,
}

/// Batches commands into log entries and proposes them. Cheap to clone.
#[derive(Clone)]
pub(crate) struct GroupCommit {
    raft: Raft,
    waiting: Arc<Mutex<Batcher<PendingProposal>>>,
    proposals: Arc<AtomicU64>,
    /// Raft's runtime.
    runtime: Handle,
}

impl GroupCommit {
    /// Must be called on the runtime that runs `raft`.
    pub fn new(raft: Raft) -> Self {
        let waiting =
            Arc::new(Mutex::new(Batcher::with_linger(MAX_ENTRIES_IN_FLIGHT, MAX_ENTRY_COMMANDS)));
        Self { raft, waiting, proposals: Arc::default(), runtime: Handle::current() }
    }

    /// Proposes encoded commands and waits until they are applied. Returns an independent outcome
    /// for each, in order.
    pub async fn propose(
        &self,
        commands: Vec<Bytes>,
        deadline: Instant,
    ) -> Vec<Result<Applied, ProposeError>> {
        let proposals = split(commands).into_iter().map(|commands| async move {
            let count = commands.len();
            match self.submit(commands, deadline).await {
                // Check the count, so that every command gets an outcome.
                Ok((results, index)) if results.len() == count => {
                    results.into_iter().map(|result| Ok((result, index))).collect()
                }
                Ok(_) => vec![Err(too_few()); count],
                Err(refusal) => vec![Err(refusal); count],
            }
        });
        join_all(proposals).await.into_iter().flatten().collect()
    }

    /// Like [`Self::propose`], for a single command.
    pub async fn propose_one(
        &self,
        command: Bytes,
        deadline: Instant,
    ) -> Result<Applied, ProposeError> {
        let (mut results, index) = self.submit(vec![command], deadline).await?;
        Ok((results.pop().ok_or_else(too_few)?, index))
    }

    async fn submit(&self, commands: Vec<Bytes>, deadline: Instant) -> Outcome {
        let number = self.proposals.fetch_add(1, Relaxed);
        let (done, mut answer) = Waiter::new();
        let size = commands.len();
        let (is_first, mut start) = {
            let mut waiting = self.waiting.lock();
            (waiting.is_empty(), waiting.push(PendingProposal { number, commands, done }, size))
        };
        // Only the first caller in the queue runs the short timer, on behalf of the whole batch.
        let mut delay = if is_first && !start { MAX_QUEUE_DELAY } else { BATCH_STALL_TIMEOUT };
        loop {
            if start {
                self.send_next();
            }
            let look_again = deadline.min(Instant::now() + delay);
            match tokio::time::timeout_at(look_again, &mut answer).await {
                Ok(Ok(outcome)) => return outcome,
                Ok(Err(_)) => return Err(ProposeError::Unknown("raft has stopped".into())),
                Err(_) if Instant::now() < deadline => {
                    start = self.waiting.lock().start_another(delay);
                    delay = BATCH_STALL_TIMEOUT;
                }
                Err(_) => break,
            }
        }
        // A write that is still queued was never proposed, so it has definitely failed.
        let here = self.waiting.lock().withdraw(|pending| pending.number == number).is_some();
        let late =
            || ProposeError::Unknown("timed out waiting for a quorum to commit the write".into());
        Err(if here { ProposeError::NotLeader } else { late() })
    }

    fn take(&self) -> Option<Vec<PendingProposal>> {
        let (mut commands, mut bytes) = (0, 0);
        self.waiting.lock().take(
            |pending| !pending.done.is_gone(),
            |_, next| {
                commands += next.commands.len();
                bytes += size(&next.commands);
                let fits = commands <= MAX_ENTRY_COMMANDS && bytes <= MAX_ENTRY_BYTES;
                if fits { Fit::Yes } else { Fit::Full }
            },
        )
    }

    async fn send(&self, group: Vec<PendingProposal>) {
        let mut commands = Vec::with_capacity(group.len());
        let mut waiting = Vec::with_capacity(group.len());
        for pending in group {
            waiting.push((pending.commands.len(), pending.done));
            commands.extend(pending.commands);
        }
        let groups = self.clone();
        let done = CallbackResponder::new(move |result| groups.done(waiting, result));
        // If Raft has stopped it drops `done`, which notifies the callers.
        let _ = self.raft.client_write_ff(Proposal::stamped(&commands), Some(done)).await;
    }

    /// Proposes the next batch of queued commands as one entry.
    fn send_next(&self) {
        let Some(next) = self.take() else { return };
        let groups = self.clone();
        let mut send = Box::pin(async move { groups.send(next).await });
        if (&mut send).now_or_never().is_none() {
            // Raft's queue is full, so finish sending in a task. It exits once there is capacity or
            // Raft stops.
            self.runtime.spawn(send);
        }
    }

    /// Called when an entry was applied or has failed. `result` is `None` if Raft has stopped.
    fn done(&self, waiting: Vec<Waiting>, result: Option<ClientWriteResult<TypeConfig>>) {
        let answered = waiting.iter().map(|(count, _)| count).sum();
        let next = self.waiting.lock().next(answered);
        match next {
            Next::Take => self.send_next(),
            Next::Nothing => {}
            Next::Linger(pause) => {
                let groups = self.clone();
                // The task exits after the linger delay.
                self.runtime.spawn(async move {
                    tokio::time::sleep(pause.time).await;
                    if groups.waiting.lock().resume(pause) {
                        groups.send_next();
                    }
                });
            }
        }
        match result {
            Some(Ok(response)) => {
                let index = response.log_id.index;
                let mut results = response.data.into_iter();
                let mut take = |count| results.by_ref().take(count).collect();
                answer_all(
                    waiting.into_iter().map(|(count, done)| (done, Ok((take(count), index)))),
                );
            }
            Some(Err(error)) => {
                let refusal = match error {
                    ClientWriteError::ForwardToLeader(_) => ProposeError::NotLeader,
                    error => ProposeError::Unknown(error.to_string()),
                };
                answer_all(waiting.into_iter().map(|(_, done)| (done, Err(refusal.clone()))));
            }
            None => {}
        }
    }
}

/// A caller's number of commands, and its reply channel.
type Waiting = (usize, Waiter<Outcome>);

fn too_few() -> ProposeError {
    ProposeError::Unknown("raft returned fewer results than commands".into())
}

fn size(commands: &[Bytes]) -> usize {
    commands.iter().map(Bytes::len).sum()
}

/// Splits commands into groups that each fit into one entry.
fn split(commands: Vec<Bytes>) -> Vec<Vec<Bytes>> {
    let mut parts: Vec<Vec<Bytes>> = Vec::new();
    let mut bytes = 0;
    for command in commands {
        bytes += command.len();
        match parts.last_mut() {
            Some(part) if part.len() < MAX_ENTRY_COMMANDS && bytes <= MAX_ENTRY_BYTES => {
                part.push(command)
            }
            _ => {
                bytes = command.len();
                parts.push(vec![command]);
            }
        }
    }
    parts
}

#[cfg(test)]
#[path = "group_commit_test.rs"]
mod tests;

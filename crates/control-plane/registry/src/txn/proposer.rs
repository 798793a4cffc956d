//! Transaction proposer: batches concurrent transactions into one Raft command, and retries it
//! idempotently until a deadline.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use prost::Message as _;
use quorate_net_util::Backoff;
use quorate_store::{
    BATCH_STALL_TIMEOUT, BatchRequest, Batcher, Command, CommandKind, CommandResult, Fit,
    MAX_BATCH, Next, OpResult, SharedStore, StoreError, Term, TxnRequest, TxnResponse,
};
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use crate::error::RegistryError;

const INITIAL_BACKOFF: Duration = Duration::from_millis(20);
const MAX_BACKOFF: Duration = Duration::from_millis(500);
/// Maximum number of commands in flight.
const MAX_IN_FLIGHT: usize = 2;
/// Approximate size limit of a command with several transactions.
const MAX_BATCH_BYTES: usize = 512 * 1024;

type TxnResult = Result<TxnResponse, RegistryError>;

/// The conditions under which the store accepts a transaction.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Conditions {
    /// See [`Command::fence`].
    pub fence: Option<Term>,
    /// See [`Command::essential`].
    pub essential: bool,
}

/// A transaction that is queued for the next batch.
struct PendingTxn {
    txn: TxnRequest,
    conditions: Conditions,
    deadline: Instant,
    done: oneshot::Sender<TxnResult>,
    /// Held until the transaction will not be proposed again.
    generation: Option<watch::Receiver<()>>,
}

type ProposeResult = Result<CommandResult, StoreError>;
/// Proposes a command to the store; replaceable in tests.
type ProposeFn = Arc<dyn Fn(Command) -> BoxFuture<'static, ProposeResult> + Send + Sync>;

/// Proposes the registry's transactions to the store. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Proposer {
    propose_fn: ProposeFn,
    timeout: Duration,
    waiting: Arc<Mutex<Batcher<PendingTxn>>>,
    /// Fenced transactions subscribe to the last of these. Each drain appends one.
    generations: Arc<Mutex<Vec<watch::Sender<()>>>>,
}

impl Proposer {
    pub fn new(store: SharedStore, timeout: Duration) -> Self {
        let propose_fn = move |command| {
            let store = Arc::clone(&store);
            async move { store.propose(command).await }.boxed()
        };
        Self::over(Arc::new(propose_fn), timeout)
    }

    fn over(propose_fn: ProposeFn, timeout: Duration) -> Self {
        Self {
            propose_fn,
            timeout,
            waiting: Arc::new(Mutex::new(Batcher::with_linger(MAX_IN_FLIGHT, MAX_BATCH))),
            generations: Arc::new(Mutex::new(vec![watch::Sender::new(())])),
        }
    }

    /// Executes a transaction at most once, even across leader changes. Its outcome is independent
    /// of the other transactions in its batch.
    pub async fn propose(&self, txn: TxnRequest, conditions: Conditions) -> TxnResult {
        let deadline = Instant::now() + self.timeout;
        let (done, mut answer) = oneshot::channel();
        let generation = conditions
            .fence
            .and_then(|_| self.generations.lock().last().map(watch::Sender::subscribe));
        let mut start =
            self.waiting.lock().push(PendingTxn { txn, conditions, deadline, done, generation }, 1);
        let lost = |text: &str| Err(RegistryError::OutcomeUnknown(text.to_owned()));
        loop {
            if start {
                // Task "proposals": exits when the queue is empty, or at the latest at the
                // deadlines of the transactions that it has taken.
                tokio::spawn(self.clone().run());
            }
            let look_again = deadline.min(Instant::now() + BATCH_STALL_TIMEOUT);
            match tokio::time::timeout_at(look_again, &mut answer).await {
                Ok(Ok(answer)) => return answer,
                Ok(Err(_)) => return lost("the proposal was dropped before it completed"),
                Err(_) if Instant::now() >= deadline => {
                    return lost("timed out waiting for the store to respond");
                }
                Err(_) => start = self.waiting.lock().start_another(BATCH_STALL_TIMEOUT),
            }
        }
    }

    /// Waits until no fenced transaction from before this call will be proposed again; a batch is
    /// retried even if its callers are gone. Delays no other transaction. Cancel-safe.
    pub async fn drain(&self) {
        let earlier = {
            let mut generations = self.generations.lock();
            generations.retain(|generation| !generation.is_closed());
            let earlier = generations.clone();
            generations.push(watch::Sender::new(()));
            earlier
        };
        for generation in earlier {
            generation.closed().await;
        }
    }

    async fn run(self) {
        while let Some(group) = self.take() {
            let size = group.len();
            self.send(group).await;
            let next = self.waiting.lock().next(size);
            match next {
                Next::Take => {}
                Next::Nothing => return,
                Next::Linger(pause) => {
                    tokio::time::sleep(pause.time).await;
                    if !self.waiting.lock().resume(pause) {
                        return;
                    }
                }
            }
        }
    }

    /// Takes the next batch, in which all fenced transactions have the same fence; `None` if the
    /// queue is empty.
    fn take(&self) -> Option<Vec<PendingTxn>> {
        let mut bytes = 0;
        let mut fence = None;
        self.waiting.lock().take(
            // Drop transactions whose callers have given up; they have not been proposed.
            |waiting| !waiting.done.is_closed(),
            |group, next| {
                let size = next.txn.encoded_len();
                if group.len() == MAX_BATCH {
                    return Fit::Full;
                }
                let theirs = next.conditions.fence;
                let other = theirs.is_some() && fence.is_some() && theirs != fence;
                if other || (!group.is_empty() && bytes + size > MAX_BATCH_BYTES) {
                    return Fit::No;
                }
                bytes += size;
                fence = fence.or(theirs);
                Fit::Yes
            },
        )
    }

    async fn send(&self, group: Vec<PendingTxn>) {
        let now = Instant::now();
        let deadline = group.iter().map(|waiting| waiting.deadline).max().unwrap_or(now);
        let (txns, waiting): (Vec<_>, Vec<_>) = group
            .into_iter()
            .map(|waiting| ((waiting.txn, waiting.conditions), (waiting.done, waiting.generation)))
            .unzip();
        let answers = self.answers(txns, deadline).await;
        for ((done, _generation), answer) in waiting.into_iter().zip(answers) {
            // The caller may have given up.
            let _ = done.send(answer);
        }
    }

    /// Executes transactions as one command. If the store refuses the batch, retries each on its
    /// own.
    async fn answers(
        &self,
        txns: Vec<(TxnRequest, Conditions)>,
        deadline: Instant,
    ) -> Vec<TxnResult> {
        let count = txns.len();
        let alone = |(txn, conditions)| async move {
            let answer = self.command(Command::from(txn), conditions, deadline).await;
            answer.map_err(ProposeError::into_error)
        };
        if count == 1 {
            return join_all(txns.into_iter().map(alone)).await;
        }
        // Unfenced transactions share the batch's fence. If that term has ended, they are retried
        // individually.
        let conditions = Conditions {
            fence: txns.iter().find_map(|(_, conditions)| conditions.fence),
            essential: txns.iter().all(|(_, conditions)| conditions.essential),
        };
        let batch = BatchRequest { txns: txns.iter().map(|(txn, _)| txn.clone()).collect() };
        match self.command(CommandKind::Batch(batch).into(), conditions, deadline).await {
            Ok(response) => {
                let mut results = response.responses.into_iter();
                let answer = |_| match results.next().and_then(|response| response.result) {
                    Some(OpResult::Txn(response)) => Ok(response),
                    _ => Err(RegistryError::Internal(
                        "batch response is missing a transaction result".into(),
                    )),
                };
                (0..count).map(answer).collect()
            }
            // Only one transaction may be at fault, so retry each individually.
            Err(ProposeError::Refused(_)) => join_all(txns.into_iter().map(alone)).await,
            Err(ProposeError::Other(error)) => vec![Err(error); count],
        }
    }

    /// Proposes a command, retrying until the deadline. The request ID makes retries safe even if
    /// an earlier attempt's outcome is unknown.
    async fn command(
        &self,
        mut command: Command,
        conditions: Conditions,
        deadline: Instant,
    ) -> Result<TxnResponse, ProposeError> {
        command.fence = conditions.fence.unwrap_or(0);
        command.essential = conditions.essential;
        command.request_id = Bytes::copy_from_slice(&rand::random::<[u8; 16]>());
        let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF);
        let mut unknown: Option<RegistryError> = None;
        loop {
            let attempt = (self.propose_fn)(command.clone());
            let error = match tokio::time::timeout_at(deadline, attempt).await {
                Ok(Ok(result)) => {
                    return result.txn.ok_or_else(|| {
                        let text = "store response is missing the transaction result".to_owned();
                        ProposeError::Other(RegistryError::Internal(text))
                    });
                }
                Ok(Err(error)) => error,
                Err(_) => {
                    let text = "timed out waiting for the store to respond".to_owned();
                    let error = unknown.unwrap_or(RegistryError::OutcomeUnknown(text));
                    return Err(ProposeError::Other(error));
                }
            };
            let lost = matches!(error, StoreError::OutcomeUnknown(_));
            if !lost && !error.retryable() {
                // A refusal (a full disk, for example) says nothing about an earlier attempt, which
                // may have been applied. Report an unknown outcome, so that the caller does not
                // retry elsewhere. A stale fence is the exception: it is checked where the earlier
                // attempt would have been found, and nothing with that fence is applied afterwards.
                let unknown = unknown.filter(|_| !matches!(error, StoreError::Fenced(_)));
                return Err(unknown.map_or_else(|| ProposeError::of(error), ProposeError::Other));
            }
            // The store has already waited its full timeout for a leader, and nothing was written.
            // Retrying could turn this definite failure into an unknown outcome.
            let definite = matches!(error, StoreError::Unavailable { .. }) && unknown.is_none();
            let error = RegistryError::from(error);
            if definite {
                return Err(ProposeError::Other(error));
            }
            if lost {
                unknown = Some(error.clone());
            }
            let pause = backoff.next_delay().mul_f64(0.5 + rand::random::<f64>() / 2.0);
            if Instant::now() + pause >= deadline {
                return Err(ProposeError::Other(unknown.unwrap_or(error)));
            }
            tokio::time::sleep(pause).await;
        }
    }
}

/// Why a command failed.
enum ProposeError {
    /// The store refused this command's content or conditions.
    Refused(RegistryError),
    /// The failure would have affected any command.
    Other(RegistryError),
}

impl ProposeError {
    fn of(error: StoreError) -> Self {
        match error {
            StoreError::NoSpace(_)
            | StoreError::Invalid(_)
            | StoreError::TooLarge { .. }
            | StoreError::Fenced(_) => Self::Refused(error.into()),
            _ => Self::Other(error.into()),
        }
    }

    fn into_error(self) -> RegistryError {
        match self {
            Self::Refused(error) | Self::Other(error) => error,
        }
    }
}

#[cfg(test)]
#[path = "proposer_test.rs"]
mod tests;

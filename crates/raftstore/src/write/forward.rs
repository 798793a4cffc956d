//! Write routing: proposes a write locally if this master is the leader, and otherwise forwards it
//! to the leader. Also limits the number of writes in flight.

use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use parking_lot::Mutex;
use prost::Message as _;
use quorate_proto::peer as pb;
use quorate_proto::peer::forward_result::Outcome;
use quorate_store::{Batcher, Command, CommandResult, Fit, check_known};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::options::Options;
use crate::peer::{ForwardError, Peer};
use crate::raft::Raft;
use crate::raft::leadership::replaced;
use crate::state::State;
use crate::waiters::{Waiter, answer_all};
use crate::write::group_commit::GroupCommit;
use crate::write::load::WriteLoad;
use crate::write::outcome::{Applied, ProposeError};

/// Maximum number of concurrent forwarding calls to the leader.
const FORWARD_CALLS: usize = 64;
/// Maximum number of writes per call.
const FORWARD_COMMANDS: usize = 256;
/// Maximum bytes per call, unless a single write is larger.
const FORWARD_BYTES: usize = 1 << 20;
/// How much longer a follower waits than the deadline that it gives the leader.
const FORWARD_GRACE: Duration = Duration::from_millis(100);

/// Proposes writes on this master, both for its own clients and for followers.
pub(crate) struct LocalProposer {
    groups: GroupCommit,
    /// One permit per in-flight write on this master, whether proposed locally or forwarded.
    permits: Semaphore,
    limit: usize,
    load: WriteLoad,
    /// How long a pause waits for in-flight writes to drain.
    drain: Duration,
    /// Number of active pauses, for leadership transfer or shutdown. New writes are rejected while
    /// it is nonzero.
    pauses: AtomicU32,
    /// Total number of pauses started; lets `admit` detect a concurrent pause.
    begun: AtomicU32,
    state: Arc<State>,
}

/// Guard that blocks new proposals on this master until dropped.
pub(crate) struct Pause<'a> {
    pauses: &'a AtomicU32,
    all: Option<SemaphorePermit<'a>>,
}

impl Drop for Pause<'_> {
    fn drop(&mut self) {
        // Release the permits first, so that a write that sees no pause never finds them held by
        // one.
        drop(self.all.take());
        self.pauses.fetch_sub(1, SeqCst);
    }
}

impl LocalProposer {
    pub(crate) fn new(raft: Raft, options: &Options, state: Arc<State>) -> Self {
        let (limit, drain) = (options.max_in_flight, options.timers().scale(options.drain));
        let (load, pauses, begun) = Default::default();
        let groups = GroupCommit::new(raft);
        Self { groups, permits: Semaphore::new(limit), limit, load, drain, pauses, begun, state }
    }

    pub(crate) fn in_flight(&self) -> usize {
        self.limit - self.permits.available_permits()
    }

    /// Whether few writes have been in flight lately.
    pub(crate) fn is_lightly_loaded(&self) -> bool {
        self.load.is_light(self.in_flight())
    }

    /// Stops new proposals, and waits up to the drain timeout for in-flight writes. A write
    /// interrupted by a leader change would have an unknown outcome.
    pub(crate) async fn pause(&self) -> Pause<'_> {
        self.pauses.fetch_add(1, SeqCst);
        self.begun.fetch_add(1, SeqCst);
        let mut pause = Pause { pauses: &self.pauses, all: None };
        let all = u32::try_from(self.limit).unwrap_or(u32::MAX);
        // The semaphore is fair, so released permits go to this request rather than to new writes.
        let all = tokio::time::timeout(self.drain, self.permits.acquire_many(all)).await;
        pause.all = all.ok().and_then(Result::ok);
        pause
    }

    /// Pauses permanently. Call before stopping Raft, which once stopped cannot report whether it
    /// accepted a write, even as a follower. Later writes are retried elsewhere.
    pub(crate) async fn end(&self) {
        self.pauses.fetch_add(1, SeqCst);
        drop(self.pause().await);
    }

    /// Acquires permits for `writes` writes. During a pause it fails with `NotLeader`, so that
    /// callers retry elsewhere.
    pub(crate) fn admit(&self, writes: usize) -> Result<SemaphorePermit<'_>, ProposeError> {
        let begun = self.begun.load(SeqCst);
        if self.pauses.load(SeqCst) > 0 {
            return Err(ProposeError::NotLeader);
        }
        let permit = self.permits.try_acquire_many(u32::try_from(writes).unwrap_or(u32::MAX));
        // Recheck after acquiring: either a concurrent pause waits for these writes, or they see
        // the pause. This also keeps permits briefly held by a pause from being reported as
        // overload.
        if self.begun.load(SeqCst) != begun {
            return Err(ProposeError::NotLeader);
        }
        let many = |_| ProposeError::Overloaded(format!("{} proposals are in flight", self.limit));
        permit.map_err(many)
    }

    /// Proposes an encoded command on this master.
    pub(crate) async fn propose(
        &self,
        command: Bytes,
        deadline: Instant,
    ) -> Result<Applied, ProposeError> {
        let outcome = match self.admit(1) {
            Ok(_permit) => self.groups.propose_one(command, deadline).await,
            Err(refusal) => Err(refusal),
        };
        self.state.metrics.failed.inc_by(u64::from(outcome.is_err()));
        outcome
    }

    /// Proposes several commands at once. They enter the log together, so they complete at about
    /// the same time.
    async fn propose_all(
        &self,
        commands: Vec<Bytes>,
        deadline: Instant,
    ) -> Vec<Result<Applied, ProposeError>> {
        let count = commands.len();
        // A corrupt member is leader only to replicate its log; its results would be wrong.
        if self.state.corrupt.load(Relaxed) {
            return vec![Err(ProposeError::NotLeader); count];
        }
        let outcomes = match self.admit(count) {
            Ok(_permit) => self.groups.propose(commands, deadline).await,
            Err(refusal) => vec![Err(refusal); count],
        };
        let failed = outcomes.iter().filter(|outcome| outcome.is_err()).count();
        self.state.metrics.failed.inc_by(failed as u64);
        outcomes
    }

    /// Handles a batch of forwarded writes, and replies once all of them have completed.
    pub(crate) async fn handle(&self, request: pb::ForwardRequest) -> pb::ForwardReply {
        let deadline = Instant::now() + Duration::from_millis(request.timeout_ms);
        let checked: Vec<_> = request.commands.iter().map(check).collect();
        let good = request.commands.iter().zip(&checked).filter(|(_, checked)| checked.is_ok());
        let good = good.map(|(command, _)| command.clone()).collect();
        let mut outcomes = self.propose_all(good, deadline).await.into_iter();
        let results = checked.into_iter().map(|checked| {
            // Not expected: there is one outcome per valid command.
            let none = || Err(ProposeError::Unknown("the proposal returned no result".into()));
            encode_outcome(checked.and_then(|()| outcomes.next().unwrap_or_else(none)))
        });
        pb::ForwardReply { results: results.collect(), ..Default::default() }
    }
}

fn encode_outcome(outcome: Result<Applied, ProposeError>) -> pb::ForwardResult {
    let (outcome, reason) = match outcome {
        Ok((result, index)) => {
            return pb::ForwardResult {
                outcome: Outcome::Applied.into(),
                result: result.encode_to_vec().into(),
                index,
                reason: String::new(),
            };
        }
        Err(ProposeError::NotLeader) => (Outcome::NotLeader, String::new()),
        Err(ProposeError::Overloaded(reason)) => (Outcome::Overloaded, reason),
        Err(ProposeError::Invalid(reason)) => (Outcome::Invalid, reason),
        Err(ProposeError::Unknown(reason)) => (Outcome::Unknown, reason),
    };
    pb::ForwardResult { outcome: outcome.into(), reason, ..Default::default() }
}

fn decode_outcome(result: pb::ForwardResult) -> Result<Applied, ProposeError> {
    match result.outcome() {
        Outcome::Applied => match CommandResult::decode(result.result) {
            Ok(applied) => Ok((applied, result.index)),
            Err(error) => Err(ProposeError::Unknown(format!(
                "failed to decode the leader's response: {error}"
            ))),
        },
        Outcome::NotLeader => Err(ProposeError::NotLeader),
        Outcome::Overloaded => Err(ProposeError::Overloaded(result.reason)),
        Outcome::Invalid => Err(ProposeError::Invalid(result.reason)),
        Outcome::Unknown => Err(ProposeError::Unknown(result.reason)),
    }
}

/// Rejects commands from a newer master that this release cannot fully decode, so that they never
/// enter the log.
fn check(bytes: &Bytes) -> Result<(), ProposeError> {
    match Command::decode(bytes.clone()) {
        Ok(command) if command.encoded_len() == bytes.len() => {
            check_known(&command).map_err(|error| ProposeError::Invalid(error.to_string()))
        }
        Ok(_) => Err(ProposeError::Invalid("the leader does not support this command".into())),
        Err(error) => Err(ProposeError::Invalid(error.to_string())),
    }
}

struct PendingForward {
    leader: Arc<Peer>,
    command: Bytes,
    deadline: Instant,
    done: Waiter<Result<Applied, ProposeError>>,
}

/// Forwards writes to the leader, batching concurrent ones into one call. Cheap to clone.
#[derive(Clone)]
pub(crate) struct LeaderForwarder {
    waiting: Arc<Mutex<Batcher<PendingForward>>>,
    raft: Raft,
    state: Arc<State>,
    old_leader_grace: Duration,
    /// [`FORWARD_GRACE`], scaled by the heartbeat interval.
    grace: Duration,
    /// The store's runtime.
    runtime: Handle,
    cancel: CancellationToken,
}

impl LeaderForwarder {
    /// Forwarding runs on the current runtime until `cancel` fires.
    pub(crate) fn new(
        raft: &Raft,
        state: &Arc<State>,
        options: &Options,
        cancel: CancellationToken,
    ) -> Self {
        Self {
            waiting: Arc::new(Mutex::new(Batcher::new(FORWARD_CALLS))),
            raft: raft.clone(),
            state: Arc::clone(state),
            old_leader_grace: options.timers().scale(options.old_leader_grace),
            grace: options.timers().scale(FORWARD_GRACE),
            runtime: Handle::current(),
            cancel,
        }
    }

    /// Forwards one encoded command to the leader and waits for its result.
    pub(crate) async fn forward(
        &self,
        leader: Arc<Peer>,
        command: Bytes,
        deadline: Instant,
    ) -> Result<Applied, ProposeError> {
        let (done, answer) = Waiter::new();
        if self.waiting.lock().push(PendingForward { leader, command, deadline, done }, 1) {
            // The task exits when the queue is empty. Callers have their own timeouts, and get an
            // error if it is dropped.
            self.runtime.spawn(self.clone().run());
        }
        // Add a grace period, so that the leader times out first and reports the outcome if known.
        match tokio::time::timeout_at(deadline + self.grace, answer).await {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(_)) => Err(ProposeError::Unknown("this master is shutting down".into())),
            Err(_) => Err(ProposeError::Unknown("timed out waiting for the leader".into())),
        }
    }

    async fn run(self) {
        while let Some(group) = self.take() {
            tokio::select! {
                () = self.cancel.cancelled() => {}
                () = self.call(group) => {}
            }
        }
    }

    /// Takes the next batch of writes for a single leader. The queue mixes leaders only during a
    /// leader change.
    fn take(&self) -> Option<Vec<PendingForward>> {
        let mut bytes = 0;
        self.waiting.lock().take(
            |waiting| !waiting.done.is_gone(),
            |group, next| {
                if group.first().is_some_and(|first| !Arc::ptr_eq(&next.leader, &first.leader)) {
                    return Fit::No;
                }
                bytes += next.command.len();
                let fits = group.len() < FORWARD_COMMANDS && bytes <= FORWARD_BYTES;
                if fits { Fit::Yes } else { Fit::Full }
            },
        )
    }

    async fn call(&self, group: Vec<PendingForward>) {
        let leader = Arc::clone(&group[0].leader);
        let answered = forward_to(self, &leader, group).await;
        let applied = answered.iter().filter_map(|(_, outcome)| Some(outcome.as_ref().ok()?.1));
        let applied = applied.max().filter(|applied| self.state.next_index() <= *applied);
        let Some(applied) = applied else { return answer(answered) };
        // The leader has applied the writes. Wait until they are applied locally too, so that
        // clients can read their own writes here. A timeout does not fail the writes.
        let state = Arc::clone(&self.state);
        let deadline = answered.iter().map(|(waiting, _)| waiting.deadline).max();
        // Wait in a separate task, so that the next call can start. If the task panics, its callers
        // get an error.
        self.runtime.spawn(async move {
            if let Some(deadline) = deadline {
                let _ = tokio::time::timeout_at(deadline, state.wait_applied(applied)).await;
            }
            answer(answered);
        });
    }
}

fn answer(answered: Vec<Answered>) {
    answer_all(answered.into_iter().map(|(waiting, outcome)| (waiting.done, outcome)));
}

type Answered = (PendingForward, Result<Applied, ProposeError>);

async fn forward_to(
    forwarder: &LeaderForwarder,
    leader: &Peer,
    group: Vec<PendingForward>,
) -> Vec<Answered> {
    let LeaderForwarder { raft, old_leader_grace, grace, .. } = forwarder;
    let refuse = |group: Vec<PendingForward>| -> Vec<Answered> {
        group.into_iter().map(|waiting| (waiting, Err(ProposeError::NotLeader))).collect()
    };
    if replaced(raft, leader.id).now_or_never().is_some() {
        return refuse(group);
    }
    let now = Instant::now();
    let deadline = group.iter().map(|waiting| waiting.deadline).max().unwrap_or(now);
    let left = deadline.saturating_duration_since(now);
    let request = pb::ForwardRequest {
        commands: group.iter().map(|waiting| waiting.command.clone()).collect(),
        timeout_ms: u64::try_from(left.as_millis()).unwrap_or(u64::MAX),
        ..Default::default()
    };
    let in_vain = async {
        let replaced = async {
            replaced(raft, leader.id).await;
            // A leader that transferred leadership still responds, so give it time. A failed one
            // does not.
            if !leader.is_suspected() {
                tokio::time::sleep(*old_leader_grace).await;
            }
            "the leader changed and the previous leader did not respond"
        };
        let late = tokio::time::timeout_at(deadline + *grace, replaced).await;
        late.unwrap_or("timed out waiting for the leader")
    };
    let reply = tokio::select! {
        biased;
        reply = leader.forward(request) => Ok(reply),
        reason = in_vain => Err(reason),
    };
    let (results, reason) = match reply {
        Ok(Ok(reply)) => (reply.results, "the leader's response is incomplete".into()),
        Ok(Err(ForwardError::NotTaken)) => return refuse(group),
        Ok(Err(ForwardError::Broken(why))) => {
            (Vec::new(), format!("lost the connection to the leader: {why}"))
        }
        Err(reason) => (Vec::new(), reason.to_owned()),
    };
    let missing = std::iter::repeat_with(|| Err(ProposeError::Unknown(reason.clone())));
    group.into_iter().zip(results.into_iter().map(decode_outcome).chain(missing)).collect()
}

#[cfg(test)]
#[path = "forward_test.rs"]
mod tests;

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
use crate::write::outcome::{Applied, ProposeError};

/// Calls to the leader at the same time.
const FORWARD_CALLS: usize = 64;
/// Writes of one call.
const FORWARD_COMMANDS: usize = 256;
/// Bytes of one call, if not one write alone has more.
const FORWARD_BYTES: usize = 1 << 20;
/// How much longer than the leader its caller waits.
const FORWARD_GRACE: Duration = Duration::from_millis(100);

/// Proposes on this master, for its own clients and for followers.
pub(crate) struct LocalProposer {
    groups: GroupCommit,
    /// One for each write that is under way on this master, proposed here or passed on.
    permits: Semaphore,
    limit: usize,
    /// Longest wait of a pause.
    drain: Duration,
    /// Reasons not to propose anything new: leadership is being handed over, or this master ends.
    pauses: AtomicU32,
    /// How many pauses there have been.
    begun: AtomicU32,
    state: Arc<State>,
}

/// While it lives, nothing is proposed on this master.
pub(crate) struct Pause<'a> {
    pauses: &'a AtomicU32,
    all: Option<SemaphorePermit<'a>>,
}

impl Drop for Pause<'_> {
    fn drop(&mut self) {
        // Once no pause is seen any more, nothing is missing because of one.
        drop(self.all.take());
        self.pauses.fetch_sub(1, SeqCst);
    }
}

impl LocalProposer {
    pub(crate) fn new(raft: Raft, options: &Options, state: Arc<State>) -> Self {
        let (limit, drain) = (options.max_in_flight, options.timers().scale(options.drain));
        let (pauses, begun) = Default::default();
        let groups = GroupCommit::new(raft);
        Self { groups, permits: Semaphore::new(limit), limit, drain, pauses, begun, state }
    }

    /// Writes that are under way.
    pub(crate) fn in_flight(&self) -> usize {
        self.limit - self.permits.available_permits()
    }

    /// Stops proposing, and waits (a moment at most) until what is in flight has its answer: the
    /// outcome of a write that a change of the leader cuts off would be unknown.
    pub(crate) async fn pause(&self) -> Pause<'_> {
        self.pauses.fetch_add(1, SeqCst);
        self.begun.fetch_add(1, SeqCst);
        let mut pause = Pause { pauses: &self.pauses, all: None };
        let all = u32::try_from(self.limit).unwrap_or(u32::MAX);
        // Permits that come back go to this request, not to new writes.
        let all = tokio::time::timeout(self.drain, self.permits.acquire_many(all)).await;
        pause.all = all.ok().and_then(Result::ok);
        pause
    }

    /// The same for good, before raft ends: a raft that has ended cannot say whether it took a
    /// write, though it led no longer. Who comes late tries elsewhere.
    pub(crate) async fn end(&self) {
        self.pauses.fetch_add(1, SeqCst);
        drop(self.pause().await);
    }

    /// Room for some writes. Those that are refused because of a pause try again elsewhere.
    pub(crate) fn admit(&self, writes: usize) -> Result<SemaphorePermit<'_>, ProposeError> {
        let begun = self.begun.load(SeqCst);
        if self.pauses.load(SeqCst) > 0 {
            return Err(ProposeError::NotLeader);
        }
        let permit = self.permits.try_acquire_many(u32::try_from(writes).unwrap_or(u32::MAX));
        // After the permit: whoever pauses waits for these writes, or they see the pause. And what
        // a pause has taken, however short it was, is no overload.
        if self.begun.load(SeqCst) != begun {
            return Err(ProposeError::NotLeader);
        }
        let many = |_| ProposeError::Overloaded(format!("{} proposals are in flight", self.limit));
        permit.map_err(many)
    }

    /// Proposes an encoded command here.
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

    /// Proposes many commands in one step. They enter the log together, so the first is hardly
    /// done before the last.
    async fn propose_all(
        &self,
        commands: Vec<Bytes>,
        deadline: Instant,
    ) -> Vec<Result<Applied, ProposeError>> {
        let count = commands.len();
        // A corrupt member leads only to pass its log on; its results would be wrong.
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

    /// A follower's writes; the answers come when the last of them is done.
    pub(crate) async fn handle(&self, request: pb::ForwardRequest) -> pb::ForwardReply {
        let deadline = Instant::now() + Duration::from_millis(request.timeout_ms);
        let checked: Vec<_> = request.commands.iter().map(check).collect();
        let good = request.commands.iter().zip(&checked).filter(|(_, checked)| checked.is_ok());
        let good = good.map(|(command, _)| command.clone()).collect();
        let mut outcomes = self.propose_all(good, deadline).await.into_iter();
        let results = checked.into_iter().map(|checked| {
            // As many outcomes as good commands.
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

/// A newer master may know operations that this one would lose: those must not enter the log.
fn check(bytes: &Bytes) -> Result<(), ProposeError> {
    match Command::decode(bytes.clone()) {
        Ok(command) if command.encoded_len() == bytes.len() => {
            check_known(&command).map_err(|error| ProposeError::Invalid(error.to_string()))
        }
        Ok(_) => Err(ProposeError::Invalid("the leader does not support this command".into())),
        Err(error) => Err(ProposeError::Invalid(error.to_string())),
    }
}

/// A write that waits to be forwarded.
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
    /// [`FORWARD_GRACE`], scaled.
    grace: Duration,
    /// The store's.
    runtime: Handle,
    cancel: CancellationToken,
}

impl LeaderForwarder {
    /// On this runtime; until `cancel`.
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

    /// Passes one encoded command on.
    pub(crate) async fn forward(
        &self,
        leader: Arc<Peer>,
        command: Bytes,
        deadline: Instant,
    ) -> Result<Applied, ProposeError> {
        let (done, answer) = Waiter::new();
        if self.waiting.lock().push(PendingForward { leader, command, deadline, done }, 1) {
            // The task "forward": ends when nothing waits any more. Its callers have time-outs of
            // their own, and get an error when it is dropped.
            self.runtime.spawn(self.clone().run());
        }
        // The leader gives up first and then says what it knows.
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

    /// The next ones for one leader; there is more than one only while it changes.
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
        let mut answered = Vec::with_capacity(group.len());
        let leader = Arc::clone(&group[0].leader);
        forward_to(self, &leader, group, &mut answered).await;
        let applied = answered.iter().filter_map(|(_, outcome)| Some(outcome.as_ref().ok()?.1));
        let applied = applied.max().filter(|applied| self.state.next_index() <= *applied);
        let Some(applied) = applied else { return answer(answered) };
        // Applied on the leader; here it follows with the next message, and who has written may
        // read it here. Not to have it yet is no failure.
        let state = Arc::clone(&self.state);
        let deadline = answered.iter().map(|(waiting, _)| waiting.deadline).max();
        // The task "forwarded": the next call need not wait for it. When it fails, its callers get
        // an error.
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
    answered: &mut Vec<Answered>,
) {
    let LeaderForwarder { raft, old_leader_grace, grace, .. } = forwarder;
    let refuse = |group: Vec<PendingForward>, answered: &mut Vec<Answered>| {
        answered.extend(group.into_iter().map(|waiting| (waiting, Err(ProposeError::NotLeader))));
    };
    if replaced(raft, leader.id).now_or_never().is_some() {
        return refuse(group, answered);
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
            // One that transferred leadership still responds; one that failed does not.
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
    let (mut results, reason) = match reply {
        Ok(Ok(reply)) => (reply.results, "the leader's response is incomplete".into()),
        Ok(Err(ForwardError::NotTaken)) => return refuse(group, answered),
        Ok(Err(ForwardError::Broken(why))) => {
            (Vec::new(), format!("lost the connection to the leader: {why}"))
        }
        Err(reason) => (Vec::new(), reason.to_owned()),
    };
    results.reverse();
    for waiting in group {
        let outcome = match results.pop() {
            Some(result) => decode_outcome(result),
            None => Err(ProposeError::Unknown(reason.clone())),
        };
        answered.push((waiting, outcome));
    }
}

#[cfg(test)]
#[path = "forward_test.rs"]
mod tests;

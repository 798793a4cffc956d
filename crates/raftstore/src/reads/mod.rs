//! ReadIndex: how far a reader must have applied to see every acknowledged write.
//!
//! Readers that arrive while a round is under way share the next one, and wait for its index
//! together, so the cost does not grow with their number.

mod questions;
pub(crate) mod quorum;

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use openraft::ReadPolicy;
use openraft::async_runtime::WatchReceiver as _;
use quorate_proto::peer as pb;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::leadership::replaced;
use crate::peer::{Client, Peer, Peers};
use crate::state::State;
use crate::types::Raft;
use crate::waiters::{Waiter, answer_all};
use questions::Questions;

/// Readers that may wait for one round.
const QUEUE: usize = 16_384;
/// After a round for so many readers of this master …
const MANY: usize = 16;
/// … or of all, where it leads, the next one waits until [`PACE`] after its beginning: what a round
/// costs is then shared by more.
const MANY_IN_ALL: usize = 128;
const PACE: Duration = Duration::from_millis(2);
/// When the one follower that a leader has asked says nothing for so long, it asks all.
const ASK_ALL: Duration = Duration::from_millis(5);
/// Longest round.
const ROUND_TIMEOUT: Duration = Duration::from_secs(2);
/// Longest wait until a round's index is applied; readers give up earlier by themselves.
const APPLY_TIMEOUT: Duration = Duration::from_secs(30);

/// An index, or why there is none.
type Answer = Result<u64, String>;

/// Who waits for an index.
struct Reader {
    waiter: Waiter<Answer>,
    /// For how many it asks: another master does for all of its own.
    readers: usize,
}

/// Asks for read indexes; cheap to clone.
#[derive(Clone)]
pub(crate) struct ReadIndex {
    /// Rounds of this master as leader.
    leading: mpsc::Sender<Reader>,
    /// Rounds wherever the leader is.
    anywhere: mpsc::Sender<Reader>,
}

impl ReadIndex {
    /// Starts the two tasks that make rounds; they end with `cancel`.
    pub(crate) fn start(
        raft: Raft,
        peers: Arc<Peers>,
        state: Arc<State>,
        cancel: &CancellationToken,
    ) -> Self {
        let confirmer = Arc::new(Confirmer {
            raft: raft.clone(),
            peers: Arc::clone(&peers),
            turn: AtomicUsize::new(0),
            stream: Questions::default(),
        });
        let round = move |_| Arc::clone(&confirmer).round();
        let leading = batcher(cancel.clone(), None, MANY_IN_ALL, round);
        let stream = Questions::default();
        let locator = Arc::new(Locator { raft, peers, leading: leading.clone(), stream });
        let round = move |readers| Arc::clone(&locator).round(readers);
        let anywhere = batcher(cancel.clone(), Some(state), MANY, round);
        Self { leading, anywhere }
    }

    /// For the leader only.
    pub(crate) async fn leader_index(&self, readers: usize) -> Answer {
        ask(&self.leading, readers).await
    }

    /// From this master or from the leader; it is applied here when the answer comes.
    pub(crate) async fn applied_index(&self) -> Answer {
        ask(&self.anywhere, 1).await
    }
}

async fn ask(rounds: &mpsc::Sender<Reader>, readers: usize) -> Answer {
    let (waiter, answered) = Waiter::new();
    let reader = Reader { waiter, readers };
    rounds.send(reader).await.map_err(|_| "this master is stopping".to_owned())?;
    answered.await.unwrap_or_else(|_| Err("this master is stopping".into()))
}

/// With a state, answers come when the index is applied to it. After a round for `many` readers the
/// next one takes its time.
fn batcher<F>(
    cancel: CancellationToken,
    state: Option<Arc<State>>,
    many: usize,
    round: impl Fn(usize) -> F + Send + 'static,
) -> mpsc::Sender<Reader>
where
    F: Future<Output = Answer> + Send,
{
    let (sender, mut waiting) = mpsc::channel::<Reader>(QUEUE);
    // The task "read index": a panic in it closes the channel, and every reader gets an error.
    tokio::spawn(async move {
        let mut readers = Vec::new();
        let mut next = None;
        loop {
            if let Some(next) = next.take() {
                tokio::time::sleep_until(next).await;
            }
            tokio::select! {
                () = cancel.cancelled() => return,
                received = waiting.recv_many(&mut readers, QUEUE) => if received == 0 { return },
            }
            let count = readers.iter().fold(0, |sum: usize, r| sum.saturating_add(r.readers));
            if count >= many {
                next = Some(Instant::now() + PACE);
            }
            let answer = match tokio::time::timeout(ROUND_TIMEOUT, round(count)).await {
                Ok(answer) => answer,
                Err(_) => Err("no quorum answered in time".into()),
            };
            let readers = std::mem::take(&mut readers);
            match (&state, answer) {
                (Some(state), Ok(index)) if state.next_index() <= index => {
                    // The task "read apply": when it fails, its readers get an error. The next
                    // round need not wait for it.
                    tokio::spawn(answer_applied(Arc::clone(state), index, readers));
                }
                (_, answer) => answer_readers(readers, &answer),
            }
        }
    });
    sender
}

async fn answer_applied(state: Arc<State>, index: u64, readers: Vec<Reader>) {
    let applied = tokio::time::timeout(APPLY_TIMEOUT, state.wait_applied(index)).await;
    let late = |_| "this master lags behind the leader".to_owned();
    answer_readers(readers, &applied.map(|()| index).map_err(late));
}

fn answer_readers(readers: Vec<Reader>, answer: &Answer) {
    answer_all(readers.into_iter().map(|reader| (reader.waiter, answer.clone())));
}

/// Makes the rounds of this master as leader: a quorum confirms that it still leads.
struct Confirmer {
    raft: Raft,
    peers: Arc<Peers>,
    /// Which follower is asked first: the same one for as long as it answers in time.
    turn: AtomicUsize,
    stream: Questions<pb::ConfirmRequest, pb::Confirmation>,
}

impl Confirmer {
    async fn round(self: Arc<Self>) -> Answer {
        let mut one = std::pin::pin!(self.ask_one());
        let answer = match tokio::time::timeout(ASK_ALL, &mut one).await {
            Ok(Some(index)) => return Ok(index),
            Ok(None) => self.ask_all().await,
            Err(_) => tokio::select! {
                Some(index) = one => return Ok(index),
                answer = self.ask_all() => answer,
            },
        };
        self.turn.fetch_add(1, Relaxed);
        answer
    }

    async fn ask_one(&self) -> Option<u64> {
        let open = |mut client: Client, questions| async move { client.confirm(questions).await };
        let follower = self.follower()?;
        let said = self.stream.ask(&follower, pb::ConfirmRequest {}, open).await.ok()?;
        quorum::confirmed_index(&self.raft, said).await
    }

    /// A voter with which this master is a quorum.
    fn follower(&self) -> Option<Arc<Peer>> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let (own, members) = (metrics.id, metrics.membership_config.membership());
        let will_do = |id: &u64| *id != own && quorum::is_quorum(members, [own, *id]);
        let all: Vec<_> = members.voter_ids().filter(will_do).collect();
        let id = all[self.turn.load(Relaxed).checked_rem(all.len())?];
        self.peers.get(id, members.get_node(&id)?).ok()
    }

    /// By heartbeats.
    async fn ask_all(&self) -> Answer {
        match self.raft.get_read_linearizer(ReadPolicy::ReadIndex).await {
            Ok(linearizer) => Ok(linearizer.read_log_id().index()),
            Err(error) => Err(error.to_string()),
        }
    }
}

/// Where a master asks that may or may not lead.
struct Locator {
    raft: Raft,
    peers: Arc<Peers>,
    /// Rounds of this master as leader.
    leading: mpsc::Sender<Reader>,
    stream: Questions<pb::ReadIndexRequest, pb::ReadIndexReply>,
}

impl Locator {
    async fn round(self: Arc<Self>, readers: usize) -> Answer {
        loop {
            let leader = {
                let metrics = self.raft.server_metrics();
                let metrics = metrics.borrow_watched();
                metrics.current_leader.map(|leader| {
                    (leader, metrics.membership_config.membership().get_node(&leader).cloned())
                })
            };
            let Some((leader, info)) = leader else { return Err("no leader is known".into()) };
            if leader == *self.raft.node_id() {
                return ask(&self.leading, readers).await;
            }
            let info = info.ok_or("the leader is not a member")?;
            let peer = self.peers.get(leader, &info).map_err(|status| status.to_string())?;
            tokio::select! {
                answer = self.ask_leader(&peer, readers) => return answer,
                // Whoever leads now can be asked as well.
                () = replaced(&self.raft, leader) => {}
            }
        }
    }

    /// A stream that has ended meanwhile costs the readers another try, on a new one.
    async fn ask_leader(&self, leader: &Peer, readers: usize) -> Answer {
        let confirmation = quorum::confirmation(&self.raft).await.ok();
        let question = pb::ReadIndexRequest { readers: readers as u64, confirmation };
        let open =
            |mut client: Client, questions| async move { client.read_index(questions).await };
        let reply = self.stream.ask(leader, question, open).await;
        reply.map(|reply| reply.index).map_err(|status| status.message().to_owned())
    }
}

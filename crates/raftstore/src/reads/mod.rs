//! Linearizable reads with Raft's ReadIndex: finds the log index that a member must have applied
//! for a read to see every acknowledged write.
//!
//! Reads that arrive during a ReadIndex round share the next one and wait for its index together,
//! so the cost does not grow with the number of readers.

pub(crate) mod quorum;
mod rounds;
mod stream;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use openraft::ReadPolicy;
use openraft::async_runtime::WatchReceiver as _;
use quorate_proto::peer as pb;
use tokio_util::sync::CancellationToken;

use crate::peer::{Client, Peer, Peers};
use crate::raft::Raft;
use crate::raft::leadership::replaced;
use crate::state::State;
use rounds::Rounds;
use stream::RequestStream;

/// A round with this many readers does not linger for more.
const FULL_BATCH_READERS: usize = 128;
/// If the single follower that the leader asked does not respond in this time, the leader asks all
/// voters.
const SINGLE_FOLLOWER_TIMEOUT: Duration = Duration::from_millis(5);

/// A read index, or an error message.
type Answer = Result<u64, String>;

/// Handle for requesting read indexes; cheap to clone.
#[derive(Clone)]
pub(crate) struct ReadIndex {
    /// Rounds in which this master confirms its own leadership.
    leading: Arc<Rounds>,
    /// Rounds that get the index from the current leader, local or remote.
    anywhere: Arc<Rounds>,
}

impl ReadIndex {
    /// Rounds run on the current runtime until `cancel` fires.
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
            stream: RequestStream::default(),
        });
        // No lingering: each caller is a master that has already batched its own readers.
        let leading =
            Rounds::new(1, None, cancel.clone(), move || Box::pin(Arc::clone(&confirmer).round()));
        let stream = RequestStream::default();
        let locator = Arc::new(Locator { raft, peers, leading: leading.clone(), stream });
        let anywhere = Rounds::new(FULL_BATCH_READERS, Some(state), cancel.clone(), move || {
            Box::pin(Arc::clone(&locator).round())
        });
        Self { leading, anywhere }
    }

    /// Confirms this master's leadership and returns the read index. Fails on a follower.
    pub(crate) async fn leader_index(&self) -> Answer {
        self.leading.ask().await
    }

    /// Gets a read index from the current leader, and waits until it is applied locally.
    pub(crate) async fn applied_index(&self) -> Answer {
        self.anywhere.ask().await
    }
}

/// Runs ReadIndex rounds on the leader, confirming its leadership with a quorum.
struct Confirmer {
    raft: Raft,
    peers: Arc<Peers>,
    /// Selects the follower to ask first. Advances only when that follower fails or is slow.
    turn: AtomicUsize,
    stream: RequestStream<pb::ConfirmRequest, pb::Confirmation>,
}

impl Confirmer {
    async fn round(self: Arc<Self>) -> Answer {
        let mut one = std::pin::pin!(self.ask_one());
        let answer = match tokio::time::timeout(SINGLE_FOLLOWER_TIMEOUT, &mut one).await {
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

    /// Picks a voter that forms a quorum together with this master.
    fn follower(&self) -> Option<Arc<Peer>> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let (own, members) = (metrics.id, metrics.membership_config.membership());
        let will_do = |id: &u64| *id != own && quorum::is_quorum(members, &[own, *id]);
        let all: Vec<_> = members.voter_ids().filter(will_do).collect();
        let id = all[self.turn.load(Relaxed).checked_rem(all.len())?];
        self.peers.get(id, members.get_node(&id)?).ok()
    }

    /// Confirms leadership with heartbeats to all voters.
    async fn ask_all(&self) -> Answer {
        match self.raft.get_read_linearizer(ReadPolicy::ReadIndex).await {
            Ok(linearizer) => Ok(linearizer.read_log_id().index()),
            Err(error) => Err(error.to_string()),
        }
    }
}

/// Routes a ReadIndex round to the current leader, which may be this master.
struct Locator {
    raft: Raft,
    peers: Arc<Peers>,
    /// Used when this master is the leader.
    leading: Arc<Rounds>,
    stream: RequestStream<pb::ReadIndexRequest, pb::ReadIndexReply>,
}

impl Locator {
    async fn round(self: Arc<Self>) -> Answer {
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
                return self.leading.ask().await;
            }
            let info = info.ok_or("the leader is not a member")?;
            let peer = self.peers.get(leader, &info).map_err(|status| status.to_string())?;
            tokio::select! {
                answer = self.ask_leader(&peer) => return answer,
                // Retry with the new leader.
                () = replaced(&self.raft, leader) => {}
            }
        }
    }

    /// Requests the index from a remote leader. If the cached stream has closed, the round fails
    /// and the readers retry on a new stream.
    async fn ask_leader(&self, leader: &Peer) -> Answer {
        let confirmation = quorum::confirmation(&self.raft).await.ok();
        let question = pb::ReadIndexRequest { confirmation, ..Default::default() };
        let open =
            |mut client: Client, questions| async move { client.read_index(questions).await };
        let reply = self.stream.ask(leader, question, open).await;
        reply.map(|reply| reply.index).map_err(|status| status.message().to_owned())
    }
}

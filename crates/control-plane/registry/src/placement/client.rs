//! Placement client: a follower asks the leader for the nodes of its new pods. One request is in
//! flight, and the pods that arrive meanwhile form the next.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_store::Leadership;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{sleep, timeout};

use super::{NewPod, Placement, PodQueue, Reply};
use crate::peer_query::PLACEMENT_PREFIX;
use crate::registry::Registry;

const REQUEST_TIMEOUT: Duration = Duration::from_millis(200);
/// How long pods are stored unbound after the leader has failed to reply.
const PAUSE: Duration = Duration::from_secs(1);
const MAX_BATCH_PODS: usize = 128;
/// A pod that would take a request past this size is stored unbound.
const MAX_REQUEST_BYTES: usize = 256 << 10;

pub(super) async fn run(registry: Registry) {
    let store = Arc::clone(&registry.inner.store);
    let leadership = store.leadership();
    let ask_leader = move |request: Bytes| {
        let store = Arc::clone(&store);
        async move { store.ask_leader(request).await }
    };
    follow(&registry.inner.placements.remote, leadership, ask_leader).await;
}

/// Keeps `queue` open while another master leads and replies.
async fn follow<F: Future<Output = Option<Bytes>>>(
    queue: &PodQueue,
    mut leadership: watch::Receiver<Leadership>,
    ask_leader: impl Fn(Bytes) -> F + Clone,
) {
    loop {
        let follows = leadership.wait_for(is_follower);
        let Ok(term) = follows.await.map(|now| now.term) else { return };
        let ended = async {
            let _ = leadership.wait_for(|now| now.term != term || !is_follower(now)).await;
        };
        let relayed = async {
            relay(queue.open(), ask_leader.clone()).await;
            sleep(PAUSE).await;
        };
        tokio::select! {
            biased;
            () = ended => {}
            () = relayed => {}
        }
        if leadership.has_changed().is_err() {
            return;
        }
    }
}

/// Also true on a new leader until it is ready.
fn is_follower(leadership: &Leadership) -> bool {
    leadership.leader.is_some() && leadership.ready.is_none()
}

/// Relays pods until a request fails. All waiting pods are then stored unbound.
pub(super) async fn relay<F: Future<Output = Option<Bytes>>>(
    mut pods: mpsc::Receiver<NewPod>,
    ask_leader: impl Fn(Bytes) -> F,
) {
    while let Some(first) = pods.recv().await {
        let (request, answers) = encode_batch(first, &mut pods);
        let Ok(Some(reply)) = timeout(REQUEST_TIMEOUT, ask_leader(request)).await else { return };
        let Ok(Reply { guard, placed }) = serde_json::from_slice(&reply) else { return };
        for (answer, placed) in answers.into_iter().zip(placed) {
            let Some((node, fence)) = placed else { continue };
            // The leader learns the outcome from its cache, also if the creator has given up.
            let (written, _) = oneshot::channel();
            let _ = answer.send(Placement { node, fence, written, guard: Some(guard) });
        }
    }
}

fn encode_batch(
    first: NewPod,
    others: &mut mpsc::Receiver<NewPod>,
) -> (Bytes, Vec<oneshot::Sender<Placement>>) {
    let (mut request, mut answers) = (PLACEMENT_PREFIX.to_vec(), Vec::new());
    let others = std::iter::from_fn(|| others.try_recv().ok());
    for NewPod { pod, answer } in std::iter::once(first).chain(others).take(MAX_BATCH_PODS) {
        let before = request.len();
        if !answers.is_empty() {
            request.push(b',');
        }
        if serde_json::to_writer(&mut request, &*pod).is_err() || request.len() > MAX_REQUEST_BYTES
        {
            request.truncate(before);
            break;
        }
        answers.push(answer);
    }
    request.extend_from_slice(b"]}");
    (request.into(), answers)
}

#[cfg(test)]
#[path = "client_test.rs"]
mod tests;

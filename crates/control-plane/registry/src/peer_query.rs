//! Peer queries: requests that other masters answer from memory, without Raft or a quorum.
//!
//! The store has one handler, so every query travels in one envelope.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use parking_lot::RwLock;
use quorate_store::{MemberId, Store};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::{mpsc, oneshot};

use crate::heartbeats::Heartbeats;

/// How a placement request begins. It is recognised without parsing, because queries arrive on the
/// Raft thread.
pub(crate) const PLACEMENT_PREFIX: &[u8] = br#"{"nodes":[],"pods":["#;

/// A placement request, and the channel for its reply.
pub(crate) type PlacementCall = (Bytes, oneshot::Sender<Bytes>);

/// Answers other masters' queries on one topic.
pub trait PeerTopic: Send + Sync {
    /// The reply to `request`. Runs on an async thread, so it must not block.
    fn reply(&self, request: Value) -> Value;
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Query {
    /// The nodes whose last heartbeats are wanted.
    pub nodes: Vec<String>,
    /// A topic's name, and the request for its handler.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<(String, Value)>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Response {
    /// Milliseconds since each node's last heartbeat. Nodes that the master has never seen are
    /// omitted.
    pub ages_ms: HashMap<String, u64>,
    /// `None` if the master does not serve the topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reply: Option<Value>,
}

/// This master's handler of peer queries.
pub(crate) struct Responder {
    heartbeats: Arc<Heartbeats>,
    /// Weak, because the store holds the responder and a handler may hold the store.
    topics: RwLock<HashMap<&'static str, Weak<dyn PeerTopic>>>,
    pub placements: OnceLock<mpsc::Sender<PlacementCall>>,
}

impl Responder {
    /// Installs a responder as the store's handler.
    pub(crate) fn install(store: &dyn Store, heartbeats: Arc<Heartbeats>) -> Arc<Self> {
        let responder =
            Arc::new(Self { heartbeats, topics: RwLock::default(), placements: OnceLock::new() });
        let handler = Arc::clone(&responder);
        store.answer_members(Arc::new(move |query| Arc::clone(&handler).handle(query).boxed()));
        responder
    }

    pub(crate) fn serve(&self, topic: &'static str, handler: Weak<dyn PeerTopic>) {
        self.topics.write().insert(topic, handler);
    }

    pub(crate) async fn handle(self: Arc<Self>, query: Bytes) -> Bytes {
        let Some(server) = self.placements.get().filter(|_| query.starts_with(PLACEMENT_PREFIX))
        else {
            return self.respond(&query);
        };
        let (reply, replied) = oneshot::channel();
        // If the queue is full, the reply is empty.
        let _ = server.try_send((query, reply));
        replied.await.unwrap_or_default()
    }

    fn respond(&self, query: &[u8]) -> Bytes {
        let Ok(Query { nodes, topic }) = serde_json::from_slice(query) else {
            tracing::warn!("failed to decode query from another master");
            return Bytes::new();
        };
        let reply = topic.and_then(|(name, request)| {
            let handler = self.topics.read().get(name.as_str())?.upgrade()?;
            Some(handler.reply(request))
        });
        let response = Response { ages_ms: self.heartbeats.ages_ms(nodes), reply };
        serde_json::to_vec(&response).unwrap_or_default().into()
    }
}

/// Sends a query to all other masters. Takes one round trip, or `timeout` if one does not respond.
pub(crate) async fn ask(
    store: &dyn Store,
    query: &Query,
    timeout: Duration,
) -> Vec<(MemberId, Response)> {
    // Strings and JSON values always serialize.
    let query = serde_json::to_vec(query).unwrap_or_default();
    let decode = |(member, bytes): (MemberId, Bytes)| match serde_json::from_slice(&bytes) {
        Ok(response) => Some((member, response)),
        Err(error) => {
            tracing::warn!(member, %error, "failed to decode peer query response");
            None
        }
    };
    store.ask_members(query.into(), timeout).await.into_iter().filter_map(decode).collect()
}

#[cfg(test)]
#[path = "peer_query_test.rs"]
mod tests;

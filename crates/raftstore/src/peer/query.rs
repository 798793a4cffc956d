//! Peer query handler: lets code above the store answer queries from other masters out of local
//! memory, without going through the Raft log.

use std::sync::Arc;

use parking_lot::RwLock;
use quorate_proto::peer as pb;
use quorate_store::PeerQueryHandler;
use tonic::Status;

/// Holds this member's handler for peer queries; empty until one is set.
#[derive(Clone, Default)]
pub(crate) struct QueryHandler(Arc<RwLock<Option<PeerQueryHandler>>>);

impl QueryHandler {
    pub(crate) fn set(&self, answerer: PeerQueryHandler) {
        *self.0.write() = Some(answerer);
    }

    pub(crate) async fn handle(&self, request: pb::AskRequest) -> Result<pb::AskReply, Status> {
        let answerer = self.0.read().clone();
        let nobody = || Status::unavailable("this master is not ready to serve peer queries");
        let answer = answerer.ok_or_else(nobody)?(request.question).await;
        Ok(pb::AskReply { answer })
    }
}

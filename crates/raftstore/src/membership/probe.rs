//! Member state probe: asks the other masters for their Raft and membership state, including
//! masters of a later recovery epoch.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_proto::peer as pb;
use quorate_store::MemberId;

use crate::membership::epoch::{self, NO_MEMBER};
use crate::peer::{Client, MEMBER_HEADER, Peers};
use crate::raft::types::MemberNode;

const STATE_QUERY_TIMEOUT: Duration = Duration::from_millis(500);

/// Queries the state of all `nodes` except `id`. Omits members that time out and members of an
/// earlier recovery epoch.
pub(crate) async fn query_states(
    peers: &Peers,
    id: MemberId,
    nodes: &BTreeMap<MemberId, MemberNode>,
) -> Vec<pb::StateReply> {
    let others = nodes.iter().map(|(other, info)| (*other, info)).filter(|(other, _)| *other != id);
    let ask = |mut client: Client| async move {
        // Send no member ID, so that masters of a later epoch also respond.
        let mut request = tonic::Request::new(pb::StateRequest {});
        request.metadata_mut().insert(MEMBER_HEADER, NO_MEMBER.into());
        client.state(request).await
    };
    let replies =
        peers.ask_all(others, STATE_QUERY_TIMEOUT, ask).await.into_iter().map(|(_, reply)| reply);
    replies.filter(|reply| epoch::of(reply.member) >= epoch::of(id)).collect()
}

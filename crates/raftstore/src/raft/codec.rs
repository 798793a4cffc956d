//! Conversions between openraft's types and the messages of `peer.proto`, which are also the
//! on-disk encoding of the Raft log.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use openraft::impls::leader_id_std::LeaderId;
use openraft::raft::{AppendEntriesRequest, AppendError};
use prost::Message as _;
use quorate_proto::peer as pb;
use quorate_proto::peer::append_reply::Refusal;

use crate::raft::types::{
    Entry, LogId, MemberInfo, MemberNode, Membership, Payload, Proposal, StoredMembership,
    TypeConfig, Vote, log_id,
};

/// A message that lacks a required field or fails to decode.
#[derive(Debug, thiserror::Error)]
#[error("malformed {0}")]
pub(crate) struct Malformed(pub &'static str);

impl From<Malformed> for tonic::Status {
    fn from(error: Malformed) -> Self {
        Self::invalid_argument(error.to_string())
    }
}

impl From<Malformed> for std::io::Error {
    fn from(error: Malformed) -> Self {
        Self::new(std::io::ErrorKind::InvalidData, error)
    }
}

pub(crate) fn log_id_to(id: LogId) -> pb::LogId {
    pb::LogId { term: id.leader_id.term, index: id.index }
}

pub(crate) fn log_id_from(id: pb::LogId) -> LogId {
    log_id(id.term, id.index)
}

pub(crate) fn vote_to(vote: &Vote) -> pb::Vote {
    pb::Vote {
        term: vote.leader_id.term,
        member: vote.leader_id.voted_for,
        committed: vote.committed,
    }
}

pub(crate) fn vote_from(vote: Option<pb::Vote>) -> Result<Vote, Malformed> {
    let vote = vote.ok_or(Malformed("message: no vote"))?;
    Ok(Vote {
        leader_id: LeaderId { term: vote.term, voted_for: vote.member },
        committed: vote.committed,
    })
}

pub(crate) fn member_info_to(id: u64, info: &MemberInfo) -> pb::Member {
    pb::Member {
        id,
        name: info.name.clone(),
        peer_url: info.peer_url.clone(),
        client_url: info.client_url.clone(),
        promote: info.promote,
        zone: info.zone.clone(),
        standby: info.standby,
        leader_priority: info.leader_priority,
        was_unfit: info.was_unfit,
    }
}

pub(crate) fn member_info_from(member: pb::Member) -> (u64, MemberNode) {
    let info = MemberInfo {
        name: member.name,
        peer_url: member.peer_url,
        client_url: member.client_url,
        promote: member.promote,
        zone: member.zone,
        standby: member.standby,
        leader_priority: member.leader_priority,
        was_unfit: member.was_unfit,
    };
    (member.id, MemberNode::new(info))
}

pub(crate) fn membership_to(membership: &Membership) -> pb::Membership {
    let voters = |ids: &BTreeSet<u64>| pb::Voters { ids: ids.iter().copied().collect() };
    pb::Membership {
        configs: membership.get_joint_config().iter().map(voters).collect(),
        members: membership.nodes().map(|(id, info)| member_info_to(*id, info)).collect(),
    }
}

pub(crate) fn membership_from(membership: pb::Membership) -> Result<Membership, Malformed> {
    let configs: Vec<BTreeSet<u64>> =
        membership.configs.into_iter().map(|voters| voters.ids.into_iter().collect()).collect();
    let nodes: BTreeMap<u64, MemberNode> =
        membership.members.into_iter().map(member_info_from).collect();
    if configs.is_empty() && nodes.is_empty() {
        return Ok(Membership::default());
    }
    Membership::new(configs, nodes).map_err(|_| Malformed("membership"))
}

pub(crate) fn stored_membership_to(stored: &StoredMembership) -> pb::StoredMembership {
    pb::StoredMembership {
        log_id: stored.log_id().map(log_id_to),
        membership: Some(membership_to(stored.membership())),
    }
}

pub(crate) fn stored_membership_from(
    stored: pb::StoredMembership,
) -> Result<StoredMembership, Malformed> {
    let membership = membership_from(stored.membership.unwrap_or_default())?;
    Ok(StoredMembership::new(stored.log_id.map(log_id_from), membership))
}

pub(crate) fn entry_to(entry: &Entry) -> pb::Entry {
    let payload = match &entry.payload {
        Payload::Blank => None,
        Payload::Normal(proposal) => Some(pb::entry::Payload::Commands(proposal.0.clone())),
        Payload::Membership(membership) => {
            Some(pb::entry::Payload::Membership(membership_to(membership)))
        }
    };
    pb::Entry { term: entry.log_id.leader_id.term, index: entry.log_id.index, payload }
}

fn entry_from(entry: pb::Entry) -> Result<Entry, Malformed> {
    let payload = match entry.payload {
        None => Payload::Blank,
        Some(pb::entry::Payload::Command(bytes)) => Payload::Normal(Proposal::new(vec![bytes])),
        Some(pb::entry::Payload::Commands(commands)) => Payload::Normal(Proposal(commands)),
        Some(pb::entry::Payload::Membership(membership)) => {
            Payload::Membership(membership_from(membership)?)
        }
    };
    Ok(Entry { log_id: log_id(entry.term, entry.index), payload })
}

pub(crate) fn decode_entry(bytes: Bytes) -> Result<Entry, Malformed> {
    entry_from(decode_whole(bytes)?)
}

/// Decodes a log message, rejecting unknown fields. Protobuf would skip them, and this replica
/// would then diverge from replicas that understand them.
pub(crate) fn decode_whole<M: prost::Message + Default>(bytes: Bytes) -> Result<M, Malformed> {
    let length = bytes.len();
    let message = M::decode(bytes).map_err(|_| Malformed("log entry"))?;
    if message.encoded_len() < length {
        return Err(Malformed("log entry: it has fields of a newer release; upgrade this master"));
    }
    Ok(message)
}

pub(crate) fn decode_vote(bytes: &[u8]) -> Result<Vote, Malformed> {
    vote_from(Some(pb::Vote::decode(bytes).map_err(|_| Malformed("vote"))?))
}

pub(crate) fn decode_log_id(bytes: &[u8]) -> Result<LogId, Malformed> {
    Ok(log_id_from(pb::LogId::decode(bytes).map_err(|_| Malformed("log id"))?))
}

pub(crate) fn append_request_to(request: AppendEntriesRequest<TypeConfig>) -> pb::AppendRequest {
    let encode = |entry: &Entry| Bytes::from(entry_to(entry).encode_to_vec());
    pb::AppendRequest {
        vote: Some(vote_to(&request.vote)),
        previous: request.prev_log_id.map(log_id_to),
        entries: request.entries.iter().map(encode).collect(),
        commit: request.leader_commit.map(log_id_to),
    }
}

pub(crate) fn append_request_from(
    request: pb::AppendRequest,
) -> Result<AppendEntriesRequest<TypeConfig>, Malformed> {
    Ok(AppendEntriesRequest {
        vote: vote_from(request.vote)?,
        prev_log_id: request.previous.map(log_id_from),
        entries: request.entries.into_iter().map(decode_entry).collect::<Result<_, _>>()?,
        leader_commit: request.commit.map(log_id_from),
    })
}

type AppendResult = openraft::raft::AppendResult<TypeConfig>;

pub(crate) fn append_reply_to(result: AppendResult) -> pb::AppendReply {
    let refusal = match result {
        Ok(matched) => return pb::AppendReply { matched: matched.map(log_id_to), refusal: None },
        Err(AppendError::Conflict { log_id: id, .. }) => Refusal::Conflict(log_id_to(id)),
        Err(AppendError::HigherVote(vote)) => Refusal::HigherVote(vote_to(&vote)),
    };
    pb::AppendReply { matched: None, refusal: Some(refusal) }
}

pub(crate) fn append_reply_from(reply: pb::AppendReply) -> Result<AppendResult, Malformed> {
    Ok(match reply.refusal {
        None => Ok(reply.matched.map(log_id_from)),
        Some(Refusal::Conflict(id)) => {
            Err(AppendError::Conflict { log_id: log_id_from(id), hint: None })
        }
        Some(Refusal::HigherVote(vote)) => Err(AppendError::HigherVote(vote_from(Some(vote))?)),
    })
}

type VoteRequest = openraft::raft::VoteRequest<TypeConfig>;
type VoteResponse = openraft::raft::VoteResponse<TypeConfig>;

pub(crate) fn vote_request_to(request: &VoteRequest) -> pb::VoteRequest {
    pb::VoteRequest {
        vote: Some(vote_to(&request.vote)),
        last: request.last_log_id.map(log_id_to),
        leadership_transfer: request.leadership_transfer_from.is_some(),
    }
}

/// `own` is the receiver's vote: the wire format overrides the lease of whichever leader it follows.
pub(crate) fn vote_request_from(
    request: pb::VoteRequest,
    own: Vote,
) -> Result<VoteRequest, Malformed> {
    Ok(VoteRequest {
        vote: vote_from(request.vote)?,
        last_log_id: request.last.map(log_id_from),
        leadership_transfer_from: request.leadership_transfer.then_some(own),
    })
}

pub(crate) fn vote_reply_to(response: &VoteResponse) -> pb::VoteReply {
    pb::VoteReply {
        vote: Some(vote_to(&response.vote)),
        granted: response.vote_granted,
        last: response.last_log_id.map(log_id_to),
    }
}

pub(crate) fn vote_reply_from(reply: pb::VoteReply) -> Result<VoteResponse, Malformed> {
    Ok(VoteResponse {
        vote: vote_from(reply.vote)?,
        vote_granted: reply.granted,
        last_log_id: reply.last.map(log_id_from),
    })
}

#[cfg(test)]
#[path = "codec_test.rs"]
mod tests;

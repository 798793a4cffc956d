//! gRPC service `quorate.v1.Cluster`: status, membership, leadership transfer, snapshots,
//! compaction and upgrades. Status reflects the view of the master that responds.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use quorate_admin::Admin;
use quorate_objects::kinds;
use quorate_proto::v1;
use quorate_proto::v1::cluster_client::ClusterClient;
use quorate_proto::v1::cluster_server::Cluster;
use quorate_registry::Registry;
use quorate_serve::auth::Auth;
use quorate_serve::auth::call::caller;
use quorate_serve::error::{bad_request, status, store_status, unavailable};
use quorate_serve::limits::{Effect, within};
use quorate_serve::messages::{alarm_name, is_ready};
use quorate_store::{
    Alarm, AlarmKind, Member, MemberId, MemberStatus, NEWEST_VERSION, NewMember, Role, Roster,
    SharedStore, StoreError, StoreStatus,
};
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt as _};
use tonic::{Code, Request, Response, Status};

use crate::grpc::leader::Leader;

/// The leader counts as having a quorum if a majority acknowledged it within this time.
const MAX_QUORUM_ACK_AGE_MS: u64 = 2_000;
/// Timeout of the linearizable read in `Probe`: several round trips between distant masters.
const PROBE_READ_TIMEOUT: Duration = Duration::from_millis(1_500);
/// Timeout of the request that `Probe` sends to each other master.
const PROBE_PEER_TIMEOUT: Duration = Duration::from_millis(750);
/// How long a compaction may take. It rewrites the whole state.
const COMPACT_TIMEOUT: Duration = Duration::from_secs(1_800);

pub(crate) struct ClusterService {
    pub registry: Registry,
    pub store: SharedStore,
    pub leader: Leader,
    pub auth: Arc<Auth>,
    pub cluster_id: String,
    pub version: String,
    pub admin: Admin,
    /// See [`crate::ApiOptions::master_options`].
    pub master_options: Vec<String>,
    /// See [`crate::ApiOptions::join_options`].
    pub join_options: Vec<String>,
}

type BoxStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

#[tonic::async_trait]
impl Cluster for ClusterService {
    type SnapshotStream = BoxStream<v1::SnapshotChunk>;

    async fn add_member(
        &self,
        request: Request<v1::AddMemberRequest>,
    ) -> Result<Response<v1::AddMemberResponse>, Status> {
        let (metadata, _, r) = request.into_parts();
        let add = async { Ok(v1::AddMemberResponse { member: Some(self.add(r).await?) }) };
        within(&metadata, Effect::Write, add).await.map(Response::new)
    }

    async fn join(
        &self,
        request: Request<v1::JoinRequest>,
    ) -> Result<Response<v1::JoinResponse>, Status> {
        let caller = caller(&request);
        let (metadata, _, r) = request.into_parts();
        let join = Box::pin(self.handle_join(caller, r));
        within(&metadata, Effect::Write, join).await.map(Response::new)
    }

    async fn leave(
        &self,
        request: Request<v1::LeaveRequest>,
    ) -> Result<Response<v1::LeaveResponse>, Status> {
        let caller = caller(&request);
        let (metadata, _, r) = request.into_parts();
        let leave = Box::pin(self.handle_leave(caller, r));
        within(&metadata, Effect::Write, leave).await.map(Response::new)
    }

    async fn promote_member(
        &self,
        request: Request<v1::PromoteMemberRequest>,
    ) -> Result<Response<v1::PromoteMemberResponse>, Status> {
        let (metadata, _, r) = request.into_parts();
        let promote = async {
            let id = self.member_id(&r.name)?;
            self.store.member_promote(id).await.map_err(store_status)?;
            Ok(v1::PromoteMemberResponse {})
        };
        within(&metadata, Effect::Write, promote).await.map(Response::new)
    }

    async fn remove_member(
        &self,
        request: Request<v1::RemoveMemberRequest>,
    ) -> Result<Response<v1::RemoveMemberResponse>, Status> {
        let (metadata, _, r) = request.into_parts();
        let remove = async {
            let members = self.known_members()?.members;
            let member = members.iter().map(|it| &it.member).find(|it| it.name == r.name);
            // Accepts a removal by autopilot.
            let accept = |roster: &mut Roster| roster.removed.retain(|name| *name != r.name);
            let roster = Roster::update(&*self.store, accept).await.map_err(store_status)?;
            match member {
                Some(member) => self.remove(member.id).await?,
                None if roster.removed.contains(&r.name) => {}
                None => return Err(not_found(&r.name)),
            }
            Ok(v1::RemoveMemberResponse { standby: member.is_some_and(|it| roster.is_standby(it)) })
        };
        within(&metadata, Effect::Write, remove).await.map(Response::new)
    }

    async fn update_member(
        &self,
        request: Request<v1::UpdateMemberRequest>,
    ) -> Result<Response<v1::UpdateMemberResponse>, Status> {
        let (metadata, _, r) = request.into_parts();
        within(&metadata, Effect::Write, self.update(r)).await.map(Response::new)
    }

    async fn snapshot(
        &self,
        request: Request<v1::SnapshotRequest>,
    ) -> Result<Response<Self::SnapshotStream>, Status> {
        let linearizable = !request.into_inner().stale;
        if linearizable {
            self.store.read_revision().await.map_err(store_status)?;
        }
        let snapshot = self.store.snapshot().await.map_err(store_status)?;
        let first =
            v1::SnapshotChunk { revision: snapshot.revision, linearizable, ..Default::default() };
        let chunks = ReceiverStream::new(snapshot.chunks).map(|chunk| match chunk {
            Ok(data) => Ok(v1::SnapshotChunk { data, ..Default::default() }),
            Err(error) => Err(store_status(error)),
        });
        Ok(Response::new(Box::pin(tokio_stream::once(Ok(first)).chain(chunks))))
    }

    async fn status(
        &self,
        _: Request<v1::StatusRequest>,
    ) -> Result<Response<v1::StatusResponse>, Status> {
        Ok(Response::new(self.describe(&self.store.status())))
    }

    async fn probe(
        &self,
        _: Request<v1::ProbeRequest>,
    ) -> Result<Response<v1::ProbeResponse>, Status> {
        let read = tokio::time::timeout(PROBE_READ_TIMEOUT, self.store.read_revision());
        let (read, unreachable) =
            tokio::join!(read, self.store.unreachable_members(PROBE_PEER_TIMEOUT));
        let read_error = match read {
            Ok(Ok(_)) => String::new(),
            Ok(Err(error)) => error.to_string(),
            Err(_) => {
                "read timed out: partitioned from the leader, or lagging behind it".to_owned()
            }
        };
        let unreachable = unreachable.into_iter().map(|member| member.name).collect();
        let callers = self.store.recent_callers().into_iter();
        let callers = callers.map(|(name, starting)| v1::Caller { name, starting }).collect();
        Ok(Response::new(v1::ProbeResponse { read_error, unreachable, callers }))
    }

    async fn finalize_upgrade(
        &self,
        request: Request<v1::FinalizeUpgradeRequest>,
    ) -> Result<Response<v1::FinalizeUpgradeResponse>, Status> {
        let (metadata, _, r) = request.into_parts();
        let finalize = async {
            self.store.read_revision().await.map_err(store_status)?;
            let previous_version = self.store.status().cluster_version;
            match self.store.finalize_upgrade(r.dry_run).await {
                Ok(cluster_version) => {
                    Ok(v1::FinalizeUpgradeResponse { previous_version, cluster_version })
                }
                Err(StoreError::Membership(reason)) => {
                    let message = format!("cannot finalize the upgrade: {reason}");
                    Err(status(Code::FailedPrecondition, "Membership", message))
                }
                Err(error) => Err(store_status(error)),
            }
        };
        within(&metadata, Effect::Write, finalize).await.map(Response::new)
    }

    async fn compact(
        &self,
        request: Request<v1::CompactRequest>,
    ) -> Result<Response<v1::CompactResponse>, Status> {
        let freed =
            tokio::time::timeout(COMPACT_TIMEOUT, self.free_space(request.into_inner().revision));
        let late = |_| status(Code::DeadlineExceeded, "Timeout", "the compaction is still running");
        freed.await.map_err(late)?.map(Response::new).map_err(store_status)
    }

    async fn members(
        &self,
        _: Request<v1::MembersRequest>,
    ) -> Result<Response<v1::MembersResponse>, Status> {
        let members = members(&self.known_members()?);
        Ok(Response::new(v1::MembersResponse { members, idempotency_keys: true }))
    }

    async fn transfer_leader(
        &self,
        request: Request<v1::TransferLeaderRequest>,
    ) -> Result<Response<v1::TransferLeaderResponse>, Status> {
        let (metadata, _, r) = request.into_parts();
        let transfer = async {
            if self.leader.is_local() {
                return self.transfer_leadership(r.to).await;
            }
            let send = |channel, request| async {
                ClusterClient::new(channel).transfer_leader(request).await
            };
            self.leader.forward(&metadata, Effect::Write, r, send).await
        };
        within(&metadata, Effect::Write, transfer).await.map(Response::new)
    }
}

impl ClusterService {
    pub(crate) async fn add(&self, new: v1::AddMemberRequest) -> Result<v1::Member, Status> {
        let v1::AddMemberRequest { name, peer_url, client_url, learner } = new;
        if name.is_empty() {
            return Err(bad_request("name: required for a new master"));
        }
        let new = NewMember { name, peer_url, client_url, learner };
        let member = self.store.member_add(new).await.map_err(store_status)?;
        Ok(self.describe_changed(member))
    }

    async fn update(
        &self,
        new: v1::UpdateMemberRequest,
    ) -> Result<v1::UpdateMemberResponse, Status> {
        let v1::UpdateMemberRequest { name, peer_url, client_url } = new;
        if peer_url.is_empty() && client_url.is_empty() {
            return Err(bad_request("peer_url, client_url: at least one is required"));
        }
        let id = self.member_id(&name)?;
        let member =
            self.store.member_update(id, peer_url, client_url).await.map_err(store_status)?;
        Ok(v1::UpdateMemberResponse { member: Some(self.describe_changed(member)) })
    }

    /// Removes a member and revokes its certificate. The leader also revokes the certificate
    /// shortly afterwards, so a failed revocation is only logged, and a master that removes itself
    /// skips it.
    pub(crate) async fn remove(&self, id: MemberId) -> Result<(), Status> {
        self.store.member_remove(id).await.map_err(store_status)?;
        if let Some(credentials) = &self.admin.credentials
            && id != self.store.status().id
            && let Err(error) = Box::pin(credentials.revoke_removed_masters()).await
        {
            tracing::warn!(%error, "failed to revoke the certificate of a removed master");
        }
        Ok(())
    }

    fn describe_changed(&self, member: Member) -> v1::Member {
        let member = MemberStatus { member, matched_index: None, last_contact_ms: None };
        describe_member(&self.store.status(), &member)
    }

    async fn free_space(&self, revision: u64) -> Result<v1::CompactResponse, StoreError> {
        let current = self.store.read_revision().await?;
        let revision = if revision == 0 { current } else { revision };
        let bytes_before = self.store.usage().state_bytes;
        match self.store.compact(revision, true).await {
            Ok(_) | Err(StoreError::Compacted(_)) => {}
            Err(error) => return Err(error),
        }
        self.store.defragment().await?;
        let (status, after) = (self.store.status(), self.store.usage());
        // The NOSPACE alarm clears automatically only well below the quota, so clear it here.
        let alarm = Alarm { member: status.id, kind: AlarmKind::NoSpace.into() };
        if status.alarms.contains(&alarm) && after.state_bytes < after.budget_bytes {
            self.store.set_alarm(alarm, false).await?;
        }
        let (bytes_after, quota_bytes) = (after.state_bytes, after.budget_bytes);
        Ok(v1::CompactResponse { revision, bytes_before, bytes_after, quota_bytes })
    }

    fn describe(&self, s: &StoreStatus) -> v1::StatusResponse {
        let nodes = self.registry.cache().list(&kinds::NODE, None);
        let ready = nodes.iter().filter(|node| is_ready(node)).count();
        let usage = self.store.usage();
        let mut response = v1::StatusResponse {
            cluster_id: self.cluster_id.clone(),
            name: s.name.clone(),
            version: self.version.clone(),
            role: role(s.role).to_owned(),
            term: s.leadership.term,
            leader: s.leadership.leader.as_ref().map(|m| m.name.clone()).unwrap_or_default(),
            revision: s.revision,
            last_index: s.last_index,
            applied_index: s.applied_index,
            has_quorum: s.quorum_ack_ms.is_some_and(|ms| ms <= MAX_QUORUM_ACK_AGE_MS),
            members: members(s),
            nodes_ready: u32::try_from(ready).unwrap_or(u32::MAX),
            nodes_total: u32::try_from(nodes.len()).unwrap_or(u32::MAX),
            disk_bytes: usage.disk_bytes,
            resident_bytes: quorate_metrics::process::resident_bytes(),
            leader_work_running: s.leadership.ready.is_some(),
            alarms: s.own_alarms().map(|kind| alarm_name(kind).to_owned()).collect(),
            cluster_version: s.cluster_version,
            newest_cluster_version: NEWEST_VERSION,
            incarnation: self.store.incarnation().unwrap_or(0),
            options: self.master_options.clone(),
            ignored_options: self.registry.ignored_options(),
            supports_failover: true,
            idempotency_keys: true,
            declared_standby: Some(s.declared_standby),
            damage: s.damage.clone().unwrap_or_default(),
            ..v1::StatusResponse::default()
        };
        response.alarms.extend(s.disk_stalled.then(|| "DISK_STALLED".to_owned()));
        response.alarms.extend(s.disk_low.then(|| "DISK_LOW".to_owned()));
        quorate_admin::report_store(s, usage, &mut response);
        self.admin.report(&mut response);
        response
    }

    fn member_id(&self, name: &str) -> Result<u64, Status> {
        let members = self.known_members()?.members;
        let named = members.iter().find(|m| m.member.name == name);
        named.map(|m| m.member.id).ok_or_else(|| not_found(name))
    }

    /// The store's status. Returns `Unavailable` if this master has no member list yet, so that the
    /// client tries another master.
    pub(crate) fn known_members(&self) -> Result<StoreStatus, Status> {
        let status = self.store.status();
        if status.knows_itself() {
            return Ok(status);
        }
        Err(unavailable(format!(
            "{} has no member list: it has not been admitted to the cluster yet",
            status.name
        )))
    }

    async fn transfer_leadership(&self, to: String) -> Result<v1::TransferLeaderResponse, Status> {
        let mut leadership = self.store.leadership();
        let wanted = Some(to).filter(|to| !to.is_empty());
        let to = wanted.as_deref().map(|name| self.member_id(name)).transpose()?;
        let members = self.store.status().members;
        if let Some(one) = members.iter().find(|it| Some(it.member.id) == to && it.member.learner) {
            let name = &one.member.name;
            return Err(Status::failed_precondition(format!(
                "{name} has no vote, so it cannot lead; choose a follower from `quorate members list`"
            )));
        }
        let before = leadership.borrow().leader.as_ref().map(|m| m.name.clone());
        self.store.transfer_leadership(to).await.map_err(store_status)?;
        let done = leadership.wait_for(|now| match (&now.leader, &wanted) {
            (Some(leader), Some(wanted)) => leader.name == *wanted,
            (Some(leader), None) => Some(&leader.name) != before.as_ref(),
            (None, _) => false,
        });
        let now = done.await.map_err(|_| unavailable("this master is shutting down"))?;
        let leader = now.leader.as_ref().map(|m| m.name.clone()).unwrap_or_default();
        Ok(v1::TransferLeaderResponse { leader, term: now.term })
    }
}

fn not_found(name: &str) -> Status {
    status(Code::NotFound, "NotFound", format!("master {name:?} not found"))
}

pub(crate) fn members(s: &StoreStatus) -> Vec<v1::Member> {
    s.members.iter().map(|member| describe_member(s, member)).collect()
}

fn describe_member(s: &StoreStatus, m: &MemberStatus) -> v1::Member {
    let leader = s.leadership.leader.as_ref().map(|m| m.id);
    v1::Member {
        id: m.member.id,
        name: m.member.name.clone(),
        peer_url: m.member.peer_url.clone(),
        client_url: m.member.client_url.clone(),
        learner: m.member.learner,
        leader: Some(m.member.id) == leader,
        lag: m.matched_index.map(|index| s.last_index.saturating_sub(index)),
        last_contact_ms: m.last_contact_ms,
        zone: m.member.zone.clone(),
        standby: m.member.standby,
        leader_priority: Some(m.member.leader_priority),
        incoming: m.member.incoming,
        outgoing: m.member.outgoing,
    }
}

fn role(role: Role) -> &'static str {
    match role {
        Role::Leader => "leader",
        Role::Follower => "follower",
        Role::Candidate => "candidate",
        Role::Learner => "learner",
    }
}

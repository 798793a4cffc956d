//! Implementation of the [`Store`] trait for [`RaftStore`]: serves a request locally where
//! possible, and otherwise through the leader.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;
use quorate_proto::peer as pb;
use quorate_proto::peer::admin_request::Change;
use quorate_store::metrics::Scrape;
use quorate_store::{
    Alarm, ClusterVersion, Command, CommandKind, CommandResult, CompactRequest, Consistency,
    HashKv, Leadership, LeaseGranted, LeaseId, LeaseInfo, Member, MemberId, MemberStatus,
    NewMember, PeerQueryHandler, RangeRequest, RangeResponse, Revision, Role, Roster,
    SERVING_VERSION, Snapshot, Store, StoreError, StoreStatus, StoreUsage, StoreWarning, Term,
    TxnRequest, TxnResponse, WatchRequest, Watcher, check_command, grant_lease, reads_only,
    single_operations,
};
use tokio::sync::watch;

use super::RaftStore;
use crate::maintenance::quota::{check_defrag_space, free_bytes, measure};
use crate::membership;
use crate::metrics::Gauges;
use crate::peer::Client;
use crate::raft::leadership;
use crate::raft::types::MemberNode;
use crate::recovery::repair::alarm::corrupt_alarm;

#[async_trait]
impl Store for RaftStore {
    async fn range(
        &self,
        request: RangeRequest,
        consistency: Consistency,
    ) -> Result<RangeResponse, StoreError> {
        self.check_not_corrupt()?;
        if consistency == Consistency::Linearizable {
            self.catch_up().await?;
        }
        if request.range.is_single() && request.revision == 0 {
            return self.state.machine.range(&request);
        }
        self.scan(move |state| state.machine.range(&request)).await
    }

    async fn propose(&self, command: Command) -> Result<CommandResult, StoreError> {
        self.submit(command).await
    }

    async fn txn(&self, request: TxnRequest) -> Result<TxnResponse, StoreError> {
        let command = Command::from(request);
        if !reads_only(&command) {
            return self.submit(self.with_request_id(command)).await?.into_txn();
        }
        self.check_not_corrupt()?;
        check_command(&command)?;
        self.catch_up().await?;
        if single_operations(&command).is_some() {
            return self.state.machine.read(&command);
        }
        self.scan(move |state| state.machine.read(&command)).await
    }

    async fn read_revision(&self) -> Result<Revision, StoreError> {
        self.check_not_corrupt()?;
        self.catch_up().await?;
        Ok(self.state.machine.revision())
    }

    async fn confirm_leadership(&self) -> Result<(), StoreError> {
        let confirmed = tokio::time::timeout(self.request_timeout, self.reads.leader_index()).await;
        let confirmed = confirmed.unwrap_or_else(|_| Err("timed out waiting for a quorum".into()));
        confirmed.map(drop).map_err(|reason| self.unavailable(Some(reason)))
    }

    fn watch(&self, request: WatchRequest) -> Result<Watcher, StoreError> {
        self.check_not_corrupt()?;
        self.state.machine.hub().watch(request)
    }

    fn applied(&self) -> watch::Receiver<Revision> {
        self.revision.clone()
    }

    fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.subscribe()
    }

    fn incarnation(&self) -> Option<u64> {
        self.cluster().incarnation
    }

    fn status(&self) -> StoreStatus {
        let (damage, mut alarms) = (self.own_damage(), self.alarms().borrow().clone());
        // Local damage is not replicated: its alarm must work without a quorum.
        if damage.is_some() && !alarms.contains(&corrupt_alarm(self.id)) {
            alarms.push(corrupt_alarm(self.id));
        }
        let mut warnings = self.journal.warnings();
        let scrub_failure = self.scrub_failure.lock().clone();
        warnings.extend(scrub_failure.map(|text| (StoreWarning::ScrubFailed, text)));
        let vote_withheld = self.vote_withheld.lock().clone();
        warnings.extend(vote_withheld.map(|text| (StoreWarning::VoteWithheld, text)));
        // After a crash the state is older than the file until the log is replayed.
        let recorded_version = self.identity.lock().version;
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let leadership = self.leadership.borrow().clone();
        let leads = leadership.leader.as_ref().is_some_and(|leader| leader.id == self.id);
        let millis = |elapsed: Duration| u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX);
        let member_status = |(id, info): (&MemberId, &MemberNode)| {
            let ours = *id == self.id && metrics.replication.is_some();
            let matched = metrics.replication.as_ref().and_then(|all| *all.get(id)?);
            let contact = metrics.heartbeat.as_ref().and_then(|all| *all.get(id)?);
            MemberStatus {
                member: leadership::member(*id, info, membership),
                matched_index: match ours {
                    true => metrics.last_log_index,
                    false => matched.map(|id| id.index),
                },
                last_contact_ms: match ours {
                    true => Some(0),
                    false => contact.map(|at| millis(at.real_elapsed())),
                },
            }
        };
        StoreStatus {
            id: self.id,
            name: self.name.clone(),
            role: match metrics.state {
                // Prefer the published leadership: the full metrics may still show an earlier term.
                _ if leads => Role::Leader,
                ServerState::Candidate => Role::Candidate,
                ServerState::Learner => Role::Learner,
                ServerState::Leader | ServerState::Follower | ServerState::Shutdown => {
                    Role::Follower
                }
            },
            leadership,
            members: membership.nodes().map(member_status).collect(),
            last_index: metrics.last_log_index.unwrap_or(0),
            applied_index: metrics.last_applied.map_or(0, |id| id.index),
            revision: self.state.machine.revision(),
            compact_revision: self.state.machine.compact_revision(),
            quorum_ack_ms: metrics.last_quorum_acked.map(|acked| millis(acked.real_elapsed())),
            alarms,
            damage: damage.or_else(|| self.unconfirmed.lock().clone()),
            warnings,
            cluster_version: self.cluster().version.max(recorded_version),
            disk_stalled: self.disk_stalled.load(Relaxed),
            disk_low: self.space.is_disk_low(),
            declared_standby: self.declared_standby,
        }
    }

    fn usage(&self) -> StoreUsage {
        StoreUsage {
            disk_bytes: self.disk_bytes(),
            state_bytes: self.state.backend.disk_bytes(),
            state_bytes_in_use: self.state.backend.live_bytes(),
            budget_bytes: self.budget,
        }
    }

    async fn lease_grant(&self, id: LeaseId, ttl_seconds: i64) -> Result<LeaseGranted, StoreError> {
        if ttl_seconds < 1 {
            return Err(StoreError::Invalid(format!("lease ttl {ttl_seconds} is less than 1")));
        }
        grant_lease(self, id, ttl_seconds.max(self.min_lease_ttl)).await
    }

    async fn lease_keep_alive(&self, id: LeaseId) -> Result<i64, StoreError> {
        let lease = self.lease(id, true).await?;
        Ok(if lease.found { lease.granted_ttl_seconds } else { 0 })
    }

    async fn lease_time_to_live(
        &self,
        id: LeaseId,
        with_keys: bool,
    ) -> Result<Option<LeaseInfo>, StoreError> {
        let lease = self.lease(id, false).await?;
        if !lease.found {
            return Ok(None);
        }
        let keys = match with_keys {
            true => {
                self.catch_up().await?;
                self.scan(move |state| Ok(state.machine.lease_keys(id)?)).await?
            }
            false => Vec::new(),
        };
        let ttl = i64::try_from(lease.left_ms / 1000).unwrap_or(i64::MAX);
        Ok(Some(LeaseInfo { id, granted_ttl: lease.granted_ttl_seconds, ttl, keys }))
    }

    async fn leases(&self) -> Result<Vec<LeaseId>, StoreError> {
        self.catch_up().await?;
        Ok(self.state.machine.lessor().ids())
    }

    async fn compact(&self, revision: Revision, physical: bool) -> Result<Revision, StoreError> {
        let result = self.propose(CommandKind::Compact(CompactRequest { revision }).into()).await?;
        if physical {
            self.swept(revision).await?;
        }
        Ok(result.revision)
    }

    async fn member_add(&self, member: NewMember) -> Result<Member, StoreError> {
        let added = self.admin(membership::add_request(member)).await?;
        added.ok_or_else(|| {
            StoreError::Internal("the add-member response contains no member".into())
        })
    }

    async fn member_promote(&self, id: MemberId) -> Result<(), StoreError> {
        let members = self.status().members;
        self.admin(Change::Promote(id)).await?;
        if members.iter().any(|it| it.member.id == id && it.member.standby) {
            // Otherwise the leader would take the vote back.
            let voters = members.iter().map(|it| u32::from(!it.member.learner)).sum::<u32>() + 1;
            Roster::update(self, |roster| roster.voters = roster.voters.max(voters)).await?;
        }
        Ok(())
    }

    async fn member_remove(&self, id: MemberId) -> Result<(), StoreError> {
        self.admin(Change::Remove(id)).await.map(drop)
    }

    async fn member_update(
        &self,
        id: MemberId,
        peer_url: String,
        client_url: String,
    ) -> Result<Member, StoreError> {
        let new = pb::Member { id, peer_url, client_url, ..pb::Member::default() };
        let updated = self.admin(Change::Update(new)).await?.ok_or_else(|| {
            StoreError::Internal("the update-member response contains no member".into())
        })?;
        // A forwarded reply does not include whether the member is a learner.
        let learner = self.raft.voter_ids().all(|voter| voter != id);
        Ok(Member { learner, ..updated })
    }

    async fn erase_compacted(&self) -> Result<(), StoreError> {
        self.erase().await
    }

    async fn transfer_leadership(&self, to: Option<MemberId>) -> Result<(), StoreError> {
        self.admin(Change::TransferLeader(to.unwrap_or(0))).await.map(drop)
    }

    async fn hash_kv(&self, revision: Revision) -> Result<HashKv, StoreError> {
        self.check_not_corrupt()?;
        self.blocking(move |state| state.machine.hash_kv(revision)).await
    }

    async fn snapshot(&self) -> Result<Snapshot, StoreError> {
        self.check_not_corrupt()?;
        self.state.image().await
    }

    async fn defragment(&self) -> Result<(), StoreError> {
        // Wait for garbage collection first, or compacted history would be rewritten too.
        self.swept(self.state.machine.compact_revision()).await?;
        let free = free_bytes(&self.data_dir);
        self.blocking(move |state| {
            let rewritten = check_defrag_space(state.backend.live_bytes(), free);
            rewritten.and_then(|()| state.defragment())
        })
        .await?;
        // Update the storage pressure now, so that the next write sees the freed space.
        measure(self).await;
        Ok(())
    }

    fn write_metrics(&self, scrape: &mut Scrape) {
        let committed = self.raft.metrics().borrow_watched().local_committed;
        let now = Gauges {
            in_flight: self.proposer.in_flight(),
            committed: committed.map_or(0, |id| id.index),
            suspicion_timeout: self.suspicion.current(),
            watchers: self.state.machine.hub().watchers(),
            leases: self.state.machine.lessor().ids().len(),
        };
        self.state.metrics.write(scrape, &now);
    }

    async fn ask_members(&self, question: Bytes, timeout: Duration) -> Vec<(MemberId, Bytes)> {
        let others = self.others();
        let members = others.iter().map(|(id, info)| (*id, info));
        let ask = |mut client: Client| {
            let question = question.clone();
            async move { client.ask(pb::AskRequest { question }).await }
        };
        let replies = self.peers.ask_all(members, timeout, ask).await;
        replies.into_iter().map(|(id, reply)| (id, reply.answer)).collect()
    }

    async fn ask_leader(&self, question: Bytes) -> Option<Bytes> {
        let leader = self.leading_peer().ok().flatten().filter(|peer| !peer.is_suspected())?;
        let reply = leader.bulk().ask(pb::AskRequest { question }).await.ok()?;
        Some(reply.into_inner().answer)
    }

    async fn has_leader_elsewhere(&self) -> bool {
        self.peers_have_leader().await
    }

    fn set_fail_fast(&self, fail_fast: bool) {
        self.fail_fast.store(fail_fast, Relaxed);
    }

    async fn unreachable_members(&self, timeout: Duration) -> Vec<Member> {
        let others = self.others();
        let states = self.peers.states(others.iter().map(|(id, info)| (*id, info)), timeout).await;
        let members = self.status().members.into_iter().map(|status| status.member);
        members.filter(|m| m.id != self.id && states.iter().all(|(id, _)| *id != m.id)).collect()
    }

    fn recent_callers(&self) -> Vec<(String, String)> {
        let called = |(id, info): (MemberId, MemberNode)| {
            Some((info.name.clone(), self.peers.callers.recent(id)?))
        };
        self.others().into_iter().filter_map(called).collect()
    }

    async fn finalize_upgrade(&self, dry_run: bool) -> Result<ClusterVersion, StoreError> {
        membership::cluster_version::finalize(self, dry_run).await
    }

    async fn migrate(&self, fence: Term) -> Result<(), StoreError> {
        let checked = membership::outdated::check_members(self).await;
        checked.map_err(|error| StoreError::Membership(error.to_string()))?;
        self.propose(Command { fence, ..Command::upgrade(SERVING_VERSION) }).await.map(drop)
    }

    fn answer_members(&self, answerer: PeerQueryHandler) {
        self.answers.set(answerer);
    }

    fn alarms(&self) -> watch::Receiver<Vec<Alarm>> {
        self.state.machine.alarms()
    }
}

//! gRPC service `etcdserverpb.Maintenance`: status, alarms, defragmentation, hashes, snapshots and
//! leadership transfer.

use futures::stream::BoxStream;
use quorate_proto::etcd::etcdserverpb as pb;
use quorate_proto::etcd::etcdserverpb::alarm_request::AlarmAction;
use quorate_proto::etcd::etcdserverpb::downgrade_request::DowngradeAction;
use quorate_proto::etcd::etcdserverpb::maintenance_server::Maintenance;
use quorate_registry::has_leader;
use quorate_serve::messages::alarm_name;
use quorate_store::{Alarm, AlarmKind, Role, Snapshot};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use crate::Etcd;
use crate::convert::{signed, unsigned};
use crate::error;
use crate::error::store_status;

/// The etcd version that this API emulates. Clients use it for feature detection.
pub const ETCD_VERSION: &str = "3.5.21";
/// Snapshot chunks buffered for a slow client.
const SNAPSHOT_BUFFER: usize = 2;

type Chunk = Result<pb::SnapshotResponse, Status>;
type Chunks = BoxStream<'static, Chunk>;

#[tonic::async_trait]
impl Maintenance for Etcd {
    async fn alarm(
        &self,
        request: Request<pb::AlarmRequest>,
    ) -> Result<Response<pb::AlarmResponse>, Status> {
        let guard = self.guard(&request).await?;
        match request.get_ref().action() {
            // Open to all users, because `etcdctl endpoint health` lists alarms.
            AlarmAction::Get => guard.authenticated()?,
            AlarmAction::Activate | AlarmAction::Deactivate => guard.manage()?,
        }
        let (metadata, _, r) = request.into_parts();
        let alarms = self.within(&metadata, self.change_alarms(r)).await?;
        let alarms = alarms.into_iter().map(alarm_member).collect();
        Ok(Response::new(pb::AlarmResponse { header: self.header_now(), alarms }))
    }

    async fn status(
        &self,
        request: Request<pb::StatusRequest>,
    ) -> Result<Response<pb::StatusResponse>, Status> {
        self.guard_stale(&request)?;
        let has_leader = has_leader(&*self.store).await;
        let (status, usage) = (self.store.status(), self.store.usage());
        let leader = status.leadership.leader.as_ref().filter(|_| has_leader);
        let leader = leader.map_or(0, |leader| leader.id);
        let mut errors: Vec<String> = status.alarms.iter().map(alarm_text).collect();
        if leader == 0 {
            errors.push(error::no_leader().message().to_owned());
        }
        let version = format!("{ETCD_VERSION}+quorate.{}", self.options.version);
        Ok(Response::new(pb::StatusResponse {
            header: self.header(status.revision),
            storage_version: ETCD_VERSION.to_owned(),
            version,
            db_size: signed(usage.state_bytes),
            leader,
            raft_index: status.last_index,
            raft_term: status.leadership.term,
            raft_applied_index: status.applied_index,
            errors,
            db_size_in_use: signed(usage.state_bytes_in_use),
            is_learner: status.role == Role::Learner,
            db_size_quota: signed(usage.budget_bytes),
        }))
    }

    async fn defragment(
        &self,
        request: Request<pb::DefragmentRequest>,
    ) -> Result<Response<pb::DefragmentResponse>, Status> {
        self.guard_stale(&request)?.operate()?;
        // No deadline: the duration depends on the disk, and the client is free to disconnect.
        self.store.defragment().await.map_err(store_status)?;
        Ok(Response::new(pb::DefragmentResponse { header: self.header_now() }))
    }

    async fn hash(
        &self,
        request: Request<pb::HashRequest>,
    ) -> Result<Response<pb::HashResponse>, Status> {
        self.guard_stale(&request)?.operate()?;
        let hash = self.store.hash_kv(0).await.map_err(store_status)?;
        Ok(Response::new(pb::HashResponse { header: self.header(hash.revision), hash: hash.hash }))
    }

    async fn hash_kv(
        &self,
        request: Request<pb::HashKvRequest>,
    ) -> Result<Response<pb::HashKvResponse>, Status> {
        self.guard_stale(&request)?.operate()?;
        let revision = unsigned(request.into_inner().revision);
        let hash = self.store.hash_kv(revision).await.map_err(store_status)?;
        Ok(Response::new(pb::HashKvResponse {
            header: self.header_now(),
            hash: hash.hash,
            compact_revision: signed(hash.compact_revision),
            hash_revision: signed(hash.revision),
        }))
    }

    type SnapshotStream = Chunks;

    async fn snapshot(
        &self,
        request: Request<pb::SnapshotRequest>,
    ) -> Result<Response<Chunks>, Status> {
        self.guard_stale(&request)?.operate()?;
        let snapshot = self.store.snapshot().await.map_err(store_status)?;
        let (out, receiver) = mpsc::channel(SNAPSHOT_BUFFER);
        let etcd = self.clone();
        // Task "etcd snapshot": exits when the stream closes; a failure is returned on the stream.
        tokio::spawn(async move {
            let cancel = etcd.cancel.clone();
            tokio::select! {
                () = etcd.send_snapshot(snapshot, &out) => {}
                () = out.closed() => {}
                () = cancel.cancelled() => {
                    // Best effort: if the channel is full, the client is not reading.
                    let _ = out.try_send(Err(error::stopped()));
                }
            }
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }

    async fn move_leader(
        &self,
        request: Request<pb::MoveLeaderRequest>,
    ) -> Result<Response<pb::MoveLeaderResponse>, Status> {
        self.guard(&request).await?.operate()?;
        let (metadata, _, r) = request.into_parts();
        let status = self.store.status();
        if status.role != Role::Leader {
            return Err(error::not_leader());
        }
        let voter = |id| status.members.iter().any(|m| m.member.id == id && !m.member.learner);
        if !voter(r.target_id) {
            return Err(error::bad_leader_transferee());
        }
        let transfer = self.store.transfer_leadership(Some(r.target_id));
        self.within(&metadata, async { transfer.await.map_err(store_status) }).await?;
        Ok(Response::new(pb::MoveLeaderResponse { header: self.header_now() }))
    }

    async fn downgrade(
        &self,
        request: Request<pb::DowngradeRequest>,
    ) -> Result<Response<pb::DowngradeResponse>, Status> {
        self.guard(&request).await?.manage()?;
        match request.into_inner().action() {
            DowngradeAction::Validate | DowngradeAction::Enable => {
                Err(error::invalid_downgrade_target())
            }
            DowngradeAction::Cancel => Err(error::no_downgrade()),
        }
    }
}

impl Etcd {
    /// Lists, activates or deactivates alarms, and returns the alarms that matched the request.
    async fn change_alarms(&self, r: pb::AlarmRequest) -> Result<Vec<Alarm>, Status> {
        let active = self.store.alarms().borrow().clone();
        let (member, kind) = (r.member_id, r.alarm);
        let meant = |alarm: &Alarm| {
            (member == 0 || alarm.member == member)
                && (kind == pb::AlarmType::None as i32 || alarm.kind == kind)
        };
        let action = AlarmAction::try_from(r.action);
        let known = AlarmKind::try_from(kind).is_ok() || kind == pb::AlarmType::None as i32;
        let (Ok(action), true) = (action, known) else {
            return Err(Status::invalid_argument("etcdserver: unknown alarm or action"));
        };
        let changed = match action {
            AlarmAction::Get => return Ok(active.into_iter().filter(meant).collect()),
            AlarmAction::Deactivate => active.into_iter().filter(meant).collect(),
            AlarmAction::Activate if kind == pb::AlarmType::None as i32 => Vec::new(),
            AlarmAction::Activate => {
                vec![Alarm { member: if member == 0 { self.member_id } else { member }, kind }]
            }
        };
        for alarm in &changed {
            let on = action == AlarmAction::Activate;
            self.store.set_alarm(*alarm, on).await.map_err(store_status)?;
        }
        Ok(changed)
    }

    /// Streams the snapshot file unchanged: it already has the length and checksum that etcdctl
    /// expects.
    async fn send_snapshot(&self, mut snapshot: Snapshot, out: &mpsc::Sender<Chunk>) {
        let header = self.header(snapshot.revision);
        let mut sent = 0_u64;
        while let Some(chunk) = snapshot.chunks.recv().await {
            sent += chunk.as_ref().map_or(0, |chunk| chunk.len() as u64);
            let response = chunk.map_err(store_status).map(|blob| pb::SnapshotResponse {
                header,
                remaining_bytes: snapshot.bytes.saturating_sub(sent),
                blob,
                version: ETCD_VERSION.to_owned(),
            });
            let last = response.is_err();
            if out.send(response).await.is_err() || last {
                return;
            }
        }
    }
}

fn alarm_member(alarm: Alarm) -> pb::AlarmMember {
    pb::AlarmMember { member_id: alarm.member, alarm: alarm.kind }
}

/// Formats an alarm as etcd does.
fn alarm_text(alarm: &Alarm) -> String {
    format!("memberID:{} alarm:{} ", alarm.member, alarm_name(alarm.kind()))
}

#[cfg(test)]
#[path = "maintenance_test.rs"]
mod tests;

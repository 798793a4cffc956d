//! Test double: an in-memory store that can simulate a master that is partitioned from its peers or
//! lagging behind them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_store::metrics::Scrape;
use quorate_store::{
    Alarm, Command, CommandResult, Consistency, HashKv, Leadership, LeaseGranted, LeaseId,
    LeaseInfo, Member, MemberId, MemoryStore, NewMember, RangeRequest, RangeResponse, Revision,
    Snapshot, Store, StoreError, StoreStatus, WatchRequest, Watcher,
};
use tokio::sync::watch;

/// Simulated latency of a lease renewal.
pub const RENEWAL_LATENCY: Duration = Duration::from_millis(10);

/// An in-memory store with injectable read faults. Starts healthy; writes and leases always work.
pub struct FaultyStore {
    store: Arc<MemoryStore>,
    /// Simulates a partition: linearizable reads fail, while the store still reports a leader.
    pub cut_off: AtomicBool,
    /// Whether the other masters have a leader during that partition.
    pub leader_elsewhere: AtomicBool,
    /// Simulates lag: non-linearizable reads return nothing, as if this master had missed every
    /// write.
    pub behind: AtomicBool,
}

impl FaultyStore {
    pub fn new(store: Arc<MemoryStore>) -> Arc<Self> {
        Arc::new(Self {
            store,
            cut_off: AtomicBool::new(false),
            leader_elsewhere: AtomicBool::new(false),
            behind: AtomicBool::new(false),
        })
    }

    fn majority(&self) -> Result<(), StoreError> {
        if !self.cut_off.load(Ordering::Relaxed) {
            return Ok(());
        }
        Err(StoreError::Unavailable { reason: "no quorum has answered".into(), leader: None })
    }
}

#[tonic::async_trait]
impl Store for FaultyStore {
    async fn range(
        &self,
        request: RangeRequest,
        consistency: Consistency,
    ) -> Result<RangeResponse, StoreError> {
        if consistency == Consistency::Linearizable {
            self.majority()?;
        } else if self.behind.load(Ordering::Relaxed) {
            return Ok(RangeResponse::default());
        }
        self.store.range(request, consistency).await
    }

    async fn propose(&self, command: Command) -> Result<CommandResult, StoreError> {
        self.store.propose(command).await
    }

    async fn read_revision(&self) -> Result<Revision, StoreError> {
        self.majority()?;
        self.store.read_revision().await
    }

    async fn has_leader_elsewhere(&self) -> bool {
        self.leader_elsewhere.load(Ordering::Relaxed)
    }

    fn watch(&self, request: WatchRequest) -> Result<Watcher, StoreError> {
        self.store.watch(request)
    }

    fn applied(&self) -> watch::Receiver<Revision> {
        self.store.applied()
    }

    fn leadership(&self) -> watch::Receiver<Leadership> {
        self.store.leadership()
    }

    fn status(&self) -> StoreStatus {
        self.store.status()
    }

    async fn lease_grant(&self, id: LeaseId, ttl_seconds: i64) -> Result<LeaseGranted, StoreError> {
        self.store.lease_grant(id, ttl_seconds).await
    }

    async fn lease_keep_alive(&self, id: LeaseId) -> Result<i64, StoreError> {
        tokio::time::sleep(RENEWAL_LATENCY).await;
        self.store.lease_keep_alive(id).await
    }

    async fn lease_time_to_live(
        &self,
        id: LeaseId,
        with_keys: bool,
    ) -> Result<Option<LeaseInfo>, StoreError> {
        self.store.lease_time_to_live(id, with_keys).await
    }

    async fn leases(&self) -> Result<Vec<LeaseId>, StoreError> {
        self.store.leases().await
    }

    async fn compact(&self, revision: Revision, physical: bool) -> Result<Revision, StoreError> {
        self.store.compact(revision, physical).await
    }

    async fn member_add(&self, member: NewMember) -> Result<Member, StoreError> {
        self.store.member_add(member).await
    }

    async fn member_promote(&self, id: MemberId) -> Result<(), StoreError> {
        self.store.member_promote(id).await
    }

    async fn member_remove(&self, id: MemberId) -> Result<(), StoreError> {
        self.store.member_remove(id).await
    }

    async fn transfer_leadership(&self, to: Option<MemberId>) -> Result<(), StoreError> {
        self.store.transfer_leadership(to).await
    }

    async fn hash_kv(&self, revision: Revision) -> Result<HashKv, StoreError> {
        self.store.hash_kv(revision).await
    }

    async fn snapshot(&self) -> Result<Snapshot, StoreError> {
        self.store.snapshot().await
    }

    async fn defragment(&self) -> Result<(), StoreError> {
        self.store.defragment().await
    }

    fn write_metrics(&self, scrape: &mut Scrape) {
        self.store.write_metrics(scrape);
    }

    fn alarms(&self) -> watch::Receiver<Vec<Alarm>> {
        self.store.alarms()
    }
}

//! Opening a data directory: identifies and inspects it, and starts Raft on its databases or, if they
//! are damaged, on a scratch store.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use quorate_store::Term;

use super::storage::{Storage, blocking, open_storage};
use crate::disk::identity::Identity;
use crate::error::RaftStoreError;
use crate::failpoint::Defect;
use crate::fatal::Fatal;
use crate::log::{DoubtWriter, LogReader, WriterThread};
use crate::membership::bootstrap::find_id;
use crate::options::{Options, initial_nodes, position};
use crate::peer::Peers;
use crate::peer::network::NetworkFactory;
use crate::raft::Raft;
use crate::recovery::repair::inspect::{Findings, diagnose};
use crate::recovery::repair::journal::Journal;
use crate::recovery::repair::quarantine::SCRATCH;
use crate::recovery::repair::refill::{refill, remove_staged};
use crate::recovery::repair::survey::Surveyor;
use crate::recovery::repair::vote_guard::VoteGuard;
use crate::recovery::restore::remove;
use crate::sign::Sign;
use crate::state::{ReplicatedState, State};

/// A data directory whose identity is known.
#[derive(Clone)]
pub(super) struct Claimed {
    pub identity: Identity,
    pub peers: Arc<Peers>,
    pub journal: Arc<Journal>,
}

/// The open databases and the Raft node running on them.
pub(super) struct Opened {
    pub raft: Raft,
    pub state: Arc<State>,
    pub reader: LogReader,
    pub writer: WriterThread,
    pub doubt: DoubtWriter,
    pub guard: VoteGuard,
    /// The term of the persisted vote.
    pub term: Term,
    /// Whether the log was empty, with no vote or entries.
    pub pristine: bool,
    /// Set if this is the scratch store.
    pub quarantine: Option<Findings>,
    pub fatal: Fatal,
}

impl Claimed {
    /// Loads the locked directory's identity, or creates one if the directory is new.
    pub(super) async fn claim(options: &Options) -> Result<Self, RaftStoreError> {
        let data_dir = &options.data_dir;
        let peers = Peers::new(&options.cluster_id, options.tls.clone(), options.timers())?;
        let member_id = match Identity::read(data_dir)? {
            Some(found) => found.member_id,
            None if options.join => {
                find_id(&peers, &options.name, &initial_nodes(&options.initial_members)).await?
            }
            None => position(&options.initial_members, &options.name),
        };
        let damage = Identity::damage(data_dir);
        let (identity, is_new) = Identity::new(options, member_id).claim(data_dir)?;
        peers.credentials.set(identity.member_id, identity.cluster());
        let journal = Arc::new(Journal::open(data_dir));
        if let Some(damage) = damage.filter(|_| !is_new) {
            tracing::warn!(damage, "repaired damaged data");
            journal.record_repair(damage)?;
        }
        Ok(Self { identity, peers, journal })
    }

    pub(super) fn surveyor(&self, options: &Options) -> Surveyor {
        Surveyor::new(&self.identity, options, Arc::clone(&self.peers))
    }

    pub(super) async fn open(&self, options: &Options) -> Result<Opened, RaftStoreError> {
        let error = match self.start_raft(options, self.diagnose(options).await?).await {
            Ok(opened) => return Ok(opened),
            Err(error) => error,
        };
        // Replaying the log reads parts of a large state that the inspection has skipped.
        self.journal.set_sign(Some(Sign::in_error(&error.to_string()).ok_or(error)?))?;
        self.start_raft(options, self.diagnose(options).await?).await
    }

    /// The damage that needs the other masters. A sole master has nobody to wait for, and no quorum
    /// could do without it, so it is repaired from its own files or fails.
    async fn diagnose(&self, options: &Options) -> Result<Option<Findings>, RaftStoreError> {
        let mut surveyor = self.surveyor(options);
        let max_repairs = if surveyor.is_alone() { usize::MAX } else { options.max_repairs };
        let (data_dir, journal) = (options.data_dir.clone(), Arc::clone(&self.journal));
        let findings = blocking(move || {
            remove(&data_dir.join(SCRATCH))?;
            remove_staged(&data_dir)?;
            diagnose(&data_dir, &journal, max_repairs)
        });
        match findings.await? {
            findings if findings.is_intact() => Ok(None),
            findings if surveyor.is_alone() => {
                Box::pin(refill(&options.data_dir, &findings, &mut surveyor)).await?;
                self.journal.record_success(findings.to_string()).map(|()| None)
            }
            findings => Ok(Some(findings)),
        }
    }

    async fn start_raft(
        &self,
        options: &Options,
        quarantine: Option<Findings>,
    ) -> Result<Opened, RaftStoreError> {
        let (id, fatal) = (self.identity.member_id, Fatal::new());
        let mut directory = options.data_dir.clone();
        directory.extend(quarantine.as_ref().map(|_| SCRATCH));
        let Storage { log, reader, writer, state } =
            open_storage(&directory, fatal.clone()).await?;
        state.corrupt.store(quarantine.is_some(), Relaxed);
        let (pristine, term, doubt) = (log.is_pristine(), log.term(), log.doubt_writer());
        let guard = VoteGuard::new(reader.doubt(), !pristine && !Defect::TrustLog.is_present());
        let network = NetworkFactory {
            peers: Arc::clone(&self.peers),
            id,
            corrupt: Arc::clone(&state.corrupt),
            guard: guard.clone(),
            fatal: fatal.clone(),
        };
        let mut config = options.raft_config()?;
        config.enable_elect = guard.doubt().is_none();
        let applied = ReplicatedState(Arc::clone(&state));
        let raft = match Raft::new(id, Arc::new(config), network, log, applied).await {
            Ok(raft) => raft,
            Err(error) => {
                // `join` logs a panic of the thread.
                drop(quorate_host::spawn_blocking(move || writer.join()).await);
                return Err(RaftStoreError::Raft(error.to_string()));
            }
        };
        knows(&raft, term, options.request_timeout).await?;
        let vote = quarantine.as_ref().and_then(|findings| findings.log.vote);
        let term = vote.map_or(term, |vote| vote.leader_id.term);
        Ok(Opened { raft, state, reader, writer, doubt, guard, term, pristine, quarantine, fatal })
    }
}

/// Waits until Raft's metrics show the persisted term. They start at term 0, so clients would
/// otherwise see this master's term go backwards.
async fn knows(raft: &Raft, term: Term, limit: Duration) -> Result<(), RaftStoreError> {
    let told =
        raft.wait(Some(limit)).metrics(|now| now.current_term >= term, "the stored vote").await;
    told.map(drop).map_err(|error| RaftStoreError::Raft(error.to_string()))
}

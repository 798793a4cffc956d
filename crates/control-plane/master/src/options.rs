//! The options of a master: its validated flags, and what it loads before its ports open.

use std::sync::Arc;

use quorate_admin::backup::BackupOptions;
use quorate_api::AuditLog;
use quorate_objects::restart::{Handler, unsupported};
use quorate_raftstore::{FindBackup, Options, Starting};

use crate::admin::Secrets;
use crate::args::{MasterArgs, check_api_address, store_options};
use crate::error::MasterError;
use crate::founding::{Founding, Installation};
use crate::members::check_initial_masters;
use crate::raft_thread::RaftThread;

/// What [`run`](crate::run) needs, apart from the sockets.
pub struct MasterOptions {
    pub(crate) args: MasterArgs,
    pub(crate) store_options: Options,
    pub(crate) prepared: Prepared,
    pub(crate) raft: RaftThread,
}

/// The options that are used once the store has started.
pub(crate) struct Prepared {
    pub secrets: Secrets,
    pub backup: BackupOptions,
    pub audit: Option<AuditLog>,
    pub founding: Founding,
    pub on_ready: Box<dyn FnOnce() + Send + Sync>,
    pub restart: Handler,
    pub commit: &'static str,
}

impl MasterOptions {
    /// Validates the flags, loads certificates and encryption keys, and opens the audit log. The
    /// master will call `on_ready` when it starts to serve, or to wait for a migration; the cluster may
    /// have no leader yet.
    ///
    /// # Errors
    /// When a flag, or a file that it names, cannot be used, or another master runs a release that is
    /// too old.
    pub async fn load(
        args: MasterArgs,
        installation: Installation,
        raft: RaftThread,
        on_ready: impl FnOnce() + Send + Sync + 'static,
    ) -> Result<Self, MasterError> {
        check_initial_masters(&args.initial_masters, &args.name)?;
        check_api_address(&args)?;
        let mut secrets = Secrets::load_certificates(&args)?;
        let founding =
            Founding::examine(installation, args.tls_dir.as_deref(), &args.cluster_id, args.join);
        let mut store_options = store_options(&args, &founding, secrets.gate());
        let checked = Box::pin(quorate_raftstore::check_peers(&store_options)).await;
        checked.map_err(MasterError::StoreStart)?;
        let keys = Box::pin(args.encryption.load(args.tls_dir.as_deref(), &args.data_dir));
        secrets.keys = Starting::LoadingKeys.during(&store_options, keys).await?;
        let backup = args.backup.options(&store_options, secrets.keys.clone())?;
        let backups = backup.clone();
        store_options.find_backup = FindBackup(Arc::new(move |cluster| backups.newest(cluster)));
        let audit = args.audit.open()?;
        let on_ready = Box::new(on_ready);
        let prepared = Prepared {
            secrets,
            backup,
            audit,
            founding,
            on_ready,
            restart: unsupported,
            commit: "",
        };
        Ok(Self { args, store_options, prepared, raft })
    }

    /// Sets the commit that `/version` reports.
    #[must_use]
    pub fn with_commit(mut self, commit: &'static str) -> Self {
        self.prepared.commit = commit;
        self
    }

    /// Lets an upgrade restart this master.
    #[must_use]
    pub fn with_restart(mut self, handler: Handler) -> Self {
        self.prepared.restart = handler;
        self
    }

    /// Waits while the disk is nearly full and the other masters have a quorum without this one.
    /// Call it before binding the ports, so that nobody counts on a master that waits.
    ///
    /// # Errors
    /// When the data directory cannot be read.
    pub async fn wait_for_disk_space(&self) -> Result<(), MasterError> {
        let waited = quorate_raftstore::wait_for_disk_space(&self.store_options);
        let waited = Starting::WaitingForDiskSpace.during(&self.store_options, waited).await;
        waited.map_err(MasterError::StoreStart)
    }
}

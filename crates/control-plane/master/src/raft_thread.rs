//! The thread that runs Raft.

use std::{io, thread};

use tokio::runtime::Handle;
use tokio::sync::oneshot;

use crate::SHUTDOWN_TIMEOUT;

/// The thread on which the store's tasks run: Raft, its connections, and nothing else. What clients,
/// nodes and the leader's work keep the other threads busy with delays no heartbeat and no vote. One
/// thread wakes nobody to pass something on; what may take long is done beside it.
pub struct RaftThread {
    pub handle: Handle,
    /// Taken when it ends: dropping the sender ends the thread.
    running: Option<(oneshot::Sender<()>, thread::JoinHandle<()>)>,
}

impl RaftThread {
    /// Starts the thread. Dropping the value stops it, and blocks until then.
    ///
    /// # Errors
    /// When the thread or its runtime cannot be created.
    pub fn start() -> io::Result<Self> {
        // The name is that of the threads beside it.
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.thread_name("raft-work").enable_all().build()?;
        let handle = runtime.handle().clone();
        let (sender, end) = oneshot::channel();
        let thread = thread::Builder::new().name("raft".into()).spawn(move || {
            // The error is the sender's end.
            let _ = runtime.block_on(end);
            // Nothing should use RocksDB any more when the process ends. What reads the whole state
            // is waited for no longer than that: a check of a big state takes minutes, and writes
            // nothing.
            runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
        })?;
        Ok(Self { handle, running: Some((sender, thread)) })
    }

    /// Stands for a runtime that the caller drives, as the simulator does.
    #[must_use]
    pub fn driven_by(handle: Handle) -> Self {
        Self { handle, running: None }
    }
}

impl Drop for RaftThread {
    fn drop(&mut self) {
        if let Some((sender, thread)) = self.running.take() {
            drop(sender);
            if tokio::task::block_in_place(|| thread.join()).is_err() {
                tracing::error!("the Raft thread panicked");
            }
        }
    }
}

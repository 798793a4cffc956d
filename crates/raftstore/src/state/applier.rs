//! Apply thread: applies large batches of log entries, which would otherwise block the Raft thread.
//!
//! It is a dedicated thread rather than tokio's blocking pool. Records and events outlive the batch
//! that allocated them; freeing them from another thread is slower and leaves memory in every
//! thread's heap.

use std::io;

use tokio::sync::{mpsc, oneshot};

type Work = Box<dyn FnOnce() + Send>;

/// Handle to the apply thread, which exits when this is dropped.
pub(super) struct Applier(mpsc::Sender<Work>);

impl Applier {
    pub fn start() -> io::Result<Self> {
        let (sender, mut queue) = mpsc::channel::<Work>(1);
        // If the thread panics, `run` returns an error, which is fatal for the process.
        quorate_host::spawn_thread("raft-apply", move || {
            while let Some(work) = quorate_host::blocking_recv(&mut queue) {
                work();
            }
        })?;
        Ok(Self(sender))
    }

    /// Runs `work` on the apply thread, after all work submitted earlier.
    pub async fn run(
        &self,
        work: impl FnOnce() -> io::Result<()> + Send + 'static,
    ) -> io::Result<()> {
        let (done, outcome) = oneshot::channel();
        // If the thread has exited, `done` is dropped and the await below fails.
        let _ = self.0.send(Box::new(move || drop(done.send(work())))).await;
        outcome.await.map_err(|_| io::Error::other("the apply thread has exited"))?
    }
}

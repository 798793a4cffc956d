//! Apply thread: applies large batches of log entries, which would otherwise block the Raft thread.
//!
//! It is a dedicated thread rather than tokio's blocking pool. Records and events outlive the batch
//! that allocated them; freeing them from another thread is slower and leaves memory in every
//! thread's heap.

use std::io;

use tokio::sync::{mpsc, oneshot};

type Work = Box<dyn FnOnce() + Send>;

/// Its thread ends when this is dropped.
pub(super) struct Applier(mpsc::Sender<Work>);

impl Applier {
    pub fn start() -> io::Result<Self> {
        let (sender, mut queue) = mpsc::channel::<Work>(1);
        // When it panics, `run` fails, and that ends the process.
        std::thread::Builder::new().name("raft-apply".into()).spawn(move || {
            while let Some(work) = queue.blocking_recv() {
                work();
            }
        })?;
        Ok(Self(sender))
    }

    /// Does `work` there, after all that came before.
    pub async fn run(
        &self,
        work: impl FnOnce() -> io::Result<()> + Send + 'static,
    ) -> io::Result<()> {
        let (done, outcome) = oneshot::channel();
        // Without a thread `done` is dropped.
        let _ = self.0.send(Box::new(move || drop(done.send(work())))).await;
        outcome.await.map_err(|_| io::Error::other("the apply thread has exited"))?
    }
}

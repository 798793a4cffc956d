//! Operation runner: starts what the queue admits, and continues what earlier leaders have begun.

mod execute;
mod history;
mod journal;
mod queue;
mod step;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use quorate_objects::own::operation::{Operation, Status, Type};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use self::history::History;
pub use self::journal::cancel;
pub(super) use self::journal::unfinished;
use self::queue::{Queue, Ticket};
pub use self::step::{Run, Step, StepError, StepResult};
use crate::framework::context::Context;
use crate::framework::controller::Controller;

/// How many waiting operations get a new message before the queue is examined again.
const MESSAGES_PER_ROUND: usize = 4;

/// Called with the names of an operation and of the step that it has just run or undone, before that
/// is recorded. Its error counts as the step's.
type AfterStep = Arc<dyn Fn(&str, &str) -> StepResult + Send + Sync>;
/// The node that an operation will occupy, if that is known.
type NodeOf = fn(&Context, &Operation) -> Option<String>;

/// What a master adds to the runner.
#[derive(Clone, Default)]
pub struct OperationOptions {
    /// The steps of further types.
    pub procedures: Vec<(Type, Vec<Step>)>,
    /// For fault injection.
    pub after_step: Option<AfterStep>,
}

impl fmt::Debug for OperationOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OperationOptions")
    }
}

pub(crate) struct Runner {
    context: Arc<Context>,
    /// Signals that an Operation has changed.
    changed: Arc<Notify>,
    options: Arc<OperationOptions>,
    node_of: NodeOf,
    queue: Queue,
    /// Each returns its operation's UID.
    tasks: JoinSet<String>,
}

impl Runner {
    pub(super) fn new(context: Arc<Context>, options: OperationOptions, node_of: NodeOf) -> Self {
        let (queue, tasks) = (Queue::default(), JoinSet::new());
        Self { context, changed: Arc::default(), options: Arc::new(options), node_of, queue, tasks }
    }

    /// The controller that wakes this runner.
    pub(super) fn controller(&self) -> Arc<dyn Controller> {
        Arc::new(History { context: Arc::clone(&self.context), changed: Arc::clone(&self.changed) })
    }

    /// Runs until `cancel`. No step is running afterwards.
    pub(crate) async fn run(mut self, cancel: CancellationToken) {
        cancel.run_until_cancelled(Box::pin(self.serve())).await;
        self.tasks.shutdown().await;
    }

    async fn serve(&mut self) {
        loop {
            self.start_admitted().await;
            tokio::select! {
                () = self.changed.notified() => {}
                Some(ended) = self.tasks.join_next() => match ended {
                    Ok(uid) => self.queue.leave(&uid),
                    // Its locks stay until the next leader.
                    Err(error) => tracing::error!(%error, "an operation's task failed"),
                },
            }
        }
    }

    async fn start_admitted(&mut self) {
        let mut waiting = BTreeMap::new();
        let mut tickets = Vec::new();
        for operation in unfinished(&self.context, None) {
            let mut ticket = Ticket::of(&operation);
            if self.queue.has(&ticket.uid) {
                continue;
            }
            let likely = || (self.node_of)(&self.context, &operation);
            ticket.node = operation.status.node.clone().or_else(likely);
            if operation.status.phase.is_active() || operation.is_cancelled() {
                self.spawn(ticket.uid.clone(), operation);
                self.queue.enter(ticket);
            } else {
                waiting.insert(ticket.uid.clone(), operation);
                tickets.push(ticket);
            }
        }
        let mut messages = Vec::new();
        for (uid, obstacle) in self.queue.admit(tickets) {
            let Some(operation) = waiting.remove(&uid) else { continue };
            match obstacle {
                None => self.spawn(uid, operation),
                // Only the first reason is recorded, or a long queue would be rewritten at every turn.
                Some(_) if operation.status.message.is_none() => {
                    messages.push((operation, obstacle))
                }
                Some(_) => {}
            }
        }
        for (operation, message) in messages.into_iter().take(MESSAGES_PER_ROUND) {
            let status = Status { message, ..operation.status.clone() };
            if let Err(error) = journal::save(&self.context, &operation, &status).await {
                tracing::debug!(%error, "failed to record why an operation waits");
            }
        }
    }

    fn spawn(&mut self, uid: String, operation: Arc<Operation>) {
        let (run, options) =
            (Run::new(Arc::clone(&self.context), operation), Arc::clone(&self.options));
        // Task "operation": its failure is its status.
        self.tasks.spawn(async move {
            Box::pin(execute::execute(&run, &options)).await;
            uid
        });
    }
}

#[cfg(test)]
#[path = "runner_test.rs"]
mod tests;

//! What a type of operation is written with: [`Step`], its errors, and the [`Run`] that it acts on.

use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use quorate_objects::own::operation::{Line, Operation, Status, Work};
use quorate_registry::RegistryError;
use tokio::time::{Instant, sleep};

use crate::framework::context::Context;
use crate::framework::error::ControllerError;

/// How long a step waits for a pod, a volume or an agent.
const STALL_TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const MAX_TEXT_CHARS: usize = 1000;
const MAX_LOG_LINES: usize = 200;
pub(super) const CANCELLED: &str = "the operation was cancelled";
/// The error of an operation that was unfinished in a snapshot.
pub(super) const INHERITED: &str = "the cluster was restored from a snapshot during the operation";

/// Why a step did not lead to the next one.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum StepError {
    /// Another attempt may succeed. After a few, it counts as [`Self::Failed`].
    #[error("{0}")]
    Retry(String),
    /// Undoes the operation. A committed one tries the step again instead.
    #[error("{0}")]
    Failed(String),
    /// Undoes even a committed operation: the step knows that the change has not taken effect.
    #[error("{0}")]
    Aborted(String),
    /// The operation succeeds without its other steps.
    #[error("there is nothing to do")]
    NothingToDo,
}

/// The result of a step.
pub type StepResult<T = ()> = Result<T, StepError>;

impl StepError {
    pub fn retry(why: impl Display) -> Self {
        Self::Retry(why.to_string())
    }

    pub fn failed(why: impl Display) -> Self {
        Self::Failed(why.to_string())
    }
}

impl From<ControllerError> for StepError {
    fn from(error: ControllerError) -> Self {
        Self::retry(error)
    }
}

impl From<RegistryError> for StepError {
    fn from(error: RegistryError) -> Self {
        Self::retry(error)
    }
}

pub(super) type Action = Arc<dyn Fn(Run) -> BoxFuture<'static, StepResult> + Send + Sync>;

/// One step of an operation.
///
/// Invariant: it can be dropped at any await and run again, by any master. Its undo can too, and copes
/// with a step that has run in part or not at all. Its name is stored, so it never changes.
#[derive(Clone)]
pub struct Step {
    pub(super) name: &'static str,
    pub(super) run: Action,
    pub(super) undo: Option<Action>,
    pub(super) commits: bool,
}

impl Step {
    /// A step that leaves nothing to undo.
    pub fn new<F>(name: &'static str, run: impl Fn(Run) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = StepResult> + Send + 'static,
    {
        Self { name, run: Arc::new(move |it| Box::pin(run(it))), undo: None, commits: false }
    }

    #[must_use]
    pub fn undo<F>(self, undo: impl Fn(Run) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = StepResult> + Send + 'static,
    {
        Self { undo: Some(Arc::new(move |it| Box::pin(undo(it)))), ..self }
    }

    /// The operation is committed before this step begins.
    #[must_use]
    pub fn commits(self) -> Self {
        Self { commits: true, ..self }
    }
}

/// An operation that this leader runs. Cheap to clone.
#[derive(Clone)]
pub struct Run {
    context: Arc<Context>,
    /// As it was when this leader took it up.
    pub(crate) operation: Arc<Operation>,
    status: Arc<Mutex<Status>>,
    pub(super) repeated: Arc<AtomicBool>,
}

pub(super) fn shortened(text: impl Display) -> String {
    text.to_string().chars().take(MAX_TEXT_CHARS).collect()
}

impl Run {
    pub(super) fn new(context: Arc<Context>, operation: Arc<Operation>) -> Self {
        let status = Arc::new(Mutex::new(operation.status.clone()));
        Self {
            repeated: Arc::new(operation.status.phase.is_active().into()),
            context,
            operation,
            status,
        }
    }

    pub(crate) fn context(&self) -> &Context {
        &self.context
    }

    pub(crate) fn namespace(&self) -> &str {
        self.operation.namespace()
    }

    #[must_use]
    pub fn work(&self) -> &Work {
        &self.operation.spec.work
    }

    #[must_use]
    pub fn status(&self) -> Status {
        self.status.lock().clone()
    }

    /// Changes the status, which is stored before the next step at the latest.
    pub fn set(&self, change: impl FnOnce(&mut Status)) {
        change(&mut self.status.lock());
    }

    /// Whether an earlier attempt at this step may have left processes behind.
    pub(crate) fn is_repeated(&self) -> bool {
        self.repeated.load(Ordering::Relaxed)
    }

    /// Whether it is undone because it comes from a snapshot. It may in fact have got further.
    pub(crate) fn is_inherited(&self) -> bool {
        self.status.lock().error.as_deref() == Some(INHERITED)
    }

    /// Whether it is undone because a user asked for that.
    pub(crate) fn was_cancelled(&self) -> bool {
        self.status.lock().error.as_deref() == Some(CANCELLED)
    }

    /// Logs a result.
    pub fn report(&self, text: impl Display) {
        self.log(Line { text: shortened(text), result: true });
    }

    /// Logs a remark or a warning.
    pub fn note(&self, text: impl Display) {
        self.log(Line { text: shortened(text), result: false });
    }

    fn log(&self, line: Line) {
        let log = &mut self.status.lock().log;
        if log.len() < MAX_LOG_LINES && !log.contains(&line) {
            log.push(line);
        }
    }

    /// Says what the step is doing.
    pub fn doing(&self, text: impl Display) {
        self.status.lock().message = Some(shortened(text));
    }

    /// Polls `check` while it returns [`StepError::Retry`], for [`STALL_TIMEOUT`] at most.
    pub(crate) async fn wait<T, F>(&self, check: impl Fn() -> F) -> StepResult<T>
    where
        F: Future<Output = StepResult<T>>,
    {
        let start = Instant::now();
        loop {
            self.context().caught_up().await?;
            match check().await {
                Err(StepError::Retry(why)) if start.elapsed() < STALL_TIMEOUT => self.doing(why),
                Err(StepError::Retry(why)) => return Err(StepError::Failed(why)),
                settled => return settled,
            }
            sleep((start.elapsed() / 10).clamp(POLL_INTERVAL, POLL_INTERVAL * 10)).await;
        }
    }
}

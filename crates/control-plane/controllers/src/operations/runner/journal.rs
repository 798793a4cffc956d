//! Where operations are kept: in Operation objects or, before cluster version 4, in the leader's
//! memory. Only backups and restores exist then, and the next leader finds them in the PVCs' records.

use std::sync::Arc;

use parking_lot::Mutex;
use quorate_objects::own::operation::{KIND, Operation, Status};
use quorate_objects::time;
use quorate_registry::WriteOptions;
use tokio::sync::Notify;

use crate::framework::context::Context;
use crate::framework::error::ControllerError;

pub(crate) struct Journal {
    pub context: Arc<Context>,
    /// Wakes the runner.
    pub(super) changed: Notify,
    /// The unfinished operations; `None` from cluster version 4.
    memory: Mutex<Option<Vec<Arc<Operation>>>>,
}

impl Journal {
    pub fn new(context: Arc<Context>) -> Self {
        let memory = Mutex::new((!context.registry().has_own_kinds()).then(Vec::new));
        Self { context, changed: Notify::new(), memory }
    }

    pub fn is_in_memory(&self) -> bool {
        self.memory.lock().is_some()
    }

    pub(super) fn use_objects(&self) {
        *self.memory.lock() = None;
    }

    pub fn unfinished(&self, namespace: Option<&str>) -> Vec<Arc<Operation>> {
        let in_memory = self.memory.lock().clone();
        let mut all = in_memory.unwrap_or_else(|| self.context.list(namespace));
        all.retain(|one| {
            !one.status.phase.is_finished() && namespace.is_none_or(|name| name == one.namespace())
        });
        all
    }

    /// Whether a user has cancelled the operation by now.
    pub(super) fn is_cancelled(&self, operation: &Operation) -> bool {
        let now = match &*self.memory.lock() {
            Some(all) => all.iter().find(|one| one.metadata.uid == operation.metadata.uid).cloned(),
            None => self.context.get(operation.namespace(), operation.name()),
        };
        now.is_none_or(|now| now.is_cancelled())
    }

    pub async fn create(&self, mut operation: Operation) -> Result<(), ControllerError> {
        if let Some(all) = &mut *self.memory.lock() {
            let meta = &mut operation.metadata;
            meta.uid = Some(format!("{:x}", rand::random::<u64>()));
            (meta.name, meta.creation_timestamp) = (meta.uid.clone(), Some(time::now()));
            all.push(Arc::new(operation));
            self.changed.notify_one();
            return Ok(());
        }
        self.context.create(&operation).await.map(drop)
    }

    /// Does nothing if the operation is committed.
    pub async fn cancel(&self, operation: &Operation) -> Result<(), ControllerError> {
        let cancel = |now: &mut Operation| {
            now.spec.cancel = Some(true);
            !now.status.committed
        };
        self.change(operation, false, cancel).await.map(drop)
    }

    /// Stores the status. Returns false instead if that would commit an operation that was cancelled
    /// first, or if the operation has ended.
    pub(super) async fn save(
        &self,
        operation: &Operation,
        status: &Status,
    ) -> Result<bool, ControllerError> {
        let store = |now: &mut Operation| {
            let commits = status.committed && !now.status.committed;
            now.status.clone_from(status);
            !(commits && now.is_cancelled())
        };
        self.change(operation, true, store).await
    }

    /// Returns once readers see the change, and all earlier writes.
    async fn change(
        &self,
        operation: &Operation,
        is_status: bool,
        change: impl Fn(&mut Operation) -> bool + Sync,
    ) -> Result<bool, ControllerError> {
        self.context.caught_up().await?;
        let mut is_changed = false;
        let mut apply = |now: &mut Operation| {
            let is_same = now.metadata.uid == operation.metadata.uid;
            is_changed = is_same && !now.status.phase.is_finished() && change(now);
            is_changed
        };
        if let Some(all) = &mut *self.memory.lock() {
            if let Some(stored) = all.iter_mut().find(|one| one.name() == operation.name()) {
                let mut new = Operation::clone(stored);
                if apply(&mut new) {
                    *stored = Arc::new(new);
                }
            }
            all.retain(|one| !one.status.phase.is_finished());
            self.changed.notify_one();
            return Ok(is_changed);
        }
        let (registry, options) =
            (self.context.registry(), WriteOptions::fenced(self.context.term()));
        let (namespace, name) = (operation.namespace(), operation.name());
        let written = if is_status {
            Box::pin(registry.modify_status(&KIND, namespace, name, &options, apply)).await
        } else {
            Box::pin(registry.modify(&KIND, namespace, name, &options, apply)).await
        };
        match self.context.noted(written) {
            Err(ControllerError::NotFound(_)) => return Ok(false),
            written => written?,
        };
        self.context.caught_up().await?;
        Ok(is_changed)
    }
}

//! Event recorder: a non-blocking, bounded queue through which components emit Kubernetes Events.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use k8s_openapi::api::core::v1::ObjectReference;
use quorate_store::Term;
use tokio::sync::mpsc;

use crate::object::Object;

/// Events that can be queued for writing; further ones are dropped.
const QUEUE_CAPACITY: usize = 1024;

/// How serious an event is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum EventType {
    /// As it should be.
    Normal,
    /// Someone may have to look.
    Warning,
}

impl EventType {
    /// As the API writes it.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Normal => "Normal",
            Self::Warning => "Warning",
        }
    }
}

/// What happened to an object.
#[derive(Clone, Debug)]
pub struct EventRecord {
    /// What it happened to: kind, apiVersion, namespace, name, uid.
    pub object: ObjectReference,
    /// How serious it is.
    pub event_type: EventType,
    /// In one word: `Scheduled`, `FailedScheduling`.
    pub reason: String,
    /// In a sentence.
    pub message: String,
    /// Who says so: `scheduler`, `deployment-controller`.
    pub component: String,
    /// On which node, when it is said on one.
    pub host: Option<String>,
    /// As in [`crate::WriteOptions`].
    pub fence: Option<Term>,
}

impl EventRecord {
    /// About an object.
    pub fn about(
        object: &Object,
        event_type: EventType,
        reason: impl Into<String>,
        message: impl Into<String>,
        component: impl Into<String>,
        fence: Option<Term>,
    ) -> Self {
        let text = |text: &str| Some(text.to_owned()).filter(|text| !text.is_empty());
        let object = ObjectReference {
            api_version: Some(object.kind.api_version()),
            kind: Some(object.kind.kind.to_owned()),
            namespace: text(object.namespace()),
            name: text(object.name()),
            uid: text(object.uid()),
            ..ObjectReference::default()
        };
        Self {
            object,
            event_type,
            reason: reason.into(),
            message: message.into(),
            component: component.into(),
            host: None,
            fence,
        }
    }
}

/// Takes events and returns at once.
#[derive(Clone)]
pub struct EventRecorder {
    queue: mpsc::Sender<EventRecord>,
    pub(crate) dropped: Arc<AtomicU64>,
}

impl EventRecorder {
    pub(crate) fn new() -> (Self, mpsc::Receiver<EventRecord>) {
        let (queue, receiver) = mpsc::channel(QUEUE_CAPACITY);
        (Self { queue, dropped: Arc::default() }, receiver)
    }

    /// Records an event, when there is room. The second half of the queue is for warnings.
    pub fn record(&self, record: EventRecord) {
        let normal = record.event_type == EventType::Normal;
        if (normal && self.queue.capacity() < QUEUE_CAPACITY / 2)
            || self.queue.try_send(record).is_err()
        {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// How many events found no room, or were too many.
    #[must_use]
    pub fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }
}

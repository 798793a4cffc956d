//! Event recorder: a non-blocking, bounded queue through which components emit Kubernetes Events.

mod expiry;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use k8s_openapi::api::core::v1::ObjectReference;
use quorate_store::Term;
use tokio::sync::mpsc;

use self::expiry::Expiry;
use crate::object::Object;

/// Events that can be queued for writing; further ones are dropped.
const QUEUE_CAPACITY: usize = 1024;

/// The severity of an Event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum EventType {
    Normal,
    Warning,
}

impl EventType {
    /// The value of the Event's `type` field.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Normal => "Normal",
            Self::Warning => "Warning",
        }
    }
}

/// An Event to be recorded.
#[derive(Clone, Debug)]
pub struct EventRecord {
    /// The involved object.
    pub object: ObjectReference,
    pub event_type: EventType,
    /// A CamelCase reason, such as `Scheduled` or `FailedScheduling`.
    pub reason: String,
    pub message: String,
    /// The reporting component, such as `scheduler` or `deployment-controller`.
    pub component: String,
    /// The reporting node, if any.
    pub host: Option<String>,
    /// If set, the Event is written only while this leadership term lasts.
    pub fence: Option<Term>,
}

impl EventRecord {
    /// Creates a record with `object` as the involved object.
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

/// Queues Events without blocking.
#[derive(Clone)]
pub struct EventRecorder {
    queue: mpsc::Sender<EventRecord>,
    pub(crate) dropped: Arc<AtomicU64>,
    pub(crate) expiry: Arc<parking_lot::Mutex<Expiry>>,
}

impl EventRecorder {
    pub(crate) fn new() -> (Self, mpsc::Receiver<EventRecord>) {
        let (queue, receiver) = mpsc::channel(QUEUE_CAPACITY);
        (Self { queue, dropped: Arc::default(), expiry: Arc::default() }, receiver)
    }

    /// Queues an event, or drops it if the queue is full. The second half of the queue is reserved
    /// for warnings.
    pub fn record(&self, record: EventRecord) {
        let normal = record.event_type == EventType::Normal;
        if (normal && self.queue.capacity() < QUEUE_CAPACITY / 2)
            || self.queue.try_send(record).is_err()
        {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// The number of events dropped because of a full queue or the rate limit.
    #[must_use]
    pub fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }
}

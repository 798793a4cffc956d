//! The response stream of `Objects.Watch`.

use futures::stream::BoxStream;
use quorate_proto::v1;
use quorate_proto::v1::watch_event::Type;
use quorate_registry::{ConvertedSelector, EventKind, ObjectWatcher, Registry, RegistryError};
use quorate_serve::connections::Reconnect;
use quorate_serve::error::{registry_status, unavailable};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::convert::Encoder;

/// The state of one watch.
pub(super) struct Events {
    pub watcher: ObjectWatcher,
    pub converted: ConvertedSelector,
    pub registry: Registry,
    pub encoder: Encoder,
    /// Cancelled when the master shuts down.
    pub cancel: CancellationToken,
    pub reconnect: Reconnect,
}

impl Events {
    /// Converts the watch to a stream that ends after the first error.
    pub fn into_stream(self) -> BoxStream<'static, Result<v1::WatchEvent, Status>> {
        Box::pin(futures::stream::unfold(Some(self), |state| async move {
            let mut events: Self = state?;
            let event = events.next().await;
            let state = event.is_ok().then_some(events);
            Some((event, state))
        }))
    }

    async fn next(&mut self) -> Result<v1::WatchEvent, Status> {
        let Self { watcher, converted, registry, encoder, cancel, reconnect } = self;
        let next = async {
            let event = loop {
                let event = watcher.next().await.inspect_err(|error| {
                    if matches!(error, RegistryError::Unavailable { .. }) {
                        reconnect.request();
                    }
                })?;
                if let Some(event) = converted.filter_event(registry, event).await? {
                    break event;
                }
            };
            let kind = match event.kind {
                EventKind::Added => Type::Added,
                EventKind::Modified => Type::Modified,
                EventKind::Deleted => Type::Deleted,
                EventKind::Bookmark => Type::Bookmark,
            };
            let object = match event.object {
                Some(object) => Some(registry.convert(object, encoder.kind.requested()).await?),
                None => None,
            };
            let object = object.map(|object| encoder.object(&object));
            Ok::<_, RegistryError>(v1::WatchEvent {
                r#type: kind.into(),
                object,
                revision: event.revision,
            })
        };
        tokio::select! {
            biased;
            () = cancel.cancelled() => Err(unavailable("this master is shutting down")),
            event = next => event.map_err(registry_status),
        }
    }
}

//! Handler for `watch`, including bookmarks and `sendInitialEvents`.

use std::time::Duration;

use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderValue, StatusCode};
use axum::response::Response;
use bytes::Bytes;
use futures::StreamExt as _;
use quorate_monitor::ingress;
use quorate_objects::{FieldError, FieldSelector, Kind, kinds};
use quorate_proto::failover::WATCH_POSITION;
use quorate_registry::{
    Consistency, ConvertedSelector, EventKind, ObjectWatcher, Registry, RegistryError,
    WatchOptions, WatchPosition,
};
use quorate_serve::connections::Reconnect;
use quorate_serve::kubernetes_status::{Result, StatusError};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::read::revision;
use crate::rest::Call;
use crate::rest::response::render::{Renderer, frame};

/// Without `timeoutSeconds`, a watch times out at a random point between one and two times this
/// duration.
const DEFAULT_WATCH_TIMEOUT: Duration = Duration::from_secs(30 * 60);
const POD_UID: &str = "authentication.kubernetes.io/pod-uid";
const NO_EVENT: Bytes = Bytes::from_static(b"\n");

/// The state of a watch response stream.
struct Stream {
    watcher: ObjectWatcher,
    converted: ConvertedSelector,
    registry: Registry,
    /// The kind in the version that the client watches.
    requested: &'static Kind,
    renderer: Renderer,
    bookmarks: bool,
    /// Whether each line is prefixed with its watch position, for the failover proxy.
    positions: bool,
    /// How to handle the first bookmark, which ends the initial events.
    initial: InitialEvents,
    /// Whether an object event has been sent yet.
    begun: bool,
    until: Instant,
    cancel: CancellationToken,
    reconnect: Reconnect,
    /// Shows the monitor that an ingress controller follows changes.
    _ingress_watch: Option<ingress::Watch>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum InitialEvents {
    /// There are no initial events, or they have all been sent.
    Over,
    /// Initial events are being sent, and no bookmark will mark their end.
    Silent,
    /// Initial events are being sent, and an `initial-events-end` bookmark will follow.
    Announced,
}

impl Call {
    pub(in crate::rest) async fn watch(&self, reconnect: Reconnect) -> Result<Response> {
        let (labels, mut fields) = self.query.selectors()?;
        let name = self.request.name.as_str();
        if !name.is_empty() {
            // A watch on a single named object.
            let given = self.query.get("fieldSelector").unwrap_or_default();
            fields = FieldSelector::parse(&format!("metadata.name={name},{given}"))
                .map_err(RegistryError::from)?;
        }
        let converted = ConvertedSelector::take(self.requested_kind(), &mut fields)?;
        let bookmarks = self.query.flag("allowWatchBookmarks")?;
        let (mut from_revision, mut initial) = self.begin(bookmarks).await?;
        let resume = self.resume_position().await?;
        if let Some(position) = resume {
            from_revision = position.revision;
            initial = if position.listing { initial } else { InitialEvents::Over };
        }
        let namespace = Some(self.request.namespace.clone()).filter(|ns| !ns.is_empty());
        let kind = Some(self.kind);
        let options = WatchOptions { kind, namespace, labels, fields, from_revision };
        let watcher = self.rest.registry.watch_with(options).and_then(|watcher| match resume {
            Some(position) => watcher.seek(position),
            None => Ok(watcher),
        });
        let watcher = match watcher {
            Ok(watcher) => watcher,
            // A compacted revision is reported as an ERROR event, not as an HTTP error.
            Err(error @ RegistryError::Gone { .. }) => {
                return Ok(stream(Body::from(error_frame(&error.into()))));
            }
            Err(error) => return Err(error.into()),
        };
        let seconds = self.query.parse::<u64>("timeoutSeconds", "number of seconds")?;
        let lifetime = match seconds {
            Some(seconds) if seconds > 0 => Duration::from_secs(seconds.min(24 * 3600)),
            _ => DEFAULT_WATCH_TIMEOUT.mul_f64(1.0 + rand::random::<f64>()),
        };
        let positions = self.headers.contains_key(WATCH_POSITION);
        let state = Stream {
            positions,
            // The failover proxy moves a watch by itself, and only to a healthier master.
            watcher: if positions { watcher.outliving_leader() } else { watcher },
            converted,
            registry: self.rest.registry.clone(),
            requested: self.requested_kind(),
            renderer: self.renderer()?,
            bookmarks,
            initial,
            begun: false,
            until: Instant::now() + lifetime,
            cancel: self.rest.cancel.clone(),
            reconnect,
            _ingress_watch: self.ingress_watch(),
        };
        let start = state.watcher.position();
        let events = futures::stream::unfold(Some(state), |state| async move {
            let mut state = state?;
            Some(match state.next().await? {
                Ok(event) => (state.line(event), Some(state)),
                Err(failure) => (state.line(error_frame(&failure)), None),
            })
        });
        let lines = events.map(Ok::<_, std::convert::Infallible>);
        let mut response = stream(Body::from_stream(lines));
        if positions {
            let start = HeaderValue::try_from(start.to_string()).map_err(StatusError::internal)?;
            response.headers_mut().insert(WATCH_POSITION, start);
        }
        Ok(response)
    }

    fn ingress_watch(&self) -> Option<ingress::Watch> {
        let pod = self.user.extra.get(POD_UID)?.first()?;
        (*self.kind == kinds::INGRESS).then(|| self.rest.ingress_watches.open(pod))
    }

    /// The position from which to resume a watch that failed over from another master. Waits for
    /// this master to catch up first.
    async fn resume_position(&self) -> Result<Option<WatchPosition>> {
        let header = self.headers.get(WATCH_POSITION).filter(|position| !position.is_empty());
        let Some(header) = header else { return Ok(None) };
        let position = String::from_utf8_lossy(header.as_bytes()).parse()?;
        self.rest.catch_up().await?;
        Ok(Some(position))
    }

    /// Returns the start revision (0 sends the existing objects first) and how the initial events
    /// end.
    async fn begin(&self, bookmarks: bool) -> Result<(u64, InitialEvents)> {
        let revision = revision(&self.query)?;
        let initial = self.query.maybe_flag("sendInitialEvents")?;
        let matching = self.query.get("resourceVersionMatch");
        let forbidden = |path: &str, message: &str| {
            let error = FieldError::forbidden(path, message);
            Err(StatusError::invalid("ListOptions.meta.k8s.io", "", error))
        };
        match (initial, matching) {
            (Some(_), Some("NotOlderThan")) | (None, None) => {}
            (Some(_), _) => {
                return forbidden(
                    "resourceVersionMatch",
                    "sendInitialEvents requires setting resourceVersionMatch to NotOlderThan",
                );
            }
            (None, Some(_)) => {
                return forbidden(
                    "resourceVersionMatch",
                    "resourceVersionMatch is forbidden for watch unless sendInitialEvents is \
                     provided",
                );
            }
        }
        if initial == Some(true) && !bookmarks {
            return forbidden(
                "allowWatchBookmarks",
                "sendInitialEvents requires setting allowWatchBookmarks to true",
            );
        }
        match revision {
            Some(0) => {}
            Some(wanted) if initial.is_some() => self.reach(wanted).await?,
            // No need to wait: the watch stays idle until this master reaches the revision.
            Some(_) => {}
            None => self.rest.registry.sync_cache(Consistency::Linearizable).await?,
        }
        Ok(match (initial, revision) {
            (Some(true), _) => (0, InitialEvents::Announced),
            (Some(false), Some(0) | None) => {
                (self.rest.registry.cache().revision(), InitialEvents::Over)
            }
            (None, Some(0) | None) => (0, InitialEvents::Silent),
            (_, Some(revision)) => (revision, InitialEvents::Over),
        })
    }
}

impl Stream {
    fn line(&self, event: Bytes) -> Bytes {
        if !self.positions {
            return event;
        }
        [format!("{} ", self.watcher.position()).as_bytes(), &event].concat().into()
    }

    async fn next(&mut self) -> Option<Result<Bytes>> {
        loop {
            let event = tokio::select! {
                biased;
                () = self.cancel.cancelled() => return None,
                () = tokio::time::sleep_until(self.until) => return None,
                event = self.watcher.next() => event,
            };
            let event = match event {
                Ok(event) => event,
                // End the stream, so that the client resumes from its last revision on another
                // master.
                Err(RegistryError::Unavailable { .. }) => {
                    self.reconnect.request();
                    return None;
                }
                Err(error) => return Some(Err(error.into())),
            };
            if event.kind == EventKind::Bookmark {
                let initial = std::mem::replace(&mut self.initial, InitialEvents::Over);
                let wanted = match initial {
                    InitialEvents::Over => self.bookmarks,
                    InitialEvents::Silent => false,
                    InitialEvents::Announced => true,
                };
                if !wanted && self.positions {
                    return Some(Ok(NO_EVENT));
                }
                if !wanted {
                    continue;
                }
                let end = initial == InitialEvents::Announced;
                let content = self.renderer.bookmark(event.revision, end);
                return Some(Ok(frame("BOOKMARK", &content)));
            }
            let mut event = match self.converted.filter_event(&self.registry, event).await {
                Ok(Some(event)) => event,
                Ok(None) => continue,
                Err(error) => return Some(Err(error.into())),
            };
            if let Some(object) = event.object.take() {
                match self.registry.convert(object, self.requested).await {
                    Ok(object) => event.object = Some(object),
                    Err(error) => return Some(Err(error.into())),
                }
            }
            self.renderer.now = quorate_objects::time::timestamp();
            let first = !std::mem::replace(&mut self.begun, true);
            return Some(self.renderer.event(&event, first));
        }
    }
}

fn error_frame(failure: &StatusError) -> Bytes {
    frame("ERROR", failure.status().to_string().as_bytes())
}

fn stream(body: Body) -> Response {
    let mut response = Response::new(body);
    *response.status_mut() = StatusCode::OK;
    let json = HeaderValue::from_static("application/json");
    response.headers_mut().insert(CONTENT_TYPE, json);
    response
}

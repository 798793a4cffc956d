//! Audit logging. Every mutating request logs one line in the master's log. With an [`AuditLog`],
//! Kubernetes audit events are also written for mutating requests, Secret reads, failed logins and
//! requests that the middleware denies. A stream has one event at its start and one at its end.

mod event;
mod file;
mod sink;

use std::sync::Arc;

use axum::body::Body;
use axum::http::header::USER_AGENT;
use axum::http::{HeaderMap, HeaderValue, Method, Request, Response};
use http_body_util::BodyExt as _;
use quorate_etcd_api as etcd;
use quorate_registry::RegistryError;
use quorate_serve::auth::{Caller, Target, User};
use quorate_serve::kubernetes_status::StatusError;
use quorate_serve::response_body::attach_guard;
use tonic::Status;

use super::RequestClass;
use crate::rest;
use event::{Outcome, PendingEvent};
pub use file::AuditFileOptions;
pub use sink::AuditLog;

/// Path prefixes of gRPC methods that are not audited: reads, agent traffic and etcd application
/// data. Any method not listed here is audited.
const UNAUDITED_PREFIXES: &[&str] = &[
    "/etcdserverpb.KV/",
    "/quorate.v1.Objects/Get",
    "/quorate.v1.Objects/List",
    "/quorate.v1.Objects/Watch",
    "/quorate.v1.Objects/Discover",
    "/etcdserverpb.Lease/",
    "/etcdserverpb.Watch/",
    "/quorate.v1.Nodes/Session",
    "/quorate.v1.Nodes/Stream",
    "/quorate.v1.Nodes/Logs",
    "/quorate.v1.Nodes/ArchivedLogs",
    "/quorate.v1.Nodes/GetUsage",
    "/quorate.v1.Nodes/RenewLeases",
    "/quorate.v1.Images/List",
    "/quorate.v1.Faults/Check",
    "/quorate.v1.Faults/List",
    "/quorate.v1.Faults/Confirm",
    "/quorate.v1.Cluster/Status",
    "/quorate.v1.Cluster/Probe",
    "/quorate.v1.Cluster/Members",
    "/quorate.v1.Findings/",
    "/quorate.v1.Scheduler/",
    "/etcdserverpb.Cluster/MemberList",
    "/etcdserverpb.Maintenance/Status",
    "/etcdserverpb.Maintenance/Hash",
    "/etcdserverpb.Auth/Authenticate",
    "/v3electionpb.",
    "/v3lockpb.",
    "/grpc.",
];

/// Streams that succeed only by reaching their end. Any other is a session, which its client may
/// close at any time.
const TRANSFERS: &[&str] = &[
    "/quorate.v1.Images/Push",
    "/quorate.v1.Images/Fetch",
    "/quorate.v1.Cluster/Snapshot",
    "/etcdserverpb.Maintenance/Snapshot",
];

/// The audit record of one request. It is logged on drop, so a client cannot evade the log by
/// disconnecting early.
pub(crate) struct AuditEntry {
    pub caller: Option<Caller>,
    pub method: Method,
    pub path: String,
    changes: bool,
    /// Whether the middleware rejected the request.
    refused: bool,
    /// The outcome that the master's log already has.
    logged: Option<&'static str>,
    /// The response's HTTP status, and the effective status (the HTTP equivalent of a gRPC error
    /// code).
    answer: Option<(u16, u16)>,
    event: Option<Box<PendingEvent>>,
}

impl AuditEntry {
    pub(super) fn new<B>(
        request: &Request<B>,
        class: &RequestClass,
        log: Option<&AuditLog>,
    ) -> Self {
        let (method, uri) = (request.method(), request.uri());
        let changes = match class.grpc {
            true => !UNAUDITED_PREFIXES.iter().any(|known| uri.path().starts_with(known)),
            false => {
                !matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS)
                    || rest::connects(method, uri)
            }
        };
        let event = log.map(|log| Box::new(PendingEvent::new(log, request, class)));
        let (method, path) = (method.clone(), uri.path().to_owned());
        Self {
            caller: None,
            method,
            path,
            changes,
            refused: false,
            logged: None,
            answer: None,
            event,
        }
    }

    /// The record of a write that the leader makes for the author of a release.
    pub fn of_release(
        release: &str,
        user: &Arc<User>,
        method: Method,
        path: &str,
        log: Option<&AuditLog>,
    ) -> Result<Self, axum::http::Error> {
        let agent = format!("quorate-release/{release}");
        let request =
            Request::builder().method(method).uri(path).header(USER_AGENT, agent).body(())?;
        let mut entry = Self::new(&request, &RequestClass::of(&request), log);
        entry.caller = Some(Caller::of(Arc::clone(user)));
        Ok(entry)
    }

    /// Records the result of such a write.
    pub fn concluded(mut self, error: Option<&RegistryError>) {
        let code = error.map_or(200, |error| StatusError::from(error.clone()).code.as_u16());
        self.answer = Some((code, code));
    }

    /// The slot in which the handler records the object that the request targets.
    pub fn target(&self) -> Option<Target> {
        self.event.as_ref().map(|event| event.target.clone())
    }

    /// Records a handler's response. An audited stream keeps the entry until it ends.
    pub(super) fn answered(
        mut self,
        mut response: Response<Body>,
        class: &RequestClass,
    ) -> Response<Body> {
        self.note_response(&mut response, class);
        if !class.stream || self.answer.is_some_and(|(_, code)| code >= 400) {
            return response;
        }
        if !self.record(true) {
            self.discard();
            return response;
        }
        if !class.grpc {
            return attach_guard(response, self);
        }
        if self.is_transfer() {
            self.answer = None;
        }
        response.map(|body| {
            Body::new(body.map_frame(move |frame| {
                if let Some(trailers) = frame.trailers_ref() {
                    self.note_grpc_status(trailers);
                }
                frame
            }))
        })
    }

    fn is_transfer(&self) -> bool {
        TRANSFERS.contains(&self.path.as_str())
    }

    fn note_grpc_status(&mut self, headers: &HeaderMap) {
        if let Some(status) = Status::from_header_map(headers) {
            self.answer = Some((200, etcd::http_code(status.code()).as_u16()));
        }
    }

    /// Notes the response status and adds the `audit-id` header.
    fn note_response(&mut self, response: &mut Response<Body>, class: &RequestClass) {
        let code = response.status().as_u16();
        self.answer = Some((code, code));
        if class.grpc {
            self.note_grpc_status(response.headers());
        }
        if let Some(Ok(id)) = self.event.as_ref().map(|event| HeaderValue::try_from(event.id())) {
            response.headers_mut().insert("audit-id", id);
        }
    }

    /// Records a request that failed authentication or path-level authorization.
    pub(super) fn refused(mut self, response: &mut Response<Body>, class: &RequestClass) {
        self.refused = true;
        self.note_response(response, class);
    }

    /// Skips auditing, as for a shed request: it had no effect, and a flood must not fill the log.
    pub fn discard(mut self) {
        (self.changes, self.event) = (false, None);
    }

    /// Writes the event, and the log line unless it would repeat the last one. Returns whether the
    /// request is audited.
    fn record(&mut self, is_open: bool) -> bool {
        let Self { caller, method, path, changes, refused, logged, answer, event } = &*self;
        let has_event = event.as_ref().is_some_and(|event| {
            let code = answer.map(|(_, code)| code);
            let is_notable = if *refused { code == Some(403) } else { *changes };
            event.record(&Outcome { caller: caller.as_ref(), code, is_notable, is_open })
        });
        if !changes || *refused {
            return has_event;
        }
        let user = caller.as_ref().map(|caller| caller.authenticated_user().name.as_str());
        let acting_as = caller.as_ref().and_then(Caller::acting_as);
        let code = answer.map(|(code, _)| code);
        let outcome = match answer {
            _ if is_open && self.is_transfer() => "started",
            Some((_, ..400)) => "done",
            Some(_) => "failed",
            None => "no answer",
        };
        if *logged != Some(outcome) {
            tracing::info!(
                target: "quorate::audit", user, acting_as, %method, path, code, outcome, "audit"
            );
        }
        self.logged = Some(outcome);
        true
    }
}

impl Drop for AuditEntry {
    fn drop(&mut self) {
        self.record(false);
    }
}

#[cfg(test)]
#[path = "audit_test.rs"]
mod tests;

//! Audit log: one line per mutating request, with the user, the request and its outcome.

use axum::http::{Method, Request};

use crate::auth::Caller;
use crate::rest;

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
    "/quorate.v1.Nodes/GetUsage",
    "/quorate.v1.Cluster/Status",
    "/quorate.v1.Cluster/Probe",
    "/quorate.v1.Cluster/Members",
    "/quorate.v1.Scheduler/",
    "/etcdserverpb.Cluster/MemberList",
    "/etcdserverpb.Maintenance/Status",
    "/etcdserverpb.Maintenance/Hash",
    "/etcdserverpb.Auth/Authenticate",
    "/v3electionpb.",
    "/v3lockpb.",
    "/grpc.",
];

/// One audited request. It is logged on drop, so a client cannot evade the log by disconnecting
/// early.
pub(crate) struct AuditEntry {
    caller: Option<Caller>,
    pub method: Method,
    pub path: String,
    changes: bool,
    /// HTTP's code, and whether the request failed; none as long as there is no answer.
    answer: Option<(u16, bool)>,
}

impl AuditEntry {
    /// `grpc`: the path is a method's.
    pub fn new<B>(request: &Request<B>, caller: Option<Caller>, grpc: bool) -> Self {
        let (method, uri) = (request.method(), request.uri());
        let changes = match grpc {
            true => !UNAUDITED_PREFIXES.iter().any(|known| uri.path().starts_with(known)),
            false => {
                !matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS)
                    || rest::connects(method, uri)
            }
        };
        let path = uri.path().to_owned();
        Self { caller, method: method.clone(), path, changes, answer: None }
    }

    pub fn answered(&mut self, code: u16, failed: bool) {
        self.answer = Some((code, failed));
    }
}

impl Drop for AuditEntry {
    fn drop(&mut self) {
        if !self.changes {
            return;
        }
        let Self { caller, method, path, answer, .. } = &*self;
        let user = caller.as_ref().map(|caller| caller.authenticated_user().name.as_str());
        let acting_as = caller.as_ref().and_then(Caller::acting_as);
        let code = answer.map(|(code, _)| code);
        let outcome = match answer {
            Some((_, false)) => "done",
            Some((_, true)) => "failed",
            None => "no answer",
        };
        tracing::info!(
            target: "quorate::audit", user, acting_as, %method, path, code, outcome, "audit"
        );
    }
}

//! Audit events in Kubernetes' `audit.k8s.io/v1` format, at the `Metadata` level.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use axum::http::header::USER_AGENT;
use axum::http::{HeaderValue, Request, Uri};
use jiff::Timestamp;
use quorate_objects::{kinds, time};
use quorate_serve::auth::{Attributes, Caller, Target, User};
use quorate_serve::connections::Connection;
use serde_json::{Value, json};

use super::sink::AuditLog;
use crate::middleware::RequestClass;
use crate::rest;

const ETCD_LOGIN: &str = "/etcdserverpb.Auth/Authenticate";
/// Client-supplied strings in an event are truncated to this length.
const MAX_CHARS: usize = 1024;

/// The request details that are kept until the outcome is known.
pub(super) struct PendingEvent {
    log: AuditLog,
    id: u128,
    received: Timestamp,
    uri: Uri,
    verb: String,
    version: String,
    source: Option<IpAddr>,
    user_agent: Option<HeaderValue>,
    pub target: Target,
}

pub(super) struct Outcome<'a> {
    pub caller: Option<&'a Caller>,
    /// The HTTP status, or the equivalent of a gRPC code; `None` if the client left first.
    pub code: Option<u16>,
    /// Whether to record the request regardless of its target resource.
    pub is_notable: bool,
    /// Whether a stream has only started, so that a second event follows.
    pub is_open: bool,
}

impl PendingEvent {
    pub fn new<B>(log: &AuditLog, request: &Request<B>, class: &RequestClass) -> Self {
        let (method, uri) = (request.method(), request.uri());
        let resource = (!class.grpc).then(|| rest::resource_request(method, uri)).flatten();
        Self {
            log: log.clone(),
            id: rand::random(),
            received: time::timestamp(),
            uri: uri.clone(),
            verb: method.as_str().to_ascii_lowercase(),
            target: Target::new(resource.as_ref().map(|resource| resource.attributes_in(uri))),
            version: resource.map(|resource| resource.version).unwrap_or_default(),
            source: request.extensions().get::<Arc<Connection>>().map(|it| it.client.ip()),
            user_agent: request.headers().get(USER_AGENT).cloned(),
        }
    }

    /// The event ID, formatted as a UUID.
    pub fn id(&self) -> String {
        let hex = format!("{:032x}", self.id);
        [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
    }

    /// Records the event if the request is notable, targets a Secret or is a failed login (rate
    /// limited). Returns whether it did.
    pub fn record(&self, outcome: &Outcome<'_>) -> bool {
        let target = self.target.object().filter(|target| target.path.is_empty());
        let is_secret =
            |it: &Attributes| it.group.is_empty() && it.resource == kinds::SECRET.plural;
        let is_failed_login = outcome.code == Some(401)
            || (self.uri.path() == ETCD_LOGIN && outcome.code.is_some_and(|code| code >= 400));
        let mut omitted = 0;
        if is_failed_login {
            let Some(count) = self.log.admit_failed_login(Instant::now()) else { return false };
            omitted = count;
        } else if !outcome.is_notable && !target.as_ref().is_some_and(is_secret) {
            return false;
        }
        let mut event = self.event(target.as_ref(), outcome);
        if omitted > 0 {
            event["annotations"] =
                json!({"quorate.dev/omitted-failed-logins": omitted.to_string()});
        }
        for (key, value) in self.target.annotations() {
            event["annotations"][key] = value.into();
        }
        self.log.record(&event);
        true
    }

    fn event(&self, target: Option<&Attributes>, outcome: &Outcome<'_>) -> Value {
        let mut event = json!({
            "kind": "Event", "apiVersion": "audit.k8s.io/v1", "level": "Metadata",
            "auditID": self.id(),
            "stage": if outcome.is_open { "ResponseStarted" } else { "ResponseComplete" },
            "requestURI": short(self.uri.path_and_query().map_or("/", |it| it.as_str())),
            "verb": short(target.map_or(&self.verb, |target| &target.verb)),
            "user": outcome.caller.map_or_else(|| json!({}), |it| user(it.authenticated_user())),
            "sourceIPs": self.source.as_slice(),
            "responseStatus": status(outcome.code),
            "requestReceivedTimestamp": format!("{:.6}", self.received),
            "stageTimestamp": format!("{:.6}", time::timestamp()),
        });
        if let Some(caller) = outcome.caller.filter(|caller| caller.acting_as().is_some()) {
            event["impersonatedUser"] = user(&caller.user);
        }
        if let Some(agent) = &self.user_agent {
            event["userAgent"] = short(&String::from_utf8_lossy(agent.as_bytes())).into();
        }
        if let Some(target) = target {
            let fields = [
                ("apiGroup", &target.group),
                ("apiVersion", &self.version),
                ("resource", &target.resource),
                ("subresource", &target.subresource),
                ("namespace", &target.namespace),
                ("name", &target.name),
            ];
            let given = fields.into_iter().filter(|(_, value)| !value.is_empty());
            event["objectRef"] = given.map(|(field, value)| (field, short(value))).collect();
        }
        event
    }
}

fn short(text: &str) -> String {
    text.chars().take(MAX_CHARS).collect()
}

fn user(user: &User) -> Value {
    json!(*user.admission_info())
}

fn status(code: Option<u16>) -> Value {
    match code {
        Some(code) if code < 400 => json!({"metadata": {}, "code": code}),
        Some(code) => json!({"metadata": {}, "status": "Failure", "code": code}),
        None => json!({
            "metadata": {}, "status": "Failure", "code": 499,
            "message": "the client left before the response ended; a write may have taken effect",
        }),
    }
}

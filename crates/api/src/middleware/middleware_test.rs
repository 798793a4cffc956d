use std::convert::Infallible;
use std::fmt::Debug;

use axum::http::request::Builder;
use bytes::Bytes;
use futures::FutureExt as _;
use parking_lot::Mutex;
use quorate_registry::{Registry, RegistryOptions};
use quorate_store::MemoryStore;
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::field::Field;
use tracing::span::{Id, Record};
use tracing::{Event, Metadata, Subscriber};

use super::*;
use crate::auth::User;
use crate::concurrency::USER_SHARE_DIVISOR;
use crate::limits::{MAX_IN_FLIGHT, REQUEST_TIMEOUT};

const GRPC: (&str, &str) = ("content-type", "application/grpc");
const PODS: &str = "/api/v1/namespaces/default/pods";

/// Of a master that has just started.
fn auth() -> (Arc<Auth>, DropGuard) {
    let cancel = CancellationToken::new();
    let registry = Registry::start(MemoryStore::new(), RegistryOptions::default(), cancel.clone());
    (Arc::new(Auth::new(registry)), cancel.drop_guard())
}

/// A request of somebody whom the connection knows.
fn by(user: &User) -> Builder {
    Request::builder()
        .extension(Arc::new(Peer { user: Some(Arc::new(user.clone())), ..Peer::default() }))
}

/// Known, and without any role.
fn somebody(name: &str) -> User {
    User { name: name.into(), ..User::default() }
}

#[tokio::test]
async fn a_header_opens_no_path() {
    let (auth, _stop) = auth();
    auth.catch_up().await;
    let admitted = |path: &str, content_type: &str| {
        let request = by(&somebody("jane")).uri(path).header(CONTENT_TYPE, content_type);
        let request = request.body(Body::empty()).unwrap();
        authenticate(&auth, &RequestClass::of(&request), &request).is_ok()
    };
    for path in ["/metrics", "/openapi/v3", "/nowhere"] {
        for content_type in ["application/json", "application/grpc", "application/grpc+proto"] {
            assert!(!admitted(path, content_type), "{path} as {content_type}");
        }
    }
    // These ask for themselves.
    assert!(admitted("/quorate.v1.Objects/Get", "application/grpc"));
    assert!(admitted("/etcdserverpb.KV/Range", "application/grpc+proto"));
    assert!(admitted("/api/v1/pods", "application/json"));
}

#[tokio::test]
async fn a_master_that_has_not_caught_up_neither_admits_nor_refuses_by_role() {
    let (auth, _stop) = auth();
    // As where objects are known.
    let service = tower::service_fn(|_: Request<Body>| async {
        Ok::<_, Infallible>(rest::StatusError::forbidden("no role allows it").into_response())
    });
    let filter =
        RequestFilterLayer { metrics: Arc::default(), auth: Arc::clone(&auth) }.layer(service);
    let codes = async || {
        let mut codes = Vec::new();
        let unknown = || Request::builder().uri(PODS);
        let jane = |path: &str| by(&somebody("jane")).uri(path);
        let admin = by(&User::trusted()).uri(PODS);
        for request in [unknown(), jane("/metrics"), jane(PODS), admin] {
            let request = request.body(Body::empty()).unwrap();
            codes.push(filter.clone().call(request).await.unwrap().status().as_u16());
        }
        codes
    };
    assert_eq!(codes().await, [503, 503, 503, 403], "an administrator needs no role");
    auth.catch_up().await;
    assert_eq!(codes().await, [401, 403, 403, 403]);
}

/// The clock stands still unless everybody waits.
#[tokio::test(start_paused = true)]
async fn a_call_whose_message_does_not_come_ends() {
    let (auth, _stop) = auth();
    // What tonic makes of a body that it cannot read.
    let service = tower::service_fn(|request: Request<Body>| async {
        let read = axum::body::to_bytes(request.into_body(), 1024).await;
        let status = read.map_or_else(|error| Status::from_error(error.into()), |_| Status::ok(""));
        Ok::<Response<Body>, Infallible>(status.into_http())
    });
    let mut filter = RequestFilterLayer { metrics: Arc::default(), auth }.layer(service);
    let mut ask = |path: &str| {
        let nothing = futures::stream::pending::<Result<Bytes, Infallible>>();
        let request = by(&User::trusted()).uri(path).header(GRPC.0, GRPC.1);
        let answer = filter.call(request.body(Body::from_stream(nothing)).unwrap());
        tokio::time::timeout(10 * REQUEST_TIMEOUT, answer)
    };
    let answer = ask("/quorate.v1.Objects/Get").await.expect("an answer").unwrap();
    let status = Status::from_header_map(answer.headers()).unwrap();
    assert_eq!(status.code(), Code::DeadlineExceeded, "{status}");
    assert!(ask("/quorate.v1.Nodes/Session").await.is_err(), "a session may be silent");
}

#[tokio::test]
async fn nobody_takes_all_places() {
    let (auth, _stop) = auth();
    auth.catch_up().await;
    let service = tower::service_fn(|_: Request<Body>| {
        std::future::pending::<Result<Response<Body>, Infallible>>()
    });
    let mut filter = RequestFilterLayer { metrics: Arc::default(), auth }.layer(service);
    let mut open = Vec::new();
    let mut is_taken = |name: &str, path: &str| {
        let request = by(&somebody(name)).uri(path).body(Body::empty()).unwrap();
        let mut answer = filter.call(request);
        let refused = answer.as_mut().now_or_never().is_some();
        open.push(answer);
        !refused
    };
    for _ in 0..MAX_IN_FLIGHT / USER_SHARE_DIVISOR {
        assert!(is_taken("jane", PODS));
    }
    assert!(!is_taken("jane", PODS));
    assert!(is_taken("jane", "/readyz"), "whether it lives can always be asked");
    // One of them may have got her counter.
    assert!(["joe", "jim", "joan", "jack"].iter().any(|name| is_taken(name, PODS)));
}

/// Notes the lines of the audit log.
#[derive(Clone, Default)]
struct Lines(Arc<Mutex<Vec<String>>>);

impl Subscriber for Lines {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target() == "quorate::audit"
    }

    fn event(&self, event: &Event<'_>) {
        let mut line = Vec::new();
        event.record(&mut |field: &Field, value: &dyn Debug| {
            line.push(format!("{field}={value:?}"))
        });
        self.0.lock().push(line.join(" "));
    }

    fn new_span(&self, _: &tracing::span::Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}

#[tokio::test]
async fn changes_are_written_down_whoever_makes_them_and_waits_for_them() {
    let lines = Lines::default();
    let _written = tracing::subscriber::set_default(lines.clone());
    let (auth, _stop) = auth();
    let service = tower::service_fn(|_: Request<Body>| async {
        Ok::<_, Infallible>(Response::new(Body::empty()))
    });
    let mut filter = RequestFilterLayer { metrics: Arc::default(), auth }.layer(service);
    let mut call = |method: &str, path: &str, (name, value): (&str, &str)| {
        let request = by(&User::trusted()).method(method).uri(path).header(name, value);
        filter.call(request.body(Body::empty()).unwrap())
    };
    let line = || {
        let mut all = std::mem::take(&mut *lines.0.lock());
        assert!(all.len() < 2, "{all:#?}");
        all.pop().unwrap_or_default()
    };
    call("POST", PODS, ("impersonate-user", "joe")).await.unwrap();
    let written = line();
    for part in ["user=\"system:admin\"", "acting_as=\"joe\"", "method=POST", "outcome=\"done\""] {
        assert!(written.contains(part), "{part} is not in {written}");
    }
    drop(call("DELETE", PODS, ("accept", "*/*")));
    assert!(line().contains("outcome=\"no answer\""));
    call("GET", &format!("{PODS}/p/exec?command=sh"), ("upgrade", "websocket")).await.unwrap();
    assert!(line().contains("/exec"));
    for (path, changes) in [
        ("/quorate.v1.Cluster/AddMember", true),
        ("/quorate.v1.Nodes/CreateToken", true),
        ("/quorate.v1.Nodes/Exec", true),
        ("/etcdserverpb.Cluster/MemberRemove", true),
        ("/quorate.v1.Objects/List", false),
        ("/etcdserverpb.KV/Put", false),
    ] {
        call("POST", path, GRPC).await.unwrap();
        assert_eq!(line().contains(path), changes, "{path}");
    }
    call("GET", PODS, ("accept", "*/*")).await.unwrap();
    assert_eq!(line(), "");
}

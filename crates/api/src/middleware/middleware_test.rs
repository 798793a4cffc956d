use std::convert::Infallible;
use std::fmt::Debug;

use axum::http::request::Builder;
use bytes::Bytes;
use parking_lot::Mutex;
use quorate_registry::{Consistency, RegistryOptions, WriteOptions};
use quorate_serve::auth::User;
use quorate_serve::concurrency::{LIST_SEATS, USER_SHARE_DIVISOR};
use quorate_serve::limits::{MAX_IN_FLIGHT, MAX_STREAMS, REQUEST_TIMEOUT};
use quorate_store::MemoryStore;
use serde_json::{Value, json};
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::field::Field;
use tracing::span::{Id, Record};
use tracing::{Event, Metadata, Subscriber};

use super::*;

const GRPC: (&str, &str) = ("content-type", "application/grpc");
const PODS: &str = "/api/v1/namespaces/default/pods";

/// The authorizer and registry of a newly started master.
struct Fixture {
    auth: Arc<Auth>,
    registry: Registry,
    metrics: Arc<Metrics>,
    _stop: DropGuard,
}

impl Fixture {
    fn new() -> Self {
        let cancel = CancellationToken::new();
        let registry =
            Registry::start(MemoryStore::new(), RegistryOptions::default(), cancel.clone());
        let auth = Arc::new(Auth::new(registry.clone()));
        Self { auth, registry, metrics: Arc::default(), _stop: cancel.drop_guard() }
    }

    fn layer(&self, audit: Option<AuditLog>) -> RequestFilterLayer {
        let (metrics, auth) = (Arc::clone(&self.metrics), Arc::clone(&self.auth));
        RequestFilterLayer::new(metrics, auth, self.registry.clone(), audit)
    }
}

async fn succeed(_: Request<Body>) -> Result<Response<Body>, Infallible> {
    Ok(Response::new(Body::empty()))
}

/// Builds a request on a connection that is authenticated as `user`.
fn by(user: &User) -> Builder {
    Request::builder()
        .extension(Arc::new(Peer { user: Some(Arc::new(user.clone())), ..Peer::default() }))
}

/// An authenticated user without any roles.
fn somebody(name: &str) -> User {
    User { name: name.into(), ..User::default() }
}

#[tokio::test]
async fn grpc_content_type_cannot_bypass_path_authorization() {
    let master = Fixture::new();
    master.auth.catch_up().await;
    let admitted = |path: &str, content_type: &str| {
        let request = by(&somebody("jane")).uri(path).header(CONTENT_TYPE, content_type);
        let request = request.body(Body::empty()).unwrap();
        authenticate(&master.auth, &RequestClass::of(&request), &request, &mut None).is_ok()
    };
    for path in ["/metrics", "/openapi/v3", "/.well-known/openid-configuration", "/nowhere"] {
        for content_type in ["application/json", "application/grpc", "application/grpc+proto"] {
            assert!(!admitted(path, content_type), "{path} as {content_type}");
        }
    }
    // These handlers do their own authorization.
    assert!(admitted("/quorate.v1.Objects/Get", "application/grpc"));
    assert!(admitted("/etcdserverpb.KV/Range", "application/grpc+proto"));
    assert!(admitted("/api/v1/pods", "application/json"));
}

#[tokio::test]
async fn returns_503_until_rbac_cache_syncs() {
    let master = Fixture::new();
    // Stands in for a handler that denies access to a resource.
    let service = tower::service_fn(|_: Request<Body>| async {
        Ok::<_, Infallible>(StatusError::forbidden("no role allows it").into_response())
    });
    let filter = master.layer(None).layer(service);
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
    master.auth.catch_up().await;
    assert_eq!(codes().await, [401, 403, 403, 403]);
}

/// The paused clock advances only when all tasks are idle.
#[tokio::test(start_paused = true)]
async fn unary_call_without_body_times_out() {
    let master = Fixture::new();
    // Mimics how tonic reports a body that it cannot read.
    let service = tower::service_fn(|request: Request<Body>| async {
        let read = axum::body::to_bytes(request.into_body(), 1024).await;
        let status = read.map_or_else(|error| Status::from_error(error.into()), |_| Status::ok(""));
        Ok::<Response<Body>, Infallible>(status.into_http())
    });
    let mut filter = master.layer(None).layer(service);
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

#[tokio::test(start_paused = true)]
async fn flooding_user_queues_without_blocking_others() {
    let master = Fixture::new();
    master.auth.catch_up().await;
    let mut filter = master.layer(None).layer(tower::service_fn(succeed));
    let mut call = |name: &str, path: &str| {
        filter.call(by(&somebody(name)).uri(path).body(Body::empty()).unwrap())
    };
    // Each request holds its seats until its future is polled.
    let lists = MAX_IN_FLIGHT / USER_SHARE_DIVISOR / LIST_SEATS;
    let mut flood: Vec<_> = (0..lists).map(|_| call("jane", PODS)).collect();
    let waiting = call("jane", PODS);
    assert_eq!((master.metrics.in_flight(), master.metrics.queued()), (lists, 1));
    assert_eq!(call("joe", PODS).await.unwrap().status(), StatusCode::OK);
    assert_eq!(call("jane", "/readyz").await.unwrap().status(), StatusCode::OK);
    let disguised = call("jane", &format!("{PODS}/exec")).await.unwrap();
    assert_eq!(disguised.status(), StatusCode::TOO_MANY_REQUESTS, "a pod named exec is no stream");
    flood.pop();
    assert_eq!(waiting.await.unwrap().status(), StatusCode::OK);
    drop(flood);
    assert_eq!((master.metrics.in_flight(), master.metrics.open_streams()), (0, 0));
}

#[tokio::test]
async fn users_cannot_exhaust_streams_reserved_for_nodes() {
    let master = Fixture::new();
    let take = |user: &User| {
        Permit::take(&master.metrics, true, &Caller::of(Arc::new(user.clone())), None).ok()
    };
    let mut open: Vec<_> = std::iter::from_fn(|| take(&somebody("jane"))).collect();
    assert_eq!(open.len(), MAX_STREAMS / USER_SHARE_DIVISOR);
    for name in 0..20 {
        open.extend(std::iter::from_fn(|| take(&somebody(&name.to_string()))));
    }
    assert_eq!(open.len(), MAX_STREAMS / 8 * 7);
    // Try several nodes, because some may hash to the same bucket as one of the users.
    let mut nodes = (0..20).map(|number| somebody(&format!("system:node:{number}")));
    assert!(
        nodes.any(|node| take(&User { groups: vec!["system:nodes".into()], ..node }).is_some())
    );
}

#[tokio::test]
async fn flow_control_objects_configure_the_limiter() {
    let master = Fixture::new();
    master.auth.catch_up().await;
    let mut filter = master.layer(None).layer(tower::service_fn(succeed));
    let mut call = async |name: &str| {
        let request = by(&somebody(name)).uri(PODS).body(Body::empty()).unwrap();
        let response = filter.call(request).await.unwrap();
        let uid = |of: &str| {
            response.headers()[format!("x-kubernetes-pf-{of}-uid")].to_str().unwrap().to_owned()
        };
        (response.status().as_u16(), vec![uid("flowschema"), uid("prioritylevel")])
    };
    let built_in = (200, vec!["catch-all".to_owned(); 2]);
    assert_eq!(call("jane").await, built_in);
    let schema = json!({"priorityLevelConfiguration": {"name": "jail"}, "rules": [{
        "subjects": [{"kind": "User", "user": {"name": "jane"}}],
        "resourceRules": [
            {"verbs": ["list"], "apiGroups": [""], "resources": ["pods"], "namespaces": ["default"]},
        ],
    }]});
    let level = json!({"type": "Limited", "limited": {
        "nominalConcurrencyShares": 0, "borrowingLimitPercent": 0, "limitResponse": {"type": "Reject"},
    }});
    let mut uids = Vec::new();
    for (kind, spec) in [("FlowSchema", schema), ("PriorityLevelConfiguration", level)] {
        let object = json!({
            "apiVersion": "flowcontrol.apiserver.k8s.io/v1", "kind": kind,
            "metadata": {"name": "jail"}, "spec": spec,
        });
        let created = Box::pin(master.registry.create(object, &WriteOptions::default())).await;
        uids.push(created.unwrap().uid().to_owned());
    }
    master.registry.sync_cache(Consistency::Linearizable).await.unwrap();
    assert_eq!(call("jane").await, (429, uids));
    assert_eq!(call("joe").await, built_in);
}

#[tokio::test]
async fn authenticated_version_requests_are_classified() {
    let master = Fixture::new();
    master.auth.catch_up().await;
    let mut filter = master.layer(None).layer(tower::service_fn(succeed));
    for (request, classified) in [
        (by(&somebody("jane")).uri("/version"), true),
        (by(&somebody("jane")).uri("/version/"), true),
        (by(&somebody("jane")).uri("/readyz"), false),
        (Request::builder().uri("/version"), false),
    ] {
        let response = filter.call(request.body(Body::empty()).unwrap()).await.unwrap();
        assert_eq!(response.status(), StatusCode::OK);
        assert_eq!(response.headers().contains_key("x-kubernetes-pf-flowschema-uid"), classified);
    }
}

#[tokio::test]
async fn failed_logins_and_denials_are_audited() {
    let master = Fixture::new();
    master.auth.catch_up().await;
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.log");
    let options =
        AuditFileOptions { path: path.clone(), max_bytes: 1 << 20, max_backups: 1, max_age: None };
    let log = AuditLog::to_file(options).unwrap();
    let mut filter = master.layer(Some(log.clone())).layer(tower::service_fn(succeed));
    let jane = || by(&somebody("jane"));
    for request in [
        Request::builder().uri(PODS).header("authorization", "Bearer wrong"),
        Request::builder().uri("/quorate.v1.Objects/Get").header(GRPC.0, GRPC.1),
        Request::builder().uri("/readyz"),
        jane().uri(PODS),
        jane().uri(PODS).header("impersonate-user", "joe"),
    ] {
        filter.call(request.body(Body::empty()).unwrap()).await.unwrap();
    }
    log.flush().await;
    let text = std::fs::read_to_string(path).unwrap();
    let events = text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let found = events.map(|it| json!([it["user"]["username"], it["responseStatus"]["code"]]));
    assert_eq!(found.collect::<Value>(), json!([[null, 401], [null, 401], ["jane", 403]]));
    assert!(!text.contains("wrong"), "{text}");
}

#[tokio::test]
async fn streams_are_audited_at_both_ends() {
    let master = Fixture::new();
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.log");
    let options =
        AuditFileOptions { path: path.clone(), max_bytes: 1 << 20, max_backups: 1, max_age: None };
    let log = AuditLog::to_file(options).unwrap();
    // Responds with the request's body, including its trailers.
    let echo = tower::service_fn(|request: Request<Body>| async {
        Ok::<_, Infallible>(Response::new(request.into_body()))
    });
    let mut filter = master.layer(Some(log.clone())).layer(echo);
    let mut expected = Vec::new();
    for (uri, end, code) in [
        ("/quorate.v1.Images/Push", Some(Code::Ok), Some(200)),
        ("/quorate.v1.Images/Push", Some(Code::NotFound), Some(404)),
        ("/quorate.v1.Images/Push", None, Some(499)),
        ("/quorate.v1.Nodes/Exec", Some(Code::Unavailable), Some(503)),
        ("/quorate.v1.Nodes/Exec", None, Some(200)),
        ("/api/v1/secrets?watch=true", None, Some(200)),
        ("/api/v1/pods?watch=true", None, None),
    ] {
        let trailers = end.map(|end| {
            let headers = Status::new(end, "").into_http::<Body>().headers().clone();
            Ok::<_, Infallible>(http_body::Frame::<Bytes>::trailers(headers))
        });
        let body = Body::new(http_body_util::StreamBody::new(futures::stream::iter(trailers)));
        let request = by(&User::trusted()).uri(uri).header(GRPC.0, GRPC.1);
        let response = filter.call(request.body(body).unwrap()).await.unwrap();
        if let Some(code) = code {
            let id = response.headers()["audit-id"].to_str().unwrap();
            expected.push(json!([id, "ResponseStarted", 200]));
            expected.push(json!([id, "ResponseComplete", code]));
        }
        axum::body::to_bytes(response.into_body(), 1024).await.unwrap();
    }
    log.flush().await;
    let text = std::fs::read_to_string(path).unwrap();
    let events = text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let found = events.map(|it| json!([it["auditID"], it["stage"], it["responseStatus"]["code"]]));
    assert_eq!(found.collect::<Vec<_>>(), expected, "{text}");
}

/// A tracing subscriber that collects audit log lines.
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
async fn logs_mutations_including_impersonated_and_abandoned() {
    // While only one subscriber exists, tracing asks the first thread that reaches a log statement
    // whether it is enabled, and caches the answer. Another test's thread would answer no.
    let _second = tracing::Dispatch::new(Lines::default());
    let lines = Lines::default();
    let _written = tracing::subscriber::set_default(lines.clone());
    let master = Fixture::new();
    let mut filter = master.layer(None).layer(tower::service_fn(succeed));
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
    let push = call("POST", "/quorate.v1.Images/Push", GRPC).await.unwrap();
    assert!(line().contains("outcome=\"started\""));
    drop(push);
    assert!(line().contains("outcome=\"no answer\""));
}

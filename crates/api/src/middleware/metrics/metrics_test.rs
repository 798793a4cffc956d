use axum::http::{HeaderMap, HeaderValue};
use http_body_util::{BodyExt as _, StreamBody};
use quorate_objects::kinds;
use tonic::Status;

use super::rest::MAX_ROUTES;
use super::*;

const PODS: &str = "/api/v1/namespaces/default/pods";

#[derive(Default)]
struct Server(Arc<RequestMetrics>);

impl Server {
    fn start(&self, method: &str, uri: &str, content_type: &str) -> Observation {
        let request =
            Request::builder().method(method).uri(uri).header("content-type", content_type);
        let request = request.body(()).unwrap();
        Observation::start(&self.0, &RequestClass::of(&request), &request)
    }

    fn call(&self, path: &str) -> Observation {
        self.start("POST", path, "application/grpc")
    }

    fn rest(&self, method: &str, uri: &str, code: u16) {
        let response = Response::builder().status(code).body(Body::empty()).unwrap();
        self.start(method, uri, "application/json").finish(response);
    }

    /// The labels and values of a metric's samples, without quotes and empty labels.
    fn samples(&self, name: &str) -> Vec<String> {
        let mut scrape = Scrape::default();
        self.0.write_metrics(&mut scrape);
        let text = scrape.finish().replace('"', "");
        let samples = text.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix('{'));
        let compact = |sample: &str| {
            let (labels, value) = sample.split_once("} ").unwrap();
            let labels: Vec<&str> =
                labels.split(',').filter(|label| !label.ends_with('=')).collect();
            format!("{} {value}", labels.join(","))
        };
        samples.map(compact).collect()
    }
}

#[test]
fn rest_metrics_use_kubernetes_labels() {
    let pod = format!("{PODS}/p");
    for (method, uri, labels) in [
        ("GET", PODS, "resource=pods,scope=namespace,verb=LIST,version=v1"),
        ("POST", PODS, "resource=pods,scope=resource,verb=POST,version=v1"),
        ("GET", "/api/v1/pods?watch=1", "resource=pods,scope=cluster,verb=WATCH,version=v1"),
        (
            "PUT",
            &format!("{pod}/status"),
            "resource=pods,scope=resource,subresource=status,verb=PUT,version=v1",
        ),
        (
            "GET",
            &format!("{pod}/exec"),
            "resource=pods,scope=resource,subresource=exec,verb=CONNECT,version=v1",
        ),
        (
            "GET",
            "/apis/events.k8s.io/v1/events",
            "group=events.k8s.io,resource=events,scope=cluster,verb=LIST,version=v1",
        ),
        ("GET", "/readyz/ping", "subresource=/readyz,verb=GET"),
    ] {
        let server = Server::default();
        server.rest(method, uri, 200);
        assert_eq!(server.samples("apiserver_request_total"), [format!("code=200,{labels} 1")]);
    }
}

#[test]
fn skips_stream_latency_and_counts_abandoned_requests() {
    let server = Server::default();
    server.rest("GET", "/api/v1/pods?watch=true", 200);
    assert!(server.samples("apiserver_request_duration_seconds_count").is_empty());
    drop(server.start("PATCH", "/api/v1/nodes/n", "application/apply-patch+yaml"));
    let labels = "resource=nodes,scope=resource,verb=APPLY,version=v1 1";
    assert_eq!(server.samples("apiserver_request_duration_seconds_count"), [labels]);
    assert!(server.samples("apiserver_request_total").contains(&format!("code=499,{labels}")));
}

#[test]
fn request_text_never_becomes_a_label() {
    let server = Server::default();
    for n in 0..10 {
        server.rest("GET", &format!("/apis/g{n}/v{n}/r{n}"), 404);
        server.rest("GET", &format!("{PODS}/p{n}/s{n}"), 404);
        server.rest(&format!("M{n}"), &format!("/p{n}"), 404);
        server.rest("GET", &format!("{PODS}/p/proxy/{n}"), 260 + n);
        server.rest("GET", &format!("/api/v1/secrets/s{n}"), 401);
        server.call(&format!("/a.S{n}/M{n}")).finish(Status::unimplemented("").into_http());
    }
    assert_eq!(
        server.samples("apiserver_request_total"),
        [
            "code=404,subresource=other,verb=other 10",
            "code=404,resource=other,verb=LIST 10",
            "code=401,resource=other,verb=other 10",
            "code=404,resource=pods,scope=resource,subresource=other,verb=GET,version=v1 10",
            "code=200,resource=pods,scope=resource,subresource=proxy,verb=CONNECT,version=v1 10",
        ]
    );
    assert_eq!(
        server.samples("grpc_server_handled_total"),
        ["grpc_code=Unimplemented,grpc_method=other,grpc_service=other,grpc_type=unary 10"]
    );
}

#[test]
fn failed_requests_cannot_exhaust_route_limit() {
    let server = Server::default();
    let flood = |code| {
        for kind in kinds::builtin() {
            let root =
                if kind.group.is_empty() { "/api".into() } else { format!("/apis/{}", kind.group) };
            for part in ["", "/status", "/scale", "/log", "/token", "/binding", "/resize", "/x"] {
                let uri = format!("{root}/{}/{}/name{part}", kind.version, kind.plural);
                for method in ["GET", "POST", "PUT", "PATCH", "DELETE"] {
                    server.rest(method, &uri, code);
                }
            }
        }
        server.samples("apiserver_request_duration_seconds_count").len()
    };
    assert_eq!(flood(403), MAX_ROUTES / 2 + 1);
    assert_eq!(flood(200), MAX_ROUTES);
}

#[test]
fn unary_calls_are_counted_by_code() {
    let server = Server::default();
    let put = || server.call("/etcdserverpb.KV/Put");
    put().finish(Response::new(Body::empty()));
    put().finish(Status::unauthenticated("").into_http());
    drop(put());
    let labels = "grpc_method=Put,grpc_service=etcdserverpb.KV,grpc_type=unary";
    let handled =
        ["OK", "Canceled", "Unauthenticated"].map(|code| format!("grpc_code={code},{labels} 1"));
    assert_eq!(server.samples("grpc_server_handled_total"), handled);
    assert_eq!(server.samples("grpc_server_started_total"), [format!("{labels} 3")]);
    assert_eq!(server.samples("grpc_server_handling_seconds_count"), [format!("{labels} 3")]);
    assert!(Server::default().samples("grpc_server_started_total").is_empty(), "another master's");
}

#[tokio::test]
async fn finished_stream_is_counted_by_trailer_code() {
    let server = Server::default();
    let watch = || {
        let mut trailers = HeaderMap::new();
        trailers.insert("grpc-status", HeaderValue::from(Code::OutOfRange as i32));
        let frames = [Ok::<_, axum::Error>(Frame::<bytes::Bytes>::trailers(trailers))];
        let body = Body::new(StreamBody::new(futures::stream::iter(frames)));
        server.call("/quorate.v1.Objects/Watch").finish(Response::new(body))
    };
    let (read, abandoned) = (watch(), watch());
    assert!(server.samples("grpc_server_handled_total").is_empty());
    read.into_body().collect().await.unwrap();
    drop(abandoned);
    let labels = "grpc_method=Watch,grpc_service=quorate.v1.Objects,grpc_type=server_stream";
    let handled = ["Canceled", "OutOfRange"].map(|code| format!("grpc_code={code},{labels} 1"));
    assert_eq!(server.samples("grpc_server_handled_total"), handled);
    assert!(server.samples("grpc_server_handling_seconds_count").is_empty());
}

#[test]
fn every_streaming_method_has_metric_labels() {
    let server = Server::default();
    for path in crate::middleware::STREAMS.iter().chain(quorate_etcd_api::STREAMS) {
        drop(server.call(path));
    }
    let started = server.samples("grpc_server_started_total");
    assert!(started.iter().all(|sample| !sample.contains("=other")), "{started:#?}");
}

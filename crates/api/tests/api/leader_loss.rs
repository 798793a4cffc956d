//! Tests of watches and connections on a master that has lost the leader.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use axum::body::Body;
use axum::http::{Method, Request};
use http_body_util::BodyExt as _;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use quorate_client::{Client, ClientOptions, Event, WatchOptions};
use quorate_objects::kinds;
use quorate_proto::etcd::etcdserverpb::LeaseKeepAliveRequest;
use quorate_proto::etcd::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::failover::WATCH_POSITION;
use quorate_proto::v1;
use quorate_proto::v1::objects_client::ObjectsClient;
use quorate_proto::v1::watch_event::Type;
use quorate_serve::faulty_store::FaultyStore;
use quorate_store::MemoryStore;
use tokio::net::TcpStream;
use tonic::Code;
use tonic::transport::Endpoint;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

use crate::master::{Master, config_map, soon};
use crate::rest::Http;

const WATCH: &str = "/api/v1/namespaces/default/configmaps?watch=true&resourceVersion=0";

async fn faulty_master() -> (Master, Arc<FaultyStore>) {
    let store = MemoryStore::new();
    let faulty = FaultyStore::new(Arc::clone(&store));
    (Master::through(store, faulty.clone()).await, faulty)
}

async fn cut_off_master() -> Master {
    let (master, faulty) = faulty_master().await;
    master.add(config_map("a", "1")).await;
    faulty.cut_off.store(true, Ordering::Relaxed);
    master
}

#[tokio::test]
async fn grpc_watch_ends_after_its_initial_list_and_a_bookmark() {
    let master = cut_off_master().await;
    let mut objects = ObjectsClient::connect(master.url()).await.unwrap();
    let kind = v1::KindRef { api_version: "v1".into(), kind: "ConfigMap".into() };
    let request =
        v1::WatchRequest { kind: Some(kind), namespace: "default".into(), ..Default::default() };
    let mut stream = objects.watch(request).await.unwrap().into_inner();
    let mut types = Vec::new();
    let ended = async {
        loop {
            match stream.message().await {
                Ok(event) => types.push(event.unwrap().r#type()),
                Err(status) => break status,
            }
        }
    };
    let status = soon("the end of the watch", ended).await;
    assert_eq!(status.code(), Code::Unavailable);
    assert!(status.message().contains("cannot reach a leader"), "{status}");
    assert_eq!((types[0], types.last()), (Type::Added, Some(&Type::Bookmark)));
}

#[tokio::test]
async fn rest_watch_ends_and_closes_its_connection() {
    let master = cut_off_master().await;
    let socket = TokioIo::new(TcpStream::connect(master.address).await.unwrap());
    let (mut requests, connection) = http2::handshake(TokioExecutor::new(), socket).await.unwrap();
    let connection = tokio::spawn(connection);
    let request = Request::get(format!("{}{WATCH}", master.url())).body(Body::empty()).unwrap();
    let body = requests.send_request(request).await.unwrap().into_body();
    let body = soon("the end of the watch", body.collect()).await.unwrap().to_bytes();
    let text = String::from_utf8_lossy(&body);
    assert!(text.contains("ADDED") && !text.contains("ERROR"), "{text}");
    soon("the end of the connection", connection).await.unwrap().unwrap();
    // Until here, so that it is not the client that has closed the connection.
    drop(requests);
}

#[tokio::test]
async fn failover_proxy_keeps_its_watch() {
    let master = cut_off_master().await;
    let http = Http::new(&master);
    let request = http.request(Method::GET, WATCH, &[(WATCH_POSITION, "")], "");
    let mut proxied = http.open(request).await;
    let mut plain = http.watch(WATCH).await;
    while plain.next().await.is_some() {}

    master.create(config_map("later", "1")).await;
    let mut text = String::new();
    while !text.contains("later") {
        let frame = soon("an event", proxied.frame()).await.expect("the watch has ended");
        text.push_str(&String::from_utf8_lossy(frame.unwrap().data_ref().unwrap()));
    }
}

#[tokio::test]
async fn client_takes_the_existing_objects_from_a_current_master() {
    let (stale, current) = (cut_off_master().await, Master::start().await);
    current.add(config_map("a", "2")).await;
    let client = Client::new(vec![stale.url(), current.url()], ClientOptions::default()).unwrap();
    let options = WatchOptions { namespace: "default".into(), ..WatchOptions::default() };
    let first = soon("an object", client.watch(&kinds::CONFIG_MAP, options).next()).await.unwrap();
    let Event::Added(object) = first else { panic!("{first:?}") };
    assert_eq!(object.value["data"], config_map("a", "2")["data"]);
}

#[tokio::test]
async fn bypassed_master_closes_idle_connections_and_stays_reachable() {
    let (master, faulty) = faulty_master().await;
    let socket = TokioIo::new(TcpStream::connect(master.address).await.unwrap());
    let (mut requests, connection) = http2::handshake(TokioExecutor::new(), socket).await.unwrap();
    let connection = tokio::spawn(connection);
    let request = Request::get(format!("{}/version", master.url())).body(Body::empty()).unwrap();
    requests.send_request(request).await.unwrap();

    faulty.leader_elsewhere.store(true, Ordering::Relaxed);
    faulty.cut_off.store(true, Ordering::Relaxed);
    // Whether it ends gracefully depends on the machine's load.
    let _ = soon("the end of the connection", connection).await.unwrap();
    drop(requests);

    master.client().status().await.unwrap();
    let mut health = HealthClient::new(Endpoint::from_shared(master.url()).unwrap().connect_lazy());
    let request = HealthCheckRequest { service: "leader".into() };
    let mut statuses = health.watch(request).await.unwrap().into_inner();
    for expected in [ServingStatus::NotServing, ServingStatus::Serving] {
        let response = soon("a status", statuses.message()).await.unwrap().unwrap();
        assert_eq!(response.status(), expected);
        faulty.cut_off.store(false, Ordering::Relaxed);
    }
}

#[tokio::test]
async fn lease_keep_alives_need_a_leader_only_with_hasleader() {
    let (master, faulty) = faulty_master().await;
    let mut leases = LeaseClient::new(Endpoint::from_shared(master.url()).unwrap().connect_lazy());
    let request = |has_leader: &str| {
        let mut request = tonic::Request::new(tokio_stream::pending::<LeaseKeepAliveRequest>());
        request.metadata_mut().insert("hasleader", has_leader.parse().unwrap());
        request
    };
    let mut stream = leases.lease_keep_alive(request("true")).await.unwrap().into_inner();

    faulty.cut_off.store(true, Ordering::Relaxed);
    let ended = soon("the end of the stream", stream.message()).await.unwrap_err();
    let refused = leases.lease_keep_alive(request("true")).await.unwrap_err();
    assert_eq!([ended.message(), refused.message()], ["etcdserver: no leader"; 2]);
    leases.lease_keep_alive(request("false")).await.unwrap();
}

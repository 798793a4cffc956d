use std::net::SocketAddr;

use axum::http::StatusCode;
use hyper::client::conn::http2;
use hyper_util::rt::TokioExecutor;
use tokio::io::{AsyncWriteExt as _, DuplexStream};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

use super::*;

/// Serves an in-memory connection. Returns the client end and the server task.
fn connected() -> (DuplexStream, JoinHandle<Result<(), ConnectionError>>) {
    let (client, server) = tokio::io::duplex(64 * 1024);
    let service = tower::service_fn(|_: Request<Incoming>| async {
        Ok::<_, Infallible>(Response::new(Body::empty()))
    });
    let served =
        http(server, Peer::plain(), service, InlineExecutor::default(), std::future::pending());
    (client, tokio::spawn(served))
}

#[tokio::test(start_paused = true)]
async fn silent_client_hits_handshake_timeout() {
    for said in [&b""[..], b"PRI * HTTP/2.0\r\n"] {
        let (mut client, served) = connected();
        client.write_all(said).await.unwrap();
        let ended = tokio::time::timeout(2 * HANDSHAKE_TIMEOUT, served).await;
        assert!(ended.expect("it has ended").unwrap().is_err());
    }
}

#[tokio::test(start_paused = true)]
async fn idle_http2_connection_stays_open() {
    let (client, _served) = connected();
    let opened = http2::handshake(TokioExecutor::new(), TokioIo::new(client)).await;
    let (mut requests, connection) = opened.unwrap();
    // The task exits when the connection closes.
    tokio::spawn(connection);
    tokio::time::sleep(10 * HANDSHAKE_TIMEOUT).await;
    let request = Request::get("http://localhost/").body(Body::empty()).unwrap();
    let response = requests.send_request(request).await.unwrap();
    assert_eq!(response.status(), StatusCode::OK);
}

/// Mixes inline and spawned calls, some completing immediately and some on other threads, over a
/// pipe small enough to fill up often.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_calls_complete_and_kv_runs_inline() {
    use http_body_util::BodyExt as _;
    let (client, server) = tokio::io::duplex(700);
    let service = tower::service_fn(|request: Request<Incoming>| async move {
        let size: usize = request.uri().query().unwrap().parse().unwrap();
        if size.is_multiple_of(2) {
            tokio::task::spawn_blocking(|| {}).await.unwrap();
        }
        let response = Response::builder().header("task", tokio::task::id().to_string());
        Ok::<_, Infallible>(response.body(Body::from(vec![7; size])).unwrap())
    });
    let served = tokio::spawn(http(
        server,
        Peer::plain(),
        service,
        InlineExecutor::default(),
        std::future::pending(),
    ));
    let opened = http2::handshake(TokioExecutor::new(), TokioIo::new(client)).await;
    let (requests, connection) = opened.unwrap();
    // The task exits when the connection closes.
    tokio::spawn(connection);
    let call = async |number: usize| {
        let (light, size) = (!number.is_multiple_of(5), number * 101);
        let path = if light { "etcdserverpb.KV/Range" } else { "api" };
        let request = Request::post(format!("http://localhost/{path}?{size}"));
        let response = requests.clone().send_request(request.body(Body::empty()).unwrap()).await;
        let (head, body) = response.unwrap().into_parts();
        assert_eq!(head.headers["task"] == served.id().to_string(), light);
        assert_eq!(body.collect().await.unwrap().to_bytes().len(), size);
    };
    let all = async {
        futures::future::join_all((0..300).map(&call)).await;
        for number in 0..300 {
            call(number).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), all).await.unwrap();
}

/// Serves at most 16 connections. A request for `/work` counts as authenticated.
async fn small_server() -> (SocketAddr, tokio_util::sync::DropGuard) {
    let service = tower::service_fn(|request: Request<Incoming>| async move {
        let connection = request.extensions().get::<Arc<Connection>>().unwrap();
        match request.uri().path() {
            "/work" => connection.establish(),
            "/close" => connection.close(),
            _ => {}
        }
        Ok::<_, Infallible>(Response::new(Body::empty()))
    });
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, cancel) = (listener.local_addr().unwrap(), CancellationToken::new());
    let (_, leader) = tokio::sync::watch::channel(quorate_registry::LeaderContact::Reached);
    tokio::spawn(serve(
        (Listener::Real(listener), mpsc::channel(1).1),
        None,
        Arc::new(|| None),
        service,
        Arc::default(),
        16,
        CloseSignals { shutdown: cancel.clone(), leader },
    ));
    (address, cancel.drop_guard())
}

/// Whether a request on this connection gets a response.
async fn answers(stream: &mut TcpStream, path: &str) -> bool {
    use tokio::io::AsyncReadExt as _;
    let exchange = async {
        stream.write_all(format!("GET {path} HTTP/1.1\r\nhost: a\r\n\r\n").as_bytes()).await?;
        stream.read(&mut [0; 1024]).await
    };
    tokio::time::timeout(Duration::from_secs(60), exchange).await.unwrap().is_ok_and(|n| n > 0)
}

#[tokio::test]
async fn flood_spares_health_checks_and_established_clients() {
    for flood_path in [None, Some("/livez"), Some("/work")] {
        let (address, _server) = small_server().await;
        let connect = async || TcpStream::connect(address).await.unwrap();
        let mut client = connect().await;
        assert!(answers(&mut client, "/work").await);
        let mut flood = Vec::new();
        for _ in 0..50 {
            let mut stream = connect().await;
            if let Some(path) = flood_path {
                assert!(answers(&mut stream, path).await);
            }
            flood.push(stream);
        }
        assert!(answers(&mut connect().await, "/livez").await, "{flood_path:?}");
        assert!(answers(&mut client, "/work").await, "{flood_path:?}");
        assert!(!answers(&mut flood[20], "/livez").await, "the limit holds");
        answers(&mut client, "/close").await;
        assert!(!answers(&mut client, "/work").await, "the server can close any connection");
    }
}

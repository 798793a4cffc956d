use std::future::pending;
use std::time::Duration;

use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::*;

const COMPLETE: &str = "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nab";
/// Lacks the last byte of its body.
const PARTIAL: &str = "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\na";

fn get() -> Request<String> {
    Request::new(String::new())
}

/// Reads a request head and writes `response`.
async fn respond(server: &mut DuplexStream, response: &str) {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(server.read_u8().await.unwrap());
    }
    server.write_all(response.as_bytes()).await.unwrap();
}

async fn exchange(
    sender: &mut SendRequest<String>,
    server: &mut DuplexStream,
    response: &str,
) -> Response<Incoming> {
    sender.ready().await.unwrap();
    tokio::join!(sender.send_request(get()), respond(server, response)).0.unwrap()
}

/// Drops `request` once the server has received it.
async fn cancel(request: impl Future, server: &mut DuplexStream) {
    tokio::select! {
        _ = request => panic!("the request completed without a response"),
        () = respond(server, "") => {}
    }
}

async fn assert_closed(mut server: DuplexStream) {
    let read = timeout(Duration::from_secs(10), server.read_u8()).await;
    assert!(matches!(read, Ok(Err(_))), "{read:?}");
}

#[tokio::test]
async fn a_connection_is_reused_until_its_sender_is_dropped() {
    let (client, mut server) = duplex(1024);
    let mut sender = connect(client).await.unwrap();
    for _ in 0..2 {
        let response = exchange(&mut sender, &mut server, COMPLETE).await;
        assert_eq!(response.into_body().collect().await.unwrap().to_bytes(), "ab");
    }
    drop(sender);
    assert_closed(server).await;
}

#[tokio::test]
async fn a_streamed_body_outlives_the_sender() {
    let (client, mut server) = duplex(1024);
    let mut sender = connect(client).await.unwrap();
    let response = exchange(&mut sender, &mut server, PARTIAL).await;
    drop(sender);
    tokio::task::yield_now().await;
    server.write_u8(b'b').await.unwrap();
    assert_eq!(response.into_body().collect().await.unwrap().to_bytes(), "ab");
}

#[tokio::test]
async fn an_upgraded_stream_outlives_the_sender() {
    let (client, mut server) = duplex(1024);
    let mut sender = connect(client).await.unwrap();
    let switch = "HTTP/1.1 101 Switching Protocols\r\nupgrade: test\r\n\r\na";
    let response = exchange(&mut sender, &mut server, switch).await;
    drop(sender);
    let mut upgraded = TokioIo::new(hyper::upgrade::on(response).await.unwrap());
    assert_eq!(upgraded.read_u8().await.unwrap(), b'a');
    upgraded.write_u8(b'b').await.unwrap();
    assert_eq!(server.read_u8().await.unwrap(), b'b');
}

#[tokio::test]
async fn a_cancelled_request_closes_its_connection() {
    let (client, mut server) = duplex(1024);
    let mut sender = connect(client).await.unwrap();
    cancel(sender.send_request(get()), &mut server).await;
    assert_closed(server).await;

    let (client, mut server) = duplex(1024);
    cancel(response_head(client, get()), &mut server).await;
    assert_closed(server).await;
}

#[tokio::test]
async fn dropping_the_guard_closes_the_connection_during_a_body() {
    let (client, mut server) = duplex(1024);
    let (mut sender, guard) = connect_until(client, pending()).await.unwrap();
    let _response = exchange(&mut sender, &mut server, PARTIAL).await;
    drop(guard);
    assert_closed(server).await;
}

#[tokio::test]
async fn stopping_closes_the_connection_and_fails_the_body() {
    let ((client, mut server), (stop, stopped)) = (duplex(1024), oneshot::channel::<()>());
    let stopped = async move { stopped.await.unwrap() };
    let (mut sender, _guard) = connect_until(client, stopped).await.unwrap();
    let response = exchange(&mut sender, &mut server, PARTIAL).await;
    stop.send(()).unwrap();
    assert_closed(server).await;
    assert!(response.into_body().collect().await.is_err());
}

#[tokio::test]
async fn response_head_does_not_wait_for_the_body() {
    let (client, mut server) = duplex(1024);
    let (response, ()) = tokio::join!(response_head(client, get()), respond(&mut server, PARTIAL));
    assert!(response.unwrap().status().is_success());
    assert_closed(server).await;
}

#[tokio::test]
async fn response_head_needs_a_response_before_the_server_closes() {
    for (response, is_ok) in [("HTTP/1.0 204 No Content\r\n\r\n", true), ("", false)] {
        let (client, mut server) = duplex(1024);
        let serve = async move { respond(&mut server, response).await };
        let (result, ()) = tokio::join!(response_head(client, get()), serve);
        assert_eq!(result.is_ok(), is_ok, "{result:?}");
    }
}

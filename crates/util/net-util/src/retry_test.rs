use http_body_util::Empty;
use hyper::Request;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::AsyncReadExt as _;
use tonic::Status;

use super::never_sent;

fn request() -> Request<Empty<bytes::Bytes>> {
    Request::post("http://master/call").body(Empty::new()).unwrap()
}

#[tokio::test]
async fn a_request_that_the_connection_has_not_taken_was_never_sent() {
    let (ours, theirs) = tokio::io::duplex(1 << 16);
    let (mut sender, connection) =
        http2::handshake(TokioExecutor::new(), TokioIo::new(ours)).await.unwrap();
    // The connection ends while the request waits for it.
    let waiting = sender.send_request(request());
    drop(connection);
    drop(theirs);
    let error = waiting.await.unwrap_err();
    assert!(never_sent(&Status::from_error(error.into())).is_some());
}

#[tokio::test]
async fn a_request_that_was_sent_may_have_been_carried_out() {
    let (ours, mut theirs) = tokio::io::duplex(1 << 16);
    let (mut sender, connection) =
        http2::handshake(TokioExecutor::new(), TokioIo::new(ours)).await.unwrap();
    let connection = tokio::spawn(connection);
    let waiting = tokio::spawn(sender.send_request(request()));
    let mut seen = Vec::new();
    // The header of the request begins with its frame: length, then type 1.
    let headers = |seen: &[u8]| {
        let mut rest = seen.strip_prefix(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").unwrap_or_default();
        while let [a, b, c, kind, ..] = rest {
            if *kind == 1 {
                return true;
            }
            let length = usize::from(*a) << 16 | usize::from(*b) << 8 | usize::from(*c);
            rest = rest.get(9 + length..).unwrap_or_default();
        }
        false
    };
    while !headers(&seen) {
        assert_ne!(theirs.read_buf(&mut seen).await.unwrap(), 0);
    }
    drop(theirs);
    let error = waiting.await.unwrap().unwrap_err();
    assert!(never_sent(&Status::from_error(error.into())).is_none());
    let _ = connection.await;
}

#[tokio::test]
async fn a_goaway_separates_processed_requests_from_the_rest() {
    let (ours, theirs) = tokio::io::duplex(1 << 16);
    let client = http2::handshake(TokioExecutor::new(), TokioIo::new(ours));
    let (client, server) = tokio::join!(client, h2::server::handshake(theirs));
    let ((mut sender, connection), mut server) = (client.unwrap(), server.unwrap());
    tokio::spawn(connection);
    let processed = tokio::spawn(sender.send_request(request()));
    let _call = server.accept().await.unwrap().unwrap();
    // The client writes this request while the server is not reading.
    let late = tokio::spawn(sender.send_request(request()));
    for _ in 0..10 {
        tokio::task::yield_now().await;
    }
    server.abrupt_shutdown(h2::Reason::NO_ERROR);
    assert!(server.accept().await.is_none());
    drop(server);

    let late = Status::from_error(late.await.unwrap().unwrap_err().into());
    assert!(never_sent(&late).is_some_and(<dyn std::error::Error>::is::<h2::Error>), "{late:?}");
    let processed = Status::from_error(processed.await.unwrap().unwrap_err().into());
    assert!(never_sent(&processed).is_none(), "{processed:?}");
}

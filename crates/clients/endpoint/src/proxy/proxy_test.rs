use std::path::Path;

use axum::http::StatusCode;
use quorate_client::{Client, ClientOptions};
use quorate_net_util::http1;
use quorate_pki::{CertificateAuthority, Profile, Tls, save_bundle};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::mpsc;

use super::*;

async fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    (listener, address)
}

/// A proxy with a node's certificate, before a fake master. That master sends `replies` in turn,
/// and reports the certificate's user and the head of each request.
async fn start(
    ca: &CertificateAuthority,
    dir: &Path,
    replies: &'static [&'static str],
) -> (String, mpsc::Receiver<(Option<String>, String)>) {
    let ((master, master_address), (listener, address)) = (listen().await, listen().await);
    let gate = Gate::new(ca.issue(&Profile::master(&[], None)).unwrap().into());
    let (report, seen) = mpsc::channel(16);
    tokio::spawn(async move {
        let mut replies = replies.iter().cycle();
        loop {
            let Ok((mut stream, caller)) = gate.accept(master.accept().await.unwrap().0).await
            else {
                continue;
            };
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n")
                && let Ok(byte) = stream.read_u8().await
            {
                head.push(byte.into());
            }
            report
                .send((caller.map(|it| it.info.subject.common_name.clone()), head))
                .await
                .unwrap();
            stream.write_all(replies.next().unwrap().as_bytes()).await.unwrap();
            let _ = stream.shutdown().await;
        }
    });
    save_bundle(dir, ca.bundle()).unwrap();
    ca.issue(&Profile::node("n1")).unwrap().save(dir, "node").unwrap();
    let live_tls = Some(LiveTls::load(dir, "node").unwrap());
    let proxy = FailoverProxy::new(listener, live_tls.clone()).unwrap();
    let options = ClientOptions { live_tls, ..ClientOptions::default() };
    let client = Client::new(vec![format!("https://{master_address}")], options).unwrap();
    tokio::spawn(proxy.serve(Arc::new(Monitor::new(client))));
    (address, seen)
}

/// A client of the proxy in `dir`.
fn caller(dir: &Path, identity: Option<Tls>) -> Tls {
    let (cert, key) = identity.map(|tls| (tls.cert, tls.key)).unwrap_or_default();
    Tls { ca: loopback_identity(dir).unwrap().ca, cert, key }
}

async fn call(address: &str, tls: &Tls, method: &str) -> Result<(StatusCode, String), BoxError> {
    let stream = tls.connect_http1("127.0.0.1", TcpStream::connect(address).await?).await?;
    let mut sender = http1::connect(stream).await?;
    let request = Request::builder().method(method).uri("/api/v1/namespaces");
    let request = request.header("authorization", "Bearer t").body(Body::empty())?;
    let (head, body) = sender.send_request(request).await?.into_parts();
    let body = axum::body::to_bytes(Body::new(body), 4096).await?;
    Ok((head.status, String::from_utf8(body.into())?))
}

const WHOLE: &str = "HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\nwhole";
const TRUNCATED: &str = "HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\nwh";

#[tokio::test]
async fn callers_get_only_their_own_credential() {
    let (ca, temporary) = (CertificateAuthority::new().unwrap(), tempfile::tempdir().unwrap());
    let dir = temporary.path();
    let (address, mut seen) = start(&ca, dir, &[WHOLE]).await;
    let get =
        async |identity| call(&address, &caller(dir, identity), "GET").await.map(|it| it.0).ok();
    let admin = ca.issue(&Profile::admin()).unwrap();
    let renewal = Profile::renewing(&admin.info().unwrap());
    assert_eq!(get(Some(admin.clone())).await, Some(StatusCode::FORBIDDEN), "on a worker");

    ca.issue(&renewal).unwrap().save(dir, "admin").unwrap();
    let same_id = Profile::user("ann").with_id(admin.info().unwrap().id);
    for other in [Profile::admin(), Profile::node("n1"), same_id] {
        assert_eq!(get(Some(ca.issue(&other).unwrap())).await, Some(StatusCode::FORBIDDEN));
    }
    let forged = CertificateAuthority::new().unwrap().issue(&renewal).unwrap();
    let expired = ca.issue(&renewal.valid_for(Some(Duration::ZERO))).unwrap();
    for invalid in [forged, expired, loopback_identity(dir).unwrap()] {
        assert_eq!(get(Some(invalid)).await, None);
    }
    assert!(call(&address, &admin, "GET").await.is_err(), "it does not pass for a master");
    assert!(seen.is_empty());

    assert_eq!(get(Some(admin)).await, Some(StatusCode::OK));
    assert_eq!(seen.recv().await.unwrap().0.as_deref(), Some("kubernetes-admin"));
    assert_eq!(get(None).await, Some(StatusCode::OK));
    let (user, head) = seen.recv().await.unwrap();
    assert!(user.is_none() && head.contains("Bearer t"), "{user:?} {head}");
}

#[tokio::test]
async fn reads_and_keyed_writes_are_repeated_but_other_requests_are_not() {
    let (ca, dir) = (CertificateAuthority::new().unwrap(), tempfile::tempdir().unwrap());
    let (address, mut seen) =
        start(&ca, dir.path(), &[TRUNCATED, WHOLE, TRUNCATED, WHOLE, ""]).await;
    let tls = caller(dir.path(), None);
    for method in ["GET", "POST"] {
        assert_eq!(call(&address, &tls, method).await.unwrap(), (StatusCode::OK, "whole".into()));
        let heads = [seen.recv().await.unwrap().1, seen.recv().await.unwrap().1];
        let [first, second] =
            heads.each_ref().map(|head| head.lines().find(|it| it.starts_with("idempotency-key")));
        assert!(first == second && first.is_some() == (method == "POST"), "{heads:?}");
    }
    // No key covers the deletion of a collection.
    let (status, body) = call(&address, &tls, "DELETE").await.unwrap();
    assert!(status == StatusCode::GATEWAY_TIMEOUT && body.contains("may or may not"), "{body}");
    assert_eq!(seen.len(), 1);
}

#[tokio::test]
async fn a_watch_over_websocket_is_a_resumable_watch_to_masters() {
    const REPLIES: &[&str] = &["HTTP/1.1 200 OK\r\nquorate-watch-position: 1\r\n\r\n2 {}\n"];
    let (ca, dir) = (CertificateAuthority::new().unwrap(), tempfile::tempdir().unwrap());
    let (address, mut seen) = start(&ca, dir.path(), REPLIES).await;
    let (tls, stream) = (caller(dir.path(), None), TcpStream::connect(&address).await.unwrap());
    let mut stream = tls.connect_http1("127.0.0.1", stream).await.unwrap();
    let handshake = "GET /api/v1/pods?watch=1 HTTP/1.1\r\nHost: 127.0.0.1\r\n\
                     Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
                     Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\
                     Sec-WebSocket-Protocol: base64url.bearer.authorization.k8s.io.dA, a\r\n\r\n";
    stream.write_all(handshake.as_bytes()).await.unwrap();
    stream.flush().await.unwrap();
    let mut heard = Vec::new();
    while !heard.ends_with(b"\r\n\r\n\x81\x03{}\n") {
        heard.push(stream.read_u8().await.unwrap());
    }
    assert!(heard.starts_with(b"HTTP/1.1 101"));
    let (_, head) = seen.recv().await.unwrap();
    assert!(head.contains("Bearer t\r\n") && !head.contains("websocket"), "{head}");
}

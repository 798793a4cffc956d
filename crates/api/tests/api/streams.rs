//! Wire-level tests of pod streaming connections, opened as Kubernetes clients open them.

use axum::http::{Method, StatusCode};
use flate2::{Compress, Compression, FlushCompress};
use quorate_client::v1::stream_request::Kind;
use quorate_client::v1::{input, output};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::dashboard::get_as_ann;
use crate::extension_server::ExtensionServer;
use crate::master::{Master, config_map, soon};
use crate::nodes::{Stream, with_pod};
use crate::permissions::grant_rule;
use crate::rest::{Http, expect, expect_error};

/// Sends an upgrade request for a path in the namespace, and waits for the 101 response.
async fn upgraded(master: &Master, path: &str, headers: &str) -> TcpStream {
    let mut stream = TcpStream::connect(master.address).await.unwrap();
    let head = format!(
        "GET /api/v1/namespaces/default/{path} HTTP/1.1\r\nHost: {}\r\n\
         Connection: Upgrade\r\n{headers}\r\n\r\n",
        master.address
    );
    stream.write_all(head.as_bytes()).await.unwrap();
    let mut answer = Vec::new();
    while !answer.ends_with(b"\r\n\r\n") {
        answer.push(soon("an answer", stream.read_u8()).await.unwrap());
    }
    assert!(answer.starts_with(b"HTTP/1.1 101"), "{}", String::from_utf8_lossy(&answer));
    stream
}

/// Reads until the `wanted` bytes have arrived.
async fn hear(stream: &mut TcpStream, wanted: &[u8]) {
    let mut heard = Vec::new();
    while !heard.windows(wanted.len()).any(|part| part == wanted) {
        let read = soon("more bytes", stream.read_buf(&mut heard)).await.unwrap();
        assert!(read > 0, "the master has ended the connection");
    }
}

/// Opens a WebSocket. An empty `protocol` offers none.
async fn websocket(master: &Master, path: &str, protocol: &str) -> TcpStream {
    let headers = format!(
        "Upgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
         Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Protocol: {protocol}"
    );
    upgraded(master, path, &headers).await
}

/// The first bytes of whole WebSocket messages.
const TEXT: u8 = 0x81;
const BINARY: u8 = 0x82;
const CLOSE: u8 = 0x88;
const PING: u8 = 0x89;
const NORMAL_CLOSURE: [u8; 2] = 1000_u16.to_be_bytes();

/// The next message other than a ping. It must be shorter than 64 KiB.
async fn message(stream: &mut TcpStream) -> (u8, Vec<u8>) {
    loop {
        let kind = soon("a message", stream.read_u8()).await.unwrap();
        let length = match stream.read_u8().await.unwrap() {
            126 => stream.read_u16().await.unwrap(),
            short => u16::from(short),
        };
        let mut data = vec![0; usize::from(length)];
        stream.read_exact(&mut data).await.unwrap();
        if kind != PING {
            return (kind, data);
        }
    }
}

/// A SPDY/3.1 client, like kubectl before 1.31.
struct Spdy {
    stream: TcpStream,
    headers: Compress,
    next: u32,
}

impl Spdy {
    async fn connect(master: &Master, path: &str, protocol: &str) -> Self {
        let headers = format!("Upgrade: SPDY/3.1\r\nX-Stream-Protocol-Version: {protocol}");
        let stream = upgraded(master, &format!("pods/p/{path}"), &headers).await;
        Self { stream, headers: Compress::new(Compression::fast(), true), next: 1 }
    }

    async fn control(&mut self, kind: u8, body: &[u8]) {
        let length = u32::try_from(body.len()).unwrap().to_be_bytes();
        let frame = [&[0x80, 3, 0, kind, 0], &length[1..], body].concat();
        self.stream.write_all(&frame).await.unwrap();
    }

    /// Opens a stream and returns its ID.
    async fn open(&mut self, headers: &[(&str, &str)]) -> u32 {
        let number = |length: usize| u32::try_from(length).unwrap().to_be_bytes();
        let mut plain = number(headers.len()).to_vec();
        for text in headers.iter().flat_map(|(name, value)| [name, value]) {
            plain.extend_from_slice(&number(text.len()));
            plain.extend_from_slice(text.as_bytes());
        }
        let mut block = Vec::with_capacity(1024);
        self.headers.compress_vec(&plain, &mut block, FlushCompress::Sync).unwrap();
        let stream = self.next;
        self.next += 2;
        self.control(1, &[&stream.to_be_bytes()[..], &[0; 6], &block].concat()).await;
        stream
    }

    /// Half-closes the stream by sending FIN.
    async fn end(&mut self, stream: u32) {
        let frame = [&stream.to_be_bytes()[..], &[1, 0, 0, 0]].concat();
        self.stream.write_all(&frame).await.unwrap();
    }

    async fn reset(&mut self, stream: u32) {
        self.control(3, &[stream.to_be_bytes(), 5_u32.to_be_bytes()].concat()).await;
    }
}

#[tokio::test]
async fn client_disconnect_closes_exec_stream() {
    let (master, mut session) = with_pod().await;
    let client = Spdy::connect(&master, "exec?command=tail&stdout=true", "v4.channel.k8s.io");
    let (mut client, mut agent) = tokio::join!(client, Stream::open(&master, &mut session));
    client.open(&[("streamtype", "error")]).await;
    client.open(&[("streamtype", "stdout")]).await;
    agent.say(output::Data::Stdout("a line".into())).await;
    hear(&mut client.stream, b"a line").await;
    drop(client);
    assert_eq!(agent.hear().await, None);
}

#[tokio::test]
async fn client_reset_closes_port_forward() {
    let (master, mut session) = with_pod().await;
    let mut client = Spdy::connect(&master, "portforward", "portforward.k8s.io").await;
    let connection = [("port", "80"), ("requestid", "0")];
    client.open(&[&[("streamtype", "error")], &connection[..]].concat()).await;
    let data = client.open(&[&[("streamtype", "data")], &connection[..]].concat()).await;
    let mut agent = Stream::open(&master, &mut session).await;
    client.end(data).await;
    assert_eq!(agent.hear().await, Some(input::Data::End(true)), "it may still answer");
    client.reset(data).await;
    assert_eq!(agent.hear().await, None, "nobody reads the rest");
}

/// No pong is needed: sending the ping fails if the client has disconnected.
#[tokio::test]
async fn idle_websocket_is_pinged() {
    let (master, mut session) = with_pod().await;
    let client = websocket(&master, "pods/p/exec?command=tail&stdout=true", "v5.channel.k8s.io");
    let (mut client, _agent) = tokio::join!(client, Stream::open(&master, &mut session));
    hear(&mut client, b"\x89\x00").await;
}

#[tokio::test]
async fn watch_over_websocket_sends_one_text_message_per_event() {
    let master = Master::start().await;
    let mut client = websocket(&master, "configmaps?watch=1", "").await;
    for name in ["a", "b"] {
        master.add(config_map(name, "1")).await;
        let (kind, data) = message(&mut client).await;
        let event: Value = serde_json::from_slice(&data).unwrap();
        assert_eq!((kind, &event["object"]["metadata"]["name"]), (TEXT, &json!(name)));
    }
    let mut client = websocket(&master, "secrets?watch=1&timeoutSeconds=1", "any").await;
    assert_eq!(message(&mut client).await, (CLOSE, NORMAL_CLOSURE.to_vec()));
}

#[tokio::test]
async fn log_over_websocket_is_binary_or_base64() {
    let (master, mut session) = with_pod().await;
    for (protocol, kind, data) in [
        ("", BINARY, "hi"),
        ("binary.k8s.io", BINARY, "hi"),
        ("base64.binary.k8s.io", TEXT, "aGk="),
    ] {
        let client = websocket(&master, "pods/p/log?follow=true", protocol);
        let (mut client, mut agent) = tokio::join!(client, Stream::open(&master, &mut session));
        agent.say(output::Data::Stdout("hi".into())).await;
        assert_eq!(message(&mut client).await, (kind, Vec::new()));
        assert_eq!(message(&mut client).await, (kind, data.as_bytes().to_vec()));
        drop(client);
        assert_eq!(agent.hear().await, None, "the reader has gone");
    }
}

#[tokio::test]
async fn first_channel_protocol_does_not_report_success() {
    let (master, mut session) = with_pod().await;
    let client = websocket(&master, "pods/p/exec?command=echo&stdout=1", "channel.k8s.io");
    let (mut client, agent) = tokio::join!(client, Stream::open(&master, &mut session));
    agent.say(output::Data::Stdout("hi".into())).await;
    assert_eq!(message(&mut client).await, (BINARY, vec![1]));
    assert_eq!(message(&mut client).await, (BINARY, b"\x01hi".to_vec()));
    drop(agent);
    assert_eq!(message(&mut client).await, (CLOSE, NORMAL_CLOSURE.to_vec()));
}

#[tokio::test]
async fn proxy_rewrites_links_whatever_the_method() {
    let (master, mut session) = with_pod().await;
    let http = Http::new(&master);
    let base = "/api/v1/namespaces/default/pods/p/proxy";
    for method in [Method::DELETE, Method::OPTIONS, Method::PATCH, Method::POST, Method::PUT] {
        let request = http.request(method.clone(), base, &[], "");
        let pod = async {
            let mut stream = Stream::open(&master, &mut session).await;
            let Some(input::Data::Stdin(head)) = stream.hear().await else { panic!("{method}") };
            assert!(head.starts_with(format!("{method} / ").as_bytes()));
            let answer = "HTTP/1.1 200 OK\r\nContent-Type: text/html; charset=utf-8\r\n\
                          Content-Length: 11\r\n\r\n<a href=/x>";
            stream.say(output::Data::Stdout(answer.into())).await;
            stream
        };
        let (answer, _stream) = tokio::join!(http.send(request), pod);
        assert_eq!(answer, (StatusCode::OK, json!(format!("<a href={base}/x>"))));
    }
}

#[tokio::test]
async fn proxy_reaches_https_with_any_certificate() {
    let (master, mut session) = with_pod().await;
    let server = ExtensionServer::start(None, |received| json!(received.uri)).await;
    let pod = async {
        let mut stream = Stream::open(&master, &mut session).await;
        let mut port = TcpStream::connect(("127.0.0.1", server.port)).await.unwrap();
        loop {
            let mut read = Vec::new();
            tokio::select! {
                Some(input::Data::Stdin(data)) = stream.hear() => {
                    port.write_all(&data).await.unwrap();
                }
                Ok(1..) = port.read_buf(&mut read) => {
                    stream.say(output::Data::Stdout(read.into())).await;
                }
                else => std::future::pending::<()>().await,
            }
        }
    };
    let http = Http::new(&master);
    tokio::select! {
        answer = http.get("/api/v1/namespaces/default/pods/https:p:443/proxy/a") => {
            assert_eq!(answer, (StatusCode::OK, json!("/a")));
        }
        () = pod => {}
    }
}

/// Creates the Service `web`, whose port 80 (`http`) targets port 8080 of pod `p`, and the Service
/// `lonely` with no endpoints.
async fn services(master: &Master) {
    let service = |name: &str| {
        json!({
            "apiVersion": "v1", "kind": "Service",
            "metadata": {"name": name, "namespace": "default"},
            "spec": {"ports": [{"name": "http", "port": 80, "targetPort": 8080}]},
        })
    };
    let pod = json!({"kind": "Pod", "namespace": "default", "name": "p"});
    let endpoints = json!({
        "apiVersion": "v1", "kind": "Endpoints",
        "metadata": {"name": "web", "namespace": "default"},
        "subsets": [{
            "addresses": [{"ip": "10.1.0.1", "targetRef": pod}],
            "ports": [{"name": "http", "port": 8080}],
        }],
    });
    for object in [service("web"), service("lonely"), endpoints] {
        master.create(object).await;
    }
}

#[tokio::test]
async fn proxies_requests_to_pods_and_services() {
    let (master, mut session) = with_pod().await;
    services(&master).await;
    let http = Http::new(&master);
    for place in ["pods/p:8080", "services/web", "services/web:http", "services/http:web:80"] {
        let path = format!("/api/v1/namespaces/default/{place}/proxy/a%20b?watch=me");
        let headers = [
            ("authorization", "Bearer secret"),
            ("cookie", "a=1"),
            ("cookie", "b=2"),
            ("x-own", "2"),
        ];
        let request = http.request(Method::PUT, &path, &headers, "question");
        let pod = async {
            let mut stream = Stream::open(&master, &mut session).await;
            let mut heard = Vec::new();
            while !heard.ends_with(b"question") {
                let Some(input::Data::Stdin(data)) = stream.hear().await else { panic!("{place}") };
                heard.extend_from_slice(&data);
            }
            let answer = "HTTP/1.1 404 Not Found\r\nContent-Length: 6\r\n\r\nanswer";
            stream.say(output::Data::Stdout(answer.into())).await;
            (stream, String::from_utf8(heard).unwrap())
        };
        let ((head, answer), (mut stream, heard)) = tokio::join!(http.answer(request), pod);
        assert_eq!((head.status, answer), (StatusCode::NOT_FOUND, json!("answer")));
        let policy = head.headers["content-security-policy"].to_str().unwrap();
        assert!(policy.starts_with("sandbox ") && !policy.contains("same-origin"), "{policy}");
        assert!(heard.starts_with("PUT /a%20b?watch=me HTTP/1.1\r\n"), "{heard}");
        assert!(heard.contains("cookie: a=1; b=2\r\n"), "{heard}");
        assert!(heard.contains("x-own: 2\r\n") && !heard.contains("secret"), "{heard}");
        let Some(Kind::PortForward(options)) = &stream.request.kind else { panic!("{place}") };
        assert_eq!((stream.request.pod.as_str(), options.port), ("p", 8080), "{place}");
        assert_eq!(stream.hear().await, None, "the connection is for one request");
    }
}

#[tokio::test]
async fn proxy_errors_explain_the_cause() {
    let (master, mut session) = with_pod().await;
    services(&master).await;
    let http = Http::new(&master);
    let get = async |path: &str| http.get(&format!("/api/v1/namespaces/default/{path}")).await;
    // The agent closes the stream before sending a response.
    let (answer, _) = tokio::join!(get("pods/p:1/proxy/"), async {
        drop(Stream::open(&master, &mut session).await);
    });
    assert_eq!(expect(503, answer)["kind"], "Status");
    for (path, code, words) in [
        ("services/lonely/proxy/", 503, "no endpoints available for service \"lonely\""),
        ("services/web:81/proxy/", 503, "no service port \"81\" found"),
        ("services/ftp:web:/proxy/", 400, "other schemes are not supported"),
        ("pods/none/proxy/", 404, "pods \"none\" not found"),
        ("configmaps/a/proxy/", 404, "could not find the requested resource"),
    ] {
        expect_error(code, words, get(path).await);
    }
    // Redirects to add a trailing slash, so that a page's relative links resolve.
    assert_eq!(get("pods/p/proxy").await.0, StatusCode::MOVED_PERMANENTLY);
}

#[tokio::test]
async fn node_logs_need_their_own_permission() {
    let (master, mut session) = with_pod().await;
    let http = Http::new(&master);
    let url = |path: &str| format!("/api/v1/nodes/n1:10250/proxy/{path}");
    let rule = |resource: &str, name: &str| {
        json!({
            "apiGroups": [""], "resources": [resource], "resourceNames": [name], "verbs": ["get"],
        })
    };
    grant_rule(&master, "proxy", rule("nodes/proxy", "n1:10250")).await;
    for path in ["logs", "logs/", "logs//a", "%6cogs/a", "logs%2Fa", "logs/../metrics"] {
        let (code, status) = get_as_ann(&http, &url(path)).await;
        assert_eq!(code, StatusCode::FORBIDDEN, "{path}");
        assert!(status["message"].as_str().unwrap().contains("nodes/log"), "{status}");
    }
    grant_rule(&master, "log", rule("nodes/log", "n1")).await;
    assert_eq!(get_as_ann(&http, &url("logs/?query=")).await.0, StatusCode::BAD_REQUEST);
    let agent = async {
        let stream = Stream::open(&master, &mut session).await;
        assert!(matches!(&stream.request.kind, Some(Kind::NodeRead(it)) if it.path == "logs/a b"));
        stream.say(output::Data::Stdout(b"<html>\xff".to_vec().into())).await;
        stream.finish().await;
    };
    let get = http.request(Method::GET, &url("logs/a%20b"), &[("impersonate-user", "ann")], "");
    let ((head, body), ()) = tokio::join!(http.answer(get), agent);
    assert_eq!(body, "<html>");
    assert_eq!(head.headers["content-type"], "text/plain; charset=utf-8");
    assert_eq!(head.headers["x-content-type-options"], "nosniff");
}

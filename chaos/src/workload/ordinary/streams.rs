//! Streams of the ordinary clients: a watch, and an exec, a followed log and a port-forward that
//! carry numbered lines. None ends by itself, so each function returns only with an error.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;

use anyhow::{Context as _, Result, bail, ensure};
use futures::{AsyncBufReadExt as _, AsyncReadExt as _, SinkExt as _, StreamExt as _};
use http::{Method, StatusCode, header};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use kube::client::Body;
use quorate_testkit::image::WEB_IMAGE;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::handshake::client::generate_key;
use tokio_tungstenite::tungstenite::protocol::Role;

use super::{INTERVAL, LABEL, Session, request};
use crate::evidence::ordinary::{Event, Sequence, Stream, Verb};
use crate::target::Target;

const ECHO_PORT: u16 = 9_000;
/// Longer than any window. By default the server ends a watch after 30 to 60 minutes.
const WATCH_SECONDS: u32 = 7 * 24 * 3_600;

#[derive(Clone, Copy, PartialEq)]
enum PodStream {
    Exec,
    Log,
    PortForward,
}

impl PodStream {
    /// Updates this stream's history.
    fn record(self, session: &Session, update: impl FnOnce(&mut Stream<Sequence>)) {
        let name = match self {
            Self::Exec => "exec",
            Self::Log => "log",
            Self::PortForward => "port-forward",
        };
        update(session.history.lock().pod_streams.entry(name.to_owned()).or_default());
    }

    fn receive(self, session: &Session, data: &[u8]) {
        self.record(session, |stream| {
            stream.data.received += &String::from_utf8_lossy(data);
            stream.arrivals.push(session.clock.now());
        });
    }

    async fn run(self, session: Arc<Session>) {
        let Err(error) = match self {
            Self::Log => follow_log(&session).await,
            Self::Exec | Self::PortForward => echo(&session, self).await,
        };
        self.record(&session, |stream| stream.error = Some(describe(&session, &error)));
    }
}

/// Opens the watch and, if the cluster runs containers, the streams of a new pod.
pub(super) async fn start(session: &Arc<Session>, target: &Target) -> Result<JoinSet<()>> {
    // Tasks "pod stream" and "watch": they record a failure and exit.
    let mut tasks = JoinSet::new();
    if target.docker {
        session.call(Method::POST, "pods", Some(pod_manifest(&session.name))).await?;
        target.cluster().wait_pods_ready(&format!("{LABEL}={}", session.name), 1).await?;
        for stream in [PodStream::Exec, PodStream::Log, PodStream::PortForward] {
            // A stream that never opens must be in the history too.
            stream.record(session, |_| {});
            tasks.spawn(stream.run(Arc::clone(session)));
        }
    }
    let from = revision(&session.call(Method::GET, &session.objects(), None).await?)?;
    let session = Arc::clone(session);
    tasks.spawn(async move {
        let Err(error) = watch(&session, from).await;
        session.history.lock().watch.error = Some(describe(&session, &error));
    });
    Ok(tasks)
}

/// Records how many lines the pod has logged by now.
pub(super) async fn count_log_lines(session: &Session) -> Result<()> {
    let resource = format!("pods/{}/log?tailLines=1", session.name);
    // A line with a number is valid JSON.
    let last = session.call(Method::GET, &resource, None).await;
    let sent = serde_json::from_value(last.context("failed to read the pod's last log line")?)?;
    PodStream::Log.record(session, |stream| stream.data.sent = sent);
    Ok(())
}

/// An echo server that logs numbered lines in bursts, so that their timestamps are close or equal.
fn pod_manifest(name: &str) -> Value {
    let script = format!(
        "nc -ll -p {ECHO_PORT} -e /bin/cat >/dev/null 2>&1 & \
         i=1; while true; do seq $i $((i + 2)); i=$((i + 3)); sleep 0.05; done"
    );
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "labels": {"chaos": "ordinary", LABEL: name}},
        "spec": {
            "nodeName": "n1",
            "terminationGracePeriodSeconds": 1,
            "containers": [{
                "name": "echo",
                "image": WEB_IMAGE,
                "command": ["/bin/sh", "-c", script],
                "readinessProbe": {"tcpSocket": {"port": ECHO_PORT}, "periodSeconds": 1},
            }],
        },
    })
}

fn describe(session: &Session, error: &anyhow::Error) -> String {
    format!("{error:#} (at {:.1} s)", session.clock.now() as f64 / 1e9)
}

fn revision(object: &Value) -> Result<u64> {
    let version = object["metadata"]["resourceVersion"].as_str();
    Ok(version.with_context(|| format!("no resourceVersion in {object}"))?.parse()?)
}

async fn watch(session: &Session, from: u64) -> Result<Infallible> {
    let query = format!("&watch=true&resourceVersion={from}&timeoutSeconds={WATCH_SECONDS}");
    let request = request(&(session.objects() + &query)).body(Vec::new())?;
    let mut lines = pin!(session.client.request_stream(request).await?.lines());
    loop {
        let line = lines.next().await.context("closed by the server")??;
        let event: Value = serde_json::from_str(&line)?;
        let verb = match event["type"].as_str() {
            Some("ADDED") => Verb::Create,
            Some("MODIFIED") => Verb::Append,
            Some("DELETED") => Verb::Delete,
            _ => bail!("unexpected event {line}"),
        };
        let object = &event["object"];
        let id = object["imagePullSecrets"].as_array().and_then(|all| all.last()?["name"].as_str());
        let id = id.with_context(|| format!("no write ID in {line}"))?.to_owned();
        let watch = &mut session.history.lock().watch;
        watch.data.push(Event { verb, id, revision: revision(object)? });
        watch.arrivals.push(session.clock.now());
    }
}

async fn follow_log(session: &Session) -> Result<Infallible> {
    let request = request(&format!("pods/{}/log?follow=true", session.name)).body(Vec::new())?;
    let mut body = pin!(session.client.request_stream(request).await?);
    let mut buffer = vec![0; 4_096];
    loop {
        let length = body.read(&mut buffer).await?;
        ensure!(length > 0, "closed by the server");
        PodStream::Log.receive(session, &buffer[..length]);
    }
}

/// Sends lines to `cat` without waiting for their echo, so that data is in flight during a fault.
/// The first byte of a message is its channel; input is on channel 0.
async fn echo(session: &Session, stream: PodStream) -> Result<Infallible> {
    let (subresource, output_channel) = match stream {
        PodStream::Exec => ("exec?command=cat&stdin=true&stdout=true".to_owned(), 1),
        _ => (format!("portforward?ports={ECHO_PORT}"), 0),
    };
    let socket = connect(session, &format!("pods/{}/{subresource}", session.name)).await?;
    let (mut sink, mut source) = socket.split();
    let send = async {
        let mut sent = 0;
        while !session.stop.is_cancelled() {
            sent += 1;
            stream.record(session, |stream| stream.data.sent = sent);
            sink.send(Message::binary(format!("\0{sent}\n"))).await?;
            sleep(INTERVAL).await;
        }
        std::future::pending().await
    };
    let receive = async {
        // Both channels of a port-forward start with the port's number.
        let mut headers = if stream == PodStream::PortForward { 2 } else { 0 };
        loop {
            let message = source.next().await.context("closed by the server")??;
            ensure!(!message.is_close(), "closed by the server");
            let Message::Binary(message) = message else { continue };
            match message.split_first() {
                None | Some((_, [])) => {}
                Some((_, data)) if headers > 0 && data == ECHO_PORT.to_le_bytes() => headers -= 1,
                Some((&channel, data)) if channel == output_channel => {
                    stream.receive(session, data)
                }
                Some((channel, data)) => bail!("channel {channel}: {}", data.escape_ascii()),
            }
        }
    };
    tokio::select! {
        result = send => result,
        result = receive => result,
    }
}

async fn connect(session: &Session, resource: &str) -> Result<WebSocketStream<TokioIo<Upgraded>>> {
    let request = request(resource)
        .header(header::CONNECTION, "Upgrade")
        .header(header::UPGRADE, "websocket")
        .header(header::SEC_WEBSOCKET_VERSION, "13")
        .header(header::SEC_WEBSOCKET_KEY, generate_key())
        .header(header::SEC_WEBSOCKET_PROTOCOL, "v4.channel.k8s.io")
        .body(Body::empty())?;
    let response = session.client.send(request).await?;
    let status = response.status();
    ensure!(status == StatusCode::SWITCHING_PROTOCOLS, "the WebSocket upgrade failed: {status}");
    let connection = TokioIo::new(hyper::upgrade::on(response).await?);
    Ok(WebSocketStream::from_raw_socket(connection, Role::Client, None).await)
}

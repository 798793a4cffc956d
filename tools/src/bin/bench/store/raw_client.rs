//! Minimal gRPC client directly on HTTP/2, for the measured calls. Clients share the CPUs with the
//! servers, and a full gRPC client uses more CPU than a server needs to answer a read.

use std::future::poll_fn;

use anyhow::{Context, Result, ensure};
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use h2::client::SendRequest;
use h2::{RecvStream, SendStream};
use http::{HeaderMap, Request, StatusCode};
use prost::Message;
use quorate_proto::etcd::etcdserverpb as pb;

use super::client::Server;

/// Before each message: not compressed, and its length.
const PREFIX_BYTES: usize = 5;

/// A connection to an etcd API server, which many clients may share.
#[derive(Clone)]
pub struct RawClient {
    requests: SendRequest<Bytes>,
    put: Request<()>,
    range: Request<()>,
    watch: Request<()>,
}

impl RawClient {
    pub async fn connect(Server { url, tls, .. }: &Server) -> Result<Self> {
        let socket = tls.connect(url).await?;
        // Thousands of small answers at once are what a stream of watches asks for, and no attack.
        let mut settings = h2::client::Builder::new();
        settings.data_frame_budget(usize::MAX);
        let (requests, connection) = settings.handshake(socket).await?;
        // The task "connection": when it fails, so do the calls on it.
        tokio::spawn(connection);
        let request = |method| {
            Request::post(format!("{url}/etcdserverpb.{method}"))
                .header("content-type", "application/grpc")
                .header("te", "trailers")
                .body(())
        };
        let (put, range) = (request("KV/Put")?, request("KV/Range")?);
        Ok(Self { requests, put, range, watch: request("Watch/Watch")? })
    }

    pub async fn put(&mut self, request: &pb::PutRequest) -> Result<()> {
        self.call(self.put.clone(), request).await
    }

    pub async fn range(&mut self, request: &pb::RangeRequest) -> Result<()> {
        self.call(self.range.clone(), request).await
    }

    /// Opens a stream of watches, with what it asks for first.
    pub async fn watch(&mut self, requests: &[pb::WatchRequest]) -> Result<Watches> {
        let mut framed = BytesMut::new();
        for request in requests {
            frame(request, &mut framed)?;
        }
        poll_fn(|context| self.requests.poll_ready(context)).await?;
        let (response, mut open) = self.requests.send_request(self.watch.clone(), false)?;
        open.send_data(framed.freeze(), false)?;
        let response = response.await?;
        ensure!(response.status() == StatusCode::OK, "status {}", response.status());
        Ok(Watches { body: response.into_body(), part: BytesMut::new(), _open: open })
    }

    async fn call(&mut self, head: Request<()>, message: &impl Message) -> Result<()> {
        let mut framed = BytesMut::new();
        frame(message, &mut framed)?;
        poll_fn(|context| self.requests.poll_ready(context)).await?;
        let (response, mut body) = self.requests.send_request(head, false)?;
        body.send_data(framed.freeze(), true)?;
        let response = response.await?;
        ensure!(response.status() == StatusCode::OK, "status {}", response.status());
        let (head, body) = response.into_parts();
        let (bytes, trailers) = receive(body).await?;
        // A call that is refused at once has only one set of headers.
        succeeded(trailers.as_ref().unwrap_or(&head.headers))?;
        // Every answer has a header with the revision.
        ensure!(bytes > PREFIX_BYTES, "response too short: {bytes} bytes");
        Ok(())
    }
}

/// The answers to watches.
pub struct Watches {
    body: RecvStream,
    /// The beginning of the next message.
    part: BytesMut,
    /// The server ends the watches when this is dropped.
    _open: SendStream<Bytes>,
}

impl Watches {
    /// What has come together, at least one message.
    pub async fn next(&mut self) -> Result<Vec<pb::WatchResponse>> {
        let mut messages = Vec::new();
        while messages.is_empty() {
            let data = self.body.data().await.context("the stream ended")??;
            self.body.flow_control().release_capacity(data.len())?;
            self.part.extend_from_slice(&data);
            while let Some(length) = self.part.get(1..PREFIX_BYTES) {
                let length = u32::from_be_bytes(length.try_into()?) as usize;
                if self.part.len() < PREFIX_BYTES + length {
                    break;
                }
                self.part.advance(PREFIX_BYTES);
                messages.push(pb::WatchResponse::decode(self.part.split_to(length).freeze())?);
            }
        }
        Ok(messages)
    }
}

fn frame(message: &impl Message, framed: &mut BytesMut) -> Result<()> {
    let length = message.encoded_len();
    framed.reserve(PREFIX_BYTES + length);
    framed.put_u8(0);
    framed.put_u32(u32::try_from(length)?);
    Ok(message.encode(framed)?)
}

/// Reads to the end; returns the number of bytes.
async fn receive(mut body: RecvStream) -> Result<(usize, Option<HeaderMap>)> {
    let mut bytes = 0;
    while let Some(data) = body.data().await {
        let length = data?.len();
        body.flow_control().release_capacity(length)?;
        bytes += length;
    }
    Ok((bytes, body.trailers().await?))
}

fn succeeded(headers: &HeaderMap) -> Result<()> {
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or("none");
    ensure!(text("grpc-status") == "0", "{}: {}", text("grpc-status"), text("grpc-message"));
    Ok(())
}

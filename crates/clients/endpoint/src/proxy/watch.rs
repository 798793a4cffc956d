//! Watch resumption. Masters prefix each event with the watch's position. The proxy passes on whole
//! events only, and asks the next master to continue from the last one's position.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::HeaderValue;
use axum::http::request::Parts;
use axum::response::Response;
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use quorate_proto::failover::WATCH_POSITION;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _};
use tokio::time::sleep;
use tokio_util::io::StreamReader;

use super::error::ProxyError;
use super::retry::{Exchange, Policy};
use super::route;
use super::upstream::Upstream;

/// Several times the largest object.
const MAX_LINE_BYTES: u64 = 32 << 20;
/// Keeps a master that ends every watch at once from causing a busy loop.
const RESUME_DELAY: Duration = Duration::from_millis(20);
/// The start of an event that ends its watch.
const ERROR_EVENT: &[u8] = b"{\"type\":\"ERROR\"";

type Lines = StreamReader<BoxStream<'static, io::Result<Bytes>>, Bytes>;

pub(super) async fn serve(upstream: Arc<Upstream>, request: Parts) -> Result<Response, ProxyError> {
    let seconds = route::values(&request.uri, "timeoutSeconds").find_map(|it| it.parse().ok());
    let lifetime =
        seconds.filter(|seconds| *seconds > 0).map_or(Duration::MAX, Duration::from_secs);
    let expired = sleep(lifetime);
    let mut exchange = Exchange::new(upstream, request, Policy::Open);
    exchange.headers().insert(WATCH_POSITION, HeaderValue::from_static(""));
    let (master, mut response) = exchange.send().await?;
    // Errors and the responses of extension servers have no position.
    let Some(position) = response.headers_mut().remove(WATCH_POSITION) else { return Ok(response) };
    exchange.headers().insert(WATCH_POSITION, position);
    exchange.policy = Policy::Resume;
    Ok(response.map(|body| {
        let watch = Box::new(Watch { exchange, master, lines: lines(body) });
        let events = futures::stream::unfold(Some(watch), |watch| async {
            let mut watch = watch?;
            let event = watch.next().await?;
            let rest = (!event.starts_with(ERROR_EVENT)).then_some(watch);
            Some((io::Result::Ok(event), rest))
        });
        Body::from_stream(events.take_until(expired))
    }))
}

fn lines(body: Body) -> Lines {
    StreamReader::new(body.into_data_stream().map_err(io::Error::other).boxed())
}

struct Watch {
    exchange: Exchange,
    master: String,
    lines: Lines,
}

impl Watch {
    /// The next event; `None` if the watch cannot continue. Clients then open a new one.
    async fn next(&mut self) -> Option<Bytes> {
        loop {
            let (mut line, mut limited) = (Vec::new(), (&mut self.lines).take(MAX_LINE_BYTES));
            tokio::select! {
                biased;
                _ = limited.read_until(b'\n', &mut line) => {}
                () = self.exchange.upstream.masters.monitor.is_superseded(&self.master) => {}
            }
            if limited.limit() == 0 {
                return None;
            }
            if !line.ends_with(b"\n") {
                Box::pin(self.resume()).await?;
                continue;
            }
            // A master that no longer has the position says only that.
            if line.starts_with(ERROR_EVENT) {
                return Some(line.into());
            }
            let space = line.iter().position(|byte| *byte == b' ')?;
            self.exchange
                .headers()
                .insert(WATCH_POSITION, HeaderValue::from_bytes(&line[..space]).ok()?);
            let event = Bytes::from(line).slice(space + 1..);
            if event != "\n" {
                return Some(event);
            }
        }
    }

    async fn resume(&mut self) -> Option<()> {
        sleep(RESUME_DELAY).await;
        let resumed = self.exchange.send().await;
        let (master, response) =
            resumed.inspect_err(|error| tracing::warn!(%error, "failed to resume watch")).ok()?;
        response.status().is_success().then(|| {
            (self.master, self.lines) = (master, lines(response.into_body()));
        })
    }
}

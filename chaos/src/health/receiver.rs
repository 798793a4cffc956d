//! Webhook receiver: records the masters' notifications, on a real or a simulated socket.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use parking_lot::Mutex;
use quorate_host::{Listener, Stream};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::evidence::health::Notification;
use crate::history::Clock;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_REQUEST_BYTES: u64 = 1 << 20;

type Log = Arc<Mutex<Vec<Notification>>>;

/// Serves until it is dropped.
pub(super) struct Receiver {
    log: Log,
    _task: JoinSet<()>,
}

impl Receiver {
    pub(super) fn start(listener: Listener, clock: Clock) -> Self {
        let (log, mut task) = (Log::default(), JoinSet::new());
        let shared = Arc::clone(&log);
        // Task "receiver": if it fails, the masters report NotificationFailing.
        task.spawn(async move {
            let mut requests = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                requests.spawn(timeout(REQUEST_TIMEOUT, serve(stream, clock, Arc::clone(&shared))));
            }
        });
        Self { log, _task: task }
    }

    pub(super) fn received(&self) -> Vec<Notification> {
        self.log.lock().clone()
    }
}

async fn serve(mut stream: Stream, clock: Clock, log: Log) -> Result<()> {
    let mut request = BufReader::new((&mut stream).take(MAX_REQUEST_BYTES));
    let (mut line, mut length) = (String::new(), 0_u64);
    while line != "\r\n" {
        line.clear();
        let read = request.read_line(&mut line).await?;
        ensure!(read > 0, "the request ends in its headers");
        if let Some(value) = line.to_ascii_lowercase().strip_prefix("content-length:") {
            length = value.trim().parse()?;
        }
    }
    let mut body = String::new();
    request.take(length).read_to_string(&mut body).await?;
    log.lock().push(Notification { at: clock.now(), body });
    stream.write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n").await?;
    Ok(stream.shutdown().await?)
}

#[cfg(test)]
#[path = "receiver_test.rs"]
mod tests;

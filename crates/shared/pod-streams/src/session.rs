//! SPDY server session: multiplexes the streams that a client opens over any byte transport.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{Sink, SinkExt as _, Stream, StreamExt as _};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::AbortOnDropHandle;

use super::PING_INTERVAL;
use super::spdy::{self, Decoder, Encoder, Frame, Headers};

/// Chunks buffered per stream before the whole session blocks.
const CHUNK_BUFFER: usize = 32;
/// Bytes buffered for all streams together; larger than the largest frame.
const MAX_BUFFERED_BYTES: usize = 8 << 20;
/// Outgoing frames buffered before the sender blocks.
const FRAME_BUFFER: usize = 32;
/// Streams that are not done with, two for each forwarded connection; a client that opens more is
/// cut off.
const MAX_STREAMS: usize = 1024;
/// Bytes in one frame that we send.
const MAX_DATA: usize = 32 * 1024;
/// How long the client may take to read the last frames.
const FINISH_TIMEOUT: Duration = Duration::from_secs(10);
/// ID of this server's pings; server IDs are even.
const PING_ID: u32 = 2;

/// What a client sends on a stream. Each piece has its part of [`MAX_BUFFERED_BYTES`] until it is taken.
pub(super) struct Data(mpsc::Receiver<(Bytes, OwnedSemaphorePermit)>);

impl Data {
    /// The next piece; none when the client has ended its side.
    pub async fn recv(&mut self) -> Option<Bytes> {
        self.0.recv().await.map(|(piece, _)| piece)
    }
}

/// A stream that the client has opened.
pub(super) struct SpdyStream {
    pub headers: Headers,
    pub data: Data,
    pub writer: Writer,
    /// Cancelled when the client wants nothing more of the stream, or when this is dropped.
    pub over: CancellationToken,
    _over: DropGuard,
    _permit: OwnedSemaphorePermit,
}

impl SpdyStream {
    /// A header, whatever the case of its name.
    pub fn header(&self, name: &str) -> &str {
        let named = self.headers.iter().find(|(key, _)| key.eq_ignore_ascii_case(name));
        named.map_or("", |(_, value)| value)
    }
}

/// Our side of a stream. Sending fails silently when the session is over: its end is told by the
/// client's side.
#[derive(Clone)]
pub(super) struct Writer {
    stream: u32,
    frames: mpsc::Sender<Bytes>,
}

impl Writer {
    pub async fn send(&self, data: &[u8]) {
        for piece in data.chunks(MAX_DATA) {
            let _ = self.frames.send(spdy::data(self.stream, piece, false)).await;
        }
    }

    /// Nothing more comes from us.
    pub async fn finish(&self) {
        let _ = self.frames.send(spdy::data(self.stream, &[], true)).await;
    }

    /// The stream is of no use any more.
    pub async fn reset(&self) {
        let _ = self.frames.send(spdy::reset(self.stream)).await;
    }
}

/// A session; dropping it ends the connection.
pub(super) struct Session {
    opened: mpsc::Receiver<SpdyStream>,
    frames: mpsc::Sender<Bytes>,
    reader: AbortOnDropHandle<()>,
    writer: AbortOnDropHandle<()>,
}

impl Session {
    /// Speaks SPDY over a connection.
    pub fn start<I, E, O>(input: I, output: O) -> Self
    where
        I: Stream<Item = Result<Bytes, E>> + Unpin + Send + 'static,
        E: Send,
        O: Sink<Bytes> + Unpin + Send + 'static,
    {
        let (frames, queue) = mpsc::channel(FRAME_BUFFER);
        let (sender, opened) = mpsc::channel(CHUNK_BUFFER);
        let replies = frames.clone();
        // Tasks "SPDY in" and "SPDY out": end with the connection or the session; what fails is
        // the peer's matter, and whoever reads streams sees them end.
        let reader = tokio::spawn(async move {
            if let Err(error) = read(input, &replies, &sender).await {
                tracing::debug!(%error, "closed SPDY session after a protocol error");
            }
        });
        let writer = tokio::spawn(write(queue, output));
        let (reader, writer) = (AbortOnDropHandle::new(reader), AbortOnDropHandle::new(writer));
        Self { opened, frames, reader, writer }
    }

    /// The next stream that the client opens; none when the connection is over.
    pub async fn accept(&mut self) -> Option<SpdyStream> {
        tokio::select! {
            stream = self.opened.recv() => stream,
            // What is sent does not arrive any more.
            () = self.frames.closed() => None,
        }
    }

    /// Ends the session when everything is sent that waits. All streams must be dropped before.
    pub async fn finish(self) {
        let Self { opened, frames, reader, writer } = self;
        drop((opened, frames, reader));
        let _ = tokio::time::timeout(FINISH_TIMEOUT, writer).await;
    }
}

async fn write<O: Sink<Bytes> + Unpin>(mut queue: mpsc::Receiver<Bytes>, mut output: O) {
    loop {
        let frame = match tokio::time::timeout(PING_INTERVAL, queue.recv()).await {
            Ok(Some(frame)) => frame,
            Ok(None) => break,
            Err(_) => spdy::ping(PING_ID),
        };
        if output.send(frame).await.is_err() {
            return;
        }
    }
    // Best effort: the client has all that was to be said.
    let _ = output.close().await;
}

/// What the reader knows of a stream.
struct Open {
    /// None when the client has ended its side.
    data: Option<mpsc::Sender<(Bytes, OwnedSemaphorePermit)>>,
    over: CancellationToken,
}

async fn read<I, E>(
    mut input: I,
    frames: &mpsc::Sender<Bytes>,
    opened: &mpsc::Sender<SpdyStream>,
) -> Result<(), spdy::SpdyError>
where
    I: Stream<Item = Result<Bytes, E>> + Unpin,
{
    let mut decoder = Decoder::default();
    let mut encoder = Encoder::default();
    let permits = Arc::new(Semaphore::new(MAX_STREAMS));
    let room = Arc::new(Semaphore::new(MAX_BUFFERED_BYTES));
    let mut streams: HashMap<u32, Open> = HashMap::new();
    while let Some(Ok(bytes)) = input.next().await {
        decoder.push(&bytes);
        while let Some(frame) = decoder.next()? {
            match frame {
                Frame::Open { stream, headers, fin } => {
                    let Ok(permit) = Arc::clone(&permits).try_acquire_owned() else {
                        return Err(spdy::SpdyError::Malformed("too many open streams"));
                    };
                    streams.retain(|_, open| !open.over.is_cancelled());
                    let (sender, data) = mpsc::channel(CHUNK_BUFFER);
                    let over = CancellationToken::new();
                    let open = Open { data: (!fin).then_some(sender), over: over.clone() };
                    streams.insert(stream, open);
                    let _ = frames.send(encoder.reply(stream)?).await;
                    let writer = Writer { stream, frames: frames.clone() };
                    let guard = over.clone().drop_guard();
                    let new = SpdyStream {
                        headers,
                        data: Data(data),
                        writer,
                        over,
                        _over: guard,
                        _permit: permit,
                    };
                    if opened.send(new).await.is_err() {
                        return Ok(());
                    }
                }
                Frame::Data { stream, data, fin } => {
                    let Some(open) = streams.get_mut(&stream) else { continue };
                    // A frame's length has 24 bits, and nobody closes the semaphore.
                    let length = u32::try_from(data.len()).unwrap_or(u32::MAX);
                    if let Some(sender) = &open.data
                        && length > 0
                        && let Ok(part) = Arc::clone(&room).acquire_many_owned(length).await
                    {
                        // Whoever read it may have stopped: then it is nobody's.
                        let _ = sender.send((data, part)).await;
                    }
                    if fin {
                        open.data = None;
                    }
                }
                Frame::Reset { stream } => {
                    if let Some(open) = streams.remove(&stream) {
                        open.over.cancel();
                    }
                }
                // One of ours has come back.
                Frame::Ping { id: PING_ID } => {}
                Frame::Ping { id } => drop(frames.send(spdy::ping(id)).await),
                Frame::GoAway => return Ok(()),
            }
        }
    }
    Ok(())
}

#[cfg(test)]
#[path = "session_test.rs"]
mod tests;

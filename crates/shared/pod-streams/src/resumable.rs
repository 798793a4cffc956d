//! Resumable stream: delivers messages in both directions exactly once and in order, over a succession
//! of *links*. A link is a byte stream from the failover proxy or the Rust client, through one master,
//! to an agent.
//!
//! Each end numbers its messages and keeps them until the peer's consumer has taken them. On a new link
//! it sends all that it keeps, and the peer drops those that it has. The size of that replay buffer is
//! also the flow-control window, so an end can always read its link.

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use bytes::{BufMut as _, Bytes, BytesMut};
use futures::{Stream, StreamExt as _};
use prost::Message;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::codec::LengthDelimitedCodec;

/// How long a stream survives without a link.
pub const RESUME_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout of the opening and the closing handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// A sender waits while this many bytes are unacknowledged.
const WINDOW_BYTES: usize = 512 << 10;
const MAX_FRAME_BYTES: usize = 256 << 10;
/// What a message counts beyond its length, so that empty ones fill the window too.
const OVERHEAD_BYTES: usize = 64;

/// Why a link has ended before its stream.
#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    /// The stream can continue on another link.
    #[error("the connection broke: {0}")]
    Broken(#[from] io::Error),
    /// The stream cannot continue.
    #[error("{0}")]
    Fatal(&'static str),
}

/// The agent's side of a link's handshake. `instance` is a random number that names its state of the
/// stream. The proxy's confirmation proves that the request is not one that a frozen master has delayed,
/// which would otherwise run a finished command again.
///
/// # Errors
/// When the proxy does not confirm.
pub async fn offer(
    link: &mut (impl AsyncRead + AsyncWrite + Unpin),
    instance: u64,
) -> io::Result<()> {
    let exchange = async {
        link.write_u64(instance).await?;
        link.flush().await?;
        link.read_u8().await.map(drop)
    };
    timeout(HANDSHAKE_TIMEOUT, exchange).await?
}

/// The proxy's side of [`offer`]. It pins the first instance in `pinned`, and confirms no other.
///
/// # Errors
/// When the link breaks, or the agent has lost the stream.
pub async fn confirm(
    link: &mut (impl AsyncRead + AsyncWrite + Unpin),
    pinned: &mut Option<u64>,
) -> Result<(), LinkError> {
    let instance = timeout(HANDSHAKE_TIMEOUT, link.read_u64()).await.map_err(io::Error::from)??;
    if *pinned.get_or_insert(instance) != instance {
        return Err(LinkError::Fatal(
            "the node's agent has restarted, or the stream was disconnected for too long",
        ));
    }
    link.write_u8(1).await?;
    Ok(link.flush().await?)
}

/// Splits what a client writes to a link into its confirmation and whole frames, so that
/// [`abort_frame`] can follow any item.
pub fn whole_frames<R: AsyncRead + Unpin + Send + 'static>(
    link: R,
) -> impl Stream<Item = Bytes> + Send + 'static {
    futures::stream::unfold((link, false), |(mut link, is_confirmed)| async move {
        let mut item = BytesMut::new();
        if is_confirmed {
            let length = link.read_u32().await.ok()?;
            item.put_u32(length);
            item.put_bytes(0, usize::try_from(length).ok()?);
            link.read_exact(&mut item[size_of::<u32>()..]).await.ok()?;
        } else {
            item.put_u8(link.read_u8().await.ok()?);
        }
        Some((item.freeze(), (link, true)))
    })
}

/// What a master sends to the agent on behalf of a client that has gone.
#[must_use]
pub fn abort_frame() -> Bytes {
    let mut buffer = BytesMut::new();
    Frame { close: true, abort: true, ..Frame::default() }.write(&mut buffer);
    buffer.freeze()
}

/// On the wire, each frame follows its length as 32 bits, big-endian.
#[derive(Clone, Message)]
struct Frame {
    /// Counts from 1. 0: the frame only acknowledges or closes.
    #[prost(uint64, tag = "1")]
    sequence: u64,
    /// Absent in the last numbered frame of a stream.
    #[prost(bytes = "bytes", optional, tag = "2")]
    message: Option<Bytes>,
    /// The sender's consumer has taken all messages up to this one.
    #[prost(uint64, tag = "3")]
    acknowledged: u64,
    /// The sender wants nothing more.
    #[prost(bool, tag = "4")]
    close: bool,
    /// With `close`: the consumer gets no time to take the remaining messages.
    #[prost(bool, tag = "5")]
    abort: bool,
}

impl Frame {
    fn cost(&self) -> usize {
        OVERHEAD_BYTES + self.message.as_ref().map_or(0, Bytes::len)
    }

    fn write(&self, buffer: &mut BytesMut) {
        buffer.put_u32(u32::try_from(self.encoded_len()).unwrap_or(u32::MAX));
        // The buffer grows as needed, so encoding cannot fail.
        let _ = self.encode(buffer);
    }
}

/// One end of a stream. The stream is over when either end's producer or consumer is dropped.
pub struct Resumable<Out, In> {
    outgoing: mpsc::Receiver<Out>,
    incoming: mpsc::Sender<In>,
    replay: VecDeque<Frame>,
    replay_bytes: usize,
    sent: u64,
    sent_last: bool,
    /// Received messages that the consumer has not taken, with their costs.
    inbox: VecDeque<(In, usize)>,
    inbox_bytes: usize,
    received: u64,
    aborted: bool,
}

impl<Out: Message, In: Message + Default> Resumable<Out, In> {
    /// An end that sends `outgoing`, and delivers to `incoming`.
    #[must_use]
    pub fn new(outgoing: mpsc::Receiver<Out>, incoming: mpsc::Sender<In>) -> Self {
        Self {
            outgoing,
            incoming,
            replay: VecDeque::new(),
            replay_bytes: 0,
            sent: 0,
            sent_last: false,
            inbox: VecDeque::new(),
            inbox_bytes: 0,
            received: 0,
            aborted: false,
        }
    }

    /// Uses `link` until the stream is over; [`Self::finish`] follows. Cancel-safe.
    ///
    /// # Errors
    /// When the link ends first.
    pub async fn run(
        &mut self,
        link: impl AsyncRead + AsyncWrite + Send + 'static,
    ) -> Result<(), LinkError> {
        let (reader, mut writer) = tokio::io::split(link);
        let mut frames =
            LengthDelimitedCodec::builder().max_frame_length(MAX_FRAME_BYTES).new_read(reader);
        let (mut buffer, mut unflushed) = (BytesMut::new(), false);
        self.replay.iter().for_each(|frame| frame.write(&mut buffer));
        // The last link may have lost an acknowledgement.
        let mut unacknowledged = WINDOW_BYTES;
        let incoming = self.incoming.clone();
        loop {
            let has_space = buffer.len() < WINDOW_BYTES;
            if has_space && unacknowledged >= WINDOW_BYTES / 4 {
                let acknowledged = self.received - self.inbox.len() as u64;
                Frame { acknowledged, ..Frame::default() }.write(&mut buffer);
                unacknowledged = 0;
            }
            let may_send = has_space && !self.sent_last && self.replay_bytes < WINDOW_BYTES;
            let may_write = unflushed || !buffer.is_empty();
            tokio::select! {
                biased;
                Ok(permit) = incoming.reserve(), if !self.inbox.is_empty() => {
                    if let Some((message, cost)) = self.inbox.pop_front() {
                        permit.send(message);
                        self.inbox_bytes -= cost;
                        unacknowledged += cost;
                    }
                }
                message = self.outgoing.recv(), if may_send => self.send(message, &mut buffer),
                wrote = write_or_flush(&mut writer, &mut buffer), if may_write => unflushed = wrote?,
                frame = frames.next() => {
                    let frame = frame.unwrap_or_else(|| Err(io::ErrorKind::UnexpectedEof.into()))?;
                    if !self.receive(frame.freeze())? {
                        break;
                    }
                }
                () = incoming.closed() => break,
            }
        }
        Frame { close: true, ..Frame::default() }.write(&mut buffer);
        // Task "close link": if it fails, the peer gives up after the resume timeout.
        tokio::spawn(timeout(HANDSHAKE_TIMEOUT, async move {
            writer.write_all(&buffer).await?;
            writer.flush().await?;
            // Closing with unread data would reset the connection, and lose the frame.
            while let Some(Ok(frame)) = frames.next().await
                && !Frame::decode(frame).is_ok_and(|frame| frame.close)
            {}
            io::Result::Ok(())
        }));
        Ok(())
    }

    /// Delivers what has been received, and then `last`, unless the stream was aborted.
    pub async fn finish(self, last: Option<In>) {
        if self.aborted {
            return;
        }
        let Self { mut outgoing, incoming, inbox, .. } = self;
        let deliver = async move {
            for message in inbox.into_iter().map(|(message, _)| message).chain(last) {
                if incoming.send(message).await.is_err() {
                    return;
                }
            }
        };
        // A producer whose channel closed would give up before the consumer has read everything.
        tokio::join!(deliver, async { while outgoing.recv().await.is_some() {} });
    }

    fn send(&mut self, message: Option<Out>, buffer: &mut BytesMut) {
        self.sent += 1;
        self.sent_last = message.is_none();
        let message = message.map(|message| message.encode_to_vec().into());
        let frame = Frame { sequence: self.sent, message, ..Frame::default() };
        frame.write(buffer);
        self.replay_bytes += frame.cost();
        self.replay.push_back(frame);
    }

    /// Returns whether the stream continues.
    fn receive(&mut self, frame: Bytes) -> Result<bool, LinkError> {
        let malformed = |_| LinkError::Fatal("the peer sent a malformed frame");
        let frame = Frame::decode(frame).map_err(malformed)?;
        while let Some(done) = self.replay.pop_front_if(|kept| kept.sequence <= frame.acknowledged)
        {
            self.replay_bytes -= done.cost();
        }
        if frame.sequence <= self.received {
            self.aborted = frame.abort;
            return Ok(!frame.close);
        }
        if frame.sequence != self.received + 1 || self.inbox_bytes >= WINDOW_BYTES {
            return Err(LinkError::Fatal("the peer sent a frame outside the window"));
        }
        let Some(message) = &frame.message else { return Ok(false) };
        // A copy, because a slice would keep the whole read buffer allocated.
        self.inbox.push_back((In::decode(&message[..]).map_err(malformed)?, frame.cost()));
        self.inbox_bytes += frame.cost();
        self.received += 1;
        Ok(true)
    }
}

/// Writes a part of `buffer`, or flushes if it is empty. Returns whether a flush is due. Cancel-safe.
async fn write_or_flush(
    writer: &mut (impl AsyncWrite + Unpin),
    buffer: &mut BytesMut,
) -> io::Result<bool> {
    if buffer.is_empty() {
        return writer.flush().await.map(|()| false);
    }
    match writer.write_buf(buffer).await? {
        0 => Err(io::ErrorKind::WriteZero.into()),
        _ => Ok(true),
    }
}

#[cfg(test)]
#[path = "resumable_test.rs"]
mod tests;

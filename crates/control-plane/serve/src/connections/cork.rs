//! Write coalescing, like `TCP_CORK`: all output from one poll of a connection is sent in one
//! write.
//!
//! h2 flushes after every frame with 256 or more bytes of data. That costs a system call, a TLS
//! record and a client wake-up per response, even when a dozen are ready.

use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, BufWriter, ReadBuf};

/// Maximum buffered output: one full TLS record.
const BUFFER_BYTES: usize = 16 << 10;

/// A connection with write coalescing. Clones share the connection.
pub(super) struct Corked<I>(Arc<Mutex<Stream<I>>>);

struct Stream<I> {
    io: BufWriter<I>,
    corked: bool,
}

impl<I> Clone for Corked<I> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<I: AsyncWrite + Unpin> Corked<I> {
    /// Starts uncorked, so writes pass straight through.
    pub fn new(io: I) -> Self {
        let io = BufWriter::with_capacity(BUFFER_BYTES, io);
        Self(Arc::new(Mutex::new(Stream { io, corked: false })))
    }

    /// Starts buffering. Afterwards only [`Self::flushing`] flushes, so all writes must come from
    /// the future passed to it. Do not use for HTTP/1.1, whose connections move to other tasks on
    /// upgrade.
    pub fn cork(&self) {
        self.0.lock().corked = true;
    }

    /// Runs `writer` and flushes after each poll. `writer` must write with the waker it is polled
    /// with, because a full socket stores only one waker.
    pub async fn flushing<T>(&self, writer: impl Future<Output = T>) -> io::Result<T> {
        let mut writer = pin!(writer);
        let turn = |context: &mut Context<'_>| {
            let ended = writer.as_mut().poll(context);
            let stream = &mut *self.0.lock();
            // Ignore the flush result once the writer is done: a graceful close has already flushed
            // in its shutdown, and any other close does not wait for the client.
            if stream.corked
                && let Poll::Ready(Err(error)) = Pin::new(&mut stream.io).poll_flush(context)
                && ended.is_pending()
            {
                return Poll::Ready(Err(error));
            }
            ended.map(Ok)
        };
        std::future::poll_fn(turn).await
    }
}

impl<I: AsyncRead + AsyncWrite + Unpin> AsyncRead for Corked<I> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.lock().io).poll_read(context, buffer)
    }
}

impl<I: AsyncWrite + Unpin> AsyncWrite for Corked<I> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match &mut *self.0.lock() {
            Stream { io, corked: true } => Pin::new(io).poll_write_vectored(context, slices),
            Stream { io, .. } => Pin::new(io.get_mut()).poll_write_vectored(context, slices),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut *self.0.lock() {
            Stream { corked: true, .. } => Poll::Ready(Ok(())),
            Stream { io, .. } => Pin::new(io).poll_flush(context),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.lock().io).poll_shutdown(context)
    }
}

#[cfg(test)]
#[path = "cork_test.rs"]
mod tests;

//! A connection that its server can sever, whichever task holds it at that moment.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

type Reason = Pin<Box<dyn Future<Output = String> + Send>>;

/// A stream whose reads and writes fail once a future has resolved. Unlike cancelling the task that
/// serves a connection, this also ends connections that were upgraded and moved to another task.
pub struct Severable<S> {
    stream: S,
    /// `Err`: why it was severed.
    until: Result<Reason, String>,
}

impl<S> Severable<S> {
    /// `until` resolves to the reason.
    pub fn new(stream: S, until: impl Future<Output = String> + Send + 'static) -> Self {
        Self { stream, until: Ok(Box::pin(until)) }
    }

    fn stream(&mut self, context: &mut Context<'_>) -> io::Result<Pin<&mut S>>
    where
        S: Unpin,
    {
        if let Ok(until) = &mut self.until
            && let Poll::Ready(reason) = until.as_mut().poll(context)
        {
            self.until = Err(reason);
        }
        match &self.until {
            Ok(_) => Ok(Pin::new(&mut self.stream)),
            Err(reason) => Err(io::Error::new(io::ErrorKind::ConnectionAborted, reason.clone())),
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Severable<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.get_mut().stream(context)?.poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Severable<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().stream(context)?.poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().stream(context)?.poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn a_waiting_read_and_later_writes_fail() {
        let ((near, mut far), (sever, severed)) = (tokio::io::duplex(8), oneshot::channel());
        let mut near = Severable::new(near, async { severed.await.unwrap() });
        far.write_u8(1).await.unwrap();
        assert_eq!(near.read_u8().await.unwrap(), 1);
        let (read, ()) = tokio::join!(near.read_u8(), async {
            sever.send("revoked".to_owned()).unwrap();
        });
        assert_eq!(read.unwrap_err().to_string(), "revoked");
        assert_eq!(near.write_u8(2).await.unwrap_err().to_string(), "revoked");
    }
}

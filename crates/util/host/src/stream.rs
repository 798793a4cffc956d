//! TCP connections.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::simulator;

/// A byte stream.
pub trait Io: AsyncRead + AsyncWrite + Send + Sync + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Sync + Unpin> Io for S {}

/// A TCP connection.
pub enum Stream {
    Real(TcpStream),
    Simulated(Box<dyn Io>),
}

impl Stream {
    /// Connects to a host name or an IP address, with or without brackets, and turns Nagle's
    /// algorithm off.
    ///
    /// # Errors
    /// If the name cannot be resolved, or the connection fails.
    pub async fn connect(host: &str, port: u16) -> io::Result<Self> {
        let host = host.trim_matches(['[', ']']);
        let stream = match simulator() {
            Some(simulator) => Self::Simulated(simulator.connect(host, port).await?),
            None => Self::Real(TcpStream::connect((host, port)).await?),
        };
        stream.configure(|socket| socket.set_nodelay(true))?;
        Ok(stream)
    }

    /// Sets socket options, which a simulated connection does not have.
    ///
    /// # Errors
    /// Those of `set`.
    pub fn configure(&self, set: impl FnOnce(&TcpStream) -> io::Result<()>) -> io::Result<()> {
        match self {
            Self::Real(socket) => set(socket),
            Self::Simulated(_) => Ok(()),
        }
    }

    /// Waits for the next byte, and returns it without consuming it. `None` if the connection has
    /// ended, or is simulated.
    pub async fn peek_byte(&self) -> Option<u8> {
        let Self::Real(socket) = self else { return None };
        let mut byte = [0];
        matches!(socket.peek(&mut byte).await, Ok(1)).then_some(byte[0])
    }

    fn io(self: Pin<&mut Self>) -> Pin<&mut dyn Io> {
        Pin::new(match self.get_mut() {
            Self::Real(socket) => socket,
            Self::Simulated(io) => io.as_mut(),
        })
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.io().poll_read(context, buffer)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.io().poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.io().poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            Self::Real(socket) => socket.is_write_vectored(),
            Self::Simulated(io) => io.is_write_vectored(),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.io().poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.io().poll_shutdown(context)
    }
}

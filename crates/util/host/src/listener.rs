//! Listening TCP sockets.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::{fmt, io};

use tokio::net::{TcpListener, TcpStream};

use crate::stream::Stream;

/// A simulated listening socket.
pub trait Accept: fmt::Debug + Send + Sync {
    /// # Errors
    /// If the socket is closed.
    fn local_addr(&self) -> io::Result<SocketAddr>;

    fn poll_accept(&self, context: &mut Context<'_>) -> Poll<io::Result<(Stream, SocketAddr)>>;
}

/// A bound socket that belongs to no runtime yet.
#[derive(Debug)]
pub enum Bound {
    Real(std::net::TcpListener),
    Simulated(Arc<dyn Accept>),
}

impl From<std::net::TcpListener> for Bound {
    fn from(socket: std::net::TcpListener) -> Self {
        Self::Real(socket)
    }
}

impl Bound {
    /// # Errors
    /// Those of `getsockname`.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Real(socket) => socket.local_addr(),
            Self::Simulated(socket) => socket.local_addr(),
        }
    }

    /// Duplicates the socket. The port stays open until all duplicates are dropped.
    ///
    /// # Errors
    /// If the process has no free file descriptor.
    pub fn try_clone(&self) -> io::Result<Self> {
        match self {
            Self::Real(socket) => socket.try_clone().map(Self::Real),
            Self::Simulated(socket) => Ok(Self::Simulated(Arc::clone(socket))),
        }
    }

    /// Sets the length of the accept queue.
    ///
    /// # Errors
    /// Those of `listen`.
    pub fn set_backlog(&self, backlog: i32) -> io::Result<()> {
        match self {
            Self::Real(socket) => socket2::SockRef::from(socket).listen(backlog),
            Self::Simulated(_) => Ok(()),
        }
    }

    /// Registers the socket with the current runtime.
    ///
    /// # Errors
    /// If the runtime cannot poll it.
    pub fn register(self) -> io::Result<Listener> {
        match self {
            Self::Real(socket) => {
                socket.set_nonblocking(true)?;
                TcpListener::from_std(socket).map(Listener::Real)
            }
            Self::Simulated(socket) => Ok(Listener::Simulated(socket)),
        }
    }
}

/// A listening socket of one runtime.
#[derive(Debug)]
pub enum Listener {
    Real(TcpListener),
    Simulated(Arc<dyn Accept>),
}

impl Listener {
    pub fn poll_accept(&self, context: &mut Context<'_>) -> Poll<io::Result<(Stream, SocketAddr)>> {
        match self {
            Self::Real(socket) => {
                socket.poll_accept(context).map_ok(|(stream, from)| (Stream::Real(stream), from))
            }
            Self::Simulated(socket) => socket.poll_accept(context),
        }
    }

    /// Cancel safe.
    ///
    /// # Errors
    /// Typically if the process has no free file descriptor.
    pub async fn accept(&self) -> io::Result<(Stream, SocketAddr)> {
        poll_fn(|context| self.poll_accept(context)).await
    }

    /// Takes up to `limit` connections from the accept queue, including those that the runtime has
    /// not noticed yet, and closes the socket.
    #[must_use]
    pub fn drain(self, limit: usize) -> Vec<(Stream, SocketAddr)> {
        match self {
            Self::Real(socket) => {
                let Ok(socket) = socket.into_std() else { return Vec::new() };
                let accept = || {
                    // The socket is non-blocking, so iteration stops when the queue is empty.
                    let (stream, from) = socket.accept().ok()?;
                    stream.set_nonblocking(true).ok()?;
                    Some((Stream::Real(TcpStream::from_std(stream).ok()?), from))
                };
                std::iter::from_fn(accept).take(limit).collect()
            }
            Self::Simulated(socket) => {
                let accept = || match socket.poll_accept(&mut Context::from_waker(Waker::noop())) {
                    Poll::Ready(accepted) => accepted.ok(),
                    Poll::Pending => None,
                };
                std::iter::from_fn(accept).take(limit).collect()
            }
        }
    }
}

//! Makes a port refuse connections from the moment its listener is dropped.

use std::io;
use std::net::{Shutdown, SocketAddr};
use std::ops::Deref;
use std::os::fd::AsFd;

use socket2::SockRef;
use tokio::net::TcpListener;

/// Closing a listener is not enough: a child process that another thread is starting holds a copy
/// of the descriptor until its `exec`, and the port accepts connections for that long.
pub(super) fn stop_listening(listener: &impl AsFd) {
    // It fails only if the socket no longer listens.
    let _ = SockRef::from(listener).shutdown(Shutdown::Both);
}

/// Calls [`stop_listening`] when it is dropped.
#[derive(Debug)]
pub(super) struct Listener(TcpListener);

impl Listener {
    pub(super) async fn bind(address: SocketAddr) -> io::Result<Self> {
        TcpListener::bind(address).await.map(Self)
    }
}

impl Deref for Listener {
    type Target = TcpListener;

    fn deref(&self) -> &TcpListener {
        &self.0
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        stop_listening(&self.0);
    }
}

#[cfg(test)]
#[path = "listener_test.rs"]
mod tests;

//! Runs code inside another network namespace. A socket stays in the namespace in which it was
//! opened.

use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::{AsRawFd as _, RawFd};
use std::sync::Arc;
use std::time::Duration;

use nix::sched::{CloneFlags, setns, unshare};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// A network namespace, which exists at least as long as this handle.
pub struct Namespace(Arc<File>);

impl Namespace {
    /// Opens the network namespace of a process.
    pub fn of_process(pid: impl Into<i64>) -> io::Result<Self> {
        Ok(Self(Arc::new(File::open(format!("/proc/{}/ns/net", pid.into()))?)))
    }

    /// Creates an empty network namespace.
    pub async fn create() -> io::Result<Self> {
        on_own_thread(|| {
            unshare(CloneFlags::CLONE_NEWNET)?;
            Ok(Self(Arc::new(File::open("/proc/thread-self/ns/net")?)))
        })
        .await
    }

    pub fn descriptor(&self) -> RawFd {
        self.0.as_raw_fd()
    }

    /// Runs `work` inside the namespace. It may block, and may create Tokio sockets.
    pub async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let file = Arc::clone(&self.0);
        on_own_thread(move || {
            setns(&*file, CloneFlags::CLONE_NEWNET)?;
            work()
        })
        .await
    }
}

/// Runs `work` on a dedicated thread. A pooled thread cannot be used, because it would never return
/// to the host's namespace.
async fn on_own_thread<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let (sender, receiver) = tokio::sync::oneshot::channel();
    let runtime = tokio::runtime::Handle::current();
    std::thread::Builder::new().name("netns".into()).spawn(move || {
        let _context = runtime.enter();
        let _ = sender.send(work());
    })?;
    receiver.await.map_err(io::Error::other)?
}

/// Connects to a loopback port in a process's network namespace, for port-forward.
///
/// # Errors
/// If the namespace cannot be entered or the connection fails.
pub async fn connect_inside(pid: i64, port: u16) -> io::Result<tokio::net::TcpStream> {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let connect = move || std::net::TcpStream::connect_timeout(&address, CONNECT_TIMEOUT);
    let stream = Namespace::of_process(pid)?.run(connect).await?;
    stream.set_nonblocking(true)?;
    stream.set_nodelay(true)?;
    tokio::net::TcpStream::from_std(stream)
}

//! Work inside another network namespace. A socket stays in the namespace that it was opened in.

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
    /// That of a process.
    pub fn of_process(pid: impl Into<i64>) -> io::Result<Self> {
        Ok(Self(Arc::new(File::open(format!("/proc/{}/ns/net", pid.into()))?)))
    }

    /// A new, empty one.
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

    /// Runs `work` inside. It may block, and may create Tokio's sockets.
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

/// The thread never returns to the node's network, so it cannot be one of a pool.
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

/// Connects to a port on the loopback address of a process's network, for port-forward.
///
/// # Errors
/// When the network cannot be entered, or nobody listens.
pub async fn connect_inside(pid: i64, port: u16) -> io::Result<tokio::net::TcpStream> {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let connect = move || std::net::TcpStream::connect_timeout(&address, CONNECT_TIMEOUT);
    let stream = Namespace::of_process(pid)?.run(connect).await?;
    stream.set_nonblocking(true)?;
    stream.set_nodelay(true)?;
    tokio::net::TcpStream::from_std(stream)
}

//! Network namespace entry: creates sockets inside a pod or on a simulated host.

use std::fs::File;
use std::io;
use std::path::Path;

use nix::sched::{CloneFlags, setns};

/// Runs `f` in the network namespace of the process `pid`, and blocks until it returns. Sockets
/// that `f` creates stay in that namespace, whichever thread uses them later. Needs root.
///
/// `f` runs on a new thread without a Tokio context, so it must create `std` or `socket2` sockets.
pub fn in_namespace<T: Send>(pid: u32, f: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    in_namespace_at(Path::new(&format!("/proc/{pid}/ns/net")), f)
}

/// The same for the namespace that the file `path` refers to.
pub(crate) fn in_namespace_at<T: Send>(
    path: &Path,
    f: impl FnOnce() -> io::Result<T> + Send,
) -> io::Result<T> {
    let failed = |error: io::Error| {
        let text = format!("failed to enter the network namespace {}: {error}", path.display());
        io::Error::new(error.kind(), text)
    };
    let namespace = File::open(path).map_err(failed)?;
    std::thread::scope(|scope| {
        // Thread "netns": setns affects only this thread, which exits with `f`.
        let thread =
            std::thread::Builder::new().name("netns".into()).spawn_scoped(scope, || {
                setns(&namespace, CloneFlags::CLONE_NEWNET)
                    .map_err(|errno| failed(errno.into()))?;
                f()
            })?;
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

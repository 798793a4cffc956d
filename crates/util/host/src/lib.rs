//! Sockets, threads and disk waits of a process, and the identity of its machine.
//!
//! They come from the operating system, unless a [`Simulator`] is installed. Masters, agents' sessions
//! and the client library get them here, so that the simulator runs the code that users run. Clocks and
//! random numbers need no such seam: the simulator replaces them below the standard library.

mod binary;
mod grpc;
mod identity;
mod listener;
mod stream;
mod thread;
mod tick;

use std::io;
use std::path::Path;
use std::pin::Pin;
use std::sync::OnceLock;

use futures::future::BoxFuture;
use tokio::runtime::Handle;

pub use binary::installed_binary;
#[cfg(target_os = "linux")]
pub use binary::is_binary_replaced;
pub use grpc::Dial;
#[cfg(target_os = "linux")]
pub use identity::runs_in_unit;
pub use identity::{boot_id, file_id, system_file};
pub use listener::{Accept, Bound, Listener};
pub use stream::{Io, Stream};
pub use thread::{
    Thread, blocking_io, blocking_recv, blocking_send, parallelism, sleep, spawn_blocking,
    spawn_event_loop, spawn_thread,
};
pub use tick::{next_tick, tick};

static SIMULATOR: OnceLock<Box<dyn Simulator>> = OnceLock::new();

/// A simulated operating system. Each call is on behalf of the simulated process that is running.
pub trait Simulator: Send + Sync {
    fn connect(&self, host: &str, port: u16) -> BoxFuture<'static, io::Result<Box<dyn Io>>>;

    /// The runtime that stands for the process's auxiliary threads.
    fn background(&self) -> Handle;

    /// Starts a thread, which may wait only through [`Self::block_on`].
    fn spawn_thread(&self, work: Box<dyn FnOnce() + Send>);

    /// Blocks a thread of [`Self::spawn_thread`] while the rest of the simulation runs.
    fn block_on(&self, future: Pin<&mut dyn Future<Output = ()>>);

    /// Blocks such a thread until the files in `directory` are durable.
    ///
    /// # Errors
    /// If the disk fails.
    fn sync(&self, directory: &Path) -> io::Result<()>;

    fn free_bytes(&self) -> u64;

    fn boot_id(&self) -> String;
}

/// Replaces the operating system for the rest of this process. Only the first call has an effect.
pub fn install(simulator: Box<dyn Simulator>) {
    SIMULATOR.get_or_init(|| simulator);
}

fn simulator() -> Option<&'static dyn Simulator> {
    SIMULATOR.get().map(Box::as_ref)
}

/// Declares that the caller has synced files in `directory`. On a simulated disk this is the call that
/// takes time, hangs or fails; on a real one it does nothing. Must not be called with a lock held.
///
/// # Errors
/// If a simulated disk fails.
pub fn synced(directory: &Path) -> io::Result<()> {
    simulator().map_or(Ok(()), |simulator| simulator.sync(directory))
}

/// The free space of a simulated disk; `None` outside the simulator.
#[must_use]
pub fn simulated_free_bytes() -> Option<u64> {
    simulator().map(Simulator::free_bytes)
}

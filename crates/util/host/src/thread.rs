//! Threads, and the ways in which they may wait.

use std::io;
use std::pin::pin;
use std::time::Duration;

use tokio::sync::mpsc::error::SendError;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;

use crate::{Simulator, simulator};

/// The number of CPUs of every simulated machine, so that a seed does not depend on the real one.
const SIMULATED_CPUS: usize = 2;

/// Handle to a thread. Dropping it detaches the thread.
#[derive(Debug)]
pub struct Thread(Joinable);

#[derive(Debug)]
enum Joinable {
    Real(std::thread::JoinHandle<()>),
    /// Receives a message unless the thread panics.
    Simulated(oneshot::Receiver<()>),
}

impl Thread {
    /// Blocks until the thread has exited.
    ///
    /// # Errors
    /// If it panicked.
    pub fn join(self) -> io::Result<()> {
        let returned = match self.0 {
            Joinable::Real(thread) => thread.join().is_ok(),
            Joinable::Simulated(exit) => {
                simulator().is_some_and(|simulator| block_on(simulator, exit).is_ok())
            }
        };
        if returned { Ok(()) } else { Err(io::Error::other("the thread panicked")) }
    }
}

/// Starts a thread. It may wait only through the functions of this crate.
///
/// # Errors
/// If the thread cannot be created.
pub fn spawn_thread(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<Thread> {
    let thread = match simulator() {
        Some(simulator) => Joinable::Simulated(spawn_simulated(simulator, work)),
        None => Joinable::Real(std::thread::Builder::new().name(name.into()).spawn(work)?),
    };
    Ok(Thread(thread))
}

/// Runs `task`, and the tasks that it spawns, on a thread that has timers but polls no sockets.
///
/// # Errors
/// If the thread cannot be created.
pub fn spawn_event_loop(
    name: &str,
    task: impl Future<Output = ()> + Send + 'static,
) -> io::Result<()> {
    if let Some(simulator) = simulator() {
        simulator.background().spawn(task);
        return Ok(());
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
    spawn_thread(name, move || runtime.block_on(task)).map(drop)
}

/// Like [`tokio::task::spawn_blocking`]. `work` may wait only through the functions of this crate.
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    // Boxed, so that tokio's task code is compiled once for each `T` and not for each caller.
    spawn_boxed(Box::new(work))
}

/// Runs file or socket operations with [`spawn_blocking`].
///
/// # Errors
/// If `work` fails or panics.
pub async fn blocking_io<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    spawn_blocking(work).await?
}

fn spawn_boxed<T: Send + 'static>(work: Box<dyn FnOnce() -> T + Send>) -> JoinHandle<T> {
    let Some(simulator) = simulator() else { return tokio::task::spawn_blocking(work) };
    let result = spawn_simulated(simulator, work);
    // A panic of the thread becomes one of the task, as with tokio.
    tokio::spawn(async {
        result.await.unwrap_or_else(|lost| std::panic::resume_unwind(Box::new(lost)))
    })
}

fn spawn_simulated<T: Send + 'static>(
    simulator: &dyn Simulator,
    work: impl FnOnce() -> T + Send + 'static,
) -> oneshot::Receiver<T> {
    let (sender, result) = oneshot::channel();
    simulator.spawn_thread(Box::new(move || drop(sender.send(work()))));
    result
}

/// Like [`mpsc::Receiver::blocking_recv`].
pub fn blocking_recv<T>(receiver: &mut mpsc::Receiver<T>) -> Option<T> {
    match simulator() {
        Some(simulator) => block_on(simulator, receiver.recv()),
        None => receiver.blocking_recv(),
    }
}

/// Like [`mpsc::Sender::blocking_send`].
///
/// # Errors
/// If the receiver is gone.
pub fn blocking_send<T>(sender: &mpsc::Sender<T>, value: T) -> Result<(), SendError<T>> {
    match simulator() {
        Some(simulator) => block_on(simulator, sender.send(value)),
        None => sender.blocking_send(value),
    }
}

/// Like [`std::thread::sleep`].
pub fn sleep(duration: Duration) {
    match simulator() {
        Some(simulator) => block_on(simulator, tokio::time::sleep(duration)),
        None => std::thread::sleep(duration),
    }
}

/// The number of CPUs that this process may use.
#[must_use]
pub fn parallelism() -> usize {
    match simulator() {
        Some(_) => SIMULATED_CPUS,
        None => std::thread::available_parallelism().map_or(1, usize::from),
    }
}

fn block_on<T>(simulator: &dyn Simulator, future: impl Future<Output = T>) -> T {
    let mut output = None;
    simulator.block_on(pin!(async { output = Some(future.await) }));
    output.unwrap_or_else(|| unreachable!("the simulator polls a future until it is ready"))
}

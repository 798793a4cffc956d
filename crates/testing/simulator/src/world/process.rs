//! A simulated process: three tokio runtimes with paused clocks, which can be frozen separately.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::Result;
use futures::FutureExt as _;
use futures::future::LocalBoxFuture;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::{JoinHandle, LocalSet};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::machine::{Condition, Machine, Threads};
use super::system;

static NEXT_PID: AtomicU32 = AtomicU32::new(1);

/// What a machine runs.
pub type Program = Arc<dyn Fn(Launch) -> LocalBoxFuture<'static, Result<()>> + Send + Sync>;

/// What a program gets at each start.
pub struct Launch {
    /// The machine's files. The path differs at each start.
    pub directory: PathBuf,
    /// Whether the data disk is missing.
    pub empty_disk: bool,
    /// The runtime for Raft.
    pub raft: Handle,
    /// Cancelled by SIGTERM.
    pub terminate: CancellationToken,
}

/// A runtime, and the reading of its clock when the world began.
struct EventLoop {
    runtime: Runtime,
    origin: Instant,
}

impl EventLoop {
    fn new() -> Result<Self> {
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build()?;
        let origin = runtime.block_on(async { Instant::now() });
        let event_loop = Self { runtime, origin };
        event_loop.runtime.block_on(event_loop.jump_to(system::now_ms()));
        Ok(event_loop)
    }

    /// Sets the clock forward at once, so that timers that were missed fire late and together.
    async fn jump_to(&self, ms: u64) {
        let behind = (self.origin + Duration::from_millis(ms)) - Instant::now();
        if !behind.is_zero() {
            tokio::time::advance(behind).await;
        }
    }

    /// Lets the other tasks run. A paused clock advances only when all of them are idle.
    async fn pass(&self, tick: Range<u64>) {
        self.jump_to(tick.start).await;
        tokio::time::sleep_until(self.origin + Duration::from_millis(tick.end)).await;
    }
}

pub(super) struct Process {
    machine: Arc<Machine>,
    pid: u32,
    exit: JoinHandle<Result<()>>,
    terminate: CancellationToken,
    terminated_at: Option<u64>,
    /// Holds the program's main function.
    local: LocalSet,
    main: EventLoop,
    raft: EventLoop,
    /// Beacons, and the tasks that stand for blocking threads.
    background: EventLoop,
}

impl Process {
    pub(super) fn start<F: Future<Output = Result<()>> + 'static>(
        machine: &Arc<Machine>,
        program: impl FnOnce(Launch) -> F,
    ) -> Result<Self> {
        let pid = NEXT_PID.fetch_add(1, Ordering::Relaxed);
        let (main, raft, background) = (EventLoop::new()?, EventLoop::new()?, EventLoop::new()?);
        let terminate = CancellationToken::new();
        machine.disk().flush()?;
        machine.set_pid(Some(pid));
        let launch = Launch {
            directory: machine.directory(),
            empty_disk: machine.has(&Condition::EmptyDisk),
            raft: raft.runtime.handle().clone(),
            terminate: terminate.clone(),
        };
        let local = LocalSet::new();
        let exit = local.spawn_local(program(launch));
        let (machine, terminated_at) = (Arc::clone(machine), None);
        Ok(Self { machine, pid, exit, terminate, terminated_at, local, main, raft, background })
    }

    /// Runs the threads that are not frozen for one tick. `first` selects the one that begins.
    pub(super) fn run(&mut self, tick: Range<u64>, first: u8) {
        if self.machine.is_frozen(Threads::All) {
            return;
        }
        self.enter();
        for turn in 0..3 {
            let (event_loop, threads) = match (first % 3 + turn) % 3 {
                0 => (&self.main, Threads::Main),
                1 => (&self.raft, Threads::Raft),
                _ => (&self.background, Threads::All),
            };
            if self.machine.is_frozen(threads) {
                continue;
            }
            let pass = event_loop.pass(tick.clone());
            if threads == Threads::Main {
                self.local.block_on(&event_loop.runtime, pass);
            } else if event_loop.runtime.metrics().num_alive_tasks() > 0 {
                event_loop.runtime.block_on(pass);
            }
        }
    }

    pub(super) fn terminate(&mut self, now: u64) {
        self.terminated_at.get_or_insert(now);
        self.terminate.cancel();
    }

    pub(super) fn terminated_at(&self) -> Option<u64> {
        self.terminated_at
    }

    /// The result of the main function, once it has returned.
    pub(super) fn exit(&mut self) -> Option<Result<()>> {
        if !self.exit.is_finished() {
            return None;
        }
        (&mut self.exit).now_or_never().map(|joined| joined?)
    }

    fn enter(&self) {
        system::enter(&self.machine, self.pid, self.background.runtime.handle());
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The tasks are dropped with the runtimes, and must close this machine's sockets.
        self.enter();
        self.machine.set_pid(None);
        let _runtime = self.main.runtime.enter();
        drop(std::mem::take(&mut self.local));
    }
}

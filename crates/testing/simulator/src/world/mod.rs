//! The simulated world: machines, their processes, the network between them, and time.
//!
//! Time advances in ticks. In each, packets that are due are delivered, and every runtime that is not
//! frozen runs until it is idle. Only one thread runs at any moment, and computing takes no time.

mod disk;
mod machine;
mod network;
mod ports;
mod process;
mod synced_log;
mod system;
mod thread;
pub mod trace;

use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use tokio::sync::oneshot;

pub use disk::DiskFault;
pub use machine::{Condition, Direction, Imposed, Machine, Stop, Threads};
pub use network::LinkFault;
use network::Network;
pub use ports::listen;
use process::Process;
pub use process::{Launch, Program};

/// How long a supervisor waits before it restarts a process that has exited.
const RESTART_DELAY_MS: u64 = 200;
/// How long a process may take to exit after SIGTERM before it is killed.
const STOP_TIMEOUT_MS: u64 = 20_000;

/// The speed of the world without faults.
#[derive(Clone, Copy, Debug)]
pub struct Physics {
    /// The length of a tick. A packet, or a message between threads, takes up to that long.
    pub tick_ms: u64,
    /// The longest additional delay of a packet.
    pub jitter_ms: u64,
    /// The longest fsync.
    pub sync_ms: u64,
    /// The additional delay of a packet between two zones.
    pub zone_ms: u64,
}

struct Slot {
    machine: Arc<Machine>,
    process: Option<Process>,
    /// No process starts before this time.
    restart_at: u64,
}

/// There is one world per operating system process, because it replaces that process's clocks.
pub struct World {
    slots: Vec<Slot>,
    network: Network,
    physics: Physics,
    random: StdRng,
}

impl World {
    /// Creates machines with these names, and their disks below `directory`.
    pub fn new(seed: u64, physics: Physics, names: &[String], directory: &Path) -> Result<Self> {
        let mut random = StdRng::seed_from_u64(seed);
        let mut net = network::stack();
        let mut slots = Vec::new();
        for (number, name) in (1..).zip(names) {
            let address = Ipv4Addr::new(10, 0, 0, number).into();
            let machine = Machine::new(name, address, net.add_host(address), directory)?;
            slots.push(Slot { machine, process: None, restart_at: 0 });
        }
        let machines = slots.iter().map(|slot| Arc::clone(&slot.machine)).collect();
        let network = Network::new(net, machines, physics, random.random());
        system::install(random.random(), physics);
        Ok(Self { slots, network, physics, random })
    }

    pub fn machines(&self) -> Vec<Arc<Machine>> {
        self.slots.iter().map(|slot| Arc::clone(&slot.machine)).collect()
    }

    /// Runs `script` on the last machine until it returns, then kills all processes. `None` if it
    /// panicked.
    pub fn run<T: 'static>(mut self, script: impl Future<Output = T> + 'static) -> Option<T> {
        let (sender, mut result) = oneshot::channel();
        let slot = self.slots.last_mut()?;
        let main = |_| async move {
            drop(sender.send(script.await));
            Ok(())
        };
        slot.process = Some(Process::start(&slot.machine, main).ok()?);
        let output = loop {
            self.tick();
            match result.try_recv() {
                Err(oneshot::error::TryRecvError::Empty) => {}
                ended => break ended.ok(),
            }
        };
        for index in 0..self.slots.len() {
            self.end(index, Stop::Kill);
        }
        output
    }

    fn tick(&mut self) {
        let now = system::now_ms();
        for index in 0..self.slots.len() {
            self.supervise(index, now);
        }
        self.network.deliver(now);
        let mut running: Vec<_> =
            self.slots.iter_mut().filter_map(|s| s.process.as_mut()).collect();
        running.shuffle(&mut self.random);
        let end = now + self.physics.tick_ms;
        for process in running {
            process.run(now..end, self.random.random());
        }
        self.network.collect(end, None);
        system::set_now_ms(end);
    }

    /// Does the work of the kernel and of systemd: delivers signals, and starts and reaps processes.
    fn supervise(&mut self, index: usize, now: u64) {
        let slot = &mut self.slots[index];
        let signal = slot.machine.take_signal();
        match (&mut slot.process, signal) {
            (process, Some(stop @ (Stop::Kill | Stop::PowerLoss))) => {
                if process.is_some() {
                    let what = if stop == Stop::Kill { "killed" } else { "lost power" };
                    trace::note(&slot.machine.name, what);
                }
                self.end(index, stop);
            }
            (Some(process), Some(Stop::Terminate)) => process.terminate(now),
            (Some(process), None) => {
                if let Some(exit) = process.exit() {
                    slot.machine.record_exit(exit, process.terminated_at().is_some());
                    slot.restart_at = now + RESTART_DELAY_MS;
                    self.end(index, Stop::Kill);
                } else if process.terminated_at().is_some_and(|at| now > at + STOP_TIMEOUT_MS) {
                    trace::event(&slot.machine.name, "ignored SIGTERM, and was killed");
                    self.end(index, Stop::Kill);
                }
            }
            (None, _) => {
                let Some(program) = slot.machine.runnable().filter(|_| now >= slot.restart_at)
                else {
                    return;
                };
                match Process::start(&slot.machine, |launch| program(launch)) {
                    Ok(process) => slot.process = Some(process),
                    Err(error) => panic!("failed to start a simulated process: {error:#}"),
                }
                trace::event(&slot.machine.name, "started");
            }
        }
    }

    /// Ends a machine's process without letting it write or send anything more.
    fn end(&mut self, index: usize, stop: Stop) {
        let Slot { machine, process, .. } = &mut self.slots[index];
        let power_loss = stop == Stop::PowerLoss;
        // Destructors run although a dead process has none, so the machine continues on a copy.
        let forked = machine.disk().fork();
        drop(process.take());
        let updated = forked.and_then(|old| {
            // What is left is removed with the world's directory.
            drop(std::fs::remove_dir_all(old));
            if power_loss { machine.disk().lose_unsynced(&mut self.random) } else { Ok(()) }
        });
        if let Err(error) = updated {
            panic!("failed to update the simulated disk of {}: {error}", machine.name);
        }
        self.network.collect(system::now_ms(), power_loss.then_some(machine.address));
        self.network.forget_connections(machine.address);
    }
}

/// Simulated time since the world began.
pub fn elapsed() -> Duration {
    Duration::from_millis(system::now_ms())
}

/// The name of the machine whose code is running.
pub fn current_machine() -> String {
    system::current().map(|(machine, _)| machine.name.clone()).unwrap_or_default()
}

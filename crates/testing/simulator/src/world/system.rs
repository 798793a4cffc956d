//! The operating system that simulated processes see, and the record of which of them is running.

use std::io;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use quorate_host::{Io, Simulator};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::runtime::Handle;
use turmoil_net::shim::tokio::net::TcpStream;

use super::machine::{Condition, Machine};
use super::{DiskFault, Physics, disk, thread};

/// What a correct wall clock shows when the world begins: 1 January 2030.
const START_MS: u64 = 1_893_456_000_000;

static NOW_MS: AtomicU64 = AtomicU64::new(0);
/// The machine whose code is running, and its process's background runtime.
static CURRENT: Mutex<Option<(Arc<Machine>, Handle)>> = Mutex::new(None);

pub(super) fn now_ms() -> u64 {
    NOW_MS.load(Ordering::Relaxed)
}

pub(super) fn set_now_ms(now: u64) {
    NOW_MS.store(now, Ordering::Relaxed);
}

pub(super) fn current() -> Option<(Arc<Machine>, Handle)> {
    CURRENT.lock().clone()
}

/// Makes sockets, the wall clock and statics those of this process.
pub(super) fn enter(machine: &Arc<Machine>, pid: u32, background: &Handle) {
    turmoil_net::set_current(machine.host);
    turmoil::set_wall_clock((START_MS + now_ms()).saturating_add_signed(machine.clock_offset_ms()));
    quorate_process_local::enter(pid as usize);
    *CURRENT.lock() = Some((Arc::clone(machine), background.clone()));
}

pub(super) fn install(seed: u64, physics: Physics) {
    let random = Mutex::new(StdRng::seed_from_u64(seed));
    quorate_host::install(Box::new(System { random, physics }));
}

struct System {
    random: Mutex<StdRng>,
    physics: Physics,
}

impl System {
    fn running() -> (Arc<Machine>, Handle) {
        current().unwrap_or_else(|| unreachable!("only simulated processes make system calls"))
    }

    /// How long a new thread waits for a CPU: usually not at all.
    fn scheduling_delay(&self) -> Duration {
        let mut random = self.random.lock();
        Duration::from_millis(match random.random_range(0..100) {
            0 => random.random_range(10..100),
            1..10 => random.random_range(1..10),
            _ => 0,
        })
    }
}

impl Simulator for System {
    fn connect(&self, host: &str, port: u16) -> BoxFuture<'static, io::Result<Box<dyn Io>>> {
        let address = host.parse::<std::net::IpAddr>();
        Box::pin(async move {
            let address = address.map_err(|_| io::Error::other("the simulator has no DNS"))?;
            let stream = TcpStream::connect(std::net::SocketAddr::new(address, port)).await?;
            Ok(Box::new(stream) as Box<dyn Io>)
        })
    }

    fn background(&self) -> Handle {
        Self::running().1
    }

    fn spawn_thread(&self, work: Box<dyn FnOnce() + Send>) {
        let delay = self.scheduling_delay();
        self.background().spawn(async move {
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
            thread::Coroutine::start(work).await;
        });
    }

    fn block_on(&self, future: Pin<&mut dyn Future<Output = ()>>) {
        thread::block_on(future);
    }

    fn sync(&self, directory: &Path) -> io::Result<()> {
        let latency = self.random.lock().random_range(0..=self.physics.sync_ms);
        disk::sync(&Self::running().0, directory, Duration::from_millis(latency))
    }

    fn free_bytes(&self) -> u64 {
        if Self::running().0.has(&Condition::Disk(DiskFault::Full)) { 64 << 20 } else { 64 << 30 }
    }

    fn boot_id(&self) -> String {
        let machine = Self::running().0;
        format!("{}-{}", machine.name, machine.disk().power_losses())
    }
}

//! A simulated machine: what it runs, and the faults that it suffers.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, MutexGuard};
use turmoil_net::HostId;

use super::disk::{Disk, DiskFault};
use super::network::LinkFault;
use super::process::Program;
use super::trace;

/// How a process is stopped, from the mildest way to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stop {
    Terminate,
    Kill,
    /// Loses unsynced writes, and closes no connection.
    PowerLoss,
}

/// The threads of a process that get no CPU.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Threads {
    All,
    /// The API server, the caches and the controllers.
    Main,
    Raft,
}

/// The packets that a link fault affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    Both,
    Inbound,
    Outbound,
}

/// Something that is wrong with a machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Condition {
    /// The process is stopped, and is not started again.
    Down(Stop),
    Frozen(Threads),
    Link {
        peers: Vec<IpAddr>,
        direction: Direction,
        fault: LinkFault,
    },
    Disk(DiskFault),
    /// The process is restarted without its data disk.
    EmptyDisk,
    /// A file is damaged, so the process may restart itself.
    Damaged,
    ClockOffset {
        seconds: i64,
    },
}

#[derive(Default)]
struct State {
    program: Option<Program>,
    conditions: BTreeMap<u64, Condition>,
    next_condition: u64,
    signal: Option<Stop>,
    pid: Option<u32>,
    /// Whether the running process has had a reason to exit.
    may_exit: bool,
    is_retiring: bool,
    unexpected_exits: Vec<String>,
}

impl State {
    fn has_reason_to_exit(&self) -> bool {
        let is_fatal = |it: &Condition| {
            matches!(
                it,
                Condition::EmptyDisk | Condition::Disk(DiskFault::Failing | DiskFault::Full)
            )
        };
        self.conditions.values().any(is_fatal)
    }

    fn signal(&mut self, stop: Stop) {
        self.signal = self.signal.max(Some(stop));
    }
}

pub struct Machine {
    pub name: String,
    pub address: IpAddr,
    pub zone: OnceLock<char>,
    pub(super) host: HostId,
    state: Mutex<State>,
    disk: Mutex<Disk>,
}

/// Heals a [`Condition`] when dropped.
pub struct Imposed {
    machine: Arc<Machine>,
    id: u64,
}

impl Drop for Imposed {
    fn drop(&mut self) {
        let mut state = self.machine.state.lock();
        if state.conditions.remove(&self.id) == Some(Condition::EmptyDisk) {
            state.signal(Stop::Kill);
        }
    }
}

impl Machine {
    pub(super) fn new(
        name: &str,
        address: IpAddr,
        host: HostId,
        parent: &Path,
    ) -> io::Result<Arc<Self>> {
        let disk = Mutex::new(Disk::new(parent.join(name))?);
        Ok(Arc::new(Self {
            name: name.to_owned(),
            address,
            zone: OnceLock::new(),
            host,
            state: Mutex::default(),
            disk,
        }))
    }

    /// Whether both machines have a zone, and not the same.
    pub fn is_remote_from(&self, other: &Self) -> bool {
        self.zone.get().zip(other.zone.get()).is_some_and(|(own, other)| own != other)
    }

    /// Where the machine's files are, until its process ends.
    pub fn directory(&self) -> PathBuf {
        self.disk().directory()
    }

    /// The data directory below [`Self::directory`].
    pub fn data_directory(&self) -> PathBuf {
        self.directory().join("data")
    }

    /// Makes the files durable as they are now.
    pub fn flush_disk(&self) -> io::Result<()> {
        self.disk().flush()
    }

    /// Starts `program`, and restarts it whenever it exits.
    pub fn install(&self, program: Program) {
        self.state.lock().program = Some(program);
    }

    /// Starts no further process.
    pub fn uninstall(&self) {
        self.state.lock().program = None;
    }

    /// From now on, no exit counts as unexpected.
    pub fn expect_exits(&self) {
        self.state.lock().is_retiring = true;
    }

    #[must_use]
    pub fn impose(self: &Arc<Self>, condition: Condition) -> Imposed {
        let mut state = self.state.lock();
        match condition {
            Condition::Down(stop) => state.signal(stop),
            Condition::EmptyDisk => state.signal(Stop::Kill),
            _ => {}
        }
        let id = state.next_condition;
        state.next_condition += 1;
        state.conditions.insert(id, condition);
        state.may_exit |= state.has_reason_to_exit();
        Imposed { machine: Arc::clone(self), id }
    }

    /// All that is wrong with it now.
    pub fn conditions(&self) -> Vec<Condition> {
        self.state.lock().conditions.values().cloned().collect()
    }

    /// The ID of the running process. No two processes have the same.
    pub fn pid(&self) -> Option<u32> {
        self.state.lock().pid
    }

    /// The reasons of the exits that nothing had called for.
    pub fn unexpected_exits(&self) -> Vec<String> {
        self.state.lock().unexpected_exits.clone()
    }

    /// Forgets the unexpected exits whose reason contains `text`. Returns whether there were any.
    pub fn excuse_exits(&self, text: &str) -> bool {
        let mut state = self.state.lock();
        state.unexpected_exits.extract_if(.., |reason| reason.contains(text)).count() > 0
    }

    pub(super) fn disk(&self) -> MutexGuard<'_, Disk> {
        self.disk.lock()
    }

    /// The first result of `select` on the conditions, oldest first.
    pub(super) fn find<T>(&self, select: impl FnMut(&Condition) -> Option<T>) -> Option<T> {
        self.state.lock().conditions.values().find_map(select)
    }

    pub(super) fn has(&self, condition: &Condition) -> bool {
        self.state.lock().conditions.values().any(|it| it == condition)
    }

    pub(super) fn is_frozen(&self, threads: Threads) -> bool {
        self.has(&Condition::Frozen(threads))
    }

    pub(super) fn clock_offset_ms(&self) -> i64 {
        let offset = self.find(|condition| match condition {
            Condition::ClockOffset { seconds } => Some(seconds * 1000),
            _ => None,
        });
        offset.unwrap_or(0)
    }

    /// The program to start, unless the machine is down.
    pub(super) fn runnable(&self) -> Option<Program> {
        let state = self.state.lock();
        let is_down = state.conditions.values().any(|it| matches!(it, Condition::Down(_)));
        state.program.clone().filter(|_| !is_down)
    }

    pub(super) fn take_signal(&self) -> Option<Stop> {
        self.state.lock().signal.take()
    }

    pub(super) fn set_pid(&self, pid: Option<u32>) {
        let mut state = self.state.lock();
        state.pid = pid;
        state.may_exit = state.has_reason_to_exit();
    }

    pub(super) fn record_exit(&self, exit: anyhow::Result<()>, terminated: bool) {
        let may_return = terminated || self.has(&Condition::Damaged);
        let mut state = self.state.lock();
        let expected = state.may_exit || state.is_retiring || may_return && exit.is_ok();
        let reason = exit.map_or_else(|error| format!("{error:#}"), |()| "no error".to_owned());
        trace::event_with_detail(&self.name, "exited", &reason);
        if !expected {
            state.unexpected_exits.push(reason);
        }
    }
}

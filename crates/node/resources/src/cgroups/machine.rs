//! Capacity and usage of the machine, or of the part of it that `--cgroup-root` allows.

use std::fs;
use std::path::PathBuf;

use super::cgroup::{Cgroup, Mount, field};
use super::error::CgroupError;

/// `/proc/stat` counts in hundredths of a second.
const NANOS_PER_TICK: u64 = 10_000_000;

#[derive(Debug, Clone, Copy, Default)]
pub struct MachineUsage {
    /// CPU time used since boot.
    pub cpu_nanos: u64,
    /// Total memory, in bytes.
    pub memory_capacity: u64,
    /// Free or reclaimable memory, in bytes.
    pub memory_available: u64,
    /// Memory in use, including the page cache, in bytes.
    pub memory_used: u64,
    /// Anonymous memory, in bytes.
    pub memory_rss: u64,
    /// Number of processes and threads.
    pub pids: u64,
    /// Maximum number of processes and threads.
    pub max_pids: u64,
}

/// The cgroups that a node may use: everything below its `--cgroup-root`.
#[derive(Debug, Clone)]
pub struct Cgroups {
    pub(super) root: Cgroup,
    /// Where procfs is mounted.
    pub(super) proc: PathBuf,
}

impl Default for Cgroups {
    fn default() -> Self {
        Self { root: Cgroup::new(Mount::system(), ""), proc: "/proc".into() }
    }
}

impl Cgroups {
    /// The cgroups below `root`, or the whole hierarchy if `root` is `None`.
    ///
    /// # Errors
    /// If `root` is not the absolute path of an existing cgroup.
    pub fn below(root: Option<&str>) -> Result<Self, CgroupError> {
        let Some(path) = root else { return Ok(Self::default()) };
        if !path.starts_with('/') || path.split('/').any(|part| part == "." || part == "..") {
            return Err(CgroupError::InvalidRoot { path: path.to_owned() });
        }
        let root = Cgroup::new(Mount::system(), path);
        if !root.exists() {
            let dir = root.dir("memory");
            return Err(CgroupError::MissingRoot { path: path.to_owned(), dir });
        }
        Ok(Self { root, ..Self::default() })
    }

    /// Reads the machine's usage. For each resource that `--cgroup-root` limits further, reads that
    /// cgroup instead. Does blocking I/O.
    #[must_use]
    pub fn usage(&self) -> MachineUsage {
        let mut machine = self.whole_machine();
        if self.root.name().is_empty() {
            return machine;
        }
        let Ok(usage) = self.root.usage() else { return machine };
        if let Some(limit) = usage.memory_limit.filter(|limit| *limit < machine.memory_capacity) {
            let available = limit.saturating_sub(usage.working_set_bytes);
            machine.cpu_nanos = usage.cpu_nanos;
            machine.memory_capacity = limit;
            machine.memory_used = usage.memory_bytes;
            machine.memory_rss = usage.rss_bytes;
            machine.memory_available = machine.memory_available.min(available);
        }
        if let Some(limit) = self.root.pid_limit().filter(|limit| *limit < machine.max_pids) {
            (machine.pids, machine.max_pids) = (usage.pids, limit);
        }
        machine
    }

    fn whole_machine(&self) -> MachineUsage {
        let read = |name: &str| fs::read_to_string(self.proc.join(name)).unwrap_or_default();
        let number = |text: &str| text.trim().parse::<u64>().ok();
        let (memory, stat, load) = (read("meminfo"), read("stat"), read("loadavg"));
        // "cpu", then user, nice, system, idle, iowait, irq and softirq.
        let times: Vec<u64> = stat.split_whitespace().skip(1).map_while(number).collect();
        let busy: u64 =
            [0_usize, 1, 2, 5, 6].into_iter().filter_map(|index| times.get(index)).sum();
        // The fourth column is "runnable/existing".
        let tasks = load.split_whitespace().nth(3).and_then(|column| column.split_once('/'));
        let limits = ["sys/kernel/pid_max", "sys/kernel/threads-max"].map(read);
        let bytes = |key: &str| field(&memory, key) * 1024;
        MachineUsage {
            cpu_nanos: busy.saturating_mul(NANOS_PER_TICK),
            memory_capacity: bytes("MemTotal:"),
            memory_available: bytes("MemAvailable:"),
            memory_used: bytes("MemTotal:").saturating_sub(bytes("MemFree:")),
            memory_rss: bytes("AnonPages:"),
            pids: tasks.and_then(|(_, existing)| number(existing)).unwrap_or(0),
            max_pids: limits.iter().filter_map(|text| number(text)).min().unwrap_or(0),
        }
    }
}

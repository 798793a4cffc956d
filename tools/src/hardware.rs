//! Slow hardware for a benchmark's three servers: a simulated disk each, and a delay between them.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use quorate_chaos::disk::{Disk, DiskFault, NameDurability};
use quorate_test_programs::pinned;
use quorate_testkit::Certificates;
use quorate_testkit::etcd::EtcdCluster;
use quorate_testkit::links::{Links, Rule};

/// In each direction. The proxy's timer rounds it up to the next millisecond.
const LINK_DELAY: Duration = Duration::from_micros(500);

/// The option `--sync-ms`.
#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub struct HardwareOption {
    /// Give each server a simulated disk whose fsync takes this long, and delay what they send each
    /// other by about 1 ms; needs root
    #[arg(long, value_name = "MS", value_parser = clap::value_parser!(u64).range(0..=100))]
    pub sync_ms: Option<u64>,
}

/// The simulated disks, if any. Drop them before their servers, whose directories they cover.
#[derive(Debug)]
pub struct Hardware {
    sync_delay: Option<Duration>,
    disks: Vec<Disk>,
}

impl Hardware {
    #[must_use]
    pub fn new(option: HardwareOption) -> Self {
        Self { sync_delay: option.sync_ms.map(Duration::from_millis), disks: Vec::new() }
    }

    #[must_use]
    pub fn is_simulated(&self) -> bool {
        self.sync_delay.is_some()
    }

    /// Moves the data of a server that is not running to a disk of its own.
    pub fn add_disk(&mut self, dir: &Path) -> Result<()> {
        let Some(delay) = self.sync_delay else { return Ok(()) };
        std::fs::create_dir_all(dir)?;
        let disk = Disk::mount(dir, NameDurability::WithFile)?;
        disk.inject(DiskFault::SlowSyncs(delay));
        self.disks.push(disk);
        Ok(())
    }

    /// The number of syncs so far on all simulated disks.
    #[must_use]
    pub fn syncs(&self) -> Option<u64> {
        self.is_simulated().then(|| self.disks.iter().map(Disk::syncs).sum())
    }

    /// Starts three members of etcd on it.
    pub fn start_etcd(&mut self, certificates: Certificates) -> Result<EtcdCluster> {
        let links = self.is_simulated();
        let etcd = EtcdCluster::with_tls(pinned::recent_etcd()?, certificates, links, |dir| {
            self.add_disk(dir)
        })?;
        delay(etcd.links(), &etcd.names());
        Ok(etcd)
    }
}

pub(crate) fn delay(links: Option<&Links>, servers: &[String]) {
    let Some(links) = links else { return };
    for (index, one) in servers.iter().enumerate() {
        for other in &servers[..index] {
            links.set_both(one, other, Rule { delay: LINK_DELAY, ..Rule::default() });
        }
    }
}

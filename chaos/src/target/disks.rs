//! Disk and membership operations on the cluster under test: mounts the masters' simulated disks,
//! and removes, adds and replaces masters.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result};
use nix::sys::signal::Signal;
use parking_lot::Mutex;
use quorate_testkit::membership::VacantSlot;
use quorate_testkit::wait_for;
use rand::Rng;

use super::Target;
use crate::disk::{Disk, DiskFault, NameDurability, unmount_stale};
use crate::plan::Torn;

/// Timeout for a master that has just started to return the member list.
const MEMBER_LIST_TIMEOUT: Duration = Duration::from_secs(30);

/// The disks by master; none when masters write to the machine's own.
#[derive(Debug)]
pub(super) struct Disks {
    names: NameDurability,
    mounted: Mutex<BTreeMap<String, Disk>>,
    /// The slot of one master more, as it was left.
    spare: Mutex<Option<VacantSlot>>,
    /// Slots whose masters are gone, and that could not be filled again at once.
    vacant: Mutex<Vec<VacantSlot>>,
}

impl Disks {
    pub(super) fn new(names: NameDurability) -> Self {
        Self { names, mounted: Mutex::default(), spare: Mutex::default(), vacant: Mutex::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.mounted.lock().is_empty()
    }
}

impl Target {
    /// Puts the data of every master on a disk of its own, one master after the other.
    pub(super) async fn move_to_disks(&self) -> Result<()> {
        for at in unmount_stale()? {
            eprintln!("unmounted {}, which an earlier run left behind", at.display());
        }
        for name in self.masters() {
            self.cluster.signal(&name, Signal::SIGTERM)?;
            self.cluster.wait_exited(&name).await?;
            let disk = Disk::mount(&self.cluster.data_dir(&name), self.disks.names)?;
            self.disks.mounted.lock().insert(name.clone(), disk);
            self.cluster.start_again(&name)?;
            self.cluster.wait_ready().await?;
        }
        Ok(())
    }

    fn on_disk<T>(&self, master: &str, act: impl FnOnce(&Disk) -> T) -> Result<T> {
        let disks = self.disks.mounted.lock();
        Ok(act(disks.get(master).with_context(|| format!("{master} has no simulated disk"))?))
    }

    /// The power of a machine fails whose master has ended.
    pub fn crash_disk(&self, master: &str, torn: Torn, random: &mut impl Rng) -> Result<()> {
        self.on_disk(master, |disk| disk.crash(torn, random))?
    }

    /// Begins a fault of a master's disk.
    pub fn inject_disk_fault(&self, master: &str, disk_fault: DiskFault) -> Result<()> {
        self.on_disk(master, |disk| disk.inject(disk_fault))
    }

    /// Ends every fault of a master's disk.
    pub fn heal_disk(&self, master: &str) -> Result<()> {
        self.on_disk(master, Disk::heal)
    }

    /// Ends every fault of every disk.
    pub fn heal_disks(&self) {
        self.disks.mounted.lock().values().for_each(Disk::heal);
    }

    /// Flips a bit on the disk of a master that has ended; says where.
    pub fn flip_bit(&self, master: &str, random: &mut impl Rng) -> Result<String> {
        let flipped = self.on_disk(master, |disk| disk.flip_bit(random))??;
        flipped.with_context(|| format!("the disk of {master} holds no data"))
    }

    /// Empties the disk of a master that has ended.
    pub fn wipe(&self, master: &str) -> Result<()> {
        let dir = self.cluster.data_dir(master);
        for entry in std::fs::read_dir(&dir)? {
            let path = entry?.path();
            if path.is_dir() {
                std::fs::remove_dir_all(&path)?;
            } else {
                std::fs::remove_file(&path)?;
            }
        }
        self.sync_disk(master);
        Ok(())
    }

    /// Makes everything durable that was written to a master's disk, if it has one of ours.
    pub fn sync_disk(&self, master: &str) {
        self.disks.mounted.lock().get(master).into_iter().for_each(Disk::sync_all);
    }

    /// Removes a master for good, and adds a new one in its slot; returns its name when it has
    /// its vote.
    pub async fn replace(&self, master: &str) -> Result<String> {
        let slot = self.cluster.remove_master(master).await?;
        self.fill(slot).await
    }

    /// Finishes what other faults have interrupted: whose removal was not answered is removed,
    /// whose admission was not answered is forgotten, and each slot has a master again.
    pub async fn fill_slots(&self) -> Result<()> {
        let list = async || Ok(self.observer()?.members().await?);
        let (members, _) = wait_for("the member list", MEMBER_LIST_TIMEOUT, list).await?;
        let masters = self.masters();
        for stray in members.iter().filter(|member| !masters.contains(&member.name)) {
            self.cluster.remove_member(&stray.name).await?;
        }
        for name in masters {
            if !members.iter().any(|member| member.name == name) {
                let slot = self.cluster.remove_master(&name).await?;
                self.disks.vacant.lock().push(slot);
            }
        }
        loop {
            let Some(slot) = self.disks.vacant.lock().pop() else { return Ok(()) };
            self.fill(slot).await?;
        }
    }

    async fn fill(&self, slot: VacantSlot) -> Result<String> {
        let last = slot.last().to_owned();
        self.disks.vacant.lock().push(slot.clone());
        let name = self.admit(slot).await?;
        self.disks.vacant.lock().retain(|vacancy| vacancy.last() != last);
        self.cluster.wait_voter(&name).await?;
        Ok(name)
    }

    /// A slot for one master more.
    pub fn spare_slot(&self) -> Result<VacantSlot> {
        let spare = self.disks.spare.lock().take();
        spare.map_or_else(|| self.cluster.new_slot(), Ok)
    }

    /// Adds one master more.
    pub async fn grow(&self, slot: VacantSlot) -> Result<String> {
        let name = self.admit(slot).await?;
        self.cluster.wait_voter(&name).await?;
        Ok(name)
    }

    /// Removes the master that was added.
    pub async fn shrink(&self, master: &str) -> Result<()> {
        let slot = self.cluster.remove_master(master).await?;
        self.disks.mounted.lock().remove(master);
        *self.disks.spare.lock() = Some(slot);
        Ok(())
    }

    async fn admit(&self, slot: VacantSlot) -> Result<String> {
        let with_disk = !self.disks.is_empty();
        self.disks.mounted.lock().remove(slot.last());
        let mut mounted = None;
        let name = self.cluster.add_master(slot, |data| {
            if with_disk {
                mounted = Some(Disk::mount(data, self.disks.names)?);
            }
            Ok(())
        });
        let name = name.await?;
        if let Some(disk) = mounted {
            self.disks.mounted.lock().insert(name.clone(), disk);
        }
        Ok(name)
    }
}

//! The cgroup tree of one node: the top-level cgroup, the QoS classes and the pods. Functions here
//! do blocking I/O.
//!
//! A running agent holds a shared lock on its top-level cgroup directory. A tree without that lock
//! is abandoned, and any process may remove its empty cgroups.

use std::collections::BTreeMap;
use std::fs::{File, TryLockError};
use std::io;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_objects::fnv;
use tracing::{debug, warn};

use super::cgroup::{Cgroup, Limits};
use super::driver::Driver;
use super::machine::Cgroups;
use super::systemd::{SLICE, Systemd};
use crate::Budget;
use crate::qos::{MAX_SHARES, MIN_SHARES, shares};

/// The top-level cgroup is named `quorate-HASH`, with a hash of the cluster id and the node name.
const TREE_PREFIX: &str = "quorate";
const HASH_DIGITS: usize = 16;
const BURSTABLE: &str = "burstable";
const BEST_EFFORT: &str = "besteffort";
const POD_PREFIX: &str = "pod";
/// How long to wait for the lock held by another process that is creating or removing trees.
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(5);

#[derive(Debug, Clone)]
pub struct TreeSettings {
    pub cluster: String,
    pub node: String,
    pub budget: Budget,
}

struct PodEntry {
    cgroup: Cgroup,
    burstable: bool,
    cpu_shares: i64,
    /// The limits in effect; `None` if they may differ from the last ones requested.
    applied: Option<Limits>,
}

/// State of the top-level and Burstable cgroups, which pods share.
#[derive(Default)]
struct Shared {
    top_is_limited: bool,
    burstable_shares: i64,
}

pub(super) struct Tree {
    driver: Driver,
    pub top: Cgroup,
    top_limits: Limits,
    pub pod_pids: Option<i64>,
    /// Keyed by pod UID. The lock is never held during I/O.
    pods: Mutex<BTreeMap<String, PodEntry>>,
    /// Cgroups of terminated pods whose removal failed, keyed by pod UID. The lock is never held
    /// during I/O.
    leftovers: Mutex<BTreeMap<String, Cgroup>>,
    shared: Mutex<Shared>,
    _in_use: Option<File>,
}

impl Tree {
    /// Creates the tree, or adopts an existing one along with the pod cgroups that still have
    /// processes.
    pub(super) fn open(root: &Cgroup, driver: Driver, settings: &TreeSettings) -> io::Result<Self> {
        let is_slice = root.name().is_empty() || root.name().ends_with(SLICE);
        if matches!(driver, Driver::Systemd(_)) && !is_slice {
            return Err(io::Error::other(format!(
                "Docker uses the systemd cgroup driver, so {} must be a slice",
                root.path()
            )));
        }
        let hash = fnv(format!("{}/{}", settings.cluster, settings.node).as_bytes());
        let top = driver.child(root, &format!("{TREE_PREFIX}-{hash:016x}"));
        let _exclusive = remove_unused_trees(root, &driver);
        let budget = settings.budget;
        let top_limits = Limits {
            cpu_shares: shares(budget.node.allocatable.cpu_millis),
            cpu_quota: None,
            memory: Some(budget.memory_limit),
            pids: budget.pids,
        };
        if let Driver::Systemd(systemd) = &driver
            && let Err(error) = systemd.exempt_from_shutdown(&top)
        {
            warn!(%error, "failed to configure the pods' slices; a reboot will not stop pods in order");
        }
        driver.create(&top)?;
        let top_is_limited = set_limits_without_killing(&driver, &top, top_limits)?;
        if !top_is_limited {
            warn!("pods use more memory than is allocatable; the limit applies once they use less");
        }
        let mut pods = find_pods(&driver, &top, false);
        for class in [BURSTABLE, BEST_EFFORT] {
            let cgroup = driver.child(&top, class);
            driver.create(&cgroup)?;
            pods.extend(find_pods(&driver, &cgroup, class == BURSTABLE));
        }
        driver.set_limits(&driver.child(&top, BEST_EFFORT), Limits::weight_only(MIN_SHARES))?;
        let in_use = File::open(top.dir("memory")).ok().filter(|dir| dir.try_lock_shared().is_ok());
        let tree = Self {
            driver,
            top,
            top_limits,
            pod_pids: budget.pod_pids,
            pods: Mutex::new(pods),
            leftovers: Mutex::new(BTreeMap::new()),
            shared: Mutex::new(Shared { top_is_limited, ..Shared::default() }),
            _in_use: in_use,
        };
        tree.update_shared();
        Ok(tree)
    }

    pub(super) fn pod(&self, uid: &str) -> Option<Cgroup> {
        self.pods.lock().get(uid).map(|entry| entry.cgroup.clone())
    }

    pub(super) fn pods(&self) -> Vec<Cgroup> {
        self.pods.lock().values().map(|entry| entry.cgroup.clone()).collect()
    }

    /// The engine's name for the pod's cgroup, if the cgroup already has these limits. Does no I/O.
    pub(super) fn up_to_date(&self, uid: &str, limits: Limits) -> Option<String> {
        let pods = self.pods.lock();
        let entry = pods.get(uid).filter(|entry| entry.applied == Some(limits))?;
        Some(self.driver.engine_name(&entry.cgroup))
    }

    /// Creates or updates a pod's cgroup, and returns the engine's name for it.
    pub(super) fn ensure(&self, uid: &str, class: &str, limits: Limits) -> io::Result<String> {
        if !uid.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-') {
            return Err(io::Error::other(format!("the UID {uid:?} is not a valid cgroup name")));
        }
        let known = self.pods.lock().get(uid).map(|entry| (entry.cgroup.clone(), entry.burstable));
        let is_new = known.is_none();
        self.leftovers.lock().remove(uid);
        let (cgroup, burstable) = known.unwrap_or_else(|| {
            let parent = match class {
                "Guaranteed" => self.top.clone(),
                "Burstable" => self.driver.child(&self.top, BURSTABLE),
                _ => self.driver.child(&self.top, BEST_EFFORT),
            };
            (self.driver.child(&parent, &format!("{POD_PREFIX}{uid}")), class == "Burstable")
        });
        self.driver.create(&cgroup)?;
        let applied = match set_limits_without_killing(&self.driver, &cgroup, limits) {
            Ok(complete) => complete.then_some(limits),
            // Cgroup v1 rejects a pod quota below a container's quota. During a resize the
            // container's quota is lowered next, and the next call retries.
            Err(error) if !is_new && error.kind() == io::ErrorKind::InvalidInput => {
                debug!(%error, uid, "postponed lowering the limits of a pod's cgroup");
                None
            }
            Err(error) => {
                if is_new {
                    self.remove_cgroup(&cgroup);
                }
                return Err(error);
            }
        };
        let name = self.driver.engine_name(&cgroup);
        let entry = PodEntry { cgroup, burstable, cpu_shares: limits.cpu_shares, applied };
        self.pods.lock().insert(uid.to_owned(), entry);
        self.update_shared();
        Ok(name)
    }

    /// Removes a pod's cgroup. A cgroup that still has processes is left for the next call.
    pub(super) fn remove(&self, uid: &str) {
        let Some(cgroup) = self.pod(uid) else { return };
        if self.remove_cgroup(&cgroup) {
            self.remove_leftovers();
        } else {
            self.leftovers.lock().insert(uid.to_owned(), cgroup.clone());
        }
        if !cgroup.has_processes() {
            self.pods.lock().remove(uid);
        } else if let Some(entry) = self.pods.lock().get_mut(uid) {
            (entry.applied, entry.cpu_shares) = (None, 0);
        }
        self.update_shared();
    }

    /// Retries failed removals, stopping at the first that fails again.
    fn remove_leftovers(&self) {
        loop {
            let Some((uid, cgroup)) = self.leftovers.lock().pop_first() else { return };
            if !self.remove_cgroup(&cgroup) {
                self.leftovers.lock().insert(uid, cgroup);
                return;
            }
            self.pods.lock().remove(&uid);
        }
    }

    /// Logs the error and returns false if the removal fails.
    fn remove_cgroup(&self, cgroup: &Cgroup) -> bool {
        let result = self.driver.remove(cgroup);
        if let Err(error) = &result {
            warn!(%error, cgroup = cgroup.path(), "failed to remove a pod's cgroup");
        }
        result.is_ok()
    }

    /// Sets the Burstable cgroup's CPU weight to the sum of its pods' weights, and retries a
    /// deferred memory limit on the top-level cgroup.
    fn update_shared(&self) {
        let mut shared = self.shared.lock();
        if !shared.top_is_limited {
            let result = set_limits_without_killing(&self.driver, &self.top, self.top_limits);
            shared.top_is_limited = result.unwrap_or(false);
        }
        let sum: i64 =
            self.pods.lock().values().filter(|pod| pod.burstable).map(|pod| pod.cpu_shares).sum();
        let wanted = sum.clamp(MIN_SHARES, MAX_SHARES);
        if wanted == shared.burstable_shares {
            return;
        }
        let class = self.driver.child(&self.top, BURSTABLE);
        match self.driver.set_limits(&class, Limits::weight_only(wanted)) {
            Ok(()) => shared.burstable_shares = wanted,
            Err(error) => warn!(%error, "failed to set the CPU weight of Burstable pods"),
        }
    }
}

/// Sets the limits, but keeps the current memory limit if the new one is below current usage,
/// because the kernel would kill processes to meet it. Returns whether all limits were set.
fn set_limits_without_killing(
    driver: &Driver,
    cgroup: &Cgroup,
    limits: Limits,
) -> io::Result<bool> {
    let usage = cgroup.usage().unwrap_or_default();
    let signed = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
    let fits = limits.memory.is_none_or(|limit| limit >= signed(usage.working_set_bytes));
    let memory = if fits { limits.memory } else { usage.memory_limit.map(signed) };
    driver.set_limits(cgroup, Limits { memory, ..limits })?;
    Ok(fits)
}

fn find_pods(driver: &Driver, parent: &Cgroup, burstable: bool) -> BTreeMap<String, PodEntry> {
    let entry = |cgroup: Cgroup| {
        let uid = driver.name(&cgroup).strip_prefix(POD_PREFIX)?.to_owned();
        Some((uid, PodEntry { cpu_shares: cgroup.cpu_shares(), cgroup, burstable, applied: None }))
    };
    parent.children().into_iter().filter_map(entry).collect()
}

/// Removes the empty cgroups of all abandoned trees below `root`. Returns an exclusive lock on
/// `root`, which keeps other processes from removing a tree that the caller is about to create.
fn remove_unused_trees(root: &Cgroup, driver: &Driver) -> Option<File> {
    let exclusive = File::open(root.dir("memory")).ok()?;
    let deadline = Instant::now() + LOCK_TIMEOUT;
    while let Err(error) = exclusive.try_lock() {
        if !matches!(error, TryLockError::WouldBlock) || Instant::now() >= deadline {
            return None;
        }
        std::thread::sleep(LOCK_POLL_INTERVAL);
    }
    for top in root.children() {
        let name = driver.name(&top);
        let hash = name.strip_prefix(TREE_PREFIX).and_then(|rest| rest.strip_prefix('-'));
        let is_tree = hash.is_some_and(|hash| {
            hash.len() == HASH_DIGITS && hash.bytes().all(|byte| byte.is_ascii_hexdigit())
        });
        if is_tree
            && File::open(top.dir("memory")).is_ok_and(|dir| dir.try_lock().is_ok())
            && let Err(error) = driver.remove(&top)
        {
            warn!(%error, cgroup = top.path(), "failed to remove unused cgroups");
        }
    }
    Some(exclusive)
}

/// Removes the empty cgroups of agents that are not running. Does blocking I/O.
pub fn remove_unused_cgroups(cgroups: &Cgroups) {
    // Each driver recognises only its own names.
    for driver in [Driver::Cgroupfs, Driver::Systemd(Systemd::system())] {
        drop(remove_unused_trees(&cgroups.root, &driver));
    }
}

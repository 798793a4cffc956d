//! Fencing on the node: a pod with the annotation `quorate.dev/fencing` runs only while it has a
//! lease from the leader. See docs/reference/fencing.md.
//!
//! Pod workers register their pods here, `renewal` obtains the leases, and a separate process
//! (`crate::fence`) enforces them.

pub mod files;
pub mod kill;
pub mod leases;
mod renewal;

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use quorate_objects::fencing;
use quorate_resources::PodCgroups;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};

use self::files::Safeguards;
use self::leases::Leases;
pub use self::renewal::Renewer;

/// How long a start waits for a lease before the pod's status reports the wait.
const LEASE_TIMEOUT: Duration = Duration::from_secs(5);
const NO_CGROUP: &str = "fencing needs pod cgroups, so the agent must run as root beside Docker";

/// Why a fenced pod may not start.
#[derive(Debug, thiserror::Error)]
pub enum LeaseError {
    #[error("{NO_CGROUP}")]
    NoCgroup,
    #[error("the pod is fenced, and has no lease: {why}")]
    NotGranted { why: String },
}

/// Whether the node can enforce leases.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Health {
    file_error: Option<String>,
    process_error: Option<String>,
    safeguards: Safeguards,
}

impl Health {
    fn error(&self) -> Option<&String> {
        self.file_error.as_ref().or(self.process_error.as_ref())
    }
}

#[derive(Clone, Default)]
struct State {
    leases: Leases,
    health: Health,
    /// Whether the fencing process was running at the last check.
    is_guarded: bool,
    renewal_error: Option<String>,
    /// The pods whose lease was renewed after it had expired, until their worker reports that.
    lapsed: BTreeSet<String>,
    runtime_down: Option<Instant>,
}

impl State {
    fn may_start(&self, uid: &str, asked: Duration) -> bool {
        let is_leased = self.leases.is_confirmed(uid, asked, leases::now());
        is_leased && self.is_guarded && self.health.error().is_none()
    }
}

/// The value of a pod's [`fencing::CONDITION`].
pub struct Enforcement {
    pub is_enforced: bool,
    pub reason: &'static str,
    pub message: String,
}

#[derive(Default)]
pub struct Fencing {
    data_dir: Option<PathBuf>,
    state: watch::Sender<State>,
    /// Wakes the renewal task.
    renew_now: Notify,
}

fn uid(pod: &Pod) -> &str {
    pod.metadata.uid.as_deref().unwrap_or_default()
}

fn save(data_dir: &Path, leases: &Leases) -> io::Result<()> {
    let dir = quorate_node_fs::create_memory_dir(data_dir)?.join(files::DIR);
    quorate_node_fs::make_private(&dir)?;
    files::write(&dir, files::LEASES, leases)
}

impl Fencing {
    /// Takes over the leases of an earlier agent. Call this before assignments are stored.
    #[must_use]
    pub fn open(data_dir: Option<&Path>, incarnation: u64) -> Self {
        let this = Self { data_dir: data_dir.map(Path::to_owned), ..Self::default() };
        let kept = this.dir().and_then(|dir| files::read::<Leases>(&dir, files::LEASES));
        // A node that has never had a fenced pod writes no file.
        this.state.send_modify(|state| state.leases.incarnation = incarnation);
        if let Some(mut kept) = kept {
            kept.incarnation = incarnation;
            this.update(|state| state.leases = kept);
        }
        this
    }

    fn dir(&self) -> Option<PathBuf> {
        Some(quorate_node_fs::memory_dir(self.data_dir.as_deref()?)?.join(files::DIR))
    }

    /// Changes the state, and passes the leases to the fencing process before anyone acts on them.
    fn update(&self, change: impl FnOnce(&mut State)) {
        self.state.send_modify(|state| {
            let before = state.leases.clone();
            change(state);
            if let Some(data_dir) = &self.data_dir
                && (state.leases != before || state.health.file_error.is_some())
            {
                let error = save(data_dir, &state.leases).err();
                state.health.file_error = error.map(|e| format!("failed to write the leases: {e}"));
            }
        });
    }

    /// Registers a pod, and sets its IP. Returns false if it has no cgroup.
    fn register(&self, uid: &str, cgroups: &PodCgroups, ip: Option<IpAddr>) -> bool {
        let Some(cgroup) = cgroups.pod_dir(uid) else { return false };
        let is_new = !self.state.borrow().leases.pods.contains_key(uid);
        self.update(|state| {
            let lease = state.leases.pods.entry(uid.to_owned()).or_default();
            (lease.cgroup, lease.ip) = (cgroup, ip.or(lease.ip));
        });
        if is_new {
            self.renew_now.notify_one();
        }
        true
    }

    /// Records what a worker has found: whether a container of its pod runs, and its sandbox's IP.
    pub fn observe(&self, pod: &Pod, cgroups: &PodCgroups, is_running: bool, ip: Option<IpAddr>) {
        if fencing::lease(&pod.metadata).is_none() {
            // Masters of earlier releases let a user remove the annotation.
            self.forget(uid(pod));
        } else if is_running {
            self.register(uid(pod), cgroups, ip);
        } else {
            self.release_ip(uid(pod));
        }
    }

    /// Stops dropping the packets of a pod that has no sandbox, because another may get its IP.
    pub fn release_ip(&self, uid: &str) {
        let has_ip = self.state.borrow().leases.pods.get(uid).is_some_and(|one| one.ip.is_some());
        if has_ip {
            self.update(|state| {
                if let Some(lease) = state.leases.pods.get_mut(uid) {
                    lease.ip = None;
                }
            });
        }
    }

    /// Forgets a pod that will not run again.
    pub fn forget(&self, uid: &str) {
        let is_known = self.state.borrow().leases.pods.contains_key(uid);
        if is_known {
            self.update(|state| {
                state.leases.pods.remove(uid);
                state.lapsed.remove(uid);
            });
        }
    }

    /// Returns true once after each expiry that the pod has survived.
    pub fn take_lapse(&self, uid: &str) -> bool {
        self.state.send_if_modified(|state| state.lapsed.remove(uid))
    }

    /// Kills a fenced pod that is no longer assigned. Its replacement may be running, so it must not
    /// get the chance to write on SIGTERM.
    pub fn kill(&self, uid: &str) {
        let cgroup = self.state.borrow().leases.pods.get(uid).map(|lease| lease.cgroup.clone());
        if let Some(cgroup) = cgroup {
            kill::all(&cgroup);
        }
    }

    /// Waits until a container of the pod may start. That takes a new renewal, because a lease
    /// still looks valid if the machine was paused with its clock. The pod's cgroup must exist.
    ///
    /// # Errors
    /// Why the pod has no lease, or why it could not be enforced.
    pub async fn admit(&self, pod: &Pod, cgroups: &PodCgroups) -> Result<(), LeaseError> {
        if fencing::lease(&pod.metadata).is_none() {
            return Ok(());
        }
        if !self.register(uid(pod), cgroups, None) {
            return Err(LeaseError::NoCgroup);
        }
        let (mut changes, asked) = (self.state.subscribe(), leases::now());
        self.renew_now.notify_one();
        let wait = async { changes.wait_for(|now| now.may_start(uid(pod), asked)).await.is_ok() };
        if timeout(LEASE_TIMEOUT, wait).await == Ok(true) {
            return Ok(());
        }
        let state = self.state.borrow();
        let why = state.health.error().or(state.renewal_error.as_ref());
        let why = why.map_or("the leader has not granted one", String::as_str);
        Err(LeaseError::NotGranted { why: why.to_owned() })
    }

    /// Whether the node guarantees that the pod stops with its lease; `None` if it is not fenced.
    pub fn enforcement(&self, pod: &Pod, is_running: bool) -> Option<Enforcement> {
        let seconds = fencing::lease(&pod.metadata)?.as_secs_f64();
        let state = self.state.borrow();
        let lease = state.leases.pods.get(uid(pod));
        let failure = match (state.health.error(), lease) {
            (Some(error), _) => Some(error.as_str()),
            (None, None) if is_running => Some(NO_CGROUP),
            (None, Some(lease)) if is_running && lease.deadline.is_none() => {
                Some("the pod was started without a lease, and the leader has not granted one yet")
            }
            (None, _) => None,
        };
        if let Some(failure) = failure {
            let message = format!("The node cannot fence the pod: {failure}.");
            return Some(Enforcement { is_enforced: false, reason: "NotEnforced", message });
        }
        let Safeguards { watchdog_armed, watchdog_error, network_error } = &state.health.safeguards;
        let host_network = pod.spec.as_ref().is_some_and(|spec| spec.host_network == Some(true));
        let (reason, detail) = match (network_error, watchdog_error) {
            _ if host_network => {
                (fencing::DEGRADED, "Its network cannot be cut off: it has hostNetwork".to_owned())
            }
            (Some(error), _) => {
                (fencing::DEGRADED, format!("Its network cannot be cut off: {error}"))
            }
            (None, Some(error)) => {
                (fencing::DEGRADED, format!("The watchdog is unusable: {error}"))
            }
            (None, None) if *watchdog_armed => ("Enforced", "The watchdog is armed".to_owned()),
            (None, None) => ("Enforced", "No watchdog is armed".to_owned()),
        };
        let message =
            format!("The pod is killed {seconds} s after its node loses the leader. {detail}.");
        Some(Enforcement { is_enforced: true, reason, message })
    }

    /// Records whether the container runtime responds.
    pub fn set_runtime_down(&self, is_down: bool) {
        self.state.send_modify(|state| {
            let since = state.runtime_down.unwrap_or_else(Instant::now);
            state.runtime_down = is_down.then_some(since);
        });
    }
}

//! Local routes for ClusterIPs: one route per IP makes the host accept its packets, so that they
//! reach the service proxy's listeners.

use std::collections::BTreeSet;
use std::fs::{File, OpenOptions};
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use nix::fcntl::{Flock, FlockArg};
use quorate_netlink as netlink;
use tracing::warn;

/// One agent's local routes. All of a cluster's agents on a host hold a shared file lock, and the
/// last one to exit removes the routes.
pub struct Routes {
    present: BTreeSet<IpAddr>,
    problem: Option<String>,
    share: Option<Flock<File>>,
}

fn lock_path(cluster: &str) -> PathBuf {
    let name: String =
        cluster.chars().filter(|c| c.is_ascii_alphanumeric() || *c == '-').take(36).collect();
    let folder = if Path::new("/run").is_dir() { Path::new("/run") } else { Path::new("/tmp") };
    folder.join(format!("quorate-{name}.lock"))
}

/// Removes the lock file of a cluster whose agents on this machine have exited.
pub fn remove_lock(cluster: &str) {
    // The file does not exist if no agent has run since the last boot.
    let _ = std::fs::remove_file(lock_path(cluster));
}

impl Routes {
    /// Takes the shared lock, without adding any routes.
    #[must_use]
    pub fn new(cluster: &str) -> Self {
        let path = lock_path(cluster);
        let file = OpenOptions::new().create(true).truncate(false).write(true).open(path).ok();
        let share = file.and_then(|f| Flock::lock(f, FlockArg::LockSharedNonblock).ok());
        Self { present: BTreeSet::new(), problem: None, share }
    }

    /// Adds and removes routes so that exactly the `wanted` addresses are local. Returns the error,
    /// if any.
    pub async fn set(&mut self, wanted: &BTreeSet<IpAddr>) -> Option<String> {
        let ipv4 = |ip: &IpAddr| if let IpAddr::V4(ip) = ip { Some(*ip) } else { None };
        let delete = self.present.difference(wanted).filter_map(ipv4).collect();
        let add = wanted.difference(&self.present).filter_map(ipv4).collect();
        let problem = netlink::change_local_routes(delete, add).await.err().map(|error| {
            format!(
                "ClusterIPs are unreachable (NodePorts work): \
                 failed to add a local route: {error}; run the agent as root"
            )
        });
        if problem.is_none() {
            self.present.clone_from(wanted);
        }
        if problem != self.problem
            && let Some(problem) = &problem
        {
            warn!(error = %problem, "failed to sync ClusterIP routes");
        }
        self.problem.clone_from(&problem);
        problem
    }

    /// Forgets the installed routes, so that the next `set` adds them all again.
    pub fn recheck(&mut self) {
        self.present.clear();
    }

    /// Removes the routes, unless another agent of this host still serves them.
    pub async fn clear(mut self) {
        let last = match self.share.take() {
            Some(share) => share.relock(FlockArg::LockExclusiveNonblock).is_ok(),
            None => false,
        };
        if last {
            self.set(&BTreeSet::new()).await;
        }
    }
}

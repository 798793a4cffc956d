//! DNS supervisor in the agent: writes the zone file and keeps a DNS server process running. It
//! never stops a server; each one exits when its successor is ready.

use std::fs::{self, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_assignments::{Assignments, Change, SharedAssignments};
use quorate_net_util::Backoff;
use quorate_objects::net::Ipv4Net;
use tokio::io::AsyncReadExt as _;
use tokio::process::{Child, Command};
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use super::{compose, files, local_addresses, records};
use crate::bridge::NetworkState;
use crate::inputs::NetworkInputs;
use crate::reachability::{Nodes, endpoints};

/// Minimum interval between writes of the zone file.
const MIN_WRITE_INTERVAL: Duration = Duration::from_millis(20);
/// Interval for retrying a failed write and polling for a missing bridge.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for a new server to become ready.
const START_TIMEOUT: Duration = Duration::from_secs(10);
/// Bounds of the exponential restart backoff. It resets once a server has run for the maximum
/// delay.
const MIN_RESTART_DELAY: Duration = Duration::from_millis(100);
const MAX_RESTART_DELAY: Duration = Duration::from_secs(10);

pub struct ClusterDns {
    dirty: Arc<Notify>,
    /// Why DNS is not served, or is served from outdated records.
    pub problem: watch::Receiver<Option<String>>,
}

impl ClusterDns {
    /// Starts the supervisor if the node has a data directory and a DNS program. The stored
    /// assignments must already be loaded. The server keeps running after `cancel`.
    pub fn start(
        inputs: NetworkInputs<'_>,
        network: &watch::Receiver<NetworkState>,
        unreachable: &watch::Receiver<Nodes>,
        cancel: &CancellationToken,
    ) -> Self {
        let NetworkInputs { options, data_dir, assignments, .. } = inputs;
        let dirty = Arc::new(Notify::new());
        let (report, problem) = watch::channel(None);
        if let (Some(program), Some(data_dir)) = (&options.dns_program, data_dir) {
            let supervisor = Supervisor {
                program: program.clone(),
                data_dir: data_dir.to_owned(),
                bridge: inputs.bridge(),
                assignments: Arc::clone(assignments),
                unreachable: unreachable.clone(),
                written: None,
                server: None,
                failure: None,
                next_start: Instant::now(),
                backoff: Backoff::new(MIN_RESTART_DELAY, MAX_RESTART_DELAY),
            };
            let run = supervisor.run(Arc::clone(&dirty), network.clone(), report);
            // Task "dns supervisor": retries and reports its own failures.
            tokio::spawn(cancel.clone().run_until_cancelled_owned(run));
        }
        Self { dirty, problem }
    }

    /// Schedules an update of the zone file if the change can affect it.
    pub fn apply_change(&self, change: &Change, assignments: &Assignments) {
        let mut services = change.endpoints.iter().filter_map(|key| assignments.service(key));
        let endpoints = services.any(records::names_endpoints);
        if change.services || endpoints || change.pods || change.routes || change.node {
            self.dirty.notify_one();
        }
    }
}

struct Server {
    child: Child,
    pod_cidr: Ipv4Net,
    started: Instant,
}

struct Supervisor {
    program: PathBuf,
    data_dir: PathBuf,
    bridge: String,
    assignments: SharedAssignments,
    unreachable: watch::Receiver<Nodes>,
    /// Content of the zone file, if known.
    written: Option<Vec<u8>>,
    server: Option<Server>,
    /// Why the last start failed.
    failure: Option<String>,
    next_start: Instant,
    backoff: Backoff,
}

impl Supervisor {
    async fn run(
        mut self,
        dirty: Arc<Notify>,
        mut network: watch::Receiver<NetworkState>,
        report: watch::Sender<Option<String>>,
    ) {
        let mut stale = true;
        loop {
            // Without a pod CIDR there are no assignments yet, and a running server keeps its zone.
            let pod_cidr = self.assignments.read().pod_cidr();
            let mut problem = None;
            if let Some(pod_cidr) = pod_cidr.and_then(|text| text.parse::<Ipv4Net>().ok()) {
                if stale {
                    let error = self.write_zone().await.err();
                    problem = error.map(|e| format!("failed to write the DNS zone file: {e}"));
                    stale = problem.is_some();
                }
                self.ensure_server(pod_cidr).await;
            }
            let problem = problem.or_else(|| self.failure.clone());
            if *report.borrow() != problem {
                if let Some(error) = &problem {
                    warn!(%error, "failed to serve cluster DNS; retrying");
                }
                report.send_replace(problem);
            }
            let backoff = self.next_start.checked_duration_since(Instant::now());
            let wait = backoff.map_or(RETRY_INTERVAL, |backoff| backoff.min(RETRY_INTERVAL));
            sleep(MIN_WRITE_INTERVAL).await;
            let retry = stale || self.server.is_none();
            tokio::select! {
                () = dirty.notified() => stale = true,
                Ok(()) = network.changed() => {}
                () = sleep(wait), if retry => {}
                status = exit_of(self.server.as_mut()) => {
                    self.server_exited(status);
                    stale = true;
                }
            }
        }
    }

    async fn write_zone(&mut self) -> io::Result<()> {
        let (assignments, data_dir) = (Arc::clone(&self.assignments), self.data_dir.clone());
        let written = self.written.take();
        let unreachable = self.unreachable.borrow().clone();
        let write = move || -> io::Result<Vec<u8>> {
            let (services, slices, routes, own, bare_name_clients) = {
                let all = assignments.read();
                (
                    all.services(),
                    all.slices(),
                    all.routes(),
                    all.pod_cidr(),
                    compose::bare_name_clients(all.pods()),
                )
            };
            let server = own.as_deref().and_then(super::address);
            let pod_cidrs = routes.into_values().map(|route| route.range).chain(own).collect();
            let slices = endpoints::avoid(&unreachable, &services, slices);
            let mut records = records::build(&services, &slices, pod_cidrs);
            if let Some(server) = server {
                records.name_server(&services, server);
            }
            let content = serde_json::to_vec(&records::Records { bare_name_clients, ..records })?;
            if written.is_none() {
                files::prepare(&data_dir)?;
            }
            if written.as_ref() != Some(&content) {
                files::replace(&data_dir.join(files::DIR).join(files::ZONE), &content)?;
            }
            Ok(content)
        };
        let content = quorate_host::spawn_blocking(write).await.map_err(io::Error::other)??;
        self.written = Some(content);
        Ok(())
    }

    async fn ensure_server(&mut self, pod_cidr: Ipv4Net) {
        if self.server.as_ref().is_some_and(|server| server.pod_cidr == pod_cidr) {
            return;
        }
        // The server of a previous pod CIDR exits by itself, and tokio reaps it.
        self.server = None;
        if Instant::now() < self.next_start || !self.has_bridge(pod_cidr) {
            return;
        }
        match self.start_server(pod_cidr).await {
            Ok(child) => {
                debug!(pid = child.id(), "started DNS server process");
                self.server = Some(Server { child, pod_cidr, started: Instant::now() });
                self.failure = None;
            }
            Err(error) => {
                self.failure = Some(format!("failed to start the DNS server: {error}"));
                self.back_off();
            }
        }
    }

    /// Whether this node's bridge has the DNS address. Checking the address alone could match
    /// another cluster's bridge, and the two servers would share the port.
    fn has_bridge(&self, pod_cidr: Ipv4Net) -> bool {
        let Some(ip) = pod_cidr.nth(1) else { return false };
        local_addresses().is_ok_and(|all| all.contains(&(self.bridge.clone(), ip)))
    }

    async fn start_server(&self, pod_cidr: Ipv4Net) -> io::Result<Child> {
        let dir = self.data_dir.join(files::DIR);
        let log = dir.join(files::LOG);
        let file = OpenOptions::new().create(true).append(true).open(&log)?;
        if self.failure.is_some() {
            // Truncate the log, because only a running server limits its size.
            file.set_len(0)?;
        }
        let mut child = Command::new(&self.program)
            .arg0("quorate")
            .args(["dns", "--data-dir"])
            .arg(&dir)
            .args(["--pod-cidr", pod_cidr.to_string().as_str(), "--bridge", self.bridge.as_str()])
            .current_dir("/")
            .env_remove("NOTIFY_SOCKET")
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(file)
            .spawn()?;
        let mut stdout = child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
        let reason = match timeout(START_TIMEOUT, stdout.read_u8()).await {
            Ok(Ok(_)) => return Ok(child),
            Ok(Err(_)) => last_error(&log),
            Err(_) => format!("it was not ready within {START_TIMEOUT:?}"),
        };
        let _ = child.start_kill();
        Err(io::Error::other(reason))
    }

    fn server_exited(&mut self, status: io::Result<ExitStatus>) {
        let status = status.map_or_else(|error| error.to_string(), |status| status.to_string());
        let log = self.data_dir.join(files::DIR).join(files::LOG);
        warn!(status, log = %log.display(), "DNS server exited; restarting it");
        if self.server.take().is_some_and(|server| server.started.elapsed() > MAX_RESTART_DELAY) {
            self.backoff.reset();
        }
        // The server may have exited because its files were deleted, so rewrite them.
        self.written = None;
        self.back_off();
    }

    fn back_off(&mut self) {
        self.next_start = Instant::now() + self.backoff.next_delay();
    }
}

async fn exit_of(server: Option<&mut Server>) -> io::Result<ExitStatus> {
    match server {
        Some(server) => server.child.wait().await,
        None => std::future::pending().await,
    }
}

/// The reason that a server printed when it failed to start.
fn last_error(log: &Path) -> String {
    let text = fs::read_to_string(log).unwrap_or_default();
    let error = text.lines().next_back().and_then(|line| line.strip_prefix("error: "));
    error.map_or_else(|| format!("it exited; see {}", log.display()), str::to_owned)
}

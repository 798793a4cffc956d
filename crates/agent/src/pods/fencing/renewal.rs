//! The agent's task that renews the leases and keeps the fencing process running. It depends on
//! neither the pod workers nor the container runtime, and is idle without fenced pods.

use std::fs::OpenOptions;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use quorate_proto::v1;
use quorate_proto::v1::nodes_client::NodesClient;
use tokio::io::AsyncReadExt as _;
use tokio::process::Command;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, timeout};
use tonic::transport::Channel;
use tracing::warn;

use super::files::{self, Safeguards};
use super::leases::{self, Renewal};
use super::{Fencing, Health};
use crate::metrics::AgentMetrics;

const RENEW_INTERVAL: Duration = Duration::from_secs(1);
/// Requests overlap, so one that hangs on a lost leader does not delay the next.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const START_TIMEOUT: Duration = Duration::from_secs(5);
/// A node whose runtime is down for this long gives up its leases, so that the pods can move.
const RUNTIME_TIMEOUT: Duration = Duration::from_mins(1);

type Response = Result<v1::RenewLeasesResponse, RenewalError>;

/// A failure to renew the leases.
#[derive(Debug, thiserror::Error)]
enum RenewalError {
    #[error("{}", .0.message())]
    Rejected(#[from] tonic::Status),
    #[error("the container runtime is down")]
    RuntimeDown,
    #[error("no master is reachable")]
    NoMaster,
    #[error("the leader did not respond")]
    Timeout,
}

pub struct Renewer {
    pub fencing: Arc<Fencing>,
    pub node_name: String,
    /// The leader's channel, or any other while there is no leader.
    pub channel: watch::Receiver<Option<Channel>>,
    pub metrics: Arc<AgentMetrics>,
    /// The `quorate` binary.
    pub program: PathBuf,
    pub data_dir: PathBuf,
    pub table: String,
    pub watchdog: Option<PathBuf>,
}

impl Renewer {
    /// Calls `wake` with the uid of each pod whose condition may have changed.
    pub async fn run(self, wake: impl Fn(String)) {
        let mut ticks = tokio::time::interval(RENEW_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut requests = FuturesUnordered::new();
        let (mut busy, mut known) = (true, (Health::default(), Vec::new()));
        loop {
            let response = tokio::select! {
                Some(response) = requests.next() => Some(response),
                () = self.fencing.renew_now.notified() => None,
                _ = ticks.tick(), if busy => None,
            };
            if let Some((renewal, response)) = response {
                self.apply(&renewal, response);
            } else {
                busy = self.supervise().await;
                if busy {
                    requests.push(self.renew());
                }
            }
            let (now, state) = (leases::now(), self.fencing.state.borrow().clone());
            let pods = state.leases.pods.iter();
            let expired = pods.clone().filter(|(_, lease)| lease.is_expired(now)).count();
            self.metrics.fencing.pods.set(pods.len() as i64);
            self.metrics.fencing.expired.set(expired as i64);
            self.metrics.fencing.watchdog.set(i64::from(state.health.safeguards.watchdog_armed));
            let valid = pods.filter(|(_, lease)| lease.is_valid(now)).map(|(uid, _)| uid.clone());
            let current = (state.health, valid.collect::<Vec<_>>());
            if current != known {
                known = current;
                state.leases.pods.into_keys().for_each(&wake);
            }
        }
    }

    async fn renew(&self) -> (Renewal, Response) {
        let (renewal, incarnation, runtime_down) = {
            let state = self.fencing.state.borrow();
            (state.leases.request(leases::now()), state.leases.incarnation, state.runtime_down)
        };
        if runtime_down.is_some_and(|since| since.elapsed() >= RUNTIME_TIMEOUT) {
            return (renewal, Err(RenewalError::RuntimeDown));
        }
        let channel = self.channel.borrow().clone();
        let Some(channel) = channel else {
            return (renewal, Err(RenewalError::NoMaster));
        };
        let mut client = NodesClient::new(channel);
        let request = v1::RenewLeasesRequest { node_name: self.node_name.clone(), incarnation };
        let call = Box::pin(client.renew_leases(request));
        let response = match timeout(REQUEST_TIMEOUT, call).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(status.into()),
            Err(_) => Err(RenewalError::Timeout),
        };
        (renewal, response)
    }

    fn apply(&self, renewal: &Renewal, response: Response) {
        self.fencing.update(|state| match response {
            Ok(response) => {
                let now = leases::now();
                let expired = state.leases.pods.iter().filter(|(_, lease)| lease.is_expired(now));
                let renewed = expired.filter(|(uid, _)| response.lease_ms.contains_key(*uid));
                state.lapsed.extend(renewed.map(|(uid, _)| uid.clone()));
                let granted = |uid: &str| response.lease_ms.get(uid).copied();
                state.leases.apply(renewal, |uid| granted(uid).map(Duration::from_millis));
                state.renewal_error = None;
            }
            Err(error) => {
                self.metrics.fencing.renewal_failures.inc();
                if state.renewal_error.is_none() {
                    warn!(%error, "failed to renew the leases of fenced pods; retrying");
                }
                state.renewal_error = Some(error.to_string());
            }
        });
    }

    /// Starts the fencing process if it is needed. Returns whether it is.
    async fn supervise(&self) -> bool {
        self.fencing.update(|state| state.leases.prune());
        let leases = self.fencing.state.borrow().leases.clone();
        let Some(dir) = self.fencing.dir() else { return !leases.pods.is_empty() };
        // In case the fencing process is the one that hangs.
        for uid in leases.enforce(leases::now()) {
            warn!(uid, "killed a pod whose lease has expired");
        }
        let safeguards = files::read::<Safeguards>(&dir, files::SAFEGUARDS).unwrap_or_default();
        let is_needed = !leases.pods.is_empty() || safeguards.watchdog_armed;
        let result = if is_needed { self.ensure_process(&dir).await } else { Ok(()) };
        let error = result.err().map(|e| format!("failed to start the fencing process: {e}"));
        self.fencing.update(|state| {
            state.is_guarded = is_needed && error.is_none();
            (state.health.process_error, state.health.safeguards) = (error, safeguards);
        });
        is_needed
    }

    async fn ensure_process(&self, dir: &Path) -> io::Result<()> {
        if files::try_lock(dir)?.is_none() {
            return Ok(());
        }
        let log = dir.join(files::LOG);
        let mut command = Command::new(&self.program);
        command.arg0("quorate").args(["fence", "--table", self.table.as_str()]);
        command.arg("--dir").arg(dir).arg("--data-dir").arg(std::path::absolute(&self.data_dir)?);
        if let Some(device) = &self.watchdog {
            command.arg("--watchdog").arg(device);
        }
        // Tokio reaps the process if it exits before the agent.
        let mut child = command
            .current_dir("/")
            .env_remove("NOTIFY_SOCKET")
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(OpenOptions::new().create(true).append(true).open(&log)?)
            .spawn()?;
        let mut stdout = child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
        match timeout(START_TIMEOUT, stdout.read_u8()).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(io::Error::other(format!("it did not become ready; see {}", log.display()))),
        }
    }
}

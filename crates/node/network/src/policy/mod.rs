//! NetworkPolicy enforcement: keeps two nftables tables in sync with the assignments, and holds
//! containers back until their pod's rules are in the kernel. Both tables stay when the agent exits.
//!
//! The `_policy` table ([`ruleset`]) exists only while a pod of the node is isolated. The `_guard`
//! table ([`guard`]) always exists.

mod guard;
mod ruleset;
mod table;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use parking_lot::Mutex;
use quorate_assignments::SharedAssignments;
use quorate_assignments::policies::Policies;
use quorate_objects::net::Ipv4Net;
use quorate_objects::node::NFTABLES_FAILED;
use quorate_runtime::{Role, Runtime, RuntimeError};
use tokio::sync::{Notify, oneshot, watch};
use tokio_util::sync::CancellationToken;
use tracing::warn;

pub(crate) use self::ruleset::outside_sources;
use self::ruleset::{Direction, PodNetwork, Sandbox};
use self::table::KernelTable;
use super::RESYNC_INTERVAL;
use super::host::HostState;
use super::host_ports::{self, Forwards};
use super::inputs::NetworkInputs;
use super::overlay::Settings;
use super::quarantine::Quarantine;
use super::services::{BRIDGE_NETFILTER, table_name};
use crate::command::CommandError;
use crate::inputs::EventSink;

/// How long a container waits for its pod's rules before its start counts as failed.
const ADMIT_TIMEOUT: Duration = Duration::from_secs(30);

/// Why NetworkPolicies are not enforced.
#[derive(Debug, thiserror::Error)]
pub enum PolicyError {
    #[error("{NFTABLES_FAILED}: {}; install nftables and run the agent as root", .0.brief())]
    Nftables(#[from] CommandError),
    #[error("its sandbox has no IPv4 address")]
    NoAddress,
    #[error("timed out waiting for nftables")]
    Timeout,
    #[error("the node has no pod CIDR yet")]
    NoPodCidr,
    #[error(
        "the kernel module br_netfilter is not loaded, so traffic between the \
         node's pods is not filtered; run \"modprobe br_netfilter\""
    )]
    NoBridgeNetfilter,
    #[error(
        "the pod bridge {bridge} is not in the agent's network namespace; use a Docker daemon \
         that runs as root on this machine"
    )]
    NoBridge { bridge: String },
    #[error("failed to list pod sandboxes: {source}")]
    ListSandboxes { source: RuntimeError },
    #[error("a NetworkPolicy selects the pod, but the node cannot enforce it: {reason}")]
    PodSelected {
        #[source]
        reason: Arc<Self>,
    },
}

type SyncResult = Result<(), Arc<PolicyError>>;

/// The interface between the pod workers and the sync task. On a hollow node the task is not
/// started; such a node receives no policies, so nothing waits for it.
#[derive(Default)]
pub struct PolicyEnforcer {
    /// Pod UID by sandbox IP. Pod status cannot be used for this, because it lags behind the
    /// sandbox.
    sandboxes: Mutex<BTreeMap<Ipv4Addr, String>>,
    /// Workers that wait for the result of the next sync.
    waiting: Mutex<Vec<oneshot::Sender<SyncResult>>>,
    changed: Notify,
    problem: watch::Sender<Option<String>>,
}

impl PolicyEnforcer {
    /// Starts the sync task.
    pub fn start(
        self: &Arc<Self>,
        inputs: NetworkInputs<'_>,
        host: watch::Receiver<HostState>,
        cancel: &CancellationToken,
    ) {
        let NetworkInputs { options, cluster, runtime, assignments, events, .. } = inputs;
        let name = table_name(cluster, &options.node_name);
        let task = SyncTask {
            enforcer: Arc::clone(self),
            runtime: Arc::clone(runtime),
            assignments: Arc::clone(assignments),
            bridge: inputs.bridge(),
            address: options.node_address,
            local_address: options.local_address,
            guard: KernelTable::new(format!("{name}_guard")),
            policy: KernelTable::new(format!("{name}_policy")),
            host,
            listed: false,
            isolation: BTreeMap::new(),
            quarantine: Quarantine::default(),
            reported: BTreeSet::new(),
            events: Arc::clone(events),
        };
        // Task "network policy": retries failures. Selected pods do not start until it succeeds.
        tokio::spawn(cancel.clone().run_until_cancelled_owned(task.run()));
    }

    /// Requests a sync after a change of the assignments.
    pub fn wake(&self) {
        self.changed.notify_one();
    }

    /// Why the node cannot enforce policies. The current value counts as a change.
    #[must_use]
    pub fn problem(&self) -> watch::Receiver<Option<String>> {
        let mut problem = self.problem.subscribe();
        problem.mark_changed();
        problem
    }

    /// Records the IP of a pod's running sandbox, or clears it if `ip` is `None`.
    pub fn set_sandbox(&self, uid: &str, ip: Option<IpAddr>) {
        let ip = ip.and_then(ipv4);
        let mut sandboxes = self.sandboxes.lock();
        let known = sandboxes.iter().filter(|(_, owner)| owner.as_str() == uid).map(|(ip, _)| *ip);
        if known.eq(ip) {
            return;
        }
        sandboxes.retain(|_, owner| owner.as_str() != uid);
        sandboxes.extend(ip.map(|ip| (ip, uid.to_owned())));
        self.wake();
    }

    /// Waits until the kernel has the rules for the pod's sandbox. Returns at once on a node without
    /// policies.
    ///
    /// # Errors
    /// If a policy selects the pod and cannot be enforced.
    pub async fn admit(
        &self,
        assignments: &SharedAssignments,
        pod: &Pod,
    ) -> Result<(), PolicyError> {
        let policies = assignments.read().policies();
        let Some(policies) = policies.filter(|policies| !policies.by_name.is_empty()) else {
            return Ok(());
        };
        // Unselected pods wait too, so that they do not inherit the rules of a reused IP.
        let (sender, receiver) = oneshot::channel();
        self.waiting.lock().push(sender);
        self.wake();
        let synced = tokio::time::timeout(ADMIT_TIMEOUT, receiver).await.ok().and_then(Result::ok);
        if ruleset::isolation(&policies, pod).is_empty() {
            return Ok(());
        }
        let uid = pod.metadata.uid.as_ref();
        let has_ip = self.sandboxes.lock().values().any(|owner| Some(owner) == uid);
        let reason = match synced {
            Some(Ok(())) if has_ip => return Ok(()),
            Some(Ok(())) => PolicyError::NoAddress.into(),
            Some(Err(reason)) => reason,
            None => PolicyError::Timeout.into(),
        };
        Err(PolicyError::PodSelected { reason })
    }
}

fn ipv4(address: IpAddr) -> Option<Ipv4Addr> {
    match address {
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(_) => None,
    }
}

struct SyncTask {
    enforcer: Arc<PolicyEnforcer>,
    runtime: Arc<dyn Runtime>,
    assignments: SharedAssignments,
    bridge: String,
    address: IpAddr,
    /// The default address of host ports.
    local_address: IpAddr,
    host: watch::Receiver<HostState>,
    guard: KernelTable,
    policy: KernelTable,
    /// Whether the sandboxes that were running at agent startup have been listed.
    listed: bool,
    /// Isolation of each sandbox at the last sync, by pod uid.
    isolation: BTreeMap<String, Vec<Direction>>,
    quarantine: Quarantine,
    /// The quarantined policies for which an Event has been emitted.
    reported: BTreeSet<String>,
    events: Arc<dyn EventSink>,
}

impl SyncTask {
    async fn run(mut self) {
        let mut resync = tokio::time::interval(RESYNC_INTERVAL);
        resync.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            let periodic = tokio::select! {
                () = self.enforcer.changed.notified() => false,
                Ok(()) = self.host.changed() => false,
                _ = resync.tick() => true,
            };
            // Take the waiters before reading the state, so that the sync includes their changes.
            let waiting = std::mem::take(&mut *self.enforcer.waiting.lock());
            let starting = !waiting.is_empty();
            if periodic {
                self.guard.verify().await;
            }
            if periodic || starting {
                self.policy.verify().await;
            }
            let cidr = self.assignments.read().pod_cidr().and_then(|cidr| cidr.parse().ok());
            let result = match cidr {
                Some(cidr) => self.sync(cidr, starting).await,
                None if starting => Err(PolicyError::NoPodCidr),
                None => Ok(()),
            };
            let result = result.map_err(Arc::new);
            for worker in waiting {
                // The worker may have timed out, or its pod may be gone.
                let _ = worker.send(result.clone());
            }
            let problem = result.err().map(|error| error.to_string());
            if let Some(error) =
                problem.as_ref().filter(|_| *self.enforcer.problem.borrow() != problem)
            {
                warn!(error, "failed to enforce network policies; retrying");
            }
            self.enforcer.problem.send_if_modified(|old| std::mem::replace(old, problem) != *old);
        }
    }

    async fn sync(&mut self, cidr: Ipv4Net, starting: bool) -> Result<(), PolicyError> {
        // Otherwise a new agent would close the host ports until their workers report.
        if !self.listed && self.guard.is_inherited().await {
            let _ = tokio::time::timeout(RESYNC_INTERVAL, self.list_sandboxes()).await;
        }
        let (overlay, host) = (Settings::of(&self.assignments.read()), *self.host.borrow());
        let network = PodNetwork { bridge: &self.bridge, cidr };
        let guard = guard::build(network, self.address, &overlay, host, self.host_ports());
        let guarded = self.guard.apply(guard).await;
        self.sync_policies(cidr, starting).await.and(guarded)?;
        if !Path::new(BRIDGE_NETFILTER).exists() {
            return Err(PolicyError::NoBridgeNetfilter);
        }
        Ok(())
    }

    /// The host ports of the running sandboxes.
    fn host_ports(&self) -> Forwards {
        let running = self.enforcer.sandboxes.lock().clone();
        let ips: BTreeMap<&String, Ipv4Addr> = running.iter().map(|(ip, uid)| (uid, *ip)).collect();
        let of_pod = |pod: &Arc<Pod>| {
            let ip = ips.get(pod.metadata.uid.as_ref()?)?;
            Some(host_ports::forwards(pod.spec.as_ref()?, self.local_address, *ip))
        };
        let pods: Vec<_> = self.assignments.read().pods().cloned().collect();
        pods.iter().filter_map(of_pod).flatten().collect()
    }

    /// Syncs the policy table. `starting` means that a container start is waiting for the result.
    async fn sync_policies(&mut self, cidr: Ipv4Net, starting: bool) -> Result<(), PolicyError> {
        // The stored assignments may be older than the rules that the previous agent left.
        let confirmed = self.assignments.read().is_confirmed();
        if !confirmed && !starting && self.policy.is_inherited().await {
            return Ok(());
        }
        // Read pods and policies under one lock, so that they come from the same assignments
        // message.
        let (policies, pods) = {
            let all = self.assignments.read();
            (all.policies(), all.pods().cloned().collect::<Vec<_>>())
        };
        let Some(policies) = policies else { return Ok(()) };
        if !self.listed && !policies.by_name.is_empty() {
            self.list_sandboxes().await?;
        }
        let sandboxes = self.sandboxes(&policies, &pods);
        self.apply_accepted(cidr, &policies, &sandboxes).await?;
        self.report_quarantined();
        let needs_bridge = sandboxes.iter().any(|sandbox| !sandbox.isolation.is_empty());
        if needs_bridge && nix::net::if_::if_nametoindex(self.bridge.as_str()).is_err() {
            return Err(PolicyError::NoBridge { bridge: self.bridge.clone() });
        }
        Ok(())
    }

    /// Applies the policies. Any whose rules nftables rejects are quarantined, and allow no
    /// traffic.
    async fn apply_accepted(
        &mut self,
        cidr: Ipv4Net,
        policies: &Policies,
        sandboxes: &[Sandbox],
    ) -> Result<(), PolicyError> {
        let network = PodNetwork { bridge: &self.bridge, cidr };
        let accepted = |quarantine: &Quarantine| {
            ruleset::build(network, policies, |name| !quarantine.contains(name), sandboxes)
        };
        self.quarantine.expire();
        let Err(error) = self.policy.apply(accepted(&self.quarantine)).await else { return Ok(()) };
        let table = self.policy.name();
        let script = |names: &[String]| {
            ruleset::build(network, policies, |name| names.contains(name), sandboxes).create(table)
        };
        let names = Vec::from_iter(policies.by_name.keys().cloned());
        if !self.quarantine.search(&names, script).await {
            return Err(error);
        }
        self.policy.apply(accepted(&self.quarantine)).await
    }

    fn report_quarantined(&mut self) {
        let before = std::mem::take(&mut self.reported);
        for (policy, error) in self.quarantine.iter() {
            if !before.contains(policy) {
                warn!(policy, error, "nftables rejected a network policy; it allows nothing");
                let message = format!("The policy allows nothing: nftables rejects it: {error}");
                self.events.warn_about("NetworkPolicy", policy, "RulesRejected", message);
            }
            self.reported.insert(policy.clone());
        }
    }

    /// Lists the running sandboxes, so that the first table includes those whose workers have not
    /// reported yet.
    async fn list_sandboxes(&mut self) -> Result<(), PolicyError> {
        let records = self.runtime.list(None).await;
        let records = records.map_err(|source| PolicyError::ListSandboxes { source })?;
        let mut sandboxes = self.enforcer.sandboxes.lock();
        for record in records {
            let running = record.role == Role::Sandbox && record.is_running();
            if let Some(ip) = record.ip.and_then(ipv4).filter(|_| running) {
                sandboxes.entry(ip).or_insert(record.pod.uid);
            }
        }
        self.listed = true;
        Ok(())
    }

    fn sandboxes(&mut self, policies: &Policies, pods: &[Arc<Pod>]) -> Vec<Sandbox> {
        let running = self.enforcer.sandboxes.lock().clone();
        let mut previous = std::mem::take(&mut self.isolation);
        let mut sandboxes = Vec::new();
        for (ip, uid) in running {
            let pod = pods.iter().find(|pod| pod.metadata.uid.as_ref() == Some(&uid)).cloned();
            // A force-deleted pod keeps running for its grace period, but its labels and policies
            // are gone, so keep its last known isolation.
            let isolation = match (&pod, previous.remove(&uid)) {
                (Some(pod), _) => ruleset::isolation(policies, pod),
                (None, Some(previous)) => previous,
                (None, None) if policies.by_name.is_empty() => Vec::new(),
                (None, None) => Direction::BOTH.to_vec(),
            };
            self.isolation.insert(uid, isolation.clone());
            sandboxes.push(Sandbox { ip, pod, isolation });
        }
        sandboxes
    }
}

//! Service load balancing (the role of kube-proxy): keeps the node's nftables table in sync with
//! the Services. The table stays when the agent exits, so connections do not depend on the agent.
//!
//! Addresses that nftables cannot serve go to the userspace [`proxy`].
//!
//! Each endpoint change rebuilds and compares the whole table.

pub mod addresses;
mod conntrack;
mod reset;
mod ruleset;
pub mod table;

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_netlink as netlink;
use quorate_objects::fnv;
use quorate_objects::node::NFTABLES_FAILED;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use self::addresses::Selection;
use self::reset::Resets;
use self::ruleset::Ruleset;
use self::table::{Exposure, Frontend, Key, Plan, Problem, Protocol, Table};
use super::command::{CommandError, run, run_with};
use super::quarantine::Quarantine;
use super::{RESYNC_INTERVAL, proxy};
use crate::inputs::{AvoidedMasters, EventSink};
use crate::metrics::ServiceMetrics;

/// Exists when the module `br_netfilter` is loaded.
pub(super) const BRIDGE_NETFILTER: &str = "/proc/sys/net/bridge/bridge-nf-call-iptables";
/// Maximum number of problems reported in the node condition.
const MAX_PROBLEMS: usize = 10;

fn table_prefix(cluster: &str) -> String {
    format!("quorate_{:016x}_", fnv(cluster.as_bytes()))
}

#[must_use]
pub fn table_name(cluster: &str, node: &str) -> String {
    format!("{}{:016x}", table_prefix(cluster), fnv(node.as_bytes()))
}

/// Deletes the tables of a cluster's nodes on this machine.
pub async fn remove_tables(cluster: &str) {
    // Without `nft` or root, no agent can have created a table.
    let Ok(tables) = run("nft", &["list", "tables"]).await else { return };
    let prefix = table_prefix(cluster);
    let tables = tables.lines().filter_map(|line| line.strip_prefix("table ")?.split_once(' '));
    let own: Vec<(&str, &str)> = tables.filter(|(_, name)| name.starts_with(&prefix)).collect();
    for (family, name) in own {
        if let Err(error) = run("nft", &["delete", "table", family, name]).await {
            warn!(%error, table = name, "failed to delete nftables table");
        }
    }
}

/// The sync task's inputs and outputs.
pub struct Services {
    /// See [`table_name`].
    pub table_name: String,
    pub node_address: IpAddr,
    pub selection: Selection,
    pub pod_cidr: watch::Receiver<Option<String>>,
    /// `None` until the stored assignments are loaded; the previous agent's rules stay until then.
    pub table: watch::Receiver<Option<Plan>>,
    pub avoided_masters: watch::Receiver<AvoidedMasters>,
    pub proxy_table: watch::Sender<proxy::table::Table>,
    pub proxy_problems: watch::Receiver<Vec<String>>,
    /// Errors for the addresses that are not fully served.
    pub problems: watch::Sender<Vec<String>>,
    pub metrics: Arc<ServiceMetrics>,
    pub events: Arc<dyn EventSink>,
}

/// The ruleset and table last applied to the kernel; `None` if unknown.
type Applied = Option<(Ruleset, Arc<Table>)>;

/// State that is carried across syncs.
#[derive(Default)]
struct State {
    applied: Applied,
    quarantine: Quarantine,
    resets: Resets,
    /// The first problem of each Service at the last sync.
    reported: BTreeSet<Problem>,
}

impl Services {
    pub async fn run(mut self, cancel: CancellationToken) {
        let mut state = State::default();
        let mut resync = tokio::time::interval(RESYNC_INTERVAL);
        resync.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            self.sync(&mut state).await;
            let changed = tokio::select! {
                () = cancel.cancelled() => return,
                changed = self.table.changed() => changed,
                Ok(()) = self.avoided_masters.changed() => Ok(()),
                changed = self.pod_cidr.changed() => changed,
                changed = self.proxy_problems.changed() => changed,
                _ = resync.tick() => {
                    if state.applied.is_some() && !self.is_intact().await {
                        warn!(table = self.table_name, "nftables table was flushed; restoring it");
                        state.applied = None;
                    }
                    Ok(())
                }
            };
            if changed.is_err() {
                return;
            }
        }
    }

    /// Whether the table has not been flushed. Listing a chain takes over a second with 5,000
    /// Services, so this dry-runs deleting the sentinel chain instead, which fails with EBUSY while
    /// a rule still refers to it.
    async fn is_intact(&self) -> bool {
        let delete = ["--check", "delete", "chain", "ip", &self.table_name, ruleset::SENTINEL];
        run("nft", &delete).await.is_err_and(|error| error.stderr_contains("busy"))
    }

    async fn sync(&mut self, state: &mut State) {
        let Some(plan) = self.table.borrow_and_update().clone() else { return };
        let further = self.selection.choose(netlink::local_addresses().unwrap_or_default(), &plan);
        let Plan { mut table, mut problems, .. } = plan;
        let avoided = self.avoided_masters.borrow_and_update().clone();
        table::abandon_masters(&mut table, &avoided.lost);
        table::spare_masters(&mut table, &avoided.outranked);
        let pod_cidr =
            self.pod_cidr.borrow_and_update().as_deref().and_then(|cidr| cidr.parse().ok());
        let (mut proxied, mut kernel): (Table, Table) =
            table.into_iter().partition(|(key, frontend)| involves_loopback(*key, frontend));
        addresses::extend(&mut kernel, &further);
        kernel.retain(|key, frontend| {
            let taken = self.is_taken_by_host(*key, frontend, &further);
            if taken {
                let reason = "a program on the node listens there";
                problems.push(Problem::of_address(*key, frontend, reason));
            }
            !taken
        });
        let mut failure = None;
        if let Some(pod_cidr) = pod_cidr {
            let ruleset = Ruleset {
                name: self.table_name.clone(),
                pod_cidr,
                bridge_netfilter: Path::new(BRIDGE_NETFILTER).exists(),
                shared_host: self.node_address.is_loopback(),
            };
            let mut kernel = Arc::new(kernel);
            let started = Instant::now();
            let result = state.apply_accepted(ruleset, &mut kernel).await;
            problems.extend(state.quarantine.iter().map(|(service, error)| {
                Problem::of_service(service, &format!("nftables rejects its rules: {error}"))
            }));
            self.metrics.synced(started.elapsed(), result.is_ok());
            if let Err(error) = result {
                let error = error.brief();
                failure = Some(format!(
                    "{NFTABLES_FAILED}, so Services use the userspace proxy, which has no UDP \
                     and stops with the agent: {error}; install nftables and run the agent as root"
                ));
                let kernel = Arc::unwrap_or_clone(kernel).into_iter();
                proxied.extend(kernel.filter(|(key, _)| !further.contains(key.0.ip())));
            } else if let Err(error) = state.resets.sync(&kernel).await {
                let message = format!(
                    "failed to reset the pods' idle connections to a lost master: {error}; the \
                     agent needs CAP_NET_RAW, and a firewall that lets it send to its pods"
                );
                problems.push(Problem { service: table::API_SERVICE.to_owned(), message });
            }
        }
        let listeners = self.proxy_listeners(proxied, &mut problems);
        self.proxy_table.send_if_modified(|old| std::mem::replace(old, listeners) != *old);
        self.record_events(&problems, &mut state.reported);
        let messages = failure.into_iter().chain(problems.into_iter().map(|one| one.message));
        let mut problems: Vec<String> = messages.take(MAX_PROBLEMS).collect();
        for problem in problems.iter().filter(|problem| !self.problems.borrow().contains(problem)) {
            warn!(error = problem, "failed to serve a Service address");
        }
        problems.extend(self.proxy_problems.borrow_and_update().iter().take(MAX_PROBLEMS).cloned());
        self.problems.send_if_modified(|old| std::mem::replace(old, problems) != *old);
    }

    /// Emits an Event on each Service with a new problem, because its owner may lack permission to
    /// read node conditions.
    fn record_events(&self, problems: &[Problem], reported: &mut BTreeSet<Problem>) {
        let mut seen = BTreeSet::new();
        let first = problems.iter().filter(|problem| seen.insert(&problem.service));
        let current: BTreeSet<Problem> = first.cloned().collect();
        for Problem { service, message } in current.difference(reported) {
            self.events.warn_about("Service", service, "NotServed", message.clone());
        }
        *reported = current;
    }

    /// Whether a host process listens on the address. A load balancer on the node's address must
    /// not take a port from sshd or a master.
    fn is_taken_by_host(
        &self,
        (address, protocol): Key,
        frontend: &Frontend,
        further: &[Ipv4Addr],
    ) -> bool {
        let is_local = *address.ip() == self.node_address || further.contains(address.ip());
        if !is_local || !matches!(frontend.exposure, Exposure::OnNode | Exposure::External) {
            return false;
        }
        let bound = match protocol {
            Protocol::Tcp => TcpListener::bind(address).map(drop),
            Protocol::Udp => UdpSocket::bind(address).map(drop),
            Protocol::Any => return false,
        };
        bound.is_err_and(|error| error.kind() == ErrorKind::AddrInUse)
    }

    fn proxy_listeners(&self, table: Table, problems: &mut Vec<Problem>) -> proxy::table::Table {
        let mut listeners = proxy::table::Table::new();
        for (key, frontend) in table {
            if key.1 == Protocol::Any {
                let reason = "the userspace proxy has only the TCP ports that a Service lists";
                problems.push(Problem::of_address(key, &frontend, reason));
                continue;
            }
            let cluster_address = frontend.exposure == Exposure::ClusterIp;
            let can_bind = cluster_address || *key.0.ip() == self.node_address;
            if key.1 != Protocol::Tcp || frontend.source_ranges.is_some() || !can_bind {
                let reason = "the userspace proxy has no UDP, source ranges or external IPs";
                problems.push(Problem::of_address(key, &frontend, reason));
                continue;
            }
            let backends = frontend.local_backends.unwrap_or(frontend.backends);
            let listener = proxy::table::Frontend {
                service: frontend.service,
                cluster_address,
                backends: backends.into_iter().map(SocketAddr::V4).collect(),
                lost: frontend.lost.into_iter().map(SocketAddr::V4).collect(),
                affinity: frontend
                    .affinity_seconds
                    .map(|seconds| Duration::from_secs(seconds.into())),
            };
            listeners.insert(key.0.into(), listener);
        }
        listeners
    }
}

/// Whether the frontend or a backend is on loopback. The kernel does not route between loopback
/// addresses and pods.
fn involves_loopback((address, _): Key, frontend: &Frontend) -> bool {
    frontend.backends.iter().chain([&address]).any(|address| address.ip().is_loopback())
}

impl State {
    /// Applies `table`. Services that nftables rejects are quarantined and removed from `table`.
    async fn apply_accepted(
        &mut self,
        ruleset: Ruleset,
        table: &mut Arc<Table>,
    ) -> Result<(), CommandError> {
        self.quarantine.expire();
        self.remove_quarantined(table);
        let before = self.applied.clone();
        let Err(error) = apply(&mut self.applied, ruleset.clone(), table).await else {
            return Ok(());
        };
        let names = BTreeSet::from_iter(table.values().map(|frontend| frontend.service.clone()));
        let script = |names: &[String]| {
            let mut part = Table::clone(table);
            part.retain(|_, frontend| names.binary_search(&frontend.service).is_ok());
            ruleset.create(&part)
        };
        if !self.quarantine.search(&Vec::from_iter(names), script).await {
            return Err(error);
        }
        // The rejected transaction left the kernel unchanged.
        self.applied = before;
        self.remove_quarantined(table);
        apply(&mut self.applied, ruleset, table).await
    }

    fn remove_quarantined(&self, table: &mut Arc<Table>) {
        Arc::make_mut(table).retain(|_, frontend| !self.quarantine.contains(&frontend.service));
    }
}

/// Applies `table` in one transaction: incrementally if possible, or else by replacing the whole
/// table.
async fn apply(
    applied: &mut Applied,
    ruleset: Ruleset,
    table: &Arc<Table>,
) -> Result<(), CommandError> {
    let nft = async |script: String| run_with("nft", &["-f", "-"], &script).await;
    let mut changed: BTreeSet<Key> = table.keys().copied().collect();
    let mut done = false;
    if let Some((_, old)) = applied.take().filter(|(old, _)| *old == ruleset) {
        changed.extend(old.keys());
        changed.retain(|key| old.get(key) != table.get(key));
        done = changed.is_empty()
            || nft(ruleset.update(&old, table, &changed))
                .await
                .inspect_err(|error| warn!(%error, "failed to update nftables table; replacing it"))
                .is_ok();
    }
    if !done {
        nft(ruleset.create(table)).await?;
        info!(
            table = ruleset.name,
            bridge_netfilter = ruleset.bridge_netfilter,
            "created nftables table"
        );
    }
    *applied = Some((ruleset, Arc::clone(table)));
    if !changed.is_empty() {
        let table = Arc::clone(table);
        match quorate_host::blocking_io(move || conntrack::delete_stale(&table, &changed)).await {
            Ok(flows) => debug!(flows, "deleted stale conntrack entries"),
            Err(error) => warn!(%error, "failed to delete stale conntrack entries"),
        }
    }
    Ok(())
}

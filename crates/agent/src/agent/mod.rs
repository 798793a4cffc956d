//! Main event loop of the agent. It receives session events, container runtime events and timer
//! ticks, and from them drives pod workers, Services and status reports. It never blocks on any of
//! them.

mod background;
mod event;
mod leader;
mod report;
mod sessions;
mod start;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{NodeCondition, NodeStatus};
use quorate_assignments::SharedAssignments;
use quorate_csi::Report;
use quorate_network::bridge::NetworkState;
use quorate_network::manager::NetworkManager;
use quorate_proto::v1;
use quorate_proto::v1::agent_message::Message as ToMaster;
use quorate_proto::v1::master_message::Message as FromMaster;
use quorate_runtime::Runtime;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use tracing::debug;

use self::event::InternalEvent;
use self::report::InFlight;
pub(crate) use self::start::Machine;
use crate::backups::VolumeBackups;
use crate::credentials;
use crate::error::AgentError;
use crate::eviction_monitor::Notice;
use crate::faults::Faults;
use crate::images::PushedImages;
use crate::machine::MachineId;
use crate::node::NodeProblems;
use crate::pods::context::Context;
use crate::pods::manager::Manager;
use crate::pods::outbox::Outbox;
use crate::pods::shutdown::Phase;
use crate::session::resumable::ResumableStreams;
use crate::session::{SessionEvent, Sessions, streams};
use crate::stats::Stats;

/// Interval between scans for orphaned containers and pod directories.
const ORPHAN_SCAN_INTERVAL: Duration = Duration::from_secs(30);

struct Session {
    url: String,
    /// The URLs of all masters, as advertised by this master.
    named: Vec<String>,
    control: mpsc::Sender<ToMaster>,
    channel: Channel,
    /// See [`SessionEvent::Up`].
    reconnect: oneshot::Sender<()>,
    /// Whether the master knows which objects the agent has cached, so that its deltas can be
    /// applied.
    in_sync: bool,
}

/// State of the agent's event loop.
pub(crate) struct Agent {
    node_name: String,
    cluster: String,
    runtime: Arc<dyn Runtime>,
    shared: SharedAssignments,
    outbox: Arc<Outbox>,
    manager: Manager,
    stats: Arc<Stats>,
    resumable: ResumableStreams,
    backups: Option<Arc<VolumeBackups>>,
    faults: Option<Arc<Faults>>,
    machine_id: Arc<MachineId>,
    sessions: Sessions,
    /// The master URLs that the agent was started with.
    configured: Vec<String>,
    /// When the rejection of the master at each URL was last logged.
    rejections: BTreeMap<String, Instant>,
    up: BTreeMap<u64, Session>,
    /// A channel to one master, for requests that any master can serve.
    channel: watch::Sender<Option<Channel>>,
    /// Channels to all connected masters.
    channels: watch::Sender<credentials::Channels>,
    context: Arc<Context>,
    /// The session whose master sent the newest assignments.
    leader: Option<u64>,
    /// Whether a master of this node's cluster has accepted a session since the agent started.
    welcomed: bool,
    sequence: u64,
    in_flight: Option<InFlight>,
    /// No status batch is sent before this time. Set after a failed send or a failed write on the
    /// leader.
    hold: Option<Instant>,
    problems: NodeProblems,
    /// The capacity and allocatable with which the node registered.
    resources: Box<NodeStatus>,
    reported_problems: Option<NodeProblems>,
    reported_conditions: Vec<NodeCondition>,
    first_runtime_version: Option<String>,
    net: NetworkManager,
    /// Wakes the task that persists the assignments.
    dirty: Arc<Notify>,
    /// Publishes the master URLs to the task that persists them.
    masters: watch::Sender<Vec<String>>,
    /// Wakes the task that deletes volume data.
    volume_deletions: Arc<Notify>,
    internal: mpsc::Sender<InternalEvent>,
    internal_receiver: Option<mpsc::Receiver<InternalEvent>>,
    cancel: CancellationToken,
}

async fn next_report<T: Clone>(receiver: Option<&mut watch::Receiver<T>>) -> Option<T> {
    let receiver = receiver?;
    receiver.changed().await.ok()?;
    Some(receiver.borrow_and_update().clone())
}

impl Agent {
    /// Runs the event loop until cancelled. Containers keep running afterwards.
    pub(crate) async fn run(
        mut self,
        early: Vec<SessionEvent>,
        mut events: mpsc::Receiver<SessionEvent>,
    ) -> Result<(), AgentError> {
        let Some(mut internal) = self.internal_receiver.take() else { return Ok(()) };
        self.apply_change(&quorate_assignments::Change {
            pods: true,
            configs: true,
            volumes: true,
            services: true,
            node: true,
            routes: true,
            policies: true,
            ..Default::default()
        });
        // Read before the first status report, which must list the volumes that are still mounted.
        let mut csi = self.context.csi.as_ref().map(|csi| csi.subscribe());
        self.problems.csi = csi.as_mut().map(|report| report.borrow_and_update().clone());
        let mut devices = self.context.devices.as_ref().map(|plugins| plugins.subscribe());
        for event in early {
            self.event(event)?;
        }
        // Jitter, so that the hollow nodes of a process do not scan together.
        let first = Instant::now() + ORPHAN_SCAN_INTERVAL.mul_f64(rand::random_range(0.0..1.0));
        let mut round = tokio::time::interval_at(first, ORPHAN_SCAN_INTERVAL);
        let (cancel, outbox) = (self.cancel.clone(), self.outbox.clone());
        let (mut network, mut problems) = (self.net.state.clone(), self.net.problems.clone());
        let mut unreachable = self.net.unreachable.clone();
        let mut probes = self.net.probes.clone();
        let mut phase = self.context.shutdown.subscribe();
        loop {
            let due = self.due();
            tokio::select! {
                () = cancel.cancelled() => return Ok(()),
                event = events.recv() => match event {
                    Some(event) => self.event(event)?,
                    None => return Ok(()),
                },
                message = internal.recv() => if let Some(message) = message {
                    self.internal(message);
                },
                () = self.manager.finished() => {}
                () = outbox.changed() => {}
                Ok(()) = network.changed() => {
                    self.problems.network = match network.borrow_and_update().clone() {
                        NetworkState::NotReady(why) => Some(why),
                        NetworkState::Ready => None,
                    };
                    self.manager.wake_all();
                }
                Some(report) = next_report(csi.as_mut()) => self.csi_changed(report),
                Some(report) = next_report(devices.as_mut()) => self.problems.devices = report,
                Ok(()) = phase.changed() => self.manager.wake_all(),
                () = problems.changed() => self.problems.set_network_status(problems.status()),
                Ok(()) = unreachable.changed() => self.net.refresh_endpoints(&self.shared),
                Ok(()) = probes.changed() => self.report_probes(),
                _ = round.tick() => self.scan_for_orphans(),
                () = tokio::time::sleep_until(due) => {}
            }
            self.net.set_has_leader(self.leader.is_some());
            self.track_shutdown();
            self.send();
        }
    }

    fn report_probes(&self) {
        let report = v1::ProbeReport { answers: self.net.probes.borrow().clone() };
        for session in self.up.values() {
            // If the queue is full, drop the report; the next one supersedes it.
            let _ = session.control.try_send(ToMaster::Probes(report.clone()));
        }
    }

    fn csi_changed(&mut self, report: Report) {
        if self.problems.csi.as_ref().is_some_and(|old| old.registrations != report.registrations) {
            self.manager.wake_all();
        }
        self.problems.csi = Some(report);
    }

    /// Keeps reporting a node shutdown until the runtime is back, so that it does not look like a
    /// node failure.
    fn track_shutdown(&mut self) {
        let active = self.context.shutdown.phase() != Phase::Running;
        self.problems.shutdown =
            active || (self.problems.shutdown && self.problems.runtime.is_some());
        self.context.shutdown.set_has_leader(self.leader.is_some());
    }

    fn message(&mut self, session: u64, message: FromMaster) {
        match message {
            FromMaster::Assignments(assignments) => self.assignments(session, assignments),
            FromMaster::StatusAck(ack) => self.acknowledged(session, &ack),
            FromMaster::Leadership(leadership) if leadership.self_ready => {
                self.report_held_objects(session, leadership.term);
            }
            FromMaster::Leadership(_) if self.leader == Some(session) => self.lose_leader(),
            FromMaster::Leadership(_) => {}
            FromMaster::StreamRequest(request) => self.stream(session, request),
            FromMaster::Welcome(welcome) => self.welcomed_again(session, welcome),
        }
    }

    /// Notifies the components affected by a change of assignments.
    fn apply_change(&mut self, change: &quorate_assignments::Change) {
        if let Some(plugins) = self.context.devices.as_ref().filter(|_| change.node) {
            let lacks_devices = self.shared.read().node().is_some_and(|node| plugins.observe(node));
            // Before the next status, which must not bring back a removed resource.
            self.problems.devices.clone_from(&plugins.subscribe().borrow());
            if lacks_devices {
                self.report_node_again();
            }
        }
        if change.pods {
            let pods: Vec<_> = self.shared.read().pods().cloned().collect();
            self.manager.assign(&pods);
        }
        // A pod may be blocked on a network policy that has just been removed.
        let released = change.policies && self.problems.policy.is_some();
        if change.configs || change.volumes || change.confirmed || released {
            self.manager.wake_all();
        }
        if change.volumes {
            self.volume_deletions.notify_one();
        }
        self.net.apply_change(change, &self.shared);
    }

    fn scan_for_orphans(&self) {
        if !self.shared.read().is_confirmed() {
            return;
        }
        let (runtime, internal) = (self.runtime.clone(), self.internal.clone());
        // No retry on failure: the next periodic scan lists again.
        tokio::spawn(async move {
            match runtime.list(None).await {
                Ok(records) => drop(internal.send(InternalEvent::Containers(records)).await),
                Err(error) => debug!(%error, "failed to list containers for orphan cleanup"),
            }
        });
    }

    fn internal(&mut self, message: InternalEvent) {
        match message {
            InternalEvent::Pod(uid) | InternalEvent::Eviction(Notice::Wake(uid)) => {
                self.manager.wake(&uid);
            }
            InternalEvent::Resync | InternalEvent::Eviction(Notice::WakeAll) => {
                self.manager.wake_all();
            }
            InternalEvent::Eviction(Notice::Pressure(pressure)) => {
                self.problems.memory_pressure = pressure.memory;
                self.problems.disk_pressure = pressure.disk;
                self.problems.pid_pressure = pressure.pids;
            }
            InternalEvent::TokenKeyChanged => {
                self.context.tokens.renew_all();
                self.manager.wake_all();
            }
            InternalEvent::RuntimeVersion(version) => {
                let registered = self.first_runtime_version.get_or_insert_with(|| version.clone());
                if *registered != version || self.problems.runtime_version.is_some() {
                    self.problems.runtime_version = Some(version);
                }
            }
            InternalEvent::BinaryReplaced(replaced) => self.problems.binary_replaced = replaced,
            InternalEvent::ResticMissing(missing) => self.problems.restic_missing = missing,
            InternalEvent::HasAddressCommand(has) => self.problems.has_address_command = has,
            InternalEvent::Drain(title) => self.problems.drain = title,
            InternalEvent::ComposeVolumes(found) => self.problems.compose_volumes = found,
            InternalEvent::Runtime(trouble) => {
                // Reconnecting to the runtime means that its restart is over, which ends any
                // shutdown phase.
                if trouble.is_none() {
                    self.context.shutdown.resume();
                }
                self.context.fencing.set_runtime_down(trouble.is_some());
                self.problems.runtime = trouble;
            }
            InternalEvent::Containers(records) => self.manager.remove_orphans(&records),
            InternalEvent::Usage(report) => {
                for session in self.up.values() {
                    // If the queue is full, drop the report; the next one supersedes it.
                    let _ = session.control.try_send(ToMaster::Usage(report.clone()));
                }
            }
        }
    }

    fn stream(&mut self, session: u64, request: v1::StreamRequest) {
        let Some(channel) = self.up.get(&session).map(|s| s.channel.clone()) else { return };
        let pod = self.shared.read().pod(&request.namespace, &request.pod);
        let (runtime, node) = (self.runtime.clone(), self.node_name.clone());
        let blobs = self.context.images.as_ref().map(PushedImages::store);
        let (backups, faults) = (self.backups.clone(), self.faults.clone());
        let (stats, log_archive) = (self.stats.clone(), self.context.log_archive.clone());
        let (log_dir, restart) = (self.context.log_links.root(), self.context.restart);
        let sources =
            streams::NodeSources { stats, blobs, backups, faults, log_archive, log_dir, restart };
        let resumable = self.resumable.clone();
        let serve = streams::serve(runtime, node, channel, pod, request, sources, resumable);
        // Stream errors are reported to the requester.
        tokio::spawn(self.cancel.clone().run_until_cancelled_owned(serve));
    }
}

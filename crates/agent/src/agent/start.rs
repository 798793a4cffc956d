//! Startup: loads the stored assignments, and builds the event loop's state and background tasks.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::RwLock;
use quorate_assignments::{Assignments, SharedAssignments};
use quorate_csi::Csi;
use quorate_devices::DevicePlugins;
use quorate_log_archive::LogArchive;
use quorate_network::inputs::{EventSink, NetworkInputs};
use quorate_network::ipam::IpAllocator;
use quorate_network::manager::NetworkManager;
use quorate_resources::{NodeResources, PodCgroups};
use quorate_runtime::{HostInfo, Runtime};
use tokio::sync::{Notify, mpsc, watch};
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use tracing::{error, info};

use super::event::InternalEvent;
use super::{Agent, background};
use crate::backups::VolumeBackups;
use crate::error::AgentError;
use crate::eviction::PulledImages;
use crate::images::PushedImages;
use crate::log_links::LogLinks;
use crate::machine::MachineId;
use crate::metrics::AgentMetrics;
use crate::node::NodeProblems;
use crate::pods::context::Context;
use crate::pods::fencing::Fencing;
use crate::pods::host_ports::HostPorts;
use crate::pods::identities::Identities;
use crate::pods::manager::Manager;
use crate::pods::outbox::Outbox;
use crate::pods::shutdown::Shutdown;
use crate::pods::tokens::TokenCache;
use crate::session::Sessions;
use crate::session::resumable::ResumableStreams;
use crate::{AgentOptions, credentials, eviction_monitor, shutdown, stats};

/// Host facilities of a node, other than its container runtime.
pub(crate) struct Machine {
    /// Holds the identity, assignments and volumes. With `None`, nothing is persisted.
    pub data_dir: Option<PathBuf>,
    /// `None` if the pods are simulated.
    pub csi: Option<Arc<Csi>>,
    /// `None` if the pods are simulated.
    pub devices: Option<Arc<DevicePlugins>>,
    /// Whether pod networking and Services are enabled.
    pub network: bool,
    /// Increases at every agent start.
    pub incarnation: u64,
    /// Distinguishes this machine from others that use the same node name.
    pub id: Arc<MachineId>,
    /// Capabilities of the container engine.
    pub host: HostInfo,
    /// Capacity and allocatable resources.
    pub resources: NodeResources,
    pub cgroups: Arc<PodCgroups>,
    pub metrics: Arc<AgentMetrics>,
}

/// Builds the context shared by all pod workers.
fn pod_context(
    options: &AgentOptions,
    outbox: &Arc<Outbox>,
    inputs: NetworkInputs<'_>,
    machine: &Machine,
    net: &NetworkManager,
    channel: watch::Receiver<Option<Channel>>,
) -> Arc<Context> {
    let NetworkInputs { cluster, runtime, assignments, .. } = inputs;
    let (log_links, pulled) = match &machine.data_dir {
        Some(data_dir) => (
            LogLinks::new(&options.log_dir, cluster, &options.node_name),
            PulledImages::load(data_dir, Arc::clone(runtime)),
        ),
        None => (LogLinks::default(), PulledImages::default()),
    };
    let disk = Arc::new(options.eviction.reservations(machine.data_dir.as_deref(), &machine.host));
    let images = machine
        .data_dir
        .as_deref()
        .map(|dir| PushedImages::open(dir, Arc::clone(&disk), channel.clone()));
    let log_archive =
        machine.data_dir.as_deref().map(|dir| LogArchive::open(dir, Arc::clone(&disk)));
    Arc::new(Context {
        host_ports: HostPorts::default(),
        runtime: Arc::clone(runtime),
        objects: Arc::clone(assignments),
        outbox: Arc::clone(outbox),
        node_name: options.node_name.clone(),
        node_address: options.node_address,
        local_address: options.local_address(),
        bridge: inputs.bridge(),
        host_network: net.host.clone(),
        identities: Identities::new(channel.clone()),
        tokens: TokenCache::new(channel),
        addresses: IpAllocator::default(),
        data_dir: machine.data_dir.clone(),
        network: net.state.clone(),
        policy: Arc::clone(&net.policy),
        host: machine.host.clone(),
        resources: machine.resources,
        cgroups: Arc::clone(&machine.cgroups),
        disk,
        evictions: Arc::default(),
        fencing: Arc::new(Fencing::open(machine.data_dir.as_deref(), machine.incarnation)),
        shutdown: Shutdown::default(),
        log_links,
        log_archive,
        restart: options.restart,
        pulled,
        images,
        csi: machine.csi.clone(),
        devices: machine.devices.clone(),
        metrics: Arc::clone(&machine.metrics),
    })
}

/// The node's problems at startup, before any component has reported a change.
fn first_problems(host: &HostInfo, net: &NetworkManager) -> NodeProblems {
    let unenforced_limits = host.unenforced_limits();
    let mut problems = NodeProblems { unenforced_limits, ..NodeProblems::default() };
    problems.set_network_status(net.problems.status());
    problems
}

fn serve_shutdown_requests(
    options: &AgentOptions,
    context: &Arc<Context>,
    cancel: &CancellationToken,
) {
    let Some(folder) = &context.data_dir else { return };
    let grace = options.shutdown_grace_period;
    if let Err(error) = shutdown::serve(folder, context.clone(), grace, cancel.clone()) {
        error!(%error, "failed to open the shutdown socket; pods will not stop gracefully");
    }
}

fn kept(file: &std::path::Path) -> Result<Assignments, AgentError> {
    let kept = Assignments::load(file).map_err(|e| AgentError::DataDir {
        path: file.to_owned(),
        message: format!("failed to read assignments: {e}; remove the file to start without them"),
    })?;
    info!(pods = kept.pods().count(), term = kept.fence().term(), "loaded stored assignments");
    Ok(kept)
}

impl Agent {
    /// Loads the stored assignments and starts the background tasks. `serving` stops the Service
    /// proxy, and `cancel` stops everything else.
    pub(crate) fn start(
        options: &AgentOptions,
        machine: Machine,
        cluster: &str,
        runtime: Arc<dyn Runtime>,
        sessions: Sessions,
        cancel: CancellationToken,
        serving: CancellationToken,
    ) -> Result<(Self, Option<tokio::task::JoinHandle<()>>), AgentError> {
        let file = machine.data_dir.as_ref().map(|folder| folder.join(quorate_assignments::FILE));
        let kept = file.as_deref().map(kept).transpose()?.unwrap_or_default();
        let shared: SharedAssignments = Arc::new(RwLock::new(kept));
        let outbox = Arc::new(Outbox::default());
        let inputs = NetworkInputs {
            options: &options.network(),
            cluster,
            data_dir: machine.data_dir.as_deref(),
            runtime: &runtime,
            assignments: &shared,
            metrics: &machine.metrics.services,
            events: &(outbox.clone() as Arc<dyn EventSink>),
        };
        let (net, proxy) = NetworkManager::start(machine.network, inputs, &cancel, serving);
        let (internal, internal_receiver) = mpsc::channel(1024);
        let (channel, channel_receiver) = watch::channel(None);
        let (masters, named) = watch::channel(Vec::new());
        if let Some(folder) = &machine.data_dir {
            background::save_masters(named, folder.clone(), cancel.clone());
        }
        let dirty = Arc::new(Notify::new());
        let context = pod_context(options, &outbox, inputs, &machine, &net, channel_receiver);
        let cgroups = machine.cgroups.clone();
        background::events(runtime.clone(), cgroups, internal.clone(), cancel.clone());
        background::survey_machine(runtime.clone(), internal.clone(), cancel.clone());
        let stats =
            stats::start(context.clone(), internal.clone(), InternalEvent::Usage, cancel.clone());
        let (out, wrap) = (internal.clone(), InternalEvent::Eviction);
        eviction_monitor::start(context.clone(), &options.eviction, out, wrap, &cancel);
        let volume_deletions = Arc::new(Notify::new());
        background::survey_volumes(context.clone(), cancel.clone());
        background::remove_data(context.clone(), volume_deletions.clone(), cancel.clone());
        if let Some(file) = file {
            background::save(shared.clone(), dirty.clone(), file, cancel.clone());
        }
        background::renew_leases(options, cluster, &context, &channel, &internal, &cancel);
        serve_shutdown_requests(options, &context, &cancel);
        let channels =
            credentials::start(options, &internal, || InternalEvent::TokenKeyChanged, &cancel);
        let agent = Self {
            node_name: options.node_name.clone(),
            cluster: cluster.to_owned(),
            runtime,
            shared,
            outbox,
            manager: Manager::new(context.clone()),
            stats,
            resumable: ResumableStreams::default(),
            backups: VolumeBackups::start(&context, cluster, &cancel),
            faults: background::faults(options, cluster, &context, &internal, &cancel),
            machine_id: machine.id,
            sessions,
            configured: options.masters.clone(),
            rejections: BTreeMap::new(),
            up: BTreeMap::new(),
            channel,
            channels,
            context,
            leader: None,
            welcomed: false,
            sequence: 0,
            in_flight: None,
            hold: None,
            problems: first_problems(&machine.host, &net),
            resources: Box::new(crate::node::resource_status(options, machine.resources)),
            reported_problems: None,
            reported_conditions: Vec::new(),
            first_runtime_version: None,
            net,
            dirty,
            masters,
            volume_deletions,
            internal,
            internal_receiver: Some(internal_receiver),
            cancel,
        };
        Ok((agent, proxy))
    }
}

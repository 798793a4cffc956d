//! Subcommand definitions and dispatch. The doc comments on [`Command`] are the `--help` text.

mod cluster;
pub(crate) mod compose;
pub(crate) mod image;
mod kubectl;
mod release;
mod volume;

use std::process::ExitCode;

use clap::Subcommand;

use crate::context::Context;
use crate::error::Result;

/// All commands but the daemons.
#[derive(Subcommand, Debug)]
pub enum Command {
    /// Start a local cluster as background processes
    ///
    /// Starts the masters, the node agents and a local API load balancer on this machine. In the
    /// directory of an existing cluster, it restarts the processes that are not running and keeps
    /// their data.
    Up(cluster::up::Up),
    /// Stop a local cluster and delete it
    ///
    /// Stops the processes that `quorate up` started and removes the cluster's containers and
    /// networks. Also deletes its data, including PVC volumes, unless --keep-data is given.
    Down(cluster::down::Down),
    /// Show cluster health: masters, leader, nodes and failure tolerance
    ///
    /// Queries every master directly, so it works without a leader. Exits with status 1 if the
    /// cluster has no quorum.
    Status(cluster::status::Status),
    /// Show what would stop if a machine were lost, and the remedies
    ///
    /// Changes nothing. Examines the loss of each machine alone, or of the named ones together. Exits
    /// with status 1 if a loss would cause an outage or lose data.
    Whatif(cluster::whatif::Whatif),
    /// Create a new cluster with this machine as its first master
    ///
    /// Sets up a master (a control-plane replica) and a node agent as systemd services. Add more
    /// machines with `quorate token create` and `quorate join`.
    Init(cluster::init::Init),
    /// Join this machine to an existing cluster
    ///
    /// The join token determines the role: a node, or a master that is also a node. The components
    /// run as systemd services.
    Join(cluster::join::Join),
    /// Remove this machine from its cluster
    ///
    /// Drains and deletes its node, removes its master, stops the services, and deletes its
    /// containers, certificates, settings and data. PVC volumes and backups are kept.
    Leave(cluster::leave::Leave),
    /// Change this machine's address
    SetAddress(cluster::set_address::SetAddress),
    /// Check this machine and its cluster, and print a remedy for each problem
    Doctor(cluster::doctor::Doctor),
    /// Issue, list and revoke the credentials of users
    User(cluster::user::User),
    /// Show and rotate the cluster CA and the service account signing key
    Ca(cluster::ca::Ca),
    /// Manage the encryption of Secrets at rest
    Encryption(cluster::encryption::Encryption),
    /// Show the state of the pod network, and turn its encryption on or off
    Network(cluster::network::Network),
    /// Manage automatic HTTPS: certificates for Ingresses from an ACME CA
    Acme(cluster::acme::Acme),
    /// Install optional components, such as the Traefik ingress controller
    Addon(cluster::addon::Addon),
    /// List the masters' verified backups, or make one now
    Backup(cluster::backup::Backup),
    /// Roll the running cluster, a namespace or single objects back to a backup or snapshot
    ///
    /// With --namespace and no objects, only that namespace is restored. Workloads roll back by their
    /// own update strategy. Masters, nodes and credentials stay as they are. On a terminal, the
    /// command shows the changes and asks first. To rebuild on new machines, use `quorate init
    /// --from-snapshot`.
    Restore(cluster::restore::Restore),
    /// Manage join tokens
    Token(cluster::token::Token),
    /// Manage control-plane membership: list, add, remove and replace masters
    ///
    /// Membership changes are also written to the cluster file in use.
    Members(cluster::members::Members),
    /// Save, verify and restore snapshots of the cluster state
    Snapshot(cluster::snapshot::Snapshot),
    /// Compact the revision history and reclaim disk space on every master
    ///
    /// Discards old revisions of all objects and keys, reclaims the space on one master at a time,
    /// and clears the NOSPACE alarm. Current objects are kept; watchers that lag behind must
    /// relist.
    Compact(cluster::compact::Compact),
    /// Plan and finalize an upgrade
    Upgrade(cluster::upgrade::Upgrade),
    /// Generate the CA and certificates for a multi-machine cluster
    ///
    /// Creates a CA, client certificates for the administrator and for monitoring, and one
    /// directory per master and node to copy to that machine. Existing certificates are kept, so
    /// the same directory can be used to add machines later.
    Certificates(cluster::certificates::Certificates),
    /// Remove a stopped agent's containers, networks and data from this machine
    ///
    /// Afterwards the node can join another cluster, such as one restored from a snapshot. PVC
    /// volumes are kept unless --volumes is given.
    Purge(cluster::purge::Purge),
    /// Deploy and manage Docker Compose applications
    ///
    /// As in Docker Compose, the flags that select the project come before the subcommand:
    /// `quorate compose -f app.yaml logs -f`.
    Compose(compose::Compose),
    /// Push local images to the cluster without a registry, and list or remove them
    ///
    /// Images belong to a namespace and are stored on two nodes. Pods of that namespace name them
    /// by their tag.
    Image(image::Image),
    /// Back up, restore and move the data of PVCs
    Volume(volume::Volume),
    /// List or show objects
    Get(kubectl::get::Get),
    /// Show objects in detail, with their events
    Describe(kubectl::describe::Describe),
    /// Create objects from manifests or flags
    Create(kubectl::create::Create),
    /// Create or update objects to match manifests
    Apply(kubectl::apply::Apply),
    /// Run an image in a pod
    Run(kubectl::run::Run),
    /// Delete objects
    Delete(kubectl::delete::Delete),
    /// Change the number of replicas
    Scale(kubectl::scale::Scale),
    /// Create a HorizontalPodAutoscaler for a workload
    Autoscale(kubectl::autoscale::Autoscale),
    /// Update the container images of a workload
    Set(kubectl::set::Set),
    /// Print a container's logs
    Logs(kubectl::logs::Logs),
    /// Explain why a pod is on its node or unschedulable, and what an outage of its node will do to it
    Why(kubectl::why::Why),
    /// Run a command in a container
    Exec(kubectl::exec::Exec),
    /// Attach to a container's main process
    Attach(kubectl::exec::Attach),
    /// Copy files and directories to and from containers
    ///
    /// Requires `tar` in the container.
    Cp(kubectl::cp::Cp),
    /// Forward local ports to a pod
    PortForward(kubectl::port_forward::PortForward),
    /// Serve the dashboard and the Kubernetes API on localhost
    ///
    /// The proxy requires no authentication: anyone who can connect to it acts with your
    /// credentials. Requests go to any reachable master.
    Proxy(kubectl::proxy::Proxy),
    /// Show CPU and memory usage of nodes or pods
    Top(kubectl::top::Top),
    /// List events, oldest first
    Events(kubectl::events::Events),
    /// Manage the rollout of a Deployment, StatefulSet or DaemonSet
    Rollout(kubectl::rollout::Rollout),
    /// Add, update or remove labels
    Label(kubectl::label::Label),
    /// Add, update or remove annotations
    Annotate(kubectl::label::Annotate),
    /// Mark nodes as unschedulable
    Cordon(kubectl::cordon::Cordon),
    /// Cordon nodes and evict their pods, respecting PodDisruptionBudgets
    Drain(kubectl::drain::Drain),
    /// Mark nodes as schedulable
    Uncordon(kubectl::cordon::Uncordon),
    /// Wait for a condition, a field value, or the creation or deletion of objects
    Wait(kubectl::wait::Wait),
    /// Print a kubeconfig for kubectl and other Kubernetes clients
    ///
    /// It contains the CA certificate, the administrator's client certificate and key, a context
    /// for the local API load balancer, which fails over between masters, and one context per
    /// master.
    Kubeconfig(cluster::kubeconfig::Kubeconfig),
    /// Inject faults: into your application (`drill`), or into a test cluster (`run`)
    Chaos(cluster::chaos::Chaos),
    /// Print a shell completion script
    ///
    /// For example: `source <(quorate completion bash)`
    Completion(kubectl::completion::Completion),
    /// Print the versions of this binary, the cluster, the masters and the agents
    Version(cluster::version::Version),
}

impl Command {
    /// Runs it. The futures are large and few, so they live on the heap.
    pub(crate) async fn run(self, context: &Context) -> Result<ExitCode> {
        match self {
            Self::Up(command) => Box::pin(command.run(context)).await,
            Self::Down(command) => Box::pin(command.run(context)).await,
            Self::Status(command) => Box::pin(command.run(context)).await,
            Self::Whatif(command) => Box::pin(command.run(context)).await,
            Self::Init(command) => Box::pin(command.run(context)).await,
            Self::Join(command) => Box::pin(command.run(context)).await,
            Self::Leave(command) => Box::pin(command.run(context)).await,
            Self::SetAddress(command) => Box::pin(command.run(context)).await,
            Self::Doctor(command) => Box::pin(command.run(context)).await,
            Self::User(command) => Box::pin(command.run(context)).await,
            Self::Ca(command) => Box::pin(command.run(context)).await,
            Self::Encryption(command) => Box::pin(command.run(context)).await,
            Self::Network(command) => Box::pin(command.run(context)).await,
            Self::Acme(command) => Box::pin(command.run(context)).await,
            Self::Addon(command) => Box::pin(command.run(context)).await,
            Self::Backup(command) => Box::pin(command.run(context)).await,
            Self::Restore(command) => Box::pin(command.run(context)).await,
            Self::Token(command) => Box::pin(command.run(context)).await,
            Self::Members(command) => Box::pin(command.run(context)).await,
            Self::Snapshot(command) => Box::pin(command.run(context)).await,
            Self::Compact(command) => Box::pin(command.run(context)).await,
            Self::Upgrade(command) => Box::pin(command.run(context)).await,
            Self::Certificates(command) => command.run(),
            Self::Purge(command) => Box::pin(command.run(context)).await,
            Self::Compose(command) => Box::pin(command.run(context)).await,
            Self::Image(command) => Box::pin(command.run(context)).await,
            Self::Volume(command) => Box::pin(command.run(context)).await,
            Self::Get(command) => Box::pin(command.run(context)).await,
            Self::Describe(command) => Box::pin(command.run(context)).await,
            Self::Create(command) => Box::pin(command.run(context)).await,
            Self::Apply(command) => Box::pin(command.run(context)).await,
            Self::Run(command) => Box::pin(command.run(context)).await,
            Self::Delete(command) => Box::pin(command.run(context)).await,
            Self::Autoscale(command) => Box::pin(command.run(context)).await,
            Self::Set(command) => Box::pin(command.run(context)).await,
            Self::Drain(command) => Box::pin(command.run(context)).await,
            Self::Scale(command) => Box::pin(command.run(context)).await,
            Self::Logs(command) => Box::pin(command.run(context)).await,
            Self::Exec(command) => Box::pin(command.run(context)).await,
            Self::Attach(command) => Box::pin(command.run(context)).await,
            Self::Cp(command) => Box::pin(command.run(context)).await,
            Self::PortForward(command) => Box::pin(command.run(context)).await,
            Self::Proxy(command) => Box::pin(command.run(context)).await,
            Self::Top(command) => Box::pin(command.run(context)).await,
            Self::Events(command) => Box::pin(command.run(context)).await,
            Self::Rollout(command) => Box::pin(command.run(context)).await,
            Self::Label(command) => Box::pin(command.run(context)).await,
            Self::Annotate(command) => Box::pin(command.run(context)).await,
            Self::Cordon(command) => Box::pin(command.run(context)).await,
            Self::Uncordon(command) => Box::pin(command.run(context)).await,
            Self::Why(command) => Box::pin(command.run(context)).await,
            Self::Wait(command) => Box::pin(command.run(context)).await,
            Self::Kubeconfig(command) => Box::pin(command.run(context)).await,
            Self::Chaos(command) => command.run(context),
            Self::Completion(command) => command.run(context),
            Self::Version(command) => Box::pin(command.run(context)).await,
        }
    }
}

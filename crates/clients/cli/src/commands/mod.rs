//! Subcommand definitions and dispatch. The doc comments on the variants are the `--help` text.

pub mod cluster;
pub mod image;
pub mod kubectl;
pub mod release;
pub mod volume;

use std::process::ExitCode;

use clap::Subcommand;
use futures::TryFutureExt as _;

use crate::context::{Context, Running};
use crate::error::Result;

/// Boxes a command whose exit code is 0 unless it returns an error.
fn running<'a>(command: impl Future<Output = Result<()>> + 'a) -> Running<'a> {
    Box::pin(command.map_ok(|()| ExitCode::SUCCESS))
}

/// Commands that assess a cluster.
#[derive(Subcommand, Debug)]
pub enum HealthCommand {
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
}

impl HealthCommand {
    pub fn run(self, context: &Context) -> Running<'_> {
        match self {
            Self::Status(command) => Box::pin(command.run(context)),
            Self::Whatif(command) => Box::pin(command.run(context)),
        }
    }
}

/// Commands that administer a cluster.
#[derive(Subcommand, Debug)]
pub enum AdminCommand {
    /// List, select and save the clusters that this CLI remembers
    #[command(subcommand)]
    Context(cluster::contexts::ContextCommand),
    /// Log in with single sign-on, or with a CI job's ID token
    ///
    /// Saves a context, and selects it. Commands, and kubectl with `quorate kubeconfig`, then renew the
    /// token by themselves. Without flags, it repeats the context's last login. To log out, run `quorate
    /// context rm`.
    Login(Box<cluster::login::Login>),
    /// Print a login's ID token as a credential; kubectl runs it
    #[command(name = crate::local::kubeconfig::LOGIN_PLUGIN, hide = true)]
    LoginCredential(cluster::login::LoginCredential),
    /// Issue, list and revoke the credentials of users
    #[command(subcommand)]
    User(cluster::user::User),
    /// Show and rotate the cluster CA and the service account signing key
    #[command(subcommand)]
    Ca(cluster::ca::Ca),
    /// Manage the encryption of Secrets at rest
    #[command(subcommand)]
    Encryption(cluster::encryption::Encryption),
    /// Show the state of the pod network, and turn its encryption on or off
    #[command(subcommand)]
    Network(cluster::network::Network),
    /// Manage automatic HTTPS: certificates for Ingresses from an ACME CA
    #[command(subcommand)]
    Acme(cluster::acme::Acme),
    /// Send findings to a chat, a phone or a webhook
    #[command(subcommand)]
    Notify(cluster::notify::Notify),
    /// Install optional components, such as the Traefik ingress controller
    #[command(subcommand)]
    Addon(cluster::addon::Addon),
    /// List the masters' verified backups, or make one now
    #[command(subcommand)]
    Backup(cluster::backup::Backup),
    /// Roll the running cluster, a namespace or single objects back to a backup or snapshot
    ///
    /// With --namespace and no objects, only that namespace is restored. Workloads roll back by their
    /// own update strategy. Masters, nodes and credentials stay as they are. On a terminal, the
    /// command shows the changes and asks first. To rebuild on new machines, use `quorate init
    /// --from-snapshot`.
    Restore(cluster::restore::Restore),
    /// Manage join tokens
    #[command(subcommand)]
    Token(cluster::token::Token),
    /// Manage control-plane membership: list, add, remove and replace masters
    ///
    /// Membership changes are also written to the cluster file in use.
    #[command(subcommand)]
    Members(cluster::members::Members),
    /// Save, verify and restore snapshots of the cluster state
    #[command(subcommand)]
    Snapshot(cluster::snapshot::Snapshot),
    /// Compact the revision history and reclaim disk space on every master
    ///
    /// Discards old revisions of all objects and keys, reclaims the space on one master at a time,
    /// and clears the NOSPACE alarm. Current objects are kept; watchers that lag behind must
    /// relist.
    Compact(cluster::compact::Compact),
    /// Plan, apply and finalize an upgrade
    Upgrade(cluster::upgrade::Upgrade),
    /// Reboot machines one at a time, as after a kernel update
    ///
    /// Refuses to start unless the cluster is healthy. Shows what would be down, and asks. Each machine
    /// then waits for its PodDisruptionBudgets and until the cluster is healthy again, and the first
    /// that does not return stops the reboot. The masters continue if this command ends with its machine.
    Reboot(cluster::reboot::Reboot),
}

impl AdminCommand {
    pub fn run(self, context: &Context) -> Running<'_> {
        match self {
            Self::Context(command) => running(async move { command.run(context) }),
            Self::Login(command) => running(command.run(context)),
            Self::LoginCredential(command) => running(command.run()),
            Self::User(command) => running(command.run(context)),
            Self::Ca(command) => running(command.run(context)),
            Self::Encryption(command) => running(command.run(context)),
            Self::Network(command) => running(command.run(context)),
            Self::Acme(command) => running(command.run(context)),
            Self::Notify(command) => running(command.run(context)),
            Self::Addon(command) => running(command.run(context)),
            Self::Backup(command) => running(command.run(context)),
            Self::Restore(command) => running(command.run(context)),
            Self::Token(command) => running(command.run(context)),
            Self::Members(command) => running(command.run(context)),
            Self::Snapshot(command) => running(command.run(context)),
            Self::Compact(command) => running(command.run(context)),
            Self::Reboot(command) => running(command.run(context)),
            Self::Upgrade(command) => Box::pin(command.run(context)),
        }
    }
}

/// Commands for workloads and their data, and client utilities.
#[derive(Subcommand, Debug)]
pub enum WorkloadCommand {
    /// Push local images to the cluster without a registry, and list or remove them
    ///
    /// Images belong to a namespace and are stored on two nodes. Pods of that namespace name them
    /// by their tag.
    #[command(subcommand)]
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
    #[command(subcommand)]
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
    #[command(subcommand)]
    Top(kubectl::top::Top),
    /// List events, oldest first
    Events(kubectl::events::Events),
    /// Manage the rollout of a Deployment, StatefulSet or DaemonSet
    #[command(subcommand)]
    Rollout(kubectl::rollout::Rollout),
    /// Add, update or remove labels
    Label(kubectl::label::Change),
    /// Add, update or remove annotations
    Annotate(kubectl::label::Change),
    /// Mark nodes as unschedulable
    Cordon(kubectl::cordon::Cordon),
    /// Cordon nodes and evict their pods, respecting PodDisruptionBudgets
    Drain(kubectl::drain::Drain),
    /// Mark nodes as schedulable
    Uncordon(kubectl::cordon::Cordon),
    /// Wait for a condition, a field value, or the creation or deletion of objects
    Wait(kubectl::wait::Wait),
    /// Print a kubeconfig for kubectl and other Kubernetes clients
    ///
    /// Use --failover unless you copy the kubeconfig to another machine. Without it, the kubeconfig
    /// contains your client certificate and key, and names the API address, or else the local API
    /// load balancer, or else the first master. Each master also has a context of its own.
    Kubeconfig(cluster::kubeconfig::Kubeconfig),
    /// Start a workstation's failover proxy and print a credential; kubectl runs it
    #[command(name = crate::local::kubeconfig::PLUGIN, hide = true)]
    FailoverCredential(cluster::failover_credential::FailoverCredential),
    /// Print a shell completion script
    ///
    /// For example: `source <(quorate completion bash)`
    Completion(kubectl::completion::Completion),
    /// Print the versions of this binary, the cluster, the masters and the agents
    Version(cluster::version::Version),
}

impl WorkloadCommand {
    pub fn run(self, context: &Context) -> Running<'_> {
        match self {
            Self::Image(command) => Box::pin(command.run(context)),
            Self::Volume(command) => Box::pin(command.run(context)),
            Self::Get(command) => Box::pin(command.run(context)),
            Self::Describe(command) => running(command.run(context)),
            Self::Create(command) => Box::pin(command.run(context)),
            Self::Apply(command) => Box::pin(command.run(context)),
            Self::Run(command) => running(command.run(context)),
            Self::Delete(command) => Box::pin(command.run(context)),
            Self::Scale(command) => running(command.run(context)),
            Self::Autoscale(command) => running(command.run(context)),
            Self::Set(command) => running(command.run(context)),
            Self::Logs(command) => running(command.run(context)),
            Self::Why(command) => running(command.run(context)),
            Self::Exec(command) => Box::pin(command.run(context)),
            Self::Attach(command) => Box::pin(command.run(context)),
            Self::Cp(command) => running(command.run(context)),
            Self::PortForward(command) => running(command.run(context)),
            Self::Proxy(command) => running(command.run(context)),
            Self::Top(command) => running(command.run(context)),
            Self::Events(command) => running(command.run(context)),
            Self::Rollout(command) => running(command.run(context)),
            Self::Label(command) => running(command.run(context, "labels", "labeled")),
            Self::Annotate(command) => running(command.run(context, "annotations", "annotated")),
            Self::Cordon(command) => running(command.run(context, true)),
            Self::Drain(command) => running(command.run(context)),
            Self::Uncordon(command) => running(command.run(context, false)),
            Self::Wait(command) => Box::pin(command.run(context)),
            Self::FailoverCredential(command) => running(command.run()),
            Self::Kubeconfig(command) => running(command.run(context)),
            Self::Completion(command) => running(async move { command.run(context) }),
            Self::Version(command) => running(command.run(context)),
        }
    }
}

//! Subcommand definitions and dispatch. The doc comments on [`Command`] are the `--help` text.

mod apply;
mod autoscale;
mod certificates;
mod chaos;
mod compact;
mod completion;
mod cordon;
mod cp;
mod create;
mod delete;
mod describe;
mod down;
mod drain;
mod events;
mod exec;
mod get;
mod init;
mod join;
mod kubeconfig;
mod label;
mod logs;
mod members;
mod port_forward;
mod proxy;
mod purge;
mod rollout;
mod run;
mod scale;
mod set;
mod snapshot;
mod status;
mod token;
mod top;
mod up;
mod upgrade;
mod version;
mod wait;
mod why;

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
    Up(up::Up),
    /// Stop a local cluster and delete it
    ///
    /// Stops the processes that `quorate up` started and removes the cluster's containers and
    /// networks. Also deletes its data, including PVC volumes, unless --keep-data is given.
    Down(down::Down),
    /// Show cluster health: masters, leader, nodes and failure tolerance
    ///
    /// Queries every master directly, so it works without a leader. Exits with status 1 if the
    /// cluster has no quorum.
    Status(status::Status),
    /// Create a new cluster with this machine as its first master
    ///
    /// Sets up a master (a control-plane replica) and a node agent as systemd services. Add more
    /// machines with `quorate token create` and `quorate join`.
    Init(init::Init),
    /// Join this machine to an existing cluster
    ///
    /// The join token determines the role: a node, or a master that is also a node. The components
    /// run as systemd services.
    Join(join::Join),
    /// Manage join tokens
    Token(token::Token),
    /// Manage control-plane membership: list, add, remove and replace masters
    ///
    /// Membership changes are also written to the cluster file in use.
    Members(members::Members),
    /// Save, verify and restore snapshots of the cluster state
    Snapshot(snapshot::Snapshot),
    /// Compact the revision history and reclaim disk space on every master
    ///
    /// Discards old revisions of all objects and keys, reclaims the space on one master at a time,
    /// and clears the NOSPACE alarm. Current objects are kept; watchers that lag behind must
    /// relist.
    Compact(compact::Compact),
    /// Finalize an upgrade of the masters
    Upgrade(upgrade::Upgrade),
    /// Generate the CA and certificates for a multi-machine cluster
    ///
    /// Creates a CA, client certificates for the administrator and for monitoring, and one
    /// directory per master and node to copy to that machine. Existing certificates are kept, so
    /// the same directory can be used to add machines later.
    Certificates(certificates::Certificates),
    /// Remove a stopped agent's containers, networks and data from this machine
    ///
    /// Afterwards the node can join another cluster, such as one restored from a snapshot. PVC
    /// volumes are kept unless --volumes is given.
    Purge(purge::Purge),
    /// List or show objects
    Get(get::Get),
    /// Show objects in detail, with their events
    Describe(describe::Describe),
    /// Create objects from manifests or flags
    Create(create::Create),
    /// Create or update objects to match manifests
    Apply(apply::Apply),
    /// Run an image in a pod
    Run(run::Run),
    /// Delete objects
    Delete(delete::Delete),
    /// Change the number of replicas
    Scale(scale::Scale),
    /// Create a HorizontalPodAutoscaler for a workload
    Autoscale(autoscale::Autoscale),
    /// Update the container images of a workload
    Set(set::Set),
    /// Print a container's logs
    Logs(logs::Logs),
    /// Explain why a pod was scheduled to its node, or why it is unschedulable
    Why(why::Why),
    /// Run a command in a container
    Exec(exec::Exec),
    /// Attach to a container's main process
    Attach(exec::Attach),
    /// Copy files and directories to and from containers
    ///
    /// Requires `tar` in the container.
    Cp(cp::Cp),
    /// Forward local ports to a pod
    PortForward(port_forward::PortForward),
    /// Serve the dashboard and the Kubernetes API on localhost
    ///
    /// The proxy requires no authentication: anyone who can connect to it acts with your
    /// credentials. Requests go to any reachable master.
    Proxy(proxy::Proxy),
    /// Show CPU and memory usage of nodes or pods
    Top(top::Top),
    /// List events, oldest first
    Events(events::Events),
    /// Manage the rollout of a Deployment, StatefulSet or DaemonSet
    Rollout(rollout::Rollout),
    /// Add, update or remove labels
    Label(label::Label),
    /// Add, update or remove annotations
    Annotate(label::Annotate),
    /// Mark nodes as unschedulable
    Cordon(cordon::Cordon),
    /// Cordon nodes and evict their pods, respecting PodDisruptionBudgets
    Drain(drain::Drain),
    /// Mark nodes as schedulable
    Uncordon(cordon::Uncordon),
    /// Wait for a condition, a field value, or the creation or deletion of objects
    Wait(wait::Wait),
    /// Print a kubeconfig for kubectl and other Kubernetes clients
    ///
    /// It contains the CA certificate, the administrator's client certificate and key, a context
    /// for the local API load balancer, which fails over between masters, and one context per
    /// master.
    Kubeconfig(kubeconfig::Kubeconfig),
    /// Run chaos tests: inject faults into a cluster and check what its clients observed
    Chaos(chaos::Chaos),
    /// Print a shell completion script
    ///
    /// For example: `source <(quorate completion bash)`
    Completion(completion::Completion),
    /// Print the versions of this binary, the cluster, the masters and the agents
    Version(version::Version),
}

impl Command {
    /// Runs it. The futures are large and few, so they live on the heap.
    pub(crate) async fn run(self, context: &Context) -> Result<ExitCode> {
        match self {
            Self::Up(verb) => Box::pin(verb.run(context)).await,
            Self::Down(verb) => Box::pin(verb.run(context)).await,
            Self::Status(verb) => Box::pin(verb.run(context)).await,
            Self::Init(verb) => Box::pin(verb.run()).await,
            Self::Join(verb) => Box::pin(verb.run(context)).await,
            Self::Token(verb) => Box::pin(verb.run(context)).await,
            Self::Members(verb) => Box::pin(verb.run(context)).await,
            Self::Snapshot(verb) => Box::pin(verb.run(context)).await,
            Self::Compact(verb) => Box::pin(verb.run(context)).await,
            Self::Upgrade(verb) => Box::pin(verb.run(context)).await,
            Self::Certificates(verb) => verb.run(),
            Self::Purge(verb) => Box::pin(verb.run(context)).await,
            Self::Get(verb) => Box::pin(verb.run(context)).await,
            Self::Describe(verb) => Box::pin(verb.run(context)).await,
            Self::Create(verb) => Box::pin(verb.run(context)).await,
            Self::Apply(verb) => Box::pin(verb.run(context)).await,
            Self::Run(verb) => Box::pin(verb.run(context)).await,
            Self::Delete(verb) => Box::pin(verb.run(context)).await,
            Self::Autoscale(verb) => Box::pin(verb.run(context)).await,
            Self::Set(verb) => Box::pin(verb.run(context)).await,
            Self::Drain(verb) => Box::pin(verb.run(context)).await,
            Self::Scale(verb) => Box::pin(verb.run(context)).await,
            Self::Logs(verb) => Box::pin(verb.run(context)).await,
            Self::Exec(verb) => Box::pin(verb.run(context)).await,
            Self::Attach(verb) => Box::pin(verb.run(context)).await,
            Self::Cp(verb) => Box::pin(verb.run(context)).await,
            Self::PortForward(verb) => Box::pin(verb.run(context)).await,
            Self::Proxy(verb) => Box::pin(verb.run(context)).await,
            Self::Top(verb) => Box::pin(verb.run(context)).await,
            Self::Events(verb) => Box::pin(verb.run(context)).await,
            Self::Rollout(verb) => Box::pin(verb.run(context)).await,
            Self::Label(verb) => Box::pin(verb.run(context)).await,
            Self::Annotate(verb) => Box::pin(verb.run(context)).await,
            Self::Cordon(verb) => Box::pin(verb.run(context)).await,
            Self::Uncordon(verb) => Box::pin(verb.run(context)).await,
            Self::Why(verb) => Box::pin(verb.run(context)).await,
            Self::Wait(verb) => Box::pin(verb.run(context)).await,
            Self::Kubeconfig(verb) => verb.run(context),
            Self::Chaos(verb) => verb.run(),
            Self::Completion(verb) => verb.run(context),
            Self::Version(verb) => Box::pin(verb.run(context)).await,
        }
    }
}

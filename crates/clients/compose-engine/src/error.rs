//! Errors of the steps of a command. The command itself fails with a [`CliError`].

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use quorate_cli::error::CliError;

/// Why an image's source has no digest.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    #[error("cannot read {path}: {source}")]
    Read { path: PathBuf, source: io::Error },
    #[error("{0} is not a regular file of at most 1 MiB")]
    NotText(PathBuf),
    #[error("{0:?} is not a valid pattern")]
    Pattern(String),
    #[error("with {0}, it exceeds a million files or 32 GiB")]
    TooLarge(PathBuf),
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
}

/// Why an image probe has found nothing.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ProbeError {
    #[error("{}", .0.message())]
    Request(Arc<CliError>),
    #[error("its probe pod was deleted")]
    Deleted,
    #[error("the pull timed out; see --wait-timeout")]
    Timeout,
    #[error("no suitable node is available")]
    Unschedulable,
    #[error("node {0} is unreachable")]
    NodeLost(String),
    #[error("{0}")]
    Other(String),
}

impl From<CliError> for ProbeError {
    fn from(error: CliError) -> Self {
        Self::Request(error.into())
    }
}

/// Why services cannot be put on the node that has their data. `flag` is the command that names
/// the node, and `clues` has a line for each piece of evidence.
#[derive(Debug, thiserror::Error)]
pub enum LocateError {
    #[error(
        "the PVC {claim} was deleted, but its data is retained in the PV {volume}; to use that, run \
         `kubectl patch pv {volume} -p '{{\"spec\":{{\"claimRef\":{{\"uid\":null}}}}}}'` and this command \
         again, or add --no-adopt to start with an empty volume"
    )]
    Retained { claim: String, volume: String },
    #[error(
        "the volume {claim} is in namespace {namespace}, and only pods there can mount it; run \
         `{command} up` with the same files, or add --no-adopt to start with an empty volume"
    )]
    OtherNamespace { claim: String, namespace: String, command: String },
    #[error(
        "{what} is a stale copy, which a move or a restore has superseded; run `quorate volume restore \
         -n {namespace} {claim}`, or add --no-adopt to start with an empty volume"
    )]
    Superseded { what: String, namespace: String, claim: String },
    #[error(
        "{service} would start on the data that service {other} is running on; give it another \
         path or volume. Only if it replaces that service, remove that with `{remedy}`. If both are \
         meant to share the data, add --data-node {service}=NODE"
    )]
    Renamed { service: String, other: String, remedy: String },
    #[error(
        "{service} would start on data that another project now writes to; first run `{command} \
         stop {service}`. If both are meant to share the data, run `quorate compose up --data-node \
         {service}=NODE`"
    )]
    TakenOver { service: String, command: String },
    #[error(
        "Docker Compose's {user} still uses {what}; run `docker compose down`, without -v, and then \
         this command again"
    )]
    UsedByDocker { what: String, user: String },
    #[error(
        "Docker Compose's container {user} still uses an anonymous volume, which only that container \
         leads to; run `docker update --restart no {user}`, `docker stop {user}` and this command again"
    )]
    AnonymousInUse { user: String },
    #[error(
        "the data cannot move while it is in use; run `quorate compose down {services}`, copy \
         the data to the new node, and run this command again"
    )]
    UsedByPods { services: String },
    #[error(
        "{path} on node {node} does not have its restored data yet; run `quorate compose up` without \
         --data-node before you copy it, or restore it with --node"
    )]
    NotInstalled { path: String, node: String },
    #[error(
        "{text}, which is not ready; wait for it, or delete the pod {pod} to do without \
         that data"
    )]
    NodeNotReady { text: String, pod: String },
    #[error(
        "{what} is on this machine, which is not known as a node, so {services} would start without \
         its data; copy it to a volume of that name on a node and run the command there, or \
         run `quorate compose up --no-adopt` to start with an empty volume"
    )]
    NotOnNode { what: String, services: String },
    #[error(
        "the nodes {names} each have {what}; name the right one with {flag}, or add --no-adopt \
         to start with an empty volume"
    )]
    Ambiguous { names: String, what: String, flag: String },
    #[error(
        "the project is deployed but has no pod that shows which node has {directory}; name it with {flag}"
    )]
    Unpinned { directory: PathBuf, flag: String },
    #[error("{services} must run on one node, but the data is on several:{clues}\n  {}",
        how_to_move(.flag))]
    Scattered { services: String, clues: String, flag: String },
    #[error("the data of {services} is on node {name}, which is not in the cluster:{clues}\n  \
         Join the machine under that name, or restore each PVC with `quorate volume restore PVC --node NODE`. {}",
        how_to_move(.flag))]
    NodeMissing { services: String, name: String, clues: String, flag: String },
    #[error("the placement or platform of {service} excludes node {node}, which has the data:{clues}\n  \
         Change the constraint, or move the data. {}",
        how_to_move(.flag))]
    NodeExcluded { service: String, node: String, clues: String, flag: String },
}

fn how_to_move(flag: &str) -> String {
    format!(
        "To choose the node of a directory, copy the data there and run {flag}. To move a \
         volume, run `quorate volume move PVC --to NODE`."
    )
}

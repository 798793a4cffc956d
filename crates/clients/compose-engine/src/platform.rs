//! The architectures that an image is built for.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_cli::context::{Context, list_all};
use quorate_cli::error::CliError;
use quorate_client::{ClusterFileError, ListOptions, Object};
use quorate_compose::translate::Workload;
use quorate_objects::kinds;

use crate::deployed::label;
use crate::docker::docker;
use crate::nodes::admits;

const DEFAULT_VARIABLE: &str = "DOCKER_DEFAULT_PLATFORM";
/// `compose build` works without a cluster, so it does not wait long for one.
const LIST_TIMEOUT: Duration = Duration::from_secs(5);

/// The architecture in `OS/ARCHITECTURE[/VARIANT]`.
pub fn architecture(platform: &str) -> Option<&str> {
    Some(match platform.split('/').nth(1)? {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    })
}

/// What Docker builds for without `--platform`.
pub async fn of_docker() -> Option<String> {
    match std::env::var(DEFAULT_VARIABLE) {
        Ok(platform) => architecture(&platform).map(str::to_owned),
        Err(_) => docker(&["version", "--format", "{{.Server.Arch}}"]).await,
    }
}

/// Those of the nodes that may run one of the workloads.
pub fn of_nodes(nodes: &[Object], users: &[&Workload]) -> Vec<String> {
    let nodes = nodes.iter().filter(|node| users.iter().any(|one| admits(one, node)));
    let found: BTreeSet<&str> =
        nodes.filter_map(|node| label(&node.value, "kubernetes.io/arch")).collect();
    found.into_iter().map(str::to_owned).collect()
}

/// The nodes' architectures among the platforms that the file states, or else all that it states.
pub fn targets(stated: &[&str], of_nodes: &[String]) -> Vec<String> {
    let mut all: Vec<String> =
        stated.iter().copied().filter_map(architecture).map(str::to_owned).collect();
    if all.is_empty() {
        return of_nodes.to_vec();
    }
    if all.iter().any(|one| of_nodes.contains(one)) {
        all.retain(|one| of_nodes.contains(one));
    }
    all
}

/// The nodes that `compose build` builds for; none if Docker's default is to decide.
pub async fn nodes_for_build(context: &Context) -> Vec<Object> {
    if std::env::var_os(DEFAULT_VARIABLE).is_some_and(|value| !value.is_empty())
        || matches!(context.discover(), Err(ClusterFileError::NoCurrent(_)))
    {
        return Vec::new();
    }
    let list = async { list_all(&context.client()?, &kinds::NODE, ListOptions::default()).await };
    let listed = tokio::time::timeout(LIST_TIMEOUT, Box::pin(list)).await;
    match listed.unwrap_or_else(|_| Err(CliError::local("the cluster does not respond"))) {
        Ok((_, nodes)) => nodes,
        Err(error) => {
            eprintln!(
                "warning: the nodes' architectures are unknown, so services without `platform` \
                 are built for this Docker's: {}",
                error.message()
            );
            Vec::new()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stated_platforms_limit_the_targets() {
        let nodes = ["amd64", "arm64"].map(str::to_owned);
        assert_eq!(targets(&["linux"], &nodes), nodes);
        assert_eq!(targets(&["linux/arm64/v8", "linux/s390x"], &nodes), ["arm64"]);
        assert_eq!(targets(&["linux/x86_64", "linux/aarch64"], &[]), nodes);
    }
}

//! Image builds with the local `docker` command.

use std::collections::BTreeMap;
use std::io;
use std::process::Stdio;
use std::time::Duration;

use quorate_client::Object;
use quorate_compose::translate::{Build, Workload};
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use tokio::time::timeout;

use super::host::docker;
use super::nodes::{enumerate, is_local};
use crate::commands::compose::deployed::Deployed;
use crate::error::{CliError, Result};

const BUILD_TIMEOUT: Duration = Duration::from_secs(2 * 3600);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BuildPolicy {
    Always,
    IfMissing,
    Never,
}

/// Builds what the policy asks for, and returns the IDs of the services' local images by name.
pub async fn images(
    deployed: &Deployed,
    workloads: &[&Workload],
    policy: BuildPolicy,
) -> Result<BTreeMap<String, String>> {
    let mut ids = BTreeMap::new();
    let mut built = Vec::new();
    for workload in workloads {
        let Some(build) = workload.build.as_ref().filter(|build| !ids.contains_key(&build.image))
        else {
            continue;
        };
        let mut id = image_id(&build.image).await;
        let wanted = policy == BuildPolicy::Always || build.always || id.is_none();
        if wanted && policy != BuildPolicy::Never {
            eprintln!("Building {} for {}", build.image, workload.service);
            run(build).await.map_err(|problem| {
                CliError::local(format!("failed to build service {}: {problem}", workload.service))
            })?;
            id = image_id(&build.image).await;
            built.push(build.image.as_str());
        }
        ids.extend(id.map(|id| (build.image.clone(), id)));
    }
    if !built.is_empty() {
        eprintln!("{}", distribution_note(&built, deployed.nodes().await.as_deref()));
    }
    Ok(ids)
}

/// `None` also if there is no Docker, which a build then reports.
async fn image_id(image: &str) -> Option<String> {
    docker(&["image", "inspect", "--format", "{{.Id}}", "--", image]).await
}

async fn run(build: &Build) -> Result<(), String> {
    let mut child = Command::new("docker")
        .args(&build.arguments)
        .current_dir(&build.directory)
        .stdin(if build.stdin.is_some() { Stdio::piped() } else { Stdio::null() })
        // Standard output carries only the command's results.
        .stdout(io::stderr())
        .kill_on_drop(true)
        .spawn()
        .map_err(|error| {
            format!(
                "cannot run `docker` in {}: {error}; install Docker, or push {} to a registry and \
                 use --no-build",
                build.directory.display(),
                build.image
            )
        })?;
    let finished = async {
        if let (Some(text), Some(mut stdin)) = (&build.stdin, child.stdin.take()) {
            // If Docker exits before it has read this, its own message says why.
            let _ = stdin.write_all(text.as_bytes()).await;
        }
        child.wait().await
    };
    match timeout(BUILD_TIMEOUT, finished).await {
        Ok(Ok(status)) if status.success() => Ok(()),
        Ok(Ok(status)) => Err(format!("`docker build` failed ({status}); see its output above")),
        Ok(Err(error)) => Err(format!("cannot wait for `docker build`: {error}")),
        Err(_) => Err("`docker build` did not finish within two hours".to_owned()),
    }
}

/// Says which nodes lack the built images, and how to get them there. `nodes` is `None` if the user
/// may not list them.
fn distribution_note(images: &[&str], nodes: Option<&[Object]>) -> String {
    let images = images.join(" ");
    let who = match nodes {
        None => "Nodes on other machines".to_owned(),
        Some(nodes) => {
            let remote: Vec<&str> = nodes
                .iter()
                .filter(|node| !is_local(node))
                .map(|node| node.name.as_str())
                .collect();
            if remote.is_empty() {
                return format!(
                    "Built {images} in this machine's Docker, where all nodes run. Nodes on other \
                     machines would need a registry, or `docker save | docker load`."
                );
            }
            format!("Nodes on other machines ({})", enumerate(remote))
        }
    };
    format!(
        "warning: built {images} only in this machine's Docker. {who} cannot start this build, and \
         keep using an older one of the same name. Either\n  \
         - set `image:` to a name in a registry, with a new tag for each build, and `docker push` \
         it, or\n  \
         - copy it to each node: docker save {images} | ssh NODE docker load\n\
         and run `quorate compose up` again."
    )
}

#[cfg(test)]
#[path = "build_test.rs"]
mod tests;

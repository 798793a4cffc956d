//! Queries to this machine's Docker, through the `docker` command.

use std::collections::BTreeSet;
use std::process::Stdio;
use std::time::Duration;

use quorate_cli::json::list;
use serde_json::Value;
use tokio::process::Command;
use tokio::time::timeout;

const QUERY_TIMEOUT: Duration = Duration::from_secs(30);

/// An image in this machine's Docker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LocalImage {
    pub id: String,
    /// Its digests in the repository that its name refers to.
    pub digests: Vec<String>,
    /// The paths of its `VOLUME`s.
    pub volumes: BTreeSet<String>,
}

impl LocalImage {
    /// `None` also if there is no Docker.
    pub async fn inspect(name: &str) -> Option<Self> {
        let text = docker(&["image", "inspect", "--format", "{{json .}}", "--", name]).await?;
        let image: Value = serde_json::from_str(&text).ok()?;
        let references = list(&image, "/RepoDigests").iter().filter_map(Value::as_str);
        let paths = image["Config"]["Volumes"].as_object().into_iter().flatten();
        Some(Self {
            id: image["Id"].as_str()?.to_owned(),
            digests: references.filter_map(|one| digest_in(name, one)).map(str::to_owned).collect(),
            volumes: paths.map(|(path, _)| path.trim_end_matches('/').to_owned()).collect(),
        })
    }
}

/// An image's name as its repository and tag, in Docker's abbreviated form.
pub fn split_name(name: &str) -> (&str, &str) {
    let name = name.trim_start_matches("index.docker.io/").trim_start_matches("docker.io/");
    let name = name.strip_prefix("library/").filter(|rest| !rest.contains('/')).unwrap_or(name);
    name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).unwrap_or((name, "latest"))
}

/// The digest of `reference`, if it has one and is in the repository of `name`.
pub fn digest_in<'a>(name: &str, reference: &'a str) -> Option<&'a str> {
    let (other, digest) = reference.split_once('@')?;
    (split_name(other).0 == split_name(name).0).then_some(digest)
}

/// The nodes of a cluster that run their pods in this Docker. Each has a network there.
pub async fn nodes_of(cluster_id: &str) -> BTreeSet<String> {
    let filter = format!("label=quorate.dev/cluster={cluster_id}");
    let format = r#"{{.Label "quorate.dev/node"}}"#;
    let names = docker(&["network", "ls", "--filter", &filter, "--format", format]).await;
    names.unwrap_or_default().lines().map(str::to_owned).collect()
}

/// The output of a `docker` command; none if it fails without any, or there is no Docker.
pub async fn docker(arguments: &[&str]) -> Option<String> {
    let mut command = Command::new("docker");
    command.args(arguments).stdin(Stdio::null()).kill_on_drop(true);
    let output = timeout(QUERY_TIMEOUT, command.output()).await.ok()?.ok()?;
    let printed = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    (output.status.success() || !printed.is_empty()).then_some(printed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_digest_counts_only_in_its_repository() {
        assert_eq!(digest_in("docker.io/library/nginx:1", "nginx@sha256:1"), Some("sha256:1"));
        assert_eq!(digest_in("host:5000/app", "host:5000/app@sha256:1"), Some("sha256:1"));
        assert_eq!(digest_in("mine:1", "nginx@sha256:1"), None);
        assert_eq!(digest_in("nginx", "sha256:1"), None);
        assert_eq!(split_name("host:5000/app"), split_name("host:5000/app:latest"));
    }
}

//! The node's own registry credentials: what `docker login` stored for the agent's user.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use bollard::auth::DockerCredentials;
use k8s_openapi::ByteString;
use nix::unistd::{Uid, User};
use serde::Deserialize;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use tracing::warn;

use super::spec::{registry_host, registry_of, server_address};

const HELPER_TIMEOUT: Duration = Duration::from_secs(20);
/// The user name with which a credential helper marks an identity token.
const TOKEN_USER: &str = "<token>";

/// The Docker CLI's config.json.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Config {
    auths: BTreeMap<String, Entry>,
    creds_store: String,
    cred_helpers: BTreeMap<String, String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Entry {
    /// "username:password".
    auth: ByteString,
    identitytoken: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct HelperOutput {
    username: String,
    secret: String,
}

/// Where the Docker CLI keeps its configuration.
pub fn config_file() -> Option<PathBuf> {
    // A systemd service has no HOME.
    let home = || {
        let of_user = || Some(User::from_uid(Uid::effective()).ok()??.dir);
        std::env::var_os("HOME").map(PathBuf::from).or_else(of_user)
    };
    let dir = std::env::var_os("DOCKER_CONFIG").map(PathBuf::from);
    Some(dir.or_else(|| Some(home()?.join(".docker")))?.join("config.json"))
}

/// The credentials for an image's registry. The file is read for each pull, so a new login needs no
/// restart.
pub async fn find(file: &Path, image: &str) -> Option<DockerCredentials> {
    let registry = registry_of(image);
    match read(file, registry).await {
        Ok(found) => found,
        Err(error) => {
            warn!(%error, registry, file = %file.display(), "failed to read Docker credentials");
            None
        }
    }
}

async fn read(file: &Path, registry: &str) -> io::Result<Option<DockerCredentials>> {
    let config: Config = match tokio::fs::read(file).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        // The parser's message could quote a password.
        text => serde_json::from_slice(&text?)
            .map_err(|e| io::Error::other(format!("invalid content in line {}", e.line())))?,
    };
    let address = server_address(registry);
    let entry = config.auths.into_iter().find(|(key, _)| registry_host(key) == registry);
    let helper = config.cred_helpers.into_iter().find(|(key, _)| registry_host(key) == registry);
    // A login to the default store leaves an empty entry.
    let store = entry.is_some().then_some(config.creds_store);
    let helper = helper.map(|(_, name)| name).or(store).filter(|name| !name.is_empty());
    let mut found =
        DockerCredentials { serveraddress: Some(address.to_owned()), ..Default::default() };
    if let Some(helper) = helper {
        let asked = tokio::time::timeout(HELPER_TIMEOUT, ask_helper(&helper, address)).await;
        let HelperOutput { username, secret } = asked
            .unwrap_or_else(|elapsed| Err(elapsed.into()))
            .map_err(|e| io::Error::other(format!("docker-credential-{helper}: {e}")))?;
        if username == TOKEN_USER {
            found.identitytoken = Some(secret);
        } else {
            (found.username, found.password) = (Some(username), Some(secret));
        }
    } else if let Some((_, entry)) = entry {
        if let Some((username, password)) = String::from_utf8_lossy(&entry.auth.0).split_once(':') {
            (found.username, found.password) = (Some(username.into()), Some(password.into()));
        }
        found.identitytoken = entry.identitytoken;
    }
    Ok((found.username.is_some() || found.identitytoken.is_some()).then_some(found))
}

async fn ask_helper(helper: &str, address: &str) -> io::Result<HelperOutput> {
    let mut child = Command::new(format!("docker-credential-{helper}"))
        .arg("get")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()?;
    if let Some(mut input) = child.stdin.take() {
        input.write_all(address.as_bytes()).await?;
    }
    let output = child.wait_with_output().await?;
    serde_json::from_slice(&output.stdout)
        .map_err(|_| io::Error::other(format!("returned no credentials ({})", output.status)))
}

#[cfg(test)]
#[path = "login_test.rs"]
mod tests;

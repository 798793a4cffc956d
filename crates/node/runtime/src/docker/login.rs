//! The node's own registry credentials: what `docker login` stored for the agent's user.

use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use bollard::auth::DockerCredentials;
use nix::unistd::{Uid, User};
use serde_json::Value;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use tracing::warn;

use super::auth_config::{field, text, user};
use super::spec::{registry_host, registry_of, server_address};

const HELPER_TIMEOUT: Duration = Duration::from_secs(20);
/// The user name with which a credential helper marks an identity token.
const TOKEN_USER: &str = "<token>";
/// What a credential helper prints for a registry that it does not know.
const NOT_FOUND: &str = "credentials not found";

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
    read(file, registry).await.unwrap_or_else(|error| {
        warn!(%error, registry, file = %file.display(), "failed to read Docker credentials");
        None
    })
}

async fn read(file: &Path, registry: &str) -> io::Result<Option<DockerCredentials>> {
    let config: Value = match tokio::fs::read(file).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        // The parser's message could quote a password.
        content => serde_json::from_slice(&content?)
            .map_err(|e| io::Error::other(format!("invalid content in line {}", e.line())))?,
    };
    let address = server_address(registry);
    let mut found = None;
    if let Some(helper) = helper_of(&config, registry) {
        let asked = tokio::time::timeout(HELPER_TIMEOUT, ask_helper(helper, address)).await;
        found = asked.unwrap_or_else(|elapsed| Err(elapsed.into())).unwrap_or_else(|error| {
            warn!(%error, registry, helper, "failed to run the Docker credential helper");
            None
        });
    }
    if found.is_none()
        && let Some(entry) = entry_of(&config, "auths", registry)
    {
        found = from_entry(entry).map_err(io::Error::other)?;
    }
    Ok(found.map(|found| DockerCredentials { serveraddress: Some(address.to_owned()), ..found }))
}

/// The registry's entry in one of the config's maps, such as `auths` or `credHelpers`.
fn entry_of<'a>(config: &'a Value, map: &str, registry: &str) -> Option<&'a Value> {
    let mut entries = field(config, map)?.as_object()?.iter();
    let found = entries.find(|(key, _)| registry_host(key).eq_ignore_ascii_case(registry));
    found.map(|(_, entry)| entry)
}

/// The registry's credential helper, or else the default `credsStore`, which needs no entry in
/// `auths`.
fn helper_of<'a>(config: &'a Value, registry: &str) -> Option<&'a str> {
    let own = entry_of(config, "credHelpers", registry).and_then(Value::as_str);
    own.or_else(|| text(config, "credsStore")).filter(|name| !name.is_empty())
}

fn from_entry(entry: &Value) -> Result<Option<DockerCredentials>, &'static str> {
    let identitytoken = text(entry, "identitytoken").map(str::to_owned);
    let (username, password) = match user(entry) {
        Ok((username, password)) => (Some(username), Some(password)),
        Err(_) if identitytoken.is_some() => (None, None),
        // A login through a helper leaves an empty entry.
        Err(_) if text(entry, "auth").is_none() => return Ok(None),
        Err(problem) => return Err(problem),
    };
    Ok(Some(DockerCredentials { username, password, identitytoken, ..Default::default() }))
}

fn from_helper(output: &[u8]) -> Option<DockerCredentials> {
    let output: Value = serde_json::from_slice(output).ok()?;
    let secret = Some(text(&output, "Secret")?.to_owned());
    let mut found = DockerCredentials::default();
    match text(&output, "Username")? {
        TOKEN_USER => found.identitytoken = secret,
        username => (found.username, found.password) = (Some(username.to_owned()), secret),
    }
    Some(found)
}

async fn ask_helper(helper: &str, address: &str) -> io::Result<Option<DockerCredentials>> {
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
    if output.status.success() {
        return Ok(from_helper(&output.stdout));
    }
    if String::from_utf8_lossy(&output.stdout).contains(NOT_FOUND) {
        return Ok(None);
    }
    Err(io::Error::other(format!(
        "{}; check `echo {address} | docker-credential-{helper} get` as the agent's user",
        output.status
    )))
}

#[cfg(test)]
#[path = "login_test.rs"]
mod tests;

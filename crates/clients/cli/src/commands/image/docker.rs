//! Reads images with the local `docker` command, which knows the user's contexts and credentials.

use std::fs::File;
use std::io;
use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::archive::{self, REFETCH_REMEDY};
use crate::error::{CliError, Result};

const INSPECT_TIMEOUT: Duration = Duration::from_secs(60);
const SAVE_TIMEOUT: Duration = Duration::from_secs(3600);
const TMPDIR_REMEDY: &str = "Set TMPDIR to a writable directory with enough disk space";

/// Docker's ID of an image. In the classic image store, this is its digest in the cluster.
pub async fn image_id(image: &str) -> Result<String> {
    inspect(image, "{{.Id}}").await
}

/// Runs a quick subcommand of `docker image`.
pub async fn image(arguments: &[&str]) -> Result<String> {
    let arguments = [&["image"], arguments].concat();
    run(&arguments, Stdio::piped(), INSPECT_TIMEOUT)
        .await
        .map_err(|problem| failure(&format!("`docker {}` failed", arguments.join(" ")), &problem))
}

/// Describes an image by a Go template.
pub async fn inspect(image: &str, format: &str) -> Result<String> {
    let arguments = ["image", "inspect", "--format", format, "--", image];
    run(&arguments, Stdio::piped(), INSPECT_TIMEOUT).await.map_err(|problem| {
        failure(&format!("cannot find {image} in this machine's Docker"), &problem)
    })
}

/// Exports an image to a temporary file without a name, so that no exit leaves it behind.
pub async fn save(image: &str) -> Result<File> {
    let what = format!("failed to export {image} to {}", std::env::temp_dir().display());
    let file = tempfile::tempfile()
        .map_err(|error| CliError::local(format!("{what}: {error}\n  {TMPDIR_REMEDY}.")))?;
    run(&["image", "save", "--", image], file.try_clone()?.into(), SAVE_TIMEOUT)
        .await
        .map_err(|problem| failure(&what, &problem))?;
    Ok(file)
}

/// The repositories that an image of the containerd store was pulled from or pushed to, as
/// `HOST/PATH` without a port. This exports the image.
pub async fn repositories(image: &str) -> Result<Vec<String>> {
    let file = Box::pin(save(image)).await?;
    Ok(spawn_blocking(move || archive::repositories(file)).await.map_err(io::Error::other)??)
}

/// The error for a `docker` command, whose exit code is the same for all causes.
fn failure(what: &str, problem: &str) -> CliError {
    let remedy = if problem.contains("No such image") {
        "Build or pull it, or name it by a tag that `docker image ls` lists"
    } else if problem.contains("/dev/stdout") {
        TMPDIR_REMEDY
    } else if problem.contains("content digest") {
        REFETCH_REMEDY
    } else {
        "Check that Docker is installed and running, and that `docker info` works for this user"
    };
    CliError::local(format!("{what}: {problem}\n  {remedy}."))
}

async fn run(arguments: &[&str], stdout: Stdio, limit: Duration) -> Result<String, String> {
    let mut command = Command::new("docker");
    command.args(arguments).stdin(Stdio::null()).stdout(stdout).stderr(Stdio::piped());
    let child = command.kill_on_drop(true).spawn();
    let child = child.map_err(|error| format!("cannot run `docker`: {error}"))?;
    let output = timeout(limit, child.wait_with_output()).await;
    let output =
        output.map_err(|_| "`docker` did not finish in time")?.map_err(|e| e.to_string())?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_remedy_fits_the_cause() {
        for (problem, remedy) in [
            ("Error response from daemon: No such image: a:1", "Build or pull"),
            ("write /dev/stdout: no space left on device", "TMPDIR"),
            ("Error response from daemon: content digest sha256:1: not found", "echo FROM"),
            ("Cannot connect to the Docker daemon", "docker info"),
        ] {
            assert!(failure("failed", problem).message().contains(remedy), "{problem}");
        }
    }
}

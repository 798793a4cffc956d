//! Reads images with the local `docker` command, which knows the user's contexts and credentials.

use std::fs::File;
use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;
use tokio::time::timeout;

use crate::error::{CliError, Result};

const INSPECT_TIMEOUT: Duration = Duration::from_secs(60);
const SAVE_TIMEOUT: Duration = Duration::from_secs(3600);

/// Docker's ID of an image. In the classic image store, this is its digest in the cluster.
pub async fn image_id(image: &str) -> Result<String> {
    inspect(image, "{{.Id}}").await
}

/// Runs a quick subcommand of `docker image`.
pub async fn image(arguments: &[&str]) -> Result<String> {
    let arguments = [&["image"], arguments].concat();
    run(&arguments, Stdio::piped(), INSPECT_TIMEOUT).await.map_err(|problem| {
        CliError::local(format!("`docker {}` failed: {problem}", arguments.join(" ")))
    })
}

/// Describes an image by a Go template.
pub async fn inspect(image: &str, format: &str) -> Result<String> {
    let arguments = ["image", "inspect", "--format", format, "--", image];
    run(&arguments, Stdio::piped(), INSPECT_TIMEOUT).await.map_err(|problem| {
        CliError::local(format!("cannot find {image} in this machine's Docker: {problem}"))
    })
}

/// Exports an image to a temporary file without a name, so that no exit leaves it behind.
pub async fn save(image: &str) -> Result<File> {
    let failed = |problem: String| {
        let directory = std::env::temp_dir();
        CliError::local(format!(
            "failed to export {image} to {} (set TMPDIR to use another directory): {problem}",
            directory.display()
        ))
    };
    let file = tempfile::tempfile().map_err(|error| failed(error.to_string()))?;
    run(&["image", "save", "--", image], file.try_clone()?.into(), SAVE_TIMEOUT)
        .await
        .map_err(failed)?;
    Ok(file)
}

async fn run(arguments: &[&str], stdout: Stdio, limit: Duration) -> Result<String, String> {
    let mut command = Command::new("docker");
    command.args(arguments).stdin(Stdio::null()).stdout(stdout).stderr(Stdio::piped());
    let child = command.kill_on_drop(true).spawn();
    let child = child.map_err(|error| format!("cannot run `docker`: {error}; install Docker"))?;
    let output = timeout(limit, child.wait_with_output()).await;
    let output =
        output.map_err(|_| "`docker` did not finish in time")?.map_err(|e| e.to_string())?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

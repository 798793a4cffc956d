//! The test machines of `tests/machines/machines.sh`, with a release tarball to install on them.

use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::future::try_join_all;
use quorate_testkit::process::{self, Output};
use quorate_testkit::wait_for;
use tempfile::TempDir;

/// Timeout of one command, and of one wait.
pub const TIMEOUT: Duration = Duration::from_secs(180);
/// Where every machine finds the tarball of the binary under test.
pub const TARBALL: &str = "/srv/shared/quorate.tar";
const SCRIPT: &str = "tests/machines/machines.sh";

/// A path in the repository.
pub fn source(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

/// Runs one of the install scripts in `deploy/`, and returns the first program that it names.
pub async fn tool(script: &str) -> Result<PathBuf> {
    let script = source("deploy").join(script);
    let paths = process::run_within::<&str>(TIMEOUT, script, &[], &[], None).await?.ok()?;
    paths.lines().next().map(PathBuf::from).context("the script printed no path")
}

/// A network of machines named `m1`, `m2` and so on. It ends when this is dropped or the test is
/// killed, because either closes the server's standard input.
pub struct Lab {
    server: Child,
    pub id: String,
    pub scratch: TempDir,
}

impl Lab {
    pub async fn start() -> Result<Self> {
        let scratch = tempfile::tempdir()?;
        let mut command = Command::new(source(SCRIPT));
        let server = command.arg("serve").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let mut lab = Self { server, id: String::new(), scratch };
        let stdout = lab.server.stdout.take().context("the server has no standard output")?;
        let id = BufReader::new(stdout).lines().next();
        lab.id = id.context("failed to create the lab; see the message above")??;

        let binary = process::binary()?;
        let pack = source("tests/tests/operations/tarball.sh");
        process::run(pack, &[binary.clone(), lab.tarball()], &[], None).await?.ok()?;
        lab.share(&lab.tarball(), "quorate.tar").await?;
        lab.script(&["libraries", &binary.to_string_lossy()]).await?.ok()?;
        Ok(lab)
    }

    /// The tarball's path outside the lab.
    pub fn tarball(&self) -> PathBuf {
        self.scratch.path().join("quorate.tar")
    }

    async fn script(&self, args: &[&str]) -> Result<Output> {
        let args = [&[self.id.as_str()], args].concat();
        Box::pin(process::run_within(TIMEOUT, source(SCRIPT), &args, &[], None)).await
    }

    /// Makes a file `/srv/shared/NAME` on all machines.
    pub async fn share(&self, file: &Path, name: &str) -> Result<()> {
        self.script(&["share", &file.to_string_lossy(), name]).await?.ok().map(drop)
    }

    async fn each(&self, verb: &str, machines: &[&str]) -> Result<()> {
        let calls =
            machines.iter().map(|&name| async move { self.script(&[verb, name]).await?.ok() });
        try_join_all(calls).await.map(drop)
    }

    pub async fn boot(&self, machines: &[&str]) -> Result<()> {
        self.each("boot", machines).await
    }

    /// Cuts the machines' power and empties their disks.
    pub async fn destroy(&self, machines: &[&str]) -> Result<()> {
        self.each("erase", machines).await
    }

    /// Runs a command line in a root shell.
    pub async fn attempt(&self, machine: &str, line: &str) -> Result<Output> {
        self.script(&["on", machine, "bash", "-euo", "pipefail", "-c", line]).await
    }

    /// The trimmed output of a command line that must succeed.
    pub async fn sh(&self, machine: &str, line: &str) -> Result<String> {
        Ok(self.attempt(machine, line).await?.ok()?.trim().to_owned())
    }

    /// Repeats a command line until it succeeds.
    pub async fn until(&self, machine: &str, line: &str) -> Result<()> {
        Box::pin(wait_for(line, TIMEOUT / 2, async || self.sh(machine, line).await)).await.map(drop)
    }

    /// Waits until the cluster is healthy, with exactly these machines as its voters and its nodes.
    pub async fn healthy(&self, machines: &[&str]) -> Result<()> {
        let check = async || {
            let status = self.attempt(machines[0], "quorate status -o json").await?.json()?;
            ensure!(status["health"] == "healthy", "problems: {}", status["problems"]);
            for part in ["masters", "nodes"] {
                let entries = status[part].as_array().into_iter().flatten();
                let entries = entries.filter(|entry| entry["learner"] != true);
                let mut names: Vec<_> =
                    entries.filter_map(|entry| entry["name"].as_str()).collect();
                names.sort_unstable();
                ensure!(names == machines, "the {part} are {names:?}");
            }
            Ok(())
        };
        Box::pin(wait_for("a healthy cluster", TIMEOUT / 2, check)).await.map(drop)
    }

    /// Prints the end of the logs of the machines that are running.
    pub async fn print_logs(&self) {
        let line = "for unit in master agent; do journalctl -o cat -n 20 -u quorate-$unit; done";
        for machine in (1..=6).map(|number| format!("m{number}")) {
            if let Ok(log) = self.sh(&machine, line).await {
                eprintln!("--- {machine}\n{log}");
            }
        }
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        // Waiting closes the server's standard input first.
        if let Err(error) = self.server.wait() {
            eprintln!("failed to wait for the end of the lab: {error}");
        }
    }
}

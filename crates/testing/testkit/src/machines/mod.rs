//! Test machines with real systemd and Docker: a handle to a lab of `tests/machines/machines.sh`.

mod cluster;

use std::io::{self, BufRead as _, BufReader};
use std::net::Ipv4Addr;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::future::try_join_all;
use tempfile::TempDir;

use crate::docker::{self, Container};
use crate::net::in_namespace_at;
use crate::process::{self, Output};
use crate::wait_for;

/// Timeout of one command. A wait takes half of it.
pub const TIMEOUT: Duration = Duration::from_secs(180);
/// The script, relative to the root of the repository.
pub const SCRIPT: &str = "tests/machines/machines.sh";
/// Where every machine finds the tarball of [`Lab::share_release`].
pub const TARBALL: &str = "/srv/shared/quorate.tar";
/// The address of clients in the lab's own network namespace.
pub const OUTSIDE: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 254);

/// The address of a machine.
///
/// # Errors
/// When the name is not `m` and a number.
pub fn address(machine: &str) -> Result<Ipv4Addr> {
    let number = machine.strip_prefix('m').and_then(|number| number.parse().ok());
    let number = number.with_context(|| format!("{machine} is not a valid machine name"))?;
    Ok(Ipv4Addr::new(192, 0, 2, number))
}

/// A network of machines named `m1`, `m2` and so on. It ends when this is dropped or the process is
/// killed, because either closes the server's standard input.
///
/// A method fails when the script or the command does, with all that it printed.
#[derive(Debug)]
pub struct Lab {
    server: Child,
    script: PathBuf,
    /// The ID that the script takes.
    pub id: String,
    /// A directory outside the machines, which is removed with the lab.
    pub scratch: TempDir,
}

impl Lab {
    /// Creates a lab whose machines will run this system. Needs root.
    pub fn start(repository: &Path) -> Result<Self> {
        Self::serve(repository, None)
    }

    /// Creates a lab whose machines will run `QUORATE_SYSTEM`, for [`Lab::install`]. Its package is
    /// `QUORATE_PACKAGE`, or else one of `binary`.
    pub fn with_package(repository: &Path, binary: &Path) -> Result<Self> {
        let package = std::env::var_os("QUORATE_PACKAGE").map(PathBuf::from);
        Self::serve(repository, Some(package.as_deref().unwrap_or(binary)))
    }

    fn serve(repository: &Path, package: Option<&Path>) -> Result<Self> {
        let (scratch, script) = (tempfile::tempdir()?, repository.join(SCRIPT));
        let mut command = Command::new(&script);
        // In its own process group, the lab outlasts a Ctrl-C until its owner has read the logs.
        command.arg("serve").args(package);
        command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped());
        let server =
            command.spawn().with_context(|| format!("failed to run {}", script.display()))?;
        let mut lab = Self { server, script, id: String::new(), scratch };
        let stdout = lab.server.stdout.take().context("the server has no standard output")?;
        let id = BufReader::new(stdout).lines().next();
        lab.id = id.context("failed to create the lab; see the message above")??;
        Ok(lab)
    }

    async fn script(&self, args: &[&str]) -> Result<Output> {
        self.script_within(TIMEOUT, args).await
    }

    async fn script_within(&self, timeout: Duration, args: &[&str]) -> Result<Output> {
        let args = [&[self.id.as_str()], args].concat();
        Box::pin(process::run_within(timeout, &self.script, &args, &[], None)).await
    }

    /// Makes a file `/srv/shared/NAME` on all machines.
    pub async fn share(&self, file: &Path, name: &str) -> Result<()> {
        self.script(&["share", &file.to_string_lossy(), name]).await?.ok().map(drop)
    }

    /// Packs `binary` as a release at [`TARBALL`], for machines that boot later.
    pub async fn share_release(&self, binary: &Path) -> Result<()> {
        let (binary, copy) = (binary.to_string_lossy(), self.tarball().display().to_string());
        self.script(&["release", &binary, "quorate.tar", &copy]).await?.ok().map(drop)
    }

    /// The copy of [`TARBALL`] outside the lab.
    #[must_use]
    pub fn tarball(&self) -> PathBuf {
        self.scratch.path().join("quorate.tar")
    }

    /// Lays the `usr` and `etc` of a directory over this system's, on a machine that has not booted yet.
    pub async fn add_layer(&self, machine: &str, layer: &Path) -> Result<()> {
        self.script(&["system", machine, &format!("{}:/", layer.display())]).await?.ok().map(drop)
    }

    async fn each(&self, verb: &str, machines: &[&str]) -> Result<()> {
        let calls =
            machines.iter().map(|&name| async move { self.script(&[verb, name]).await?.ok() });
        try_join_all(calls).await.map(drop)
    }

    /// Boots machines, and waits for their Docker daemons.
    pub async fn boot(&self, machines: &[&str]) -> Result<()> {
        self.each("boot", machines).await
    }

    /// Runs `systemctl reboot`, and waits until the machine is back with its Docker daemon.
    pub async fn reboot(&self, machine: &str) -> Result<()> {
        let boot_id = "cat /proc/sys/kernel/random/boot_id";
        let old = self.sh(machine, boot_id).await?;
        // The shutdown may kill the command, so only the new boot ID shows that it worked.
        let asked = self.attempt(machine, "systemctl reboot").await?;
        let back = format!("[ \"$({boot_id})\" != {old} ]; systemctl is-active docker");
        self.until(machine, &back).await.with_context(|| format!("{machine} is not back: {asked}"))
    }

    /// Stops a machine at once. It closes no connection, and loses its unsynced writes.
    pub async fn cut_power(&self, machine: &str) -> Result<()> {
        self.each("power-cut", &[machine]).await
    }

    /// Cuts the machines' power and empties their disks.
    pub async fn destroy(&self, machines: &[&str]) -> Result<()> {
        self.each("erase", machines).await
    }

    /// Drops all packets to and from a machine.
    pub async fn disconnect(&self, machine: &str) -> Result<()> {
        self.each("disconnect", &[machine]).await
    }

    /// Undoes [`Lab::disconnect`].
    pub async fn connect(&self, machine: &str) -> Result<()> {
        self.each("connect", &[machine]).await
    }

    /// Runs a command line in a root shell. Its failure is not an error.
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

    /// The running containers of pods on a machine.
    pub async fn containers(&self, machine: &str) -> Result<Vec<Container>> {
        // `inspect` fails if a container was removed after the listing, and still prints the others.
        let line = "ids=$(docker ps -q --filter label=quorate.dev/pod-uid); \
                    if [ -n \"$ids\" ]; then docker inspect $ids || true; else echo '[]'; fi";
        let output = self.attempt(machine, line).await?;
        let only_removed = output.stderr.lines().all(docker::says_gone);
        ensure!(only_removed, "{output}");
        let mut containers = docker::parse_inspected(&output.ok()?)?;
        containers.retain(|container| container.running);
        Ok(containers)
    }

    /// The journal of all boots of a machine.
    pub async fn journal(&self, machine: &str) -> Result<String> {
        self.sh(machine, "journalctl --no-pager --output short-precise").await
    }

    /// Runs `f` on a thread in the network of a machine, or with `None` at [`OUTSIDE`]. Threads that
    /// it starts, such as the workers of a Tokio runtime, stay there.
    pub fn in_network<T: Send>(
        &self,
        machine: Option<&str>,
        f: impl FnOnce() -> io::Result<T> + Send,
    ) -> io::Result<T> {
        let namespace = match machine {
            Some(machine) => format!("/proc/{}/root/run/netns/{machine}", self.id),
            None => format!("/proc/{}/ns/net", self.id),
        };
        in_namespace_at(Path::new(&namespace), f)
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

//! The process of a master on this machine, and its restart where systemd does not see to that.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::error::FaultError;
use super::process::Process;

const UNIT: &str = "/quorate-master.service";
/// As in that unit.
const RESTART_DELAY: Duration = Duration::from_secs(1);

pub struct Master {
    pub process: Process,
    arguments: Vec<String>,
}

fn flag<'a>(arguments: &'a [String], name: &str) -> Option<&'a str> {
    arguments.iter().enumerate().find_map(|(index, word)| match word.strip_prefix(name)? {
        "" => arguments.get(index + 1).map(String::as_str),
        rest => rest.strip_prefix('='),
    })
}

impl Master {
    /// The cluster's masters on this machine. What a pod runs is none of them, whatever its name.
    pub fn all(cluster: &str) -> Vec<Self> {
        let master = |pid: u32| {
            let text = fs::read_to_string(format!("/proc/{pid}/cmdline")).ok()?;
            let arguments: Vec<String> =
                text.split_terminator('\0').skip(1).map(str::to_owned).collect();
            let is_master =
                arguments.first()? == "master" && flag(&arguments, "--cluster-id")? == cluster;
            let process = Process::of(pid).filter(|_| is_master)?;
            let master = Self { process, arguments };
            let is_real = master.is_in_unit() || master.is_like_agent();
            (is_real && process.shares("ns/pid") && process.shares("ns/net")).then_some(master)
        };
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        entries.filter_map(|entry| master(entry.file_name().to_str()?.parse().ok()?)).collect()
    }

    pub fn name(&self) -> &str {
        flag(&self.arguments, "--name").unwrap_or_default()
    }

    fn proc(&self, entry: &str) -> PathBuf {
        format!("/proc/{}/{entry}", self.process.pid).into()
    }

    fn is_in_unit(&self) -> bool {
        let text = fs::read_to_string(self.proc("cgroup")).unwrap_or_default();
        let mut paths = text.lines().filter_map(|line| line.splitn(3, ':').nth(2));
        paths.any(|path| path.ends_with(UNIT) && !path.contains("/user.slice/"))
    }

    /// Whether it has this process's user, program and files, so that starting it grants nobody anything.
    fn is_like_agent(&self) -> bool {
        let owner = fs::metadata(self.proc("")).map(|directory| directory.uid()).ok();
        owner == Some(nix::unistd::geteuid().as_raw())
            && self.process.shares("exe")
            && self.process.shares("root")
    }

    /// How to start it again; `None` if systemd does.
    pub fn restart(&self, cluster: &str) -> Result<Option<Restart>, FaultError> {
        if self.is_in_unit() {
            return Ok(None);
        }
        let link = |entry| {
            fs::read_link(self.proc(entry)).map_err(|source| FaultError::InspectMaster { source })
        };
        let environment = fs::read_to_string(self.proc("environ")).unwrap_or_default();
        let variables = environment.split_terminator('\0').filter_map(|text| text.split_once('='));
        Ok(Some(Restart {
            cluster: cluster.to_owned(),
            program: link("exe")?,
            arguments: self.arguments.clone(),
            environment: variables.map(|(name, value)| (name.into(), value.into())).collect(),
            directory: link("cwd")?,
            log: link("fd/2")?,
        }))
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Restart {
    cluster: String,
    program: PathBuf,
    arguments: Vec<String>,
    environment: Vec<(String, String)>,
    directory: PathBuf,
    log: PathBuf,
}

impl Restart {
    /// Starts the master, unless it runs or its cluster has been removed.
    pub async fn run(&self) -> Result<(), FaultError> {
        tokio::time::sleep(RESTART_DELAY).await;
        let name = flag(&self.arguments, "--name");
        let has_data = flag(&self.arguments, "--data-dir")
            .is_some_and(|dir| self.directory.join(dir).exists());
        if !has_data || Master::all(&self.cluster).iter().any(|master| Some(master.name()) == name)
        {
            return Ok(());
        }
        let log =
            || OpenOptions::new().append(true).open(&self.log).map_or(Stdio::null(), Stdio::from);
        let mut command = Command::new(&self.program);
        command.args(&self.arguments).env_clear().envs(self.environment.iter().cloned());
        command.current_dir(&self.directory).stdin(Stdio::null()).stdout(log()).stderr(log());
        let started = command.process_group(0).spawn();
        started.map(drop).map_err(|source| FaultError::RestartMaster { source })
    }
}

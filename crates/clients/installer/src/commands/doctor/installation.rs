//! The settings that `init` or `join` wrote on this machine.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::{fs, io};

use quorate_cli::error::{CliError, Result};
use quorate_client::{ClusterFile, FAILOVER_PORT_OFFSET};

use super::network::ENDPOINT_PORT;
use super::{DEFAULT_POD_CIDR, DEFAULT_SERVICE_CIDR, Preflight, default_cidr};
use crate::local::docker;
use crate::machine::SETTINGS_FILE;

/// A machine that belongs to a cluster. It has no `Debug`, because operators may put credentials in
/// the settings.
pub struct Installation {
    /// The configuration directory.
    pub dir: PathBuf,
    /// The variables of `machine.env`, in order.
    pub settings: Vec<(String, String)>,
    address: Ipv4Addr,
}

/// Parses the `NAME="value"` lines of a systemd environment file.
pub fn parse(text: &str) -> Vec<(String, String)> {
    let is_name = |c: char| c.is_ascii_uppercase() || c == '_' || c.is_ascii_digit();
    let text = text.replace("\\\n", " ");
    let lines = text.lines().filter_map(|line| line.trim().split_once('='));
    lines
        .filter(|(name, _)| !name.is_empty() && name.chars().all(is_name))
        .map(|(name, value)| (name.to_owned(), value.trim().trim_matches(['"', '\'']).to_owned()))
        .collect()
}

impl Installation {
    /// Reads the settings in `dir`, if it has any.
    pub fn load(dir: &Path) -> Result<Option<Self>> {
        use io::ErrorKind::{NotADirectory, NotFound};
        let path = dir.join(SETTINGS_FILE);
        let invalid = |reason: &dyn std::fmt::Display| {
            CliError::local(format!("cannot read {}: {reason}", path.display()))
        };
        let settings = match fs::read_to_string(&path) {
            Ok(text) => parse(&text),
            Err(error) if matches!(error.kind(), NotFound | NotADirectory) => return Ok(None),
            Err(error) => return Err(invalid(&error)),
        };
        let mut this = Self { dir: dir.to_owned(), settings, address: Ipv4Addr::UNSPECIFIED };
        this.address =
            this.get("ADDRESS").parse().map_err(|_| invalid(&"ADDRESS is not an IPv4 address"))?;
        Ok(Some(this))
    }

    /// The last value of a variable; empty if it is not set.
    fn get(&self, name: &str) -> &str {
        let found = self.settings.iter().rfind(|(variable, _)| variable == name);
        found.map_or("", |(_, value)| value.as_str())
    }

    /// The last value of a flag in a variable.
    fn option(&self, variable: &str, flag: &str) -> Option<&str> {
        let words = self.get(variable).split([' ', '\t', '=']).filter(|word| !word.is_empty());
        let words: Vec<&str> = words.collect();
        words.windows(2).rfind(|pair| pair[0] == flag).map(|pair| pair[1])
    }

    /// The address of the agent's Docker daemon.
    pub fn docker(&self) -> String {
        let variable = Some(self.get("DOCKER_HOST")).filter(|host| !host.is_empty());
        let given = self.option("AGENT_OPTIONS", "--docker").or(variable);
        docker::address(Some(given.unwrap_or(docker::DEFAULT)))
    }

    /// The port of the agent's failover proxy, unless that is turned off.
    pub fn failover_port(&self) -> Option<u16> {
        match self.option("AGENT_OPTIONS", "--failover-port") {
            Some(port) => port.parse().ok().filter(|port| *port > 0),
            None => Some(ENDPOINT_PORT + FAILOVER_PORT_OFFSET),
        }
    }

    /// What runs on this machine.
    pub fn plan(&self, data_dir: PathBuf, cluster: Option<&ClusterFile>) -> Preflight {
        let master = self.dir.join("pki/master.crt").exists();
        let cidr = |flag: &str, default: Ipv4Addr| {
            let given = self.option("MASTER_OPTIONS", flag).and_then(|text| text.parse().ok());
            // A node does not know the cluster's CIDRs.
            master.then(|| given.unwrap_or_else(|| default_cidr(default)))
        };
        let cidrs =
            [cidr("--pod-cidr", DEFAULT_POD_CIDR), cidr("--service-cidr", DEFAULT_SERVICE_CIDR)];
        let masters = match cluster {
            Some(file) => file.masters.iter().map(|entry| entry.url.clone()).collect(),
            None => self.get("MASTERS").split_terminator(',').map(str::to_owned).collect(),
        };
        Preflight {
            address: self.address,
            master,
            // A master's cluster file names the API load balancer only if an agent runs it.
            agent: !master || cluster.is_some_and(|file| file.endpoint.is_some()),
            starts: true,
            data_dir,
            cidrs: cidrs.into_iter().flatten().collect(),
            masters,
        }
    }
}

#[cfg(test)]
#[path = "installation_test.rs"]
mod tests;

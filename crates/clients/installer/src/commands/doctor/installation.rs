//! What the checks need to know from the settings that `init` or `join` wrote on this machine.

use std::net::Ipv4Addr;

use quorate_client::{ClusterFile, FAILOVER_PORT_OFFSET};

use super::network::ENDPOINT_PORT;
use super::{DEFAULT_POD_CIDR, DEFAULT_SERVICE_CIDR, Preflight, default_cidr};
use crate::local::docker;
use crate::machine::{Installed, Settings, Unit};

/// The address of the agent's Docker daemon.
pub fn docker(settings: &Settings) -> String {
    let variable = Some(settings.get("DOCKER_HOST")).filter(|host| !host.is_empty());
    let given = settings.flag_values("AGENT_OPTIONS", "--docker").pop().or(variable);
    docker::address(Some(given.as_deref().unwrap_or(docker::DEFAULT)))
}

/// The port of the agent's failover proxy, unless that is turned off.
pub fn failover_port(settings: &Settings) -> Option<u16> {
    match settings.flag_values("AGENT_OPTIONS", "--failover-port").pop() {
        Some(port) => port.parse().ok().filter(|port| *port > 0),
        None => Some(ENDPOINT_PORT + FAILOVER_PORT_OFFSET),
    }
}

/// What runs on this machine.
pub fn plan(installed: &Installed, cluster: Option<&ClusterFile>) -> Preflight {
    let (settings, master) = (&installed.settings, installed.has(Unit::Master));
    let cidr = |flag: &str, default: Ipv4Addr| {
        let given = settings.flag_values("MASTER_OPTIONS", flag).pop();
        // A node does not know the cluster's CIDRs.
        master.then(|| given.and_then(|text| text.parse().ok()).unwrap_or(default_cidr(default)))
    };
    let cidrs =
        [cidr("--pod-cidr", DEFAULT_POD_CIDR), cidr("--service-cidr", DEFAULT_SERVICE_CIDR)];
    // The files that `init` and `join` wrote still list masters that have left since.
    let heard = installed.heard_urls();
    let masters = match cluster {
        _ if !heard.is_empty() => heard,
        Some(file) => file.masters.iter().map(|entry| entry.url.clone()).collect(),
        None => settings.get("MASTERS").split_terminator(',').map(str::to_owned).collect(),
    };
    Preflight {
        address: installed.machine.address,
        master,
        agent: installed.has(Unit::Agent),
        starts: true,
        data_dir: installed.machine.data.clone(),
        cidrs: cidrs.into_iter().flatten().collect(),
        masters,
    }
}

#[cfg(test)]
#[path = "installation_test.rs"]
mod tests;

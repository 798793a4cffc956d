//! Machine setup for `init` and `join`: writes this machine's certificates and settings, and the
//! systemd units that run its master and agent.

mod systemd;

use std::fs;
use std::net::{Ipv4Addr, TcpListener};
use std::path::PathBuf;

use clap::Args;
use quorate_client::v1;
use quorate_objects::names::dns1123_subdomain;
use quorate_pki::{CertificateAuthority, CertificateError, Profile, Tls};
use serde_json::json;

use crate::error::{CliError, Result};
use crate::local::file::{FILE, write_atomically};
use crate::local::{docker, pki};
use crate::output::print;
pub use systemd::Unit;

/// Default directories, as written in the systemd units.
const CONFIG_DIR: &str = "/etc/quorate";
const DATA_DIR: &str = "/var/lib/quorate";
/// The units' environment file, next to [`FILE`].
const SETTINGS_FILE: &str = "machine.env";
/// An empty file in a master's data directory that lets it found its cluster, once.
pub const FOUNDING_PERMIT: &str = "found-cluster";
/// The master's client and peer ports, and the local API load balancer's URL, as in the units.
const CLIENT_PORT: u16 = 7001;
const PEER_PORT: u16 = 7101;
const ENDPOINT_URL: &str = "https://127.0.0.1:7000";

/// Flags that identify this machine, shared by `init` and `join`.
#[derive(Args, Clone, Debug)]
pub struct MachineArgs {
    /// IP address at which the other machines reach this one
    #[arg(long, value_name = "IP")]
    address: Ipv4Addr,
    /// Name of this machine's master and node [default: the hostname]
    #[arg(long, value_parser = parse_name)]
    name: Option<String>,
    /// Write the configuration and print the commands to run, instead of starting systemd units
    #[arg(long)]
    no_start: bool,
    /// Directory for certificates and settings (requires --no-start)
    #[arg(long, value_name = "DIR", default_value = CONFIG_DIR, requires = "no_start")]
    config_dir: PathBuf,
    /// Directory for the data of the master and the agent (requires --no-start)
    #[arg(long, value_name = "DIR", default_value = DATA_DIR, requires = "no_start")]
    data_dir: PathBuf,
}

/// A name that masters and nodes may have; it becomes a folder's, too.
pub fn parse_name(text: &str) -> Result<String, String> {
    dns1123_subdomain(text).map(|()| text.to_owned())
}

/// This machine.
#[derive(Clone, Debug)]
pub struct Machine {
    /// Of its master and its node.
    pub name: String,
    address: Ipv4Addr,
    config: PathBuf,
    data: PathBuf,
    /// Shall systemd start what belongs here?
    start: bool,
}

/// What this machine is to know of its cluster.
#[derive(Clone, Debug)]
pub struct Cluster {
    /// Its identity.
    pub id: String,
    /// All masters, with this one if it is one.
    pub masters: Vec<v1::Member>,
    /// Options of `quorate master`.
    pub master_options: Vec<String>,
}

impl Machine {
    /// Checks that this machine belongs to no cluster yet, and that `units` can run here: nothing may
    /// be changed elsewhere for a machine that cannot take part.
    ///
    /// # Errors
    /// Why it cannot.
    pub async fn new(machine_args: MachineArgs, units: &[Unit]) -> Result<Self> {
        let MachineArgs { address, name, no_start, config_dir: config, data_dir: data } =
            machine_args;
        let name = match name {
            Some(name) => name,
            None => host_name()?,
        };
        let machine = Self { name, address, config, data, start: !no_start };
        let settings = machine.config.join(SETTINGS_FILE);
        if settings.exists() {
            return Err(CliError::local(format!(
                "this machine already belongs to a cluster: {} exists. To remove it from that \
                 cluster, see \"Remove a machine\" in docs/operations.md",
                settings.display()
            )));
        }
        if machine.start {
            systemd::check()?;
            if units.contains(&Unit::Agent) {
                let remedy = "install and start Docker, or pass --no-agent to run only a master";
                docker::ping(docker::DEFAULT, remedy).await?;
            }
        }
        if units.contains(&Unit::Master) {
            for port in [CLIENT_PORT, PEER_PORT] {
                TcpListener::bind((address, port)).map_err(|error| {
                    CliError::local(format!(
                        "--address {address}: a master cannot listen on port {port} there: {error}"
                    ))
                })?;
            }
        }
        Ok(machine)
    }

    /// This machine's master, as others will know it.
    #[must_use]
    pub fn member(&self) -> v1::Member {
        let url = |port| format!("https://{}:{port}", self.address);
        v1::Member {
            name: self.name.clone(),
            client_url: url(CLIENT_PORT),
            peer_url: url(PEER_PORT),
            ..v1::Member::default()
        }
    }

    /// The authority whose files somebody has put here, or a new one.
    ///
    /// # Errors
    /// When only half of one is here.
    pub fn authority(&self) -> Result<CertificateAuthority> {
        let dir = self.pki();
        if let Some(authority) = CertificateAuthority::load(&dir)? {
            return Ok(authority);
        }
        if dir.join("ca.crt").exists() {
            return Err(CliError::local(format!(
                "{} has a ca.crt without its ca.key: add the key, or remove the certificate",
                dir.display()
            )));
        }
        CertificateAuthority::new().map_err(certificate_error)
    }

    /// Writes the certificates of a master, of the agent beside it, and of whoever administers the
    /// cluster from this machine. `service` is where pods reach masters.
    ///
    /// # Errors
    /// When one cannot be made or written.
    pub fn write_master_pki(
        &self,
        authority: &CertificateAuthority,
        service: Option<std::net::IpAddr>,
    ) -> Result<()> {
        let dir = self.pki();
        pki::write_ca(&dir, authority)?;
        for (file, profile) in [
            ("master".to_owned(), Profile::master(&[self.address.to_string()], service)),
            (self.node_file(), Profile::node(&self.name)),
            ("admin".to_owned(), Profile::admin()),
            ("monitoring".to_owned(), Profile::monitoring()),
        ] {
            pki::write(&dir, &file, &authority.issue(&profile).map_err(certificate_error)?)?;
        }
        Ok(())
    }

    /// Writes the certificate that the masters have given this machine's agent.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn write_node_pki(&self, tls: &Tls) -> Result<()> {
        pki::write(&self.pki(), &self.node_file(), tls)?;
        write_atomically(&self.pki().join("ca.crt"), tls.ca.as_bytes(), 0o644)
    }

    /// Lets the next start of this machine's master found the cluster. The permit lies on the disk that
    /// is to hold the data, so it is gone whenever the data is.
    ///
    /// # Errors
    /// When the data directory is in use, or cannot be written.
    pub fn permit_founding(&self) -> Result<()> {
        let dir = self.data.join("master");
        if dir.join("identity.json").exists() {
            return Err(CliError::local(format!(
                "{} holds the data of another cluster's master: move it away, or remove it",
                dir.display()
            )));
        }
        let failed = |error| CliError::local(format!("cannot create {}: {error}", dir.display()));
        fs::create_dir_all(&dir).map_err(failed)?;
        write_atomically(&dir.join(FOUNDING_PERMIT), b"", 0o600)
    }

    /// Writes the settings, and starts `units`, or prints how to.
    ///
    /// # Errors
    /// When a file cannot be written, or systemd refuses.
    pub fn set_up(&self, cluster: &Cluster, units: &[Unit]) -> Result<()> {
        if units.contains(&Unit::Master) {
            self.write_cluster_file(cluster, units.contains(&Unit::Agent))?;
        }
        let settings = self.settings(cluster);
        // It goes last: it says that this machine belongs to the cluster.
        let text = systemd::environment(&settings);
        write_atomically(&self.config.join(SETTINGS_FILE), text.as_bytes(), 0o644)?;
        if self.start {
            return systemd::start(units, &self.pki());
        }
        print::line("Run these commands under your process supervisor:")?;
        let folders = [(CONFIG_DIR, self.config.as_path()), (DATA_DIR, self.data.as_path())];
        for unit in units {
            print::line(&format!("  {}", unit.command(&settings, &folders)?))?;
        }
        Ok(())
    }

    /// Does systemd run what belongs here?
    #[must_use]
    pub fn is_started(&self) -> bool {
        self.start
    }

    /// The folder that `--cluster` takes.
    #[must_use]
    pub fn config(&self) -> &std::path::Path {
        &self.config
    }

    fn pki(&self) -> PathBuf {
        self.config.join("pki")
    }

    fn node_file(&self) -> String {
        format!("node-{}", self.name)
    }

    /// By which the command line finds the cluster on this machine. The agent's `endpoint` leads to a
    /// master that lives, also when all that are there today are gone.
    fn write_cluster_file(&self, cluster: &Cluster, endpoint: bool) -> Result<()> {
        let master =
            |m: &v1::Member| json!({"name": m.name, "url": m.client_url, "peer_url": m.peer_url});
        let masters: Vec<_> = cluster.masters.iter().map(master).collect();
        let mut file = json!({"cluster_id": cluster.id, "masters": masters});
        if endpoint {
            file["endpoint"] = json!({"url": ENDPOINT_URL, "fallback": true});
        }
        let text = serde_json::to_string_pretty(&file)? + "\n";
        write_atomically(&self.config.join(FILE), text.as_bytes(), 0o644)
    }

    /// The variables that the units use.
    fn settings(&self, cluster: &Cluster) -> Vec<(&'static str, String)> {
        let initial = |member: &v1::Member| {
            format!("{}={},{}", member.name, member.client_url, member.peer_url)
        };
        let list = |of: &dyn Fn(&v1::Member) -> String, between: &str| {
            cluster.masters.iter().map(of).collect::<Vec<_>>().join(between)
        };
        vec![
            ("MASTER", self.name.clone()),
            ("NODE", self.name.clone()),
            ("ADDRESS", self.address.to_string()),
            ("CLUSTER", cluster.id.clone()),
            ("INITIAL", list(&initial, ";")),
            ("MASTERS", list(&|member| member.client_url.clone(), ",")),
            ("MASTER_OPTIONS", cluster.master_options.join(" ")),
            ("AGENT_OPTIONS", String::new()),
        ]
    }
}

/// Has `init` or `join`, of any release, set up the machine that has its certificates in `pki` for this
/// cluster?
#[must_use]
pub fn is_installed(pki: &std::path::Path, cluster_id: &str) -> bool {
    let text = fs::read_to_string(pki.join("..").join(SETTINGS_FILE)).unwrap_or_default();
    let is_ours = |line: &str| {
        line.strip_prefix("CLUSTER=").is_some_and(|id| id.trim().trim_matches('"') == cluster_id)
    };
    // The first line tells it from a file that a tool of the operator's has written for the units.
    text.contains(systemd::environment(&[]).trim_end()) && text.lines().any(is_ours)
}

/// Whether `init` or `join`, of any release, has set up a master on the machine that has its
/// certificates in `pki`.
#[must_use]
pub fn has_installed_master(pki: &std::path::Path) -> bool {
    pki.join("master.crt").exists() && pki.join("..").join(SETTINGS_FILE).exists()
}

/// Converts a certificate or key error.
pub fn certificate_error(error: CertificateError) -> CliError {
    CliError::local(format!("cannot create certificates: {error}"))
}

fn host_name() -> Result<String> {
    let text = fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let name = text.trim().to_lowercase();
    parse_name(&name).map_err(|_| {
        CliError::local(format!("hostname {name:?} is not a valid node name: pass --name"))
    })
}

#[cfg(test)]
#[path = "machine_test.rs"]
mod tests;

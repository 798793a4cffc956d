//! Machine setup for `init`, `join`, `set-address` and `leave`: this machine's certificates, keys
//! and settings, and the systemd units that run its master and agent.

pub mod api_address;
mod certificates;
mod data;
mod installed;
pub mod keys;
pub mod s3;
pub mod sandbox;
mod settings;
pub mod systemd;

use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use quorate_cli::error::{CliError, Result};
use quorate_cli::local::file::{FILE, write_atomically};
use quorate_cli::output::print;
use quorate_client::{Client, ClientOptions, ClusterFile, v1};
use quorate_objects::names::{dns1123_subdomain, label_value};
use quorate_objects::net::Ipv4Net;
use quorate_objects::node::ZONE;
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::files::remove_file;
pub use certificates::certificate_error;
pub use data::{
    ADDRESS_CHANGED, FOUNDING_PERMIT, IDENTITY, LOCK, REHEARSAL_MARKER, REMOVED_MARKER,
    RESTORE_VOLUMES_MARKER, RESTORED_MARKER, empty_data_dir,
};
pub use installed::{Directories, Installed, LEFT_MARKER};
pub use settings::{KEY_COMMAND, Settings};
pub use systemd::{SHUTDOWN_UNIT, Unit};

/// The default directory for certificates and settings, as written in the systemd units.
pub(crate) const CONFIG_DIR: &str = "/etc/quorate";
/// The default directory for data, as written in the systemd units.
pub(crate) const DATA_DIR: &str = "/var/lib/quorate";
/// The units' environment file, next to [`FILE`].
pub(crate) const SETTINGS_FILE: &str = "machine.env";
/// The master's port for clients, as in its unit.
pub(crate) const CLIENT_PORT: u16 = 7001;
/// The master's port for other masters, as in its unit.
pub(crate) const PEER_PORT: u16 = 7101;
/// The agent's flag for a NAT address. `AGENT_OPTIONS` records it even on a machine without an agent.
pub(crate) const ADVERTISE_FLAG: &str = "--advertise-address";
/// The master's flag that makes a learner a standby.
pub(crate) const STANDBY_FLAG: &str = "--standby";
/// The local API load balancer's URL, as in the agent's unit.
const ENDPOINT_URL: &str = "https://127.0.0.1:7000";
/// How long a newly started master may take to report a leader.
const START_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Flags that identify this machine, shared by `init` and `join`.
#[derive(Args, Clone, Debug)]
pub struct MachineArgs {
    /// IP address that this machine listens on, and at which the other machines reach it
    #[arg(long, value_name = "IP")]
    address: Ipv4Addr,
    /// IP address at which the other machines reach this one, if 1:1 NAT translates it to --address.
    /// This machine must be able to reach it too
    #[arg(long, value_name = "IP", value_parser = parse_advertised)]
    advertise_address: Option<Ipv4Addr>,
    /// MTU of the pods on this machine [default: that of its network, less the tunnel's headers]
    #[arg(long, value_name = "BYTES", conflicts_with = "no_agent",
          value_parser = clap::value_parser!(u16).range(576..=9000))]
    mtu: Option<u16>,
    /// Serve NodePorts and load balancers only on the node's own address and this machine's
    /// addresses in these CIDRs [default: all addresses]
    #[arg(long, value_name = "CIDR,...", value_delimiter = ',', conflicts_with = "no_agent")]
    nodeport_addresses: Vec<Ipv4Net>,
    /// Name of this machine's master and node [default: the hostname]
    #[arg(long, value_parser = parse_name)]
    name: Option<String>,
    /// Failure domain of this machine: its master's zone, and its node's label
    /// topology.kubernetes.io/zone
    #[arg(long, value_parser = parse_zone)]
    zone: Option<String>,
    /// From 0 to 100; the healthy masters with the highest priority lead and serve clients
    /// [default: 50]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(0..=100))]
    pub(crate) leader_priority: Option<u32>,
    /// Additional DNS name or IP address for the master's certificate; can be repeated
    #[arg(long, value_name = "NAME", value_parser = parse_host)]
    tls_san: Vec<String>,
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

impl MachineArgs {
    /// What `init` or `join` has set up in these directories, if anything.
    pub fn installed(&self) -> Result<Option<Installed>> {
        Installed::load(&self.config_dir, &self.data_dir, !self.no_start)
    }

    /// The flags that are only passed on to the agent.
    fn agent_options(&self) -> Vec<String> {
        let cidrs: Vec<_> = self.nodeport_addresses.iter().map(ToString::to_string).collect();
        let cidrs =
            (!cidrs.is_empty()).then(|| format!("--nodeport-addresses={}", cidrs.join(",")));
        let zone = self.zone.as_ref().map(|zone| format!("--label={ZONE}={zone}"));
        self.mtu.map(|mtu| format!("--mtu={mtu}")).into_iter().chain(cidrs).chain(zone).collect()
    }

    fn member_options(&self) -> Vec<String> {
        let zone = self.zone.iter().map(|zone| format!("--zone={zone}"));
        zone.chain(self.leader_priority.map(|it| format!("--leader-priority={it}"))).collect()
    }
}

fn parse_zone(text: &str) -> Result<String, &'static str> {
    if text.is_empty() || label_value(text).is_err() {
        return Err("must be 1 to 63 letters, digits, '-', '_' or '.', alphanumeric at both ends");
    }
    Ok(text.to_owned())
}

/// Parses an address that other machines can connect to.
pub fn parse_advertised(text: &str) -> Result<Ipv4Addr, &'static str> {
    match text.parse::<Ipv4Addr>() {
        Ok(ip) if ip.is_loopback() => Err("other machines cannot reach a loopback address"),
        Ok(ip) if !ip.is_unspecified() && !ip.is_multicast() && !ip.is_broadcast() => Ok(ip),
        _ => Err("must be the IPv4 address of one host"),
    }
}

/// A name that masters and nodes may have; it also names a directory.
pub fn parse_name(text: &str) -> Result<String, String> {
    dns1123_subdomain(text).map(|()| text.to_owned())
}

fn parse_host(text: &str) -> Result<String, &'static str> {
    let host = text.to_ascii_lowercase();
    let name = host.strip_prefix("*.").unwrap_or(&host);
    if host.parse::<IpAddr>().is_ok() || dns1123_subdomain(name).is_ok() {
        return Ok(host);
    }
    Err("must be a DNS name or an IP address, without a scheme or a port")
}

#[derive(Clone, Debug)]
pub struct Machine {
    /// Name of its master and its node.
    pub name: String,
    /// The address that its processes listen on.
    pub address: Ipv4Addr,
    /// Where the other machines reach it, if that is not `address`.
    pub nat_address: Option<Ipv4Addr>,
    /// Flags for its agent from the command line, each as `--flag=value`.
    pub agent_options: Vec<String>,
    /// Flags from the command line that its master publishes in the membership.
    pub member_options: Vec<String>,
    /// Further names in its master's certificate.
    pub tls_sans: Vec<String>,
    /// Its certificates and settings; the directory that `--cluster` takes.
    pub config: PathBuf,
    /// The parent of its data directories.
    pub data: PathBuf,
    /// Whether systemd runs its master and agent.
    pub start: bool,
}

impl Machine {
    /// The machine that the flags describe. Without `--name` or `--advertise-address` it keeps
    /// those that it has in its cluster.
    pub fn new(args: MachineArgs, installed: Option<&Installed>) -> Result<Self> {
        let earlier = installed.map(|found| &found.machine);
        let advertised = args.advertise_address.or(earlier.and_then(|old| old.nat_address));
        let name = args.name.clone().or(earlier.map(|old| old.name.clone()));
        Ok(Self {
            name: name.map_or_else(host_name, Ok)?,
            address: args.address,
            nat_address: advertised.filter(|ip| *ip != args.address),
            agent_options: args.agent_options(),
            member_options: args.member_options(),
            tls_sans: args.tls_san,
            config: args.config_dir,
            data: args.data_dir,
            start: !args.no_start,
        })
    }

    /// The address in its URLs and its Node.
    #[must_use]
    pub fn advertised(&self) -> Ipv4Addr {
        self.nat_address.unwrap_or(self.address)
    }

    /// Checks that systemd can be used, if it is to run the units.
    pub fn check_systemd(&self) -> Result<()> {
        if self.start { systemd::check() } else { Ok(()) }
    }

    #[must_use]
    pub fn is_standby(&self) -> bool {
        self.member_options.iter().any(|option| option == STANDBY_FLAG)
    }

    /// This machine's master, as others will know it.
    #[must_use]
    pub fn member(&self) -> v1::Member {
        let url = |port| format!("https://{}:{port}", self.advertised());
        v1::Member {
            name: self.name.clone(),
            client_url: url(CLIENT_PORT),
            peer_url: url(PEER_PORT),
            ..v1::Member::default()
        }
    }

    /// The directory of its certificates and keys.
    #[must_use]
    pub fn pki(&self) -> PathBuf {
        self.config.join("pki")
    }

    /// A command for this machine's cluster, as the operator has to type it.
    #[must_use]
    pub fn cluster_command(&self, command: &str) -> String {
        if self.config == Path::new(CONFIG_DIR) {
            return format!("quorate {command}");
        }
        format!("quorate {command} --cluster {}", shell_path(&self.config))
    }

    /// A command that works on this machine's directories, as the operator has to type it.
    #[must_use]
    pub fn local_command(&self, command: &str) -> String {
        if self.config == Path::new(CONFIG_DIR) && self.data == Path::new(DATA_DIR) {
            return format!("quorate {command}");
        }
        let (config, data) = (shell_path(&self.config), shell_path(&self.data));
        format!("quorate {command} --config-dir {config} --data-dir {data}")
    }

    /// The settings of a machine that is new in a cluster, without the master's flags.
    #[must_use]
    pub fn settings(&self, cluster_id: &str, masters: &[v1::Member]) -> Settings {
        let mut settings = Settings::default();
        settings.set("MASTER", &self.name);
        settings.set("NODE", &self.name);
        settings.set("ADDRESS", &self.address.to_string());
        settings.set("CLUSTER", cluster_id);
        settings.set_masters(masters);
        settings.set("MASTER_OPTIONS", "");
        settings.set("AGENT_OPTIONS", &self.agent_options.join(" "));
        settings.set_agent_flag(ADVERTISE_FLAG, self.nat_address.map(|ip| ip.to_string()));
        settings
    }

    /// The flags that every master of `init` and `join` has. With `--join`, nothing but the founding
    /// permit lets it found a cluster.
    #[must_use]
    pub fn master_options(&self) -> Vec<String> {
        let sans = self.tls_sans.iter().map(|name| format!("--tls-san={name}"));
        ["--join".to_owned()].into_iter().chain(sans).chain(self.member_options.clone()).collect()
    }

    /// Writes the file by which the CLI finds the cluster on this machine. The agent's `endpoint`
    /// leads to a live master even when all of today's are gone.
    pub fn write_cluster_file(
        &self,
        cluster_id: &str,
        masters: &[v1::Member],
        endpoint: bool,
    ) -> Result<()> {
        let master =
            |m: &v1::Member| json!({"name": m.name, "url": m.client_url, "peer_url": m.peer_url});
        let masters: Vec<_> =
            masters.iter().filter(|m| !m.client_url.is_empty()).map(master).collect();
        let mut file = json!({"cluster_id": cluster_id, "masters": masters});
        if endpoint {
            file["endpoint"] = json!({"url": ENDPOINT_URL, "fallback": true});
        }
        let text = serde_json::to_string_pretty(&file)? + "\n";
        write_atomically(&self.config.join(FILE), text.as_bytes(), 0o644)
    }

    /// Saves the settings, which marks this machine as part of the cluster. Then starts `units` and
    /// waits for them, or prints their commands.
    pub async fn launch(&self, settings: &Settings, units: &[Unit]) -> Result<()> {
        if !self.config.join(SETTINGS_FILE).exists() {
            // `leave` removes it after the settings, and may have been interrupted in between.
            remove_file(&self.config.join(LEFT_MARKER))?;
        }
        settings.save(&self.config)?;
        if units.is_empty() {
            return Ok(());
        }
        if self.start {
            let command = settings.get(KEY_COMMAND);
            if units.contains(&Unit::Master) && !command.is_empty() {
                // With another key, the master would get its vote and then keep exiting.
                sandbox::check_key_command(&command, &self.active_key().await.unwrap_or_default())?;
            }
            systemd::start(units, &self.pki())?;
            // The master first: if it fails, the agent may be waiting for it.
            if units.contains(&Unit::Master) {
                self.wait_ready().await?;
            }
            return if units.contains(&Unit::Agent) { systemd::wait_for_agent() } else { Ok(()) };
        }
        print::line("Run these commands under your process supervisor:")?;
        let folders = [(CONFIG_DIR, self.config.as_path()), (DATA_DIR, self.data.as_path())];
        for unit in units {
            if self.is_running(*unit) {
                eprintln!("stop the running {} first", unit.daemon());
            }
            print::line(&format!("  {}", unit.command(settings, &folders)?))?;
        }
        Ok(())
    }

    /// The ID of the key that the other masters encrypt with, if one answers.
    async fn active_key(&self) -> Option<String> {
        let file = ClusterFile::load(&self.config).ok()?;
        let mut urls = Vec::from_iter(file.masters.iter().map(|master| master.url.clone()));
        urls.retain(|url| *url != self.member().client_url);
        if urls.is_empty() {
            return None;
        }
        let options = ClientOptions { tls: file.tls().ok()?, ..ClientOptions::default() };
        let client = Client::new(urls, options).ok()?;
        Some(Box::pin(client.status()).await.ok()?.encryption_key)
    }

    /// Stops a unit, if systemd runs it.
    pub fn stop(&self, unit: Unit) -> Result<()> {
        if self.start { systemd::stop(unit) } else { Ok(()) }
    }

    /// Waits until this machine's master knows a leader, and makes its cluster the default one.
    async fn wait_ready(&self) -> Result<()> {
        ClusterFile::make_current(&self.config)?;
        let deadline = Instant::now() + START_TIMEOUT;
        let mut restarts = systemd::RestartWatch::new(Unit::Master);
        loop {
            restarts.check()?;
            // Read each time: the master renews an expired admin.crt when it starts.
            let tls = ClusterFile::load(&self.config)?.tls()?;
            let options = ClientOptions { tls, ..ClientOptions::default() };
            let client = Client::new(vec![self.member().client_url], options)?;
            let is_learner = |it: &v1::Member| it.name == self.name && it.learner && !it.standby;
            let answer = match client.status().await {
                Ok(status) if self.is_standby() && status.members.iter().any(is_learner) => {
                    "it is not a standby yet".to_owned()
                }
                Ok(status) if !status.leader.is_empty() => return Ok(()),
                Ok(_) => "it has no leader".to_owned(),
                Err(error) => error.message,
            };
            if Instant::now() >= deadline {
                let nat = self.nat_address.map(|ip| format!(", and check that it can reach {ip}"));
                return Err(CliError::local(format!(
                    "the master on this machine is not ready after {START_TIMEOUT:?}: {answer}\n  \
                     see `journalctl -u {}`{}",
                    Unit::Master.name(),
                    nat.unwrap_or_default()
                )));
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Has `init` or `join`, of any release, set up the machine that has its certificates in `pki` for this
/// cluster?
#[must_use]
pub fn is_installed(pki: &Path, cluster_id: &str) -> bool {
    let text = fs::read_to_string(pki.join("..").join(SETTINGS_FILE)).unwrap_or_default();
    let is_ours = |line: &str| {
        line.strip_prefix("CLUSTER=").is_some_and(|id| id.trim().trim_matches('"') == cluster_id)
    };
    text.contains(settings::HEADER) && text.lines().any(is_ours)
}

/// Whether `init` or `join`, of any release, has set up a master on the machine that has its
/// certificates in `pki`.
#[must_use]
pub fn has_installed_master(pki: &Path) -> bool {
    pki.join("master.crt").exists() && pki.join("..").join(SETTINGS_FILE).exists()
}

fn shell_path(path: &Path) -> String {
    systemd::quoted(&path.to_string_lossy())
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

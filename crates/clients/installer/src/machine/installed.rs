//! Discovery of what `init` or `join`, of any release, has set up on this machine.

use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use clap::Args;
use quorate_cli::context::Context;
use quorate_cli::error::{CliError, Result};
use quorate_client::{Client, ClientOptions, ClusterFile};
use quorate_pki::Tls;

use super::{
    ADVERTISE_FLAG, CONFIG_DIR, DATA_DIR, IDENTITY, Machine, SETTINGS_FILE, Settings, Unit,
};

/// A file beside the settings that says that `leave` is done with the cluster, but not yet with
/// this machine's files.
pub const LEFT_MARKER: &str = "left-cluster";

/// Flags that locate a machine that was set up with `--no-start`.
#[derive(Args, Clone, Debug)]
pub struct Directories {
    /// Directory for certificates and settings, as given to `init` or `join`
    #[arg(long, value_name = "DIR", default_value = CONFIG_DIR, requires = "data_dir")]
    config_dir: PathBuf,
    /// Directory for the data of the master and the agent, as given to `init` or `join`
    #[arg(long, value_name = "DIR", default_value = DATA_DIR, requires = "config_dir")]
    data_dir: PathBuf,
}

impl Directories {
    /// What is set up in them, if anything. systemd manages it if it has a unit for it.
    pub fn installed(&self) -> Result<Option<Installed>> {
        let start = self.config_dir == Path::new(CONFIG_DIR)
            && self.data_dir == Path::new(DATA_DIR)
            && (Unit::Master.is_installed() || Unit::Agent.is_installed());
        Installed::load(&self.config_dir, &self.data_dir, start)
    }
}

/// A machine that belongs to a cluster.
#[derive(Clone, Debug)]
pub struct Installed {
    pub machine: Machine,
    /// Its `machine.env`.
    pub settings: Settings,
    pub units: Vec<Unit>,
}

impl Installed {
    pub(crate) fn load(config: &Path, data: &Path, start: bool) -> Result<Option<Self>> {
        let Some(settings) = Settings::load(config)? else { return Ok(None) };
        let parse = |name: &str, text: String| {
            text.parse::<Ipv4Addr>().map_err(|_| {
                let path = config.join(SETTINGS_FILE);
                CliError::local(format!("{}: {name} must be an IPv4 address", path.display()))
            })
        };
        let address = parse("ADDRESS", settings.get("ADDRESS"))?;
        let advertised = settings.flag_values("AGENT_OPTIONS", ADVERTISE_FLAG).pop();
        let advertised = advertised.map(|text| parse(ADVERTISE_FLAG, text)).transpose()?;
        // A worker may have a copy of the cluster file, but never these.
        let master = config.join("pki/master.crt").exists()
            || data.join(Unit::Master.daemon()).join(IDENTITY).exists();
        let agent = !master
            || ClusterFile::load(config).is_ok_and(|file| file.endpoint.is_some())
            || data.join(Unit::Agent.daemon()).join(IDENTITY).exists();
        let units = [master.then_some(Unit::Master), agent.then_some(Unit::Agent)];
        let machine = Machine {
            name: settings.get(if master { "MASTER" } else { "NODE" }),
            address,
            nat_address: advertised.filter(|ip| *ip != address),
            agent_options: Vec::new(),
            member_options: Vec::new(),
            tls_sans: settings.flag_values("MASTER_OPTIONS", "--tls-san"),
            config: config.to_owned(),
            data: data.to_owned(),
            start,
        };
        Ok(Some(Self { machine, settings, units: units.into_iter().flatten().collect() }))
    }

    #[must_use]
    pub fn has(&self, unit: Unit) -> bool {
        self.units.contains(&unit)
    }

    #[must_use]
    pub fn cluster_id(&self) -> String {
        self.settings.get("CLUSTER")
    }

    /// The client URLs of the masters that the cluster last named to its agent.
    #[must_use]
    pub fn heard_urls(&self) -> Vec<String> {
        let heard = fs::read_to_string(self.machine.data_dir(Unit::Agent).join("masters"));
        distinct(heard.unwrap_or_default().lines().map(str::to_owned))
    }

    /// The client URLs of the masters that its agent has heard of, newest information first.
    #[must_use]
    pub fn agent_urls(&self) -> Vec<String> {
        let initial = self.settings.get("MASTERS");
        distinct(self.heard_urls().into_iter().chain(initial.split(',').map(str::to_owned)))
    }

    /// The client URLs of all masters that this machine has heard of.
    #[must_use]
    pub fn urls(&self) -> Vec<String> {
        let listed = ClusterFile::load(&self.machine.config).map(|file| file.masters);
        let listed = listed.unwrap_or_default().into_iter().map(|master| master.url);
        distinct(listed.chain(self.agent_urls()))
    }

    /// The file name, without extension, of its node's certificate.
    #[must_use]
    pub fn node_file(&self) -> String {
        format!("node-{}", self.settings.get("NODE"))
    }

    /// A client of the masters at `urls` that presents the certificate with this file name.
    pub fn client(&self, context: &Context, file: &str, urls: Vec<String>) -> Result<Client> {
        let tls = Some(Tls::load(&self.machine.pki(), file)?);
        let options = ClientOptions { timeout: context.timeout(), tls, ..ClientOptions::default() };
        Ok(Client::new(urls, options)?)
    }
}

fn distinct(urls: impl Iterator<Item = String>) -> Vec<String> {
    let mut all = Vec::new();
    for url in urls {
        if !url.is_empty() && !all.contains(&url) {
            all.push(url);
        }
    }
    all
}

//! The `doctor` command and the preflight checks of `init` and `join`: diagnoses this machine and
//! its cluster, with a remedy for each problem.

mod bundle;
mod certificates;
mod cluster;
mod disk;
mod failover_proxy;
mod finding;
mod installation;
mod membership;
mod network;
mod pod_network;
mod redact;
mod sandbox;
mod system;

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, ValueEnum};
use quorate_cli::commands::cluster::status::Report;
use quorate_cli::context::Context;
use quorate_cli::error::{CliError, Result};
use quorate_cli::output::print;
use quorate_client::{ClusterFile, ClusterFileError};
use quorate_objects::net::Ipv4Net;
use quorate_objects::time;

use crate::local::docker;
use crate::machine::{CONFIG_DIR, DATA_DIR, Installed, Machine, Settings, Unit};
use finding::{Finding, Level};
pub(crate) use pod_network::check_wireguard;

/// The default pod and Service CIDRs of `init` and of a master.
const DEFAULT_POD_CIDR: Ipv4Addr = Ipv4Addr::new(10, 144, 0, 0);
const DEFAULT_SERVICE_CIDR: Ipv4Addr = Ipv4Addr::new(10, 208, 0, 0);
const DEFAULT_PREFIX: u8 = 16;

/// Arguments of `quorate doctor`.
#[derive(Args, Debug)]
pub struct Doctor {
    /// Also write a support archive (.tar.gz) without keys, tokens, Secrets, ConfigMaps or
    /// environment values; the file must not exist
    #[arg(long, value_name = "FILE")]
    bundle: Option<PathBuf>,
    /// Check that this machine can run `init` or `join` with this IP address
    #[arg(long, value_name = "IP", conflicts_with = "config_dir")]
    address: Option<Ipv4Addr>,
    /// Directory of this machine's certificates and settings [default: that of the selected
    /// cluster, or /etc/quorate]
    #[arg(long, value_name = "DIR")]
    config_dir: Option<PathBuf>,
    /// Directory for the data of the master and the agent
    #[arg(long, value_name = "DIR", default_value = DATA_DIR)]
    data_dir: PathBuf,
    /// Output format
    #[arg(long, short)]
    output: Option<Format>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Format {
    Json,
}

/// What is about to be installed on this machine.
#[derive(Clone, Debug)]
struct Preflight {
    /// The address that this machine listens on.
    address: Ipv4Addr,
    /// Whether a master will start here, so that its ports must be free.
    master: bool,
    /// Whether an agent will run here.
    agent: bool,
    /// Whether systemd will start them now.
    starts: bool,
    /// The directory for their data, which need not exist.
    data_dir: PathBuf,
    /// The pod and Service CIDRs, if known.
    cidrs: Vec<Ipv4Net>,
    /// Client URLs of the masters to join.
    masters: Vec<String>,
}

/// Checks that `units` can start on this machine, before anything is changed, and prints warnings.
/// `masters` are the client URLs of the cluster that it joins.
///
/// # Errors
/// When the installation cannot work: a master cannot listen, or Docker is needed now and is down.
pub(crate) async fn preflight(
    context: &Context,
    machine: &Machine,
    units: &[Unit],
    cidrs: &[Ipv4Net],
    masters: &[String],
) -> Result<()> {
    let plan = &Preflight {
        address: machine.address,
        master: units.contains(&Unit::Master),
        agent: units.contains(&Unit::Agent),
        starts: machine.start,
        data_dir: machine.data.clone(),
        cidrs: cidrs.to_vec(),
        masters: masters.to_vec(),
    };
    let mut failures = Vec::new();
    for finding in Box::pin(check_new_machine(context, plan)).await {
        match finding.level {
            Level::Failure => failures.push(finding.with_remedy()),
            Level::Warning => eprintln!("warning: {}", finding.with_remedy()),
            Level::Ok | Level::Skipped => {}
        }
    }
    if failures.is_empty() { Ok(()) } else { Err(CliError::local(failures.join("\n"))) }
}

async fn check_new_machine(context: &Context, plan: &Preflight) -> Vec<Finding> {
    let mut findings = vec![network::address(plan.address, plan.master)];
    if findings[0].level != Level::Failure {
        findings.extend(network::free_ports(plan.address, plan.master, plan.agent));
    }
    // The units do not inherit DOCKER_HOST from this shell.
    let docker = if plan.starts { docker::DEFAULT.to_owned() } else { docker::address(None) };
    findings.extend(check_host(context, plan, &docker).await);
    if plan.agent {
        let why = "the agent tests it with packets once it runs; `init` and `join` show the result";
        findings.push(Finding::skipped(pod_network::FIREWALL, why));
    }
    if plan.agent && plan.starts {
        findings.extend(sandbox::credential_helpers(&Settings::default()));
    }
    findings
}

/// The checks that apply both before and after the installation.
async fn check_host(context: &Context, plan: &Preflight, docker: &str) -> Vec<Finding> {
    let runtime = async {
        let mut findings = Vec::new();
        let mut networks = Vec::new();
        if plan.agent {
            let daemon = system::docker(docker, plan.starts).await;
            if daemon.level == Level::Ok && !plan.cidrs.is_empty() {
                networks = network::docker_networks(context, docker).await;
            }
            findings.push(daemon);
            findings.extend(system::node_requirements());
        }
        findings.extend(network::cidrs(plan.address, &plan.cidrs, networks));
        findings
    };
    let (mut findings, clock, disk, masters) = tokio::join!(
        Box::pin(runtime),
        Box::pin(system::clock()),
        Box::pin(disk::check(plan.data_dir.clone(), plan.master)),
        Box::pin(network::round_trips(&plan.masters)),
    );
    findings.push(clock);
    findings.extend(disk.into_iter().chain(masters));
    findings
}

async fn check_membership(
    context: &Context,
    installed: &Installed,
    report: Option<&Report>,
    findings: &mut Vec<Finding>,
) {
    if installed.has(Unit::Master)
        && let Some(removed) = membership::removed_master(&installed.machine, report)
    {
        // Starting it would not help.
        let start = format!("systemctl start {}", Unit::Master.name());
        for finding in findings.iter_mut().filter(|finding| finding.remedy.contains(&start)) {
            finding.remedy.clone_from(&removed.remedy);
        }
        findings.push(removed);
    }
    if installed.has(Unit::Agent) {
        let accepted = membership::node(context, installed).await;
        let is_accepted = accepted.level == Level::Ok;
        findings.push(accepted);
        if is_accepted {
            let own = Box::pin(pod_network::check(context, installed)).await;
            // The cluster check may have the same lines.
            findings.retain(|other| own.iter().all(|one| one.message != other.message));
            findings.extend(own);
        }
        if Unit::Agent.is_installed() {
            findings.push(system::graceful_shutdown().await);
        }
    }
}

/// What `doctor` found, and what it examined.
#[derive(Default)]
struct Diagnosis {
    findings: Vec<Finding>,
    installed: Option<Installed>,
    cluster: Option<ClusterFile>,
    report: Option<Report>,
}

impl Doctor {
    /// Runs the checks; the exit code is 1 if any fails.
    pub async fn run(self, context: &Context) -> Result<ExitCode> {
        if let Some(path) = self.bundle.as_ref().filter(|path| path.symlink_metadata().is_ok()) {
            return Err(CliError::local(format!("--bundle: {} already exists", path.display())));
        }
        let diagnosis = Box::pin(self.diagnose(context)).await?;
        let findings = &diagnosis.findings;
        match self.output {
            Some(Format::Json) => print::data(&print::to_json(&finding::to_json(findings))?)?,
            None => print::text(&finding::render(findings))?,
        }
        if let Some(path) = &self.bundle {
            Box::pin(bundle::write(path, &diagnosis, context.hooks.version)).await?;
            eprintln!(
                "Wrote {}. It contains object names, addresses and logs: review it before you \
                 share it.",
                path.display()
            );
        }
        Ok(if finding::passed(findings) { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }

    async fn diagnose(&self, context: &Context) -> Result<Diagnosis> {
        let (installed, cluster) = match self.address {
            Some(_) => (None, None),
            None => self.locate(context)?,
        };
        let mut findings = Vec::new();
        if let Some(installed) = &installed {
            let plan = installation::plan(installed, cluster.as_ref());
            findings.push(network::address(plan.address, true));
            findings.extend(network::listening(plan.address, plan.master, plan.agent).await);
            if let Some(port) =
                installation::failover_port(&installed.settings).filter(|_| plan.agent)
            {
                findings.extend(failover_proxy::check(network::ENDPOINT_PORT, port));
            }
            let docker = installation::docker(&installed.settings);
            findings.extend(check_host(context, &plan, &docker).await);
        } else if let Some(file) = &cluster {
            let urls: Vec<String> = file.masters.iter().map(|master| master.url.clone()).collect();
            findings.extend(network::round_trips(&urls).await);
        } else {
            let plan = Preflight {
                address: self.address.unwrap_or(Ipv4Addr::UNSPECIFIED),
                master: true,
                agent: true,
                starts: true,
                data_dir: self.data_dir.clone(),
                cidrs: [DEFAULT_POD_CIDR, DEFAULT_SERVICE_CIDR].map(default_cidr).to_vec(),
                masters: Vec::new(),
            };
            let findings = check_new_machine(context, &plan).await;
            return Ok(Diagnosis { findings, ..Diagnosis::default() });
        }
        let dir = installed.as_ref().map(|installed| &installed.machine.config);
        if let Some(dir) = dir.or(cluster.as_ref().map(|file| &file.folder)) {
            findings.extend(certificates::check(&dir.join("pki"), time::timestamp().as_second()));
        }
        let mut report = None;
        match &cluster {
            Some(file) => report = Box::pin(cluster::check(file, &mut findings)).await,
            None => findings.push(Finding::skipped(
                "cluster",
                "a node has no administrator's certificate; run `quorate doctor` on a master too",
            )),
        }
        if let Some(installed) = &installed {
            Box::pin(check_membership(context, installed, report.as_ref(), &mut findings)).await;
            let key = report.as_ref().map_or("", |report| report.encryption_key.as_str());
            findings.extend(sandbox::check(installed, key));
        }
        Ok(Diagnosis { findings, installed, cluster, report })
    }

    /// A master's machine has settings and a cluster file, a node only settings, a workstation only
    /// a cluster file, and a fresh machine neither.
    fn locate(&self, context: &Context) -> Result<(Option<Installed>, Option<ClusterFile>)> {
        let load = |dir: &Path| Installed::load(dir, &self.data_dir, false);
        let selected = context.selected()?;
        let selected = selected.as_deref();
        if let Some(dir) = self.config_dir.as_deref().or(selected)
            && !dir.is_file()
            && let Some(installed) = load(dir)?
        {
            let file = selected.filter(|path| *path != dir).unwrap_or(dir);
            let is_node = file == dir && !dir.join(ClusterFile::FILE_NAME).exists();
            let cluster = if is_node { None } else { Some(ClusterFile::load(file)?) };
            return Ok((Some(installed), cluster));
        }
        if let Some(dir) = &self.config_dir {
            return Err(CliError::local(format!(
                "--config-dir: {} has no settings from `quorate init` or `quorate join`",
                dir.display()
            )));
        }
        match ClusterFile::discover(selected) {
            Ok(file) => Ok((load(&file.folder)?, Some(file))),
            Err(ClusterFileError::NoCurrent(_)) => Ok((load(Path::new(CONFIG_DIR))?, None)),
            Err(error) => Err(error.into()),
        }
    }
}

fn default_cidr(network: Ipv4Addr) -> Ipv4Net {
    Ipv4Net::new(network, DEFAULT_PREFIX)
}

//! The `init` command: creates a new cluster with this machine as its first master.

use std::net::IpAddr;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use quorate_client::{Client, ClientOptions, ClusterFile};
use quorate_objects::net::Ipv4Net;
use tokio::time::{Instant, sleep};

use crate::error::{CliError, Result};
use crate::machine::{Cluster, Machine, MachineArgs, Unit};
use crate::output::print;

/// How long a newly started master may take to report a leader.
const START_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Arguments of `quorate init`.
#[derive(Args, Debug)]
pub struct Init {
    #[command(flatten)]
    machine_args: MachineArgs,
    /// Run only a master on this machine: no node agent, and so no pods
    #[arg(long)]
    no_agent: bool,
    /// CIDR for pod IPs; each node is allocated a /24
    #[arg(long, default_value = "10.144.0.0/16")]
    pod_cidr: Ipv4Net,
    /// CIDR for Service ClusterIPs
    #[arg(long, default_value = "10.208.0.0/16")]
    service_cidr: Ipv4Net,
}

/// What a machine with a master runs.
pub fn units(no_agent: bool) -> &'static [Unit] {
    if no_agent { &[Unit::Master] } else { &[Unit::Master, Unit::Agent] }
}

impl Init {
    pub async fn run(self) -> Result<ExitCode> {
        let Self { machine_args, no_agent, pod_cidr, service_cidr } = self;
        let units = units(no_agent);
        let machine = Machine::new(machine_args, units).await?;
        let authority = machine.authority()?;
        machine.permit_founding()?;
        machine.write_master_pki(&authority, service_cidr.nth(1).map(IpAddr::from))?;
        let cluster = Cluster {
            id: uuid::Uuid::new_v4().to_string(),
            masters: vec![machine.member()],
            master_options: vec![
                // Only the permit founds the cluster; no later start does.
                "--join".to_owned(),
                format!("--pod-cidr={pod_cidr}"),
                format!("--service-cidr={service_cidr}"),
            ],
        };
        machine.set_up(&cluster, units)?;
        if machine.is_started() {
            wait(&machine).await?;
            print::line(&format!("{} is the first machine of a new cluster", machine.name))?;
        }
        eprintln!(
            "\nNext: create a join token with `quorate token create --role master`, and run \
             `quorate join` with it on two more machines.\nWith three masters, the cluster \
             tolerates the failure of any one."
        );
        Ok(ExitCode::SUCCESS)
    }
}

/// Waits until the master of this machine answers and knows a leader, and makes its cluster the one
/// that commands use here.
///
/// # Errors
/// When it does not in time.
pub async fn wait(machine: &Machine) -> Result<()> {
    ClusterFile::make_current(machine.config())?;
    let tls = ClusterFile::load(machine.config())?.tls()?;
    let options = ClientOptions { tls, ..ClientOptions::default() };
    let client = Client::new(vec![machine.member().client_url], options)?;
    let deadline = Instant::now() + START_TIMEOUT;
    loop {
        let answer = match client.status().await {
            Ok(status) if !status.leader.is_empty() => return Ok(()),
            Ok(_) => "it has no leader".to_owned(),
            Err(error) => error.message,
        };
        if Instant::now() >= deadline {
            return Err(CliError::local(format!(
                "the master on this machine is not ready after {START_TIMEOUT:?}: {answer}\n  see \
                 `journalctl -u {}`",
                Unit::Master.name()
            )));
        }
        sleep(POLL_INTERVAL).await;
    }
}

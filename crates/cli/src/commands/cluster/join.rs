//! The `join` command: uses a join token to add this machine to a cluster as a node or a master.

use std::io::Read as _;
use std::process::ExitCode;

use clap::Args;
use quorate_client::v1::join_request::Machine as JoinRole;
use quorate_client::{ClientOptions, JoinToken, v1};
use quorate_pki::{CertificateAuthority, Tls};

use crate::commands::cluster::init;
use crate::context::Context;
use crate::error::{CliError, Result};
use crate::machine::{Cluster, Machine, MachineArgs, Unit, certificate_error};
use crate::output::print;

/// Arguments of `quorate join`.
#[derive(Args, Debug)]
pub struct Join {
    /// Join token from `quorate token create`, or - to read it from standard input
    token: String,
    #[command(flatten)]
    machine_args: MachineArgs,
    /// Run only a master on this machine: no node agent, and so no pods (needs a master token)
    #[arg(long)]
    no_agent: bool,
}

impl Join {
    pub async fn run(self, context: &Context) -> Result<ExitCode> {
        let mut token = self.token;
        if token == "-" {
            token.clear();
            std::io::stdin().read_to_string(&mut token)?;
        }
        let join_token: JoinToken = token
            .parse()
            .map_err(|error| CliError::local(format!("invalid join token: {error}")))?;
        let options = ClientOptions { timeout: context.timeout(), ..ClientOptions::default() };
        if join_token.master {
            return master(&join_token, self.machine_args, self.no_agent, &options).await;
        }
        if self.no_agent {
            let text = "--no-agent requires a master join token, but this token is for a node";
            return Err(CliError::local(text));
        }
        node(&join_token, self.machine_args, &options).await
    }
}

async fn node(
    join_token: &JoinToken,
    machine_args: MachineArgs,
    options: &ClientOptions,
) -> Result<ExitCode> {
    let units = [Unit::Agent];
    let machine = Machine::new(machine_args, &units).await?;
    let (key, joined) = join_node(join_token, &machine.name, options).await?;
    machine.write_node_pki(&Tls { ca: join_token.ca.clone(), cert: joined.certificate, key })?;
    let v1::JoinResponse { cluster_id: id, masters, .. } = joined;
    machine.set_up(&Cluster { id, masters, master_options: Vec::new() }, &units)?;
    if machine.is_started() {
        print::line(&format!("{} joined as a node: see `quorate get nodes`", machine.name))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Asks for the certificate of a new node, and returns its key. Changes nothing in the cluster.
async fn join_node(
    join_token: &JoinToken,
    name: &str,
    options: &ClientOptions,
) -> Result<(String, v1::JoinResponse)> {
    let (key, signing_request) = quorate_pki::request().map_err(certificate_error)?;
    let new = v1::JoiningNode { name: name.to_owned(), signing_request };
    Ok((key, join_token.join(JoinRole::Node(new), options).await?))
}

async fn master(
    join_token: &JoinToken,
    machine_args: MachineArgs,
    no_agent: bool,
    options: &ClientOptions,
) -> Result<ExitCode> {
    let units = init::units(no_agent);
    let machine = Machine::new(machine_args, units).await?;
    if !no_agent {
        // The node's name must be free before the member is added.
        join_node(join_token, &machine.name, options).await?;
    }
    let v1::Member { name, client_url, peer_url, .. } = machine.member();
    let new = v1::AddMemberRequest { name, client_url, peer_url, learner: false };
    let joined = join_token.join(JoinRole::Master(new), options).await?;
    let v1::MasterSetup { authority_key, service_address, options } =
        joined.master.unwrap_or_default();
    let authority = CertificateAuthority::from_pem(join_token.ca.clone(), &authority_key)
        .map_err(certificate_error)?;
    machine.write_master_pki(&authority, service_address.parse().ok())?;
    // It says so at every start: also the first one may fail half way.
    let master_options = ["--join".to_owned()].into_iter().chain(options).collect();
    let cluster = Cluster { id: joined.cluster_id, masters: joined.masters, master_options };
    machine.set_up(&cluster, units)?;
    if machine.is_started() {
        init::wait(&machine).await?;
        print::line(&format!("{} joined as a master: see `quorate status`", machine.name))?;
    }
    Ok(ExitCode::SUCCESS)
}

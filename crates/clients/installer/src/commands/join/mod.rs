//! The `join` command: uses a join token to add this machine to a cluster as a node or a master, or
//! to repair its membership.

mod repair;

use std::io::Read as _;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use quorate_cli::context::Context;
use quorate_cli::error::{CliError, Result};
use quorate_cli::output::print;
use quorate_client::v1::join_request::Machine as JoinRole;
use quorate_client::{ClientError, ClientOptions, JoinToken, v1};
use quorate_encryption::Keys;
use quorate_objects::api_address;
use quorate_pki::{CertificateAuthority, Tls};

use crate::commands::doctor::preflight;
use crate::commands::init;
use crate::commands::network_setup::report_first_check;
use crate::machine::api_address::warn_if_unservable;
use crate::machine::keys::{self, key_error};
use crate::machine::{
    KEY_COMMAND, Machine, MachineArgs, STANDBY_FLAG, Settings, Unit, certificate_error,
    empty_data_dir,
};

/// Timeout of one attempt, in which a master may probe the member that is to be replaced.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(6);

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
    /// Join as a standby master, which gets a vote when a voter is lost (needs a master token)
    #[arg(long)]
    standby: bool,
    /// Accepted only to explain it: the parser would suggest --address.
    #[arg(long, hide = true)]
    api_address: Option<String>,
}

impl Join {
    pub async fn run(self, context: &Context) -> Result<ExitCode> {
        if self.api_address.is_some() {
            return Err(CliError::local(
                "--api-address is a flag of `quorate init`; omit it, because a joining master \
                 inherits the address",
            ));
        }
        let mut token = self.token;
        if token == "-" {
            token.clear();
            std::io::stdin().read_to_string(&mut token)?;
        }
        let token: JoinToken = token
            .parse()
            .map_err(|error| CliError::local(format!("invalid join token: {error}")))?;
        let installed = self.machine_args.installed()?;
        let has_priority = self.machine_args.leader_priority.is_some();
        let mut machine = Machine::new(self.machine_args, installed.as_ref())?;
        machine.member_options.extend(self.standby.then(|| STANDBY_FLAG.to_owned()));
        for (flag, given) in [
            ("--no-agent", self.no_agent),
            ("--tls-san", !machine.tls_sans.is_empty()),
            (STANDBY_FLAG, self.standby),
            ("--leader-priority", has_priority),
        ] {
            if given && !token.master {
                return Err(CliError::local(format!(
                    "{flag} requires a master join token, but this token is for a node; run \
                     `quorate token create --role master`"
                )));
            }
        }
        machine.check_systemd()?;
        let joiner = Joiner { context, token, machine };
        match installed {
            Some(installed) => Box::pin(joiner.repair(installed, self.no_agent)).await?,
            None if joiner.token.master => Box::pin(joiner.join_master(self.no_agent)).await?,
            None => Box::pin(joiner.join_node()).await?,
        }
        Box::pin(report_first_check(context, &joiner.machine, false)).await;
        Ok(ExitCode::SUCCESS)
    }
}

/// This machine, with the token that admits it.
struct Joiner<'a> {
    context: &'a Context,
    token: JoinToken,
    machine: Machine,
}

impl Joiner<'_> {
    async fn join_node(&self) -> Result<()> {
        let (machine, units) = (&self.machine, [Unit::Agent]);
        preflight(self.context, machine, &units, &[], &self.token.masters).await?;
        self.inspect().await?;
        let (tls, joined) = self.new_certificate(&machine.name, None).await?;
        if machine.has_unfinished_init()? {
            machine.undo_unfinished_init(self.context)?;
        }
        machine.write_node_pki(&machine.name, &tls)?;
        machine.launch(&machine.settings(&joined.cluster_id, &joined.masters), &units).await?;
        if machine.start {
            print::line(&format!("{} joined as a node: see `quorate get nodes`", machine.name))?;
        }
        Ok(())
    }

    async fn join_master(&self, no_agent: bool) -> Result<()> {
        let (machine, units) = (&self.machine, init::units(no_agent));
        preflight(self.context, machine, units, &[], &self.token.masters).await?;
        self.check_master_data(&self.inspect().await?.cluster_id)?;
        // First, so that no member is added if the node's name is taken.
        let node = match no_agent {
            true => None,
            false => Some(self.new_certificate(&machine.name, Some(machine.member())).await?.0),
        };
        let joined = self.add_master(!no_agent, machine.is_standby()).await?;
        if let Some(tls) = &node {
            machine.write_node_pki(&machine.name, tls)?;
        }
        let mut settings = machine.settings(&joined.cluster_id, &joined.masters);
        let setup = joined.master.unwrap_or_default();
        settings.add_master_options(&machine.master_options());
        settings.add_master_options(&setup.options);
        settings.add_master_options(joined.standby.then(|| STANDBY_FLAG.to_owned()).as_slice());
        if let Some(address) = api_address::from_options(&setup.options) {
            warn_if_unservable(address, !no_agent);
        }
        set_key_command(&mut settings, &setup);
        machine.launch(&settings, units).await?;
        if machine.start {
            let role =
                if machine.is_standby() || joined.standby { "standby master" } else { "master" };
            print::line(&format!("{} joined as a {role}: see `quorate status`", machine.name))?;
        }
        Ok(())
    }

    async fn call(&self, role: JoinRole) -> Result<v1::JoinResponse, ClientError> {
        let options = ClientOptions {
            timeout: self.context.timeout(),
            attempt_timeout: ATTEMPT_TIMEOUT,
            ..ClientOptions::default()
        };
        Box::pin(self.token.join(role, &options)).await.map_err(|mut error| {
            if !error.tried.is_empty() {
                error.message +=
                    "\nIf the masters have changed since the token was created, create a new one.";
            }
            error
        })
    }

    /// Asks for the cluster's ID, masters and CA bundle, and changes nothing. Fails if it is too old.
    async fn inspect(&self) -> Result<v1::JoinResponse> {
        let name = self.machine.name.clone();
        let request = v1::JoiningNode { name, inspect: true, ..v1::JoiningNode::default() };
        let cluster = self.call(JoinRole::Node(request)).await?;
        if cluster.cluster_version < quorate_cli::error::OLDEST_CLUSTER_VERSION {
            return Err(CliError::local(
                "the cluster is too old for this release: join with the masters' release, or upgrade \
                 them first as `quorate upgrade plan` says",
            ));
        }
        Ok(cluster)
    }

    /// Asks for a node certificate with a new key. `master` is the master on this machine.
    async fn new_certificate(
        &self,
        name: &str,
        master: Option<v1::Member>,
    ) -> Result<(Tls, v1::JoinResponse)> {
        let (key, signing_request) = quorate_pki::request().map_err(certificate_error)?;
        let request = v1::JoiningNode {
            name: name.to_owned(),
            signing_request,
            renews: true,
            master,
            ..v1::JoiningNode::default()
        };
        let joined = self.call(JoinRole::Node(request)).await?;
        Ok((Tls { ca: joined.ca_bundle.clone(), cert: joined.certificate.clone(), key }, joined))
    }

    /// The master's data directory is about to be emptied, so it must be that of the member that this
    /// join replaces.
    fn check_master_data(&self, cluster_id: &str) -> Result<()> {
        match self.machine.identity(Unit::Master)? {
            Some(found) if found.cluster_id != cluster_id || found.name != self.machine.name => {
                Err(self.machine.foreign_data())
            }
            _ => Ok(()),
        }
    }

    /// Adds this machine's master as a new member, and writes all its files but the settings.
    async fn add_master(&self, has_agent: bool, standby: bool) -> Result<v1::JoinResponse> {
        let machine = &self.machine;
        let v1::Member { name, client_url, peer_url, .. } = machine.member();
        let new = v1::AddMemberRequest { name, client_url, peer_url, learner: standby };
        let joined = self.call(JoinRole::Master(new)).await?;
        let setup = joined.master.clone().unwrap_or_default();
        let authority =
            CertificateAuthority::from_pem(joined.ca_bundle.clone(), &setup.authority_key)
                .map_err(certificate_error)?;
        let seconds = setup.certificate_lifetime_seconds;
        let lifetime = (seconds > 0).then(|| Duration::from_secs(seconds));
        machine.write_master_pki(&authority, setup.service_address.parse().ok(), lifetime)?;
        let text = Some(setup.encryption_keys.as_str()).filter(|text| !text.is_empty());
        let keys = text.map(Keys::from_text).transpose().map_err(key_error)?;
        keys::install(&machine.pki(), keys.as_ref()).await?;
        let pairs = setup.s3_variables.iter().filter_map(|variable| variable.split_once('='));
        let variables: Vec<_> = pairs.map(|(name, value)| (name.into(), value.into())).collect();
        machine.install_s3_variables(&variables)?;
        // The cluster has committed the change, so it does not need the old member's data.
        empty_data_dir(self.context, &machine.data_dir(Unit::Master))?;
        machine.write_cluster_file(&joined.cluster_id, &joined.masters, has_agent)?;
        Ok(joined)
    }
}

/// Adopts the cluster's key command, unless this machine has its own.
fn set_key_command(settings: &mut Settings, setup: &v1::MasterSetup) {
    if !setup.encryption_key_command.is_empty() && settings.get(KEY_COMMAND).is_empty() {
        settings.set(KEY_COMMAND, &setup.encryption_key_command);
    }
}

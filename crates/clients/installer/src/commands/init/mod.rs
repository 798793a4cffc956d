//! The `init` command: creates a cluster with this machine as its first master, empty or from a
//! snapshot.

mod backups;
mod cidrs;

use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use quorate_cli::commands::cluster::addon;
use quorate_cli::context::{Context, RestoreRequest, SnapshotSummary};
use quorate_cli::error::{CliError, Result};
use quorate_cli::output::print;
use quorate_encryption::{KEY_FILE, KeySource, Keys};
use quorate_objects::api_address::{self, Unusable};
use quorate_objects::duration;
use quorate_objects::net::Ipv4Net;
use quorate_pki::{NODE_LIFETIME, Profile};

use self::backups::BackupArgs;
use crate::commands::doctor::{check_wireguard, preflight};
use crate::commands::network_setup;
use crate::machine::keys::{self, key_error};
use crate::machine::{
    FOUNDING_PERMIT, KEY_COMMAND, Machine, MachineArgs, RESTORED_MARKER, SETTINGS_FILE, Settings,
    Unit, certificate_error, systemd,
};

const DEFAULT_POD_CIDR: &str = "10.144.0.0/16";
const DEFAULT_SERVICE_CIDR: &str = "10.208.0.0/16";
/// The shortest certificate lifetime that a master accepts.
const MIN_LIFETIME: Duration = Duration::from_secs(10);

/// Arguments of `quorate init`.
#[derive(Args, Debug)]
pub struct Init {
    #[command(flatten)]
    machine_args: MachineArgs,
    /// Run only a master on this machine: no node agent, and so no pods
    #[arg(long)]
    no_agent: bool,
    /// Floating IP address for the API: an unused address in the masters' subnet, which is kept on
    /// a healthy master
    #[arg(long, value_name = "IP", value_parser = api_address::parse)]
    api_address: Option<Ipv4Addr>,
    /// CIDR for pod IPs; each node is allocated a /24
    #[arg(long, default_value = DEFAULT_POD_CIDR)]
    pod_cidr: Ipv4Net,
    /// CIDR for Service ClusterIPs
    #[arg(long, default_value = DEFAULT_SERVICE_CIDR)]
    service_cidr: Ipv4Net,
    /// Lifetime of master and node certificates, which renew themselves [default: 90d]
    #[arg(long, value_name = "DURATION", value_parser = parse_lifetime)]
    certificate_lifetime: Option<Duration>,
    /// Encrypt Secrets with the keys in this file, which is copied, instead of a new key
    #[arg(long, value_name = "FILE", conflicts_with = "encryption_key_command")]
    encryption_key_file: Option<PathBuf>,
    /// Shell command that prints the encryption keys; every master runs it when it starts
    #[arg(long, value_name = "COMMAND", value_parser = parse_command)]
    encryption_key_command: Option<String>,
    /// Encrypt pod traffic between nodes with WireGuard
    #[arg(long)]
    encrypt_traffic: bool,
    /// Install this addon once the cluster runs
    #[arg(long, value_name = "NAME")]
    addon: Option<addon::Name>,
    #[command(flatten)]
    backups: BackupArgs,
    /// Check this machine, the snapshot and its keys, and change nothing
    #[arg(long, requires = "from_snapshot")]
    dry_run: bool,
}

fn parse_lifetime(text: &str) -> Result<Duration, String> {
    match duration::parse(text)? {
        lifetime if lifetime < MIN_LIFETIME => Err(format!("must be at least {MIN_LIFETIME:?}")),
        lifetime => Ok(lifetime),
    }
}

fn parse_command(text: &str) -> Result<String, &'static str> {
    if text.trim().is_empty() || text.contains(['\n', '\r']) {
        return Err("must be one line; put a longer command into a script");
    }
    Ok(text.to_owned())
}

/// What a machine with a master runs.
pub fn units(no_agent: bool) -> &'static [Unit] {
    if no_agent { &[Unit::Master] } else { &[Unit::Master, Unit::Agent] }
}

impl Init {
    pub async fn run(mut self, context: &Context) -> Result<ExitCode> {
        let machine = Machine::new(self.machine_args.clone(), None)?;
        let units = units(self.no_agent);
        let repeated = machine.has_unfinished_init()?;
        if !repeated {
            self.check_unused(&machine)?;
        }
        self.check_encryption(&machine)?;
        self.check_addon(&machine)?;
        machine.check_systemd()?;
        self.backups.check_bucket(context, &machine).await?;
        let snapshot = self.backups.fetch(context, &machine).await?;
        let file = snapshot.as_ref().map(|snapshot| snapshot.path.as_path());
        let summary = self.inspect_snapshot(context, file)?;
        if summary.is_none() {
            let nodes = cidrs::check(self.pod_cidr, self.service_cidr)?;
            eprintln!("Pod CIDR {} has room for {nodes} node(s), and cannot change", self.pod_cidr);
        }
        self.check_api_address().await?;
        let keys = self.keys(&machine, summary.as_ref()).await?;
        let cluster_id = uuid::Uuid::new_v4().to_string();
        if repeated && !self.dry_run {
            machine.ensure_stopped(&[Unit::Agent, Unit::Master])?;
        }
        preflight(context, &machine, units, &[self.pod_cidr, self.service_cidr], &[]).await?;
        if self.dry_run {
            self.restore(context, &machine, file, &cluster_id, &keys).await?;
            print::line("dry run: nothing was changed")?;
            return Ok(ExitCode::SUCCESS);
        }

        if let Some(command) = self.encryption_key_command.as_ref().filter(|_| machine.start) {
            crate::machine::sandbox::check_key_command(command, "")?;
        }
        let authority = machine.authority()?;
        if repeated {
            machine.undo_unfinished_init(context)?;
        }
        let marker = if summary.is_some() { RESTORED_MARKER } else { FOUNDING_PERMIT };
        machine.mark_master_data(marker)?;
        self.backups.install(&machine)?;
        self.restore(context, &machine, file, &cluster_id, &keys).await?;
        drop(snapshot);
        let lifetime = Some(self.certificate_lifetime.unwrap_or(NODE_LIFETIME));
        let service = self.service_cidr.nth(1).map(IpAddr::from);
        machine.write_master_pki(&authority, service, lifetime)?;
        let node = authority.issue(&Profile::node(&machine.name).valid_for(lifetime));
        machine.write_node_pki(&machine.name, &node.map_err(certificate_error)?)?;
        let in_file = self.encryption_key_command.is_none() && !keys.ids().is_empty();
        keys::install(&machine.pki(), in_file.then_some(&keys)).await?;
        machine.write_cluster_file(&cluster_id, &[machine.member()], !self.no_agent)?;
        Box::pin(self.launch(context, &machine, &cluster_id)).await?;
        if machine.start {
            print::line(&format!("{} is the first machine of a new cluster", machine.name))?;
        }
        self.advise(&machine, &keys);
        Box::pin(network_setup::report_first_check(context, &machine, self.encrypt_traffic)).await;
        Box::pin(self.install_addon(context, &machine)).await?;
        Ok(ExitCode::SUCCESS)
    }

    fn check_addon(&self, machine: &Machine) -> Result<()> {
        match self.addon {
            Some(name) if !machine.start => Err(CliError::local(format!(
                "--addon needs a running master: with --no-start, omit it, and run `{}` once the \
                 master has started",
                machine.cluster_command(&name.install_command())
            ))),
            _ => Ok(()),
        }
    }

    async fn install_addon(&self, context: &Context, machine: &Machine) -> Result<()> {
        let Some(name) = self.addon else { return Ok(()) };
        let client = network_setup::admin_client(context, machine)?;
        name.install(&client, None).await.map_err(|error| {
            CliError::local(format!(
                "{}\nThe cluster is running, but the addon is not installed. Run `{}`.",
                error.message(),
                machine.cluster_command(&name.install_command())
            ))
        })?;
        let name = name.as_str();
        eprintln!(
            "Its replicas stay on the first node. After the other machines have joined, spread them \
             with `{}`.",
            machine.cluster_command(&format!("rollout restart deployment/{name} -n {name}"))
        );
        Ok(())
    }

    fn check_encryption(&self, machine: &Machine) -> Result<()> {
        if !self.encrypt_traffic {
            return Ok(());
        }
        if !machine.start {
            return Err(CliError::local(format!(
                "--encrypt-traffic needs a running master: with --no-start, omit it, and run `{}` \
                 once the master has started",
                machine.cluster_command("network encrypt")
            )));
        }
        if machine.advertised().is_loopback() {
            return Err(CliError::local(
                "--encrypt-traffic: a node on a loopback address has no tunnel; pass this \
                 machine's network address as --address",
            ));
        }
        if self.no_agent { Ok(()) } else { check_wireguard() }
    }

    /// Starts the units, and turns on traffic encryption if that was asked for.
    async fn launch(&self, context: &Context, machine: &Machine, cluster_id: &str) -> Result<()> {
        let settings = self.settings(machine, cluster_id);
        let launched = machine.launch(&settings, units(self.no_agent)).await;
        if !self.encrypt_traffic {
            return launched;
        }
        let outcome = match launched {
            Ok(()) => network_setup::encrypt_new_cluster(context, machine).await,
            Err(error) => Err(error),
        };
        outcome.map_err(|error| {
            CliError::local(format!(
                "{}\nPod traffic is not encrypted yet. Once the cluster is running, run `{}`.",
                error.message(),
                machine.cluster_command("network encrypt")
            ))
        })
    }

    fn check_unused(&self, machine: &Machine) -> Result<()> {
        let settings = machine.config.join(SETTINGS_FILE);
        if settings.exists() {
            return Err(CliError::local(format!(
                "this machine already belongs to a cluster: {} exists. `quorate status` shows that \
                 cluster. To leave it, and delete this machine's containers and data, run `{}`",
                settings.display(),
                machine.local_command("leave")
            )));
        }
        if machine.identity(Unit::Master)?.is_some() {
            return Err(machine.foreign_data());
        }
        // With the old CA, the certificates that the old cluster had revoked would be valid again.
        if self.backups.rebuilds() && machine.pki().join("ca.crt").exists() {
            return Err(CliError::local(format!(
                "--from-snapshot creates a new CA: move ca.crt and ca.key out of {} first",
                machine.pki().display()
            )));
        }
        Ok(())
    }

    async fn check_api_address(&self) -> Result<()> {
        let Some(address) = self.api_address else { return Ok(()) };
        if self.no_agent {
            return Err(CliError::local(
                "--api-address is announced by the agents on the masters' machines: omit --no-agent, \
                 and use `quorate cordon` to keep pods off this machine",
            ));
        }
        let refused = |error: Unusable| CliError::local(error.to_string());
        api_address::check(address, self.pod_cidr, self.service_cidr).map_err(refused)?;
        crate::machine::api_address::check_unused(address).await.map_err(refused)
    }

    /// Reads the snapshot, if there is one, and adopts its CIDRs.
    fn inspect_snapshot(
        &mut self,
        context: &Context,
        file: Option<&Path>,
    ) -> Result<Option<SnapshotSummary>> {
        let Some(file) = file.map(Path::to_owned) else { return Ok(None) };
        let summary = (context.hooks.inspect_snapshot)(file)?;
        self.backups.check_volumes(&summary)?;
        self.backups.adopt_destination(&summary)?;
        for (flag, given, default, stored) in [
            ("--pod-cidr", &mut self.pod_cidr, DEFAULT_POD_CIDR, &summary.pod_cidr),
            ("--service-cidr", &mut self.service_cidr, DEFAULT_SERVICE_CIDR, &summary.service_cidr),
        ] {
            let Some(stored) = stored else { continue };
            if ![default, stored.as_str()].contains(&given.to_string().as_str()) {
                return Err(CliError::local(format!(
                    "{flag} {given}: the snapshot has {stored}, which cannot change; omit the flag"
                )));
            }
            *given = stored.parse().map_err(|_| {
                CliError::local(format!("the snapshot has an invalid {flag}: {stored:?}"))
            })?;
        }
        eprintln!("Pod CIDR {}, Service CIDR {}", self.pod_cidr, self.service_cidr);
        Ok(Some(summary))
    }

    /// The keys of the flags, else those that are already here, else for an empty cluster a new one.
    async fn keys(&self, machine: &Machine, snapshot: Option<&SnapshotSummary>) -> Result<Keys> {
        let file = self.encryption_key_file.clone().map(KeySource::File);
        let keys = match self.encryption_key_command.clone().map(KeySource::Command).or(file) {
            Some(source) => Keys::load(source).await,
            None => Keys::load_optional(machine.pki().join(KEY_FILE)).await,
        };
        let keys = keys.map_err(key_error)?;
        let ids = keys.ids();
        let Some(snapshot) = snapshot else {
            let generate = || Keys::generate().and_then(|text| Keys::from_text(&text));
            return if ids.is_empty() { generate().map_err(key_error) } else { Ok(keys) };
        };
        let mut needed = snapshot.key_ids.iter().chain(&snapshot.active_key);
        match needed.find(|id| !ids.contains(id)) {
            Some(id) => Err(CliError::local(format!(
                "the snapshot needs encryption key {id}: pass the old cluster's {KEY_FILE} with \
                 --encryption-key-file, or its --encryption-key-command"
            ))),
            None => Ok(keys),
        }
    }

    /// Creates the master's data directory from the snapshot, if there is one.
    async fn restore(
        &self,
        context: &Context,
        machine: &Machine,
        file: Option<&Path>,
        cluster_id: &str,
        keys: &Keys,
    ) -> Result<()> {
        let Some(file) = file.map(Path::to_owned) else { return Ok(()) };
        let (own, data_dir) = (machine.member(), machine.data_dir(Unit::Master));
        let request = RestoreRequest {
            file,
            data_dir: data_dir.clone(),
            name: machine.name.clone(),
            cluster_id: cluster_id.to_owned(),
            initial_masters: vec![format!("{}={},{}", own.name, own.client_url, own.peer_url)],
            keys: keys.clone(),
            dry_run: self.dry_run,
        };
        let restored = (context.hooks.restore_snapshot)(request).await?;
        if self.dry_run {
            return print::line(&restored);
        }
        // Scripts take the commands to run from standard output.
        eprintln!("{restored}");
        if machine.start { systemd::give_to_master(&data_dir) } else { Ok(()) }
    }

    fn settings(&self, machine: &Machine, cluster_id: &str) -> Settings {
        let mut options = machine.master_options();
        options.push(format!("--pod-cidr={}", self.pod_cidr));
        options.push(format!("--service-cidr={}", self.service_cidr));
        if let Some(lifetime) = self.certificate_lifetime {
            options.push(format!("--certificate-lifetime={}s", lifetime.as_secs()));
        }
        options.extend(self.api_address.map(api_address::option));
        options.extend(self.backups.master_option());
        let mut settings = machine.settings(cluster_id, &[machine.member()]);
        settings.add_master_options(&options);
        if let Some(command) = &self.encryption_key_command {
            settings.set(KEY_COMMAND, command);
        }
        settings
    }

    /// Tells the operator what to keep and what to do next.
    fn advise(&self, machine: &Machine, keys: &Keys) {
        let ids = keys.ids().join(", ");
        if self.encryption_key_command.is_some() {
            eprintln!(
                "\nKeep what the key command prints (key {ids}): no master starts and no backup \
                 can be restored without it."
            );
        } else if !ids.is_empty() {
            eprintln!(
                "\nKeep a copy of {} (key {ids}) off this machine and apart from the backups: no \
                 backup can be restored without it.",
                machine.pki().join(KEY_FILE).display()
            );
        }
        if let Some(url) = self.api_address.map(api_address::url) {
            eprintln!(
                "\nFor clients on other machines, `{}` prints a kubeconfig with the API address.",
                machine.cluster_command(&format!("kubeconfig --server {url}"))
            );
        }
        self.backups.advise(machine);
        if self.backups.rebuilds() {
            eprintln!(
                "\nThe cluster has a new CA, so no earlier certificate, kubeconfig or join token \
                 works. Join the other machines with new tokens, under their old names to keep \
                 their Nodes, and issue new kubeconfigs with `{}`.",
                machine.cluster_command("user add")
            );
        }
        eprintln!(
            "\nNext: create a join token with `{}`, and run `quorate join` with it on two more \
             machines.\nWith three masters, the cluster tolerates the failure of any one.",
            machine.cluster_command("token create --role master")
        );
    }
}

//! The `set-address` command: moves this machine's master and node to another IP address.

use std::net::{Ipv4Addr, TcpListener};
use std::process::ExitCode;

use clap::Args;
use quorate_cli::context::Context;
use quorate_cli::error::{CliError, Result};
use quorate_cli::local::file;
use quorate_cli::output::print;
use quorate_client::{Code, v1};

use crate::commands::doctor::preflight;
use crate::machine::{
    ADDRESS_CHANGED, ADVERTISE_FLAG, Directories, Installed, Machine, Settings, Unit,
    parse_advertised,
};

/// Arguments of `quorate set-address`.
#[derive(Args, Debug)]
pub struct SetAddress {
    /// The new IP address, which this machine must already have
    #[arg(value_name = "IP")]
    address: Ipv4Addr,
    /// IP address at which the other machines reach this one through 1:1 NAT. Required if the
    /// machine has one; pass its own address to remove it
    #[arg(long, value_name = "IP", value_parser = parse_advertised)]
    advertise_address: Option<Ipv4Addr>,
    /// Write the configuration and print the commands to run, instead of restarting systemd units
    #[arg(long)]
    no_start: bool,
    #[command(flatten)]
    directories: Directories,
}

impl SetAddress {
    pub async fn run(self, context: &Context) -> Result<ExitCode> {
        let address = self.address;
        let installed = self.directories.installed()?.ok_or_else(|| {
            CliError::local("this machine belongs to no cluster: it has no machine.env")
        })?;
        let old = &installed.machine;
        if let (Some(advertised), None) = (old.nat_address, self.advertise_address) {
            return Err(CliError::local(format!(
                "this machine is advertised as {advertised}: pass that or its new translated \
                 address as --advertise-address, or {address} if it is no longer behind NAT"
            )));
        }
        let nat_address = self.advertise_address.filter(|ip| *ip != address);
        let start = old.start && !self.no_start;
        let machine = Machine { address, nat_address, start, ..old.clone() };
        machine.check_systemd()?;
        if address.is_unspecified() || TcpListener::bind((address, 0)).is_err() {
            return Err(CliError::local(format!(
                "{address} is not an address of this machine: add it to an interface first"
            )));
        }
        let mut settings = installed.settings.clone();
        if installed.has(Unit::Master) {
            Box::pin(move_master(context, &installed, &machine)).await?;
            replace_urls(&mut settings, &old.member(), &machine.member());
        }
        settings.set("ADDRESS", &address.to_string());
        if self.advertise_address.is_some() {
            settings.set_agent_flag(ADVERTISE_FLAG, nat_address.map(|ip| ip.to_string()));
        }
        // Saved before the units stop, so that an interrupted run leaves none at the old address.
        settings.save(&machine.config)?;
        for unit in &installed.units {
            machine.stop(*unit)?;
        }
        machine.launch(&settings, &installed.units).await?;
        if machine.start {
            print::line(&format!("{} is now at {address}", machine.name))?;
        }
        Ok(ExitCode::SUCCESS)
    }
}

/// Prepares the master's certificate, and tells the cluster its new URLs.
async fn move_master(context: &Context, installed: &Installed, machine: &Machine) -> Result<()> {
    let Some(identity) = machine.identity(Unit::Master)? else {
        return Err(CliError::local(
            "the master on this machine has no data: run `quorate leave --force`, then join with \
             the new address",
        ));
    };
    if machine.address != installed.machine.address {
        preflight(context, machine, &[Unit::Master], &[], &[]).await?;
    }
    machine.certify_address()?;
    let member = machine.member();
    let v1::Member { name, peer_url, client_url, .. } = member.clone();
    let client = installed.client(context, "admin", installed.urls())?;
    // By name, so a master that was replaced must not move its successor.
    if let Ok(members) = client.members().await
        && members.iter().all(|member| member.id != identity.member_id)
    {
        return Err(CliError::local(format!(
            "{name} is no longer a member of its cluster: run `quorate leave`, then join with the \
             new address"
        )));
    }
    let refusals = [Code::AlreadyExists, Code::InvalidArgument, Code::FailedPrecondition];
    match client.update_member(v1::UpdateMemberRequest { name, peer_url, client_url }).await {
        Ok(_) => {}
        Err(error) if refusals.contains(&error.code) => return Err(error.into()),
        // A single master whose old address is gone cannot be reached until it has moved.
        Err(error) => {
            machine.mark_master_data(ADDRESS_CHANGED)?;
            eprintln!(
                "warning: the cluster has not confirmed the new address: {}\nThe master publishes \
                 it once it knows a leader. If `quorate members list` does not show it then, run \
                 this command again. Nodes that know no other master need `quorate join` again.",
                error.message
            );
        }
    }
    file::change(&machine.config, |file| file::set_urls(file, &member))
}

fn replace_urls(settings: &mut Settings, old: &v1::Member, new: &v1::Member) {
    for variable in ["INITIAL", "MASTERS"] {
        let value = settings.get(variable).replace(&old.client_url, &new.client_url);
        settings.set(variable, &value.replace(&old.peer_url, &new.peer_url));
    }
}

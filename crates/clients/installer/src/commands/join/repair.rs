//! Repair by `join`: on a machine that already belongs to the cluster, replaces a master that was
//! removed or has lost its data, and a node certificate that the masters refuse.

use quorate_cli::error::{CliError, Result};
use quorate_cli::output::print;
use quorate_client::v1;
use quorate_client::v1::join_request::Machine as JoinRole;
use quorate_pki::{Tls, issuer_in};

use super::{Joiner, set_key_command};
use crate::commands::doctor::preflight;
use crate::machine::{Installed, LEFT_MARKER, STANDBY_FLAG, Unit, certificate_error};

impl Joiner<'_> {
    pub(super) async fn repair(&self, installed: Installed, no_agent: bool) -> Result<()> {
        let machine = &self.machine;
        let cluster = self.inspect().await?;
        self.check_same_machine(&installed, &cluster.cluster_id, no_agent)?;
        let member = self.intact_member(&cluster)?;
        let rejoins = installed.has(Unit::Master) && member.is_none();
        if rejoins {
            self.prepare_rejoin(&cluster.cluster_id).await?;
        } else {
            check_sans(&machine.tls_sans, &installed)?;
            self.check_standby(&installed, member)?;
        }

        let (mut settings, mut changed) = (installed.settings.clone(), Vec::new());
        let mut units = installed.units.clone();
        units.retain(|unit| !machine.is_running(*unit));
        if installed.has(Unit::Agent) {
            if !self.is_node_accepted(&installed, &cluster).await? {
                let master = (installed.has(Unit::Master) && self.token.master)
                    .then(|| member.cloned().unwrap_or_else(|| machine.member()));
                self.replace_certificate(&installed, master).await?;
                changed.push("has a new node certificate");
            }
            let known = installed.agent_urls();
            let is_stranded = cluster.masters.iter().all(|m| !known.contains(&m.client_url));
            if is_stranded {
                settings.set_masters(&cluster.masters);
                changed.push("has a new list of masters");
            }
            // The agent reads its settings only when it starts.
            if !changed.is_empty() && !units.contains(&Unit::Agent) {
                machine.stop(Unit::Agent)?;
                units.push(Unit::Agent);
            }
        }
        if rejoins {
            let standby = machine.is_standby() || has_standby_flag(&installed);
            let joined = self.add_master(installed.has(Unit::Agent), standby).await?;
            settings.set_masters(&joined.masters);
            // The zone and the priority are there already, perhaps spelled without `=`.
            let mut options = machine.master_options();
            options.retain(|option| !machine.member_options.contains(option));
            options.extend((joined.standby || standby).then(|| STANDBY_FLAG.to_owned()));
            settings.add_master_options(&options);
            set_key_command(&mut settings, &joined.master.unwrap_or_default());
            changed.push(if standby || joined.standby {
                "has rejoined as a standby master"
            } else {
                "has rejoined as a master"
            });
        }

        let name = &machine.name;
        if changed.is_empty() && units.is_empty() {
            return print::line(&format!("{name} already belongs to this cluster; nothing to do"));
        }
        machine.launch(&settings, &units).await?;
        if changed.is_empty() {
            let state = if machine.start { "has been started" } else { "is not running" };
            return print::line(&format!("{name} already belongs to this cluster, and {state}"));
        }
        let check = if installed.has(Unit::Master) {
            machine.cluster_command("status")
        } else {
            machine.local_command("doctor")
        };
        print::line(&format!("{name} {}: see `{check}`", changed.join(" and ")))
    }

    /// A repair changes neither the cluster of a machine, nor its name, address or role.
    fn check_same_machine(
        &self,
        installed: &Installed,
        cluster_id: &str,
        no_agent: bool,
    ) -> Result<()> {
        let (old, new) = (&installed.machine, &self.machine);
        let leave = format!("run `{}` first", old.local_command("leave"));
        let problem = if old.config.join(LEFT_MARKER).exists() {
            format!(
                ", which it has begun to leave: run `{}` again first",
                old.local_command("leave")
            )
        } else if installed.cluster_id() != cluster_id {
            format!(" other than the token's: {leave}, with --force if that cluster is gone")
        } else if old.name != new.name {
            format!(" as {:?}: to change its --name, {leave}", old.name)
        } else if old.address != new.address || old.nat_address != new.nat_address {
            let mut command = format!("set-address {}", new.address);
            if old.nat_address.or(new.nat_address).is_some() {
                command += &format!(" --advertise-address {}", new.advertised());
            }
            let nat = old.nat_address.map(|ip| format!(", advertised as {ip}")).unwrap_or_default();
            format!(
                " at {}{nat}: to change that, run `{}`",
                old.address,
                old.local_command(&command)
            )
        } else if installed.has(Unit::Master)
            && let Some(option) = missing_option(installed, "MASTER_OPTIONS", &new.member_options)
        {
            format!(": set {option} in MASTER_OPTIONS in machine.env and restart the master")
        } else if !no_agent
            && let Some(option) = missing_option(installed, "AGENT_OPTIONS", &new.agent_options)
        {
            format!(": set {option} in AGENT_OPTIONS in machine.env and restart the agent")
        } else if self.token.master && !installed.has(Unit::Master) {
            format!(" as a node: use a node token to repair it; to make it a master, {leave}")
        } else if no_agent && installed.has(Unit::Agent) {
            format!(" with a node agent: omit --no-agent, or {leave}")
        } else {
            return Ok(());
        };
        Err(CliError::local(format!("this machine already belongs to a cluster{problem}")))
    }

    /// A master that stays as it is cannot take its role from the command line.
    fn check_standby(&self, installed: &Installed, member: Option<&v1::Member>) -> Result<()> {
        let is_standby = has_standby_flag(installed) || member.is_some_and(|it| it.standby);
        if is_standby || !self.machine.is_standby() {
            return Ok(());
        }
        Err(CliError::local(
            "--standby: this machine's master has joined without it; add it to MASTER_OPTIONS in \
             machine.env and restart the master",
        ))
    }

    /// The member whose data is on this machine, if there is one.
    fn intact_member<'c>(&self, cluster: &'c v1::JoinResponse) -> Result<Option<&'c v1::Member>> {
        let Some(found) = self.machine.identity(Unit::Master)? else { return Ok(None) };
        // A master that starts on an empty disk finds its old ID, but never receives any state.
        // Release 0.1 records neither an incarnation nor a version.
        let has_state = found.cluster_id == cluster.cluster_id
            && (found.incarnation.is_some() || found.version == 0);
        Ok(cluster.masters.iter().find(|member| has_state && member.id == found.member_id))
    }

    async fn prepare_rejoin(&self, cluster_id: &str) -> Result<()> {
        if !self.token.master {
            return Err(CliError::local(
                "the master on this machine was removed or has lost its data: join with a token \
                 from `quorate token create --role master`",
            ));
        }
        self.check_master_data(cluster_id)?;
        self.machine.ensure_stopped(&[Unit::Master])?;
        preflight(self.context, &self.machine, &[Unit::Master], &[], &self.token.masters).await
    }

    /// Whether the node and the masters accept each other's certificates.
    async fn is_node_accepted(
        &self,
        installed: &Installed,
        cluster: &v1::JoinResponse,
    ) -> Result<bool> {
        let file = installed.node_file();
        let is_valid = Tls::load(&self.machine.pki(), &file).is_ok_and(|tls| {
            tls.info().is_some_and(|info| !info.is_expired())
                && issuer_in(&cluster.ca_bundle, &tls.cert).is_some()
        });
        if !is_valid {
            return Ok(false);
        }
        let client = installed.client(self.context, &file, self.token.masters.clone())?;
        Ok(client.status().await.is_ok())
    }

    /// Proves the node's name with its old key, or else asks for the name as a new machine would.
    async fn replace_certificate(
        &self,
        installed: &Installed,
        master: Option<v1::Member>,
    ) -> Result<()> {
        let name = installed.settings.get("NODE");
        if let Ok(old) = Tls::load(&self.machine.pki(), &installed.node_file()) {
            let request = v1::JoiningNode {
                name: name.clone(),
                signing_request: quorate_pki::request_for(&old.key).map_err(certificate_error)?,
                renews: true,
                previous_certificate: old.cert,
                ..v1::JoiningNode::default()
            };
            match self.call(JoinRole::Node(request)).await {
                Ok(joined) => {
                    let tls = Tls { ca: joined.ca_bundle, cert: joined.certificate, key: old.key };
                    return self.machine.write_node_pki(&name, &tls);
                }
                Err(error) if error.retryable() => return Err(error.into()),
                // Revoked, or from a CA that is no longer trusted.
                Err(_) => {}
            }
        }
        let (tls, _) = self.new_certificate(&name, master).await?;
        self.machine.write_node_pki(&name, &tls)
    }
}

/// The first of the `--flag=value` options that a variable of the settings does not have.
fn missing_option<'a>(
    installed: &Installed,
    variable: &str,
    options: &'a [String],
) -> Option<&'a String> {
    options.iter().find(|option| {
        let Some((flag, value)) = option.split_once('=') else { return false };
        let values = installed.settings.flag_values(variable, flag);
        if flag == "--label" {
            values.iter().all(|label| label != value)
        } else {
            values.join(",") != value
        }
    })
}

fn has_standby_flag(installed: &Installed) -> bool {
    installed.settings.get("MASTER_OPTIONS").split_whitespace().any(|word| word == STANDBY_FLAG)
}

/// A master that stays as it is cannot take new names from the command line.
fn check_sans(wanted: &[String], installed: &Installed) -> Result<()> {
    match wanted.iter().find(|name| !installed.machine.tls_sans.contains(name)) {
        Some(name) => Err(CliError::local(format!(
            "--tls-san {name}: this machine's master has already joined; add --tls-san={name} to \
             MASTER_OPTIONS in machine.env and restart it"
        ))),
        None => Ok(()),
    }
}

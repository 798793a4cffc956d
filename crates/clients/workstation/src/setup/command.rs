//! The `setup` command: its flags, and the checks that precede any change.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use futures::future::join_all;
use quorate_cli::commands::cluster::addon;
use quorate_cli::context::{CLUSTER_VARIABLE, Context, Running};
use quorate_cli::error::{CliError, Result};
use quorate_cli::output::print;
use quorate_cli::output::progress::Progress;
use quorate_client::Contexts;
use quorate_objects::time;

use super::apply::Changes;
use super::founding::Foundings;
use super::machine::{Machine, Target};
use super::plan::{self, Action, Step, gather};
use super::release::{self, Release};
use super::ssh::{LOCK_TIMEOUT, Ssh};
use super::status::Status;
use super::{credentials, ports};

const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Arguments of `quorate setup`.
#[derive(Args, Debug)]
pub struct Setup {
    /// Machines, as `ssh` names them. The user is root, or may run sudo without a password. IP is
    /// where the other machines reach it [default: the address on which it accepts SSH]
    #[arg(required = true, value_name = "[USER@]HOST[=IP]", value_parser = Target::parse)]
    machines: Vec<Target>,
    /// Name of the cluster's context on this workstation [default: its present name, or main]
    #[arg(long)]
    name: Option<String>,
    /// New machines become masters until the cluster has this many [default: 3]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=7))]
    masters: Option<u8>,
    /// Install or update this addon
    #[arg(long, value_name = "NAME")]
    addon: Option<addon::Name>,
    /// Release directory to install from [default: that of this program's install.sh]
    #[arg(long, value_name = "URL", value_parser = release::parse_url)]
    release: Option<String>,
    /// The publisher's key.pem, which verifies the release [default: that of install.sh]
    #[arg(long, value_name = "FILE")]
    release_key: Option<PathBuf>,
    /// Check the machines, print the plan, and change nothing
    #[arg(long)]
    dry_run: bool,
}

impl Setup {
    pub fn run(self, context: &Context) -> Running<'_> {
        Box::pin(async move {
            self.check_flags(context)?;
            // Not in TMPDIR, which may be too long for the path of a socket.
            let scratch = tempfile::Builder::new().prefix("quorate-setup").tempdir_in("/tmp")?;
            tokio::select! {
                biased;
                _ = tokio::signal::ctrl_c() => Err(CliError::local(
                    "interrupted. Each machine finishes its current step; run the same command to \
                     continue",
                )),
                result = Box::pin(self.set_up(context, scratch.path())) => {
                    result.map(|()| ExitCode::SUCCESS)
                }
            }
        })
    }

    fn check_flags(&self, context: &Context) -> Result<()> {
        let globals = &context.globals;
        let variable = std::env::var_os(CLUSTER_VARIABLE).map(PathBuf::from);
        if globals.context.is_some()
            || globals.namespace.is_some()
            || (globals.cluster.is_some() && globals.cluster != variable)
        {
            return Err(CliError::local(
                "setup acts on the cluster of its machines: omit --cluster, --context and \
                 --namespace. --name names the context",
            ));
        }
        if let Some(name) = &self.name {
            Contexts::of_user().directory(name)?;
        }
        Ok(())
    }

    async fn set_up(&self, context: &Context, scratch: &Path) -> Result<()> {
        let mut progress = Progress::new();
        let release =
            Release::open(self.release.clone(), self.release_key.clone(), scratch).await?;
        let version = &release.version;
        let hosts = self.connect(scratch).await?;
        progress.waiting("checking the machines, once any earlier run's steps have ended");
        let machines = self.machines.iter().zip(&hosts).map(|(target, ssh)| inspect(target, ssh));
        let machines = gather(join_all(machines).await)?;
        let cluster = plan::check(&machines, version)?;
        let selected = context.globals.cluster.is_some();
        let name = credentials::context_name(self.name.as_deref(), cluster.as_deref(), selected)?;
        let (master, status) = match cluster {
            Some(_) => self.find_master(&machines, &hosts, &mut progress).await?,
            None => {
                Foundings::of_user().check(self.name.as_deref(), &machines)?;
                (0, Status::default())
            }
        };
        plan::check_cluster_version(&machines, &status, version)?;
        // Before the plan, so that a refused upgrade does not leave the copy of the keys stale.
        if cluster.is_some() && !self.dry_run {
            credentials::save(&name, &hosts[master], &status).await?;
            Foundings::of_user().end(machines.iter())?;
            progress.step(&format!("Saved the cluster's credentials in the context {name}"));
        }
        let steps = plan::plan(&machines, &status, version, self.masters.map(usize::from))?;
        progress.waiting("checking the masters' ports");
        if let Some(warning) = ports::check(&steps, &hosts, &status).await? {
            progress.note(&warning);
        }
        progress.step(&format!("Checked {} machine(s)", machines.len()));
        // On standard error, because a closed standard output would end the command with success.
        eprint!("{}", plan::render(&steps, version));
        let packages = download(&release, &steps, &mut progress).await?;
        if self.dry_run {
            return print::line("dry run: nothing was changed");
        }
        let master = steps.iter().position(|step| step.action == Action::Init).unwrap_or(master);
        let mut changes = Changes {
            steps: &steps,
            hosts: &hosts,
            master: &hosts[master],
            name: &name,
            addon: self.addon,
            progress,
        };
        let applied = async {
            changes.install(&release, &packages).await?;
            Box::pin(changes.form_cluster()).await?;
            Box::pin(changes.finish(context, version)).await
        };
        Box::pin(applied).await.map_err(|error| match error {
            CliError::Local(_) | CliError::Unanswered(_) => CliError::local(format!(
                "{}\nRemove the cause, and run the same command to continue.",
                error.message()
            )),
            other => other,
        })
    }

    /// One at a time, because `ssh` may prompt.
    async fn connect(&self, scratch: &Path) -> Result<Vec<Ssh>> {
        let mut hosts = Vec::new();
        for (index, target) in self.machines.iter().enumerate() {
            hosts.push(Ssh::connect(&target.destination, scratch.join(index.to_string())).await);
        }
        gather(hosts)
    }

    /// The position and the report of a master that sees a quorum. If there is none, starts the
    /// stopped masters, because the remaining checks need one.
    async fn find_master(
        &self,
        machines: &[Machine],
        hosts: &[Ssh],
        progress: &mut Progress,
    ) -> Result<(usize, Status)> {
        let members = machines.iter().enumerate().filter_map(|(at, it)| Some((at, it.joined()?)));
        let mut masters = Vec::from_iter(members.filter(|(_, member)| member.master));
        masters.sort_by_key(|(_, member)| member.stopped);
        let Some(&(first, _)) = masters.first() else {
            return Err(CliError::local(
                "some of these machines are nodes of a cluster: also name one of its masters",
            ));
        };
        for &(at, _) in &masters {
            if let Ok(status) = Status::read(&hosts[at]).await
                && status.quorum
            {
                return Ok((at, status));
            }
        }
        for &(at, _) in masters.iter().filter(|(_, member)| member.stopped && !self.dry_run) {
            hosts[at].change("start its services", &["start_units"], START_TIMEOUT).await?;
            progress.step(&format!("{}: started its services", machines[at].name));
        }
        progress.note("Waiting for the cluster, which has no quorum");
        Ok((first, Status::wait(&hosts[first], "a quorum", |status| status.quorum).await?))
    }
}

async fn inspect(target: &Target, ssh: &Ssh) -> Result<Machine> {
    let facts = ssh.call("check the machine", &["inspect"], &[], LOCK_TIMEOUT).await?;
    Machine::new(target, ssh.server_address, &facts, time::timestamp().as_second())
}

/// Each package that a machine needs, by its name.
async fn download(
    release: &Release,
    steps: &[Step],
    progress: &mut Progress,
) -> Result<BTreeMap<String, Vec<u8>>> {
    let names = BTreeSet::from_iter(steps.iter().filter_map(|step| step.package.as_deref()));
    gather(names.iter().map(|name| release.checksum(name)))?;
    let mut packages = BTreeMap::new();
    for name in names {
        progress.waiting(&format!("downloading {name}"));
        packages.insert(name.to_owned(), release.download(name).await?);
        progress.step(&format!("Downloaded and verified {name}"));
    }
    Ok(packages)
}

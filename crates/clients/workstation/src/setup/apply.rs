//! Execution of a plan. Every step can be repeated.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use quorate_cli::commands::cluster::addon;
use quorate_cli::commands::release::is_older;
use quorate_cli::context::Context;
use quorate_cli::error::{CliError, Result};
use quorate_cli::output::print;
use quorate_cli::output::progress::Progress;
use quorate_cli::saved_cluster;
use quorate_client::{Client, ClientOptions, Contexts, JoinToken};

use super::credentials;
use super::founding::Foundings;
use super::machine::Docker;
use super::plan::{Action, Step, gather};
use super::release::{Release, TRANSFER_TIMEOUT};
use super::ssh::Ssh;
use super::status::Status;

const PARALLEL_INSTALLS: usize = 8;
const INSTALL_TIMEOUT: Duration = Duration::from_secs(1800);
const JOIN_TIMEOUT: Duration = Duration::from_secs(300);
/// Less than the timeout of a query.
const ADDON_TIMEOUT: &str = "--timeout=100s";
/// `upgrade apply` allows a master and an agent five minutes each.
const UPGRADE_TIMEOUT_PER_MACHINE: Duration = Duration::from_secs(660);

pub struct Changes<'a> {
    pub steps: &'a [Step],
    /// The connection of each step.
    pub hosts: &'a [Ssh],
    /// Where the administrator's commands run.
    pub master: &'a Ssh,
    /// The name of the workstation's context.
    pub name: &'a str,
    pub addon: Option<addon::Name>,
    pub progress: Progress,
}

impl Changes<'_> {
    pub async fn install(
        &mut self,
        release: &Release,
        packages: &BTreeMap<String, Vec<u8>>,
    ) -> Result<()> {
        // Once a binary is replaced, any restart upgrades its machine. A rejoin may be the repair.
        if self.steps.iter().any(|step| step.upgrades() && step.package.is_some())
            && self.steps.iter().all(|step| step.action != Action::Rejoin)
        {
            self.wait_until_healthy().await?;
        }
        let all = self.steps.iter().zip(self.hosts);
        let needed =
            all.filter(|(it, _)| it.package.is_some() || it.machine.docker != Docker::Ready);
        let installs = needed.map(|(step, ssh)| async move {
            let mut call = vec!["install_packages"];
            if let Some(name) = step.package.as_deref() {
                let upload = ["upload", name, release.checksum(name)?];
                ssh.call("upload the package", &upload, &packages[name], TRANSFER_TIMEOUT).await?;
                call.push(name);
            }
            ssh.change("install packages", &call, INSTALL_TIMEOUT).await.map(|_| &step.machine.name)
        });
        let mut installs = stream::iter(installs).buffer_unordered(PARALLEL_INSTALLS);
        let mut results = Vec::new();
        loop {
            self.progress.waiting("installing packages");
            let Some(result) = installs.next().await else { return gather(results).map(drop) };
            results.push(result.map(|name| self.progress.step(&format!("{name}: installed"))));
        }
    }

    pub async fn form_cluster(&mut self) -> Result<()> {
        let (steps, hosts, master) = (self.steps, self.hosts, self.master);
        if let Some(step) = steps.iter().find(|step| step.action == Action::Init) {
            let foundings = Foundings::of_user();
            foundings.begin(self.name, &step.machine)?;
            self.run(step, master, "create the cluster", &["init_cluster"]).await?;
            self.progress.step(&format!("{}: created the cluster", step.machine.name));
            // Before a join can fail, so that a later run without this master creates no second cluster.
            let status = Status::wait(master, "a quorum", |it| it.quorum).await?;
            credentials::save(self.name, master, &status).await?;
            foundings.end(steps.iter().map(|step| &step.machine))?;
        }
        // Repairs first: a new voter may raise the quorum.
        for action in [Action::Rejoin, Action::Join] {
            for (step, ssh) in steps.iter().zip(hosts).filter(|(step, _)| step.action == action) {
                self.join(step, ssh).await?;
            }
        }
        if steps.iter().any(Step::upgrades) {
            self.wait_until_healthy().await?;
            self.progress.waiting("restarting masters and agents, one at a time");
            let limit = steps.iter().map(|_| UPGRADE_TIMEOUT_PER_MACHINE).sum();
            let output = master.change("upgrade", &["admin", "upgrade", "apply"], limit).await?;
            self.progress.note(output.trim());
            self.progress.step("Upgraded the cluster");
        }
        if let Some(name) = self.addon.map(addon::Name::as_str) {
            master.query("install the addon", &["admin", "addon", "install", name]).await?;
            self.progress.step(&format!("Installed the addon {name}"));
        }
        Ok(())
    }

    /// A certificate that is ordered before the proxy runs fails, and backs off.
    async fn wait_for_addon(&mut self) {
        let Some(name) = self.addon.map(addon::Name::as_str) else { return };
        self.progress.waiting(&format!("waiting for the addon {name}"));
        // This name also stands for the DaemonSet.
        let workload = format!("deployment/{name}");
        let call = ["admin", "rollout", "status", &workload, "-n", name, ADDON_TIMEOUT];
        match self.master.query("wait for the addon", &call).await {
            Ok(_) => self.progress.step(&format!("The addon {name} is ready")),
            Err(error) => eprintln!(
                "warning: {}\nSee `quorate get pods -n {name}`. If the nodes reach no registry, \
                 `quorate image push -n {name}` its image.",
                error.message()
            ),
        }
    }

    async fn wait_until_healthy(&mut self) -> Result<()> {
        self.progress.waiting("waiting for a healthy cluster");
        Status::wait(self.master, "a healthy cluster", |it| it.health == "healthy").await.map(drop)
    }

    async fn join(&mut self, step: &Step, ssh: &Ssh) -> Result<()> {
        let (name, role) = (&step.machine.name, step.role());
        let create = ["admin", "token", "create", "--ttl=10m", "--role", role];
        let text = self.master.query("create a join token", &create).await?;
        let token = text.trim().parse::<JoinToken>();
        let token =
            token.map_err(|error| CliError::local(format!("invalid join token: {error}")))?;
        let joined = self.run(step, ssh, "join the cluster", &["join_cluster", text.trim()]).await;
        let delete =
            ["admin", "token", "delete", token.token.split('.').next().unwrap_or_default()];
        let deleted = self.master.query("delete the join token", &delete).await;
        joined.and(deleted)?;
        if step.master {
            Status::wait(self.master, &format!("master {name}"), |it| it.is_serving(name)).await?;
        }
        self.progress.step(&format!("{name}: joined as a {role}"));
        Ok(())
    }

    /// Runs `init` or `join`, and passes on its warnings with their indented remedies.
    async fn run(&mut self, step: &Step, ssh: &Ssh, purpose: &str, call: &[&str]) -> Result<()> {
        let (name, flags) = (&step.machine.name, step.machine.flags());
        self.progress.waiting(&format!("waiting for {name} to {purpose}"));
        let call = Vec::from_iter(call.iter().copied().chain(flags.iter().map(String::as_str)));
        let mut is_warning = false;
        for line in ssh.change(purpose, &call, JOIN_TIMEOUT).await?.lines() {
            is_warning = line.starts_with("warning:") || (is_warning && line.starts_with(' '));
            if is_warning {
                self.progress.note(&format!("{name}: {line}"));
            }
        }
        Ok(())
    }

    /// Waits for the nodes, saves the credentials, and reports.
    pub async fn finish(&mut self, context: &Context, version: &str) -> Result<()> {
        self.progress.waiting("waiting for the nodes");
        let machines = self.steps.iter().map(|step| &step.machine);
        let nodes = Vec::from_iter(machines.filter(|it| it.joined().is_none_or(|it| it.agent)));
        let status = Status::wait(self.master, "a quorum", |it| it.quorum).await?;
        let keys = credentials::save(self.name, self.master, &status).await?;
        let status = Status::wait(self.master, "the nodes and their network checks", |status| {
            let passed =
                |name: &str| status.node(name).is_some_and(|it| it.network_check == "Passed");
            nodes.iter().all(|node| status.is_ready(&node.name) && passed(&node.name))
        })
        .await?;
        self.wait_for_addon().await;
        // Only now, so that a failed run does not redirect the user's next command.
        Contexts::of_user().select(self.name)?;
        self.progress.step(&format!("Saved and selected the context {}", self.name));
        saved_cluster::warn_if_overridden();
        for problem in &status.problems {
            eprintln!("warning: {problem}");
        }
        if let Err(error) = Box::pin(try_context(context, self.name)).await {
            eprintln!("warning: this workstation cannot use the cluster: {}", error.message());
            eprintln!(
                "If its credentials were refused, run `quorate context rm --force {}`, and repeat \
                 this command.",
                self.name
            );
        }
        if is_older(context.hooks.version, version) {
            eprintln!(
                "warning: this client is older than {version}: run that release's install.sh"
            );
        }
        print::line(&format!(
            "The cluster is {}, has {} node(s), and tolerates the loss of {} of its {} master(s).",
            status.health,
            status.nodes.len(),
            status.tolerance,
            status.masters.len()
        ))?;
        print::line(&match keys {
            Some(path) => format!("Keep a copy of {}: every backup needs it.", path.display()),
            None => "The master uses no encryption key file, so none was copied.".to_owned(),
        })
    }
}

async fn try_context(context: &Context, name: &str) -> Result<()> {
    let file = Contexts::of_user().load(name)?;
    let options =
        ClientOptions { timeout: context.timeout(), tls: file.tls()?, ..ClientOptions::default() };
    Box::pin(Client::new(file.urls(), options)?.status()).await?;
    Ok(())
}

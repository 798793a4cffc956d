//! The `leave` command: removes this machine from its cluster, and the cluster from this machine.
//! Every step can be repeated.

use std::fs;
use std::io::{self, IsTerminal as _};
use std::path::Path;
use std::process::{ExitCode, Stdio};
use std::time::Duration;

use clap::Args;
use quorate_cli::commands::volume;
use quorate_cli::context::Context;
use quorate_cli::error::{CliError, Result, is_revoked};
use quorate_cli::local::file::{FILE, write_atomically};
use quorate_cli::output::print;
use quorate_client::{Client, ClusterFile, v1};
use quorate_objects::duration;
use tokio::process::Command;
use tokio::time::{Instant, sleep, timeout};

use crate::commands::purge::{purge_node, vacate};
use crate::files::{cannot, remove_file};
use crate::machine::{
    Directories, Installed, LEFT_MARKER, SETTINGS_FILE, Unit, empty_data_dir, keys, systemd,
};

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// How long a person has to interrupt the command before PVCs are left behind.
const OFFER_TIME: Duration = Duration::from_secs(10);
const JOIN_AGAIN: &str =
    "first add this machine again under its name, with `quorate setup` or `quorate join`";
/// The file in an agent's data directory that may hold Secrets.
const ASSIGNMENTS: &str = "assignments.json";
/// A file in the data directory of an agent that has mounted a CSI volume.
const CSI_LEDGER: &str = "csi.json";
const SYNC_TIMEOUT: Duration = Duration::from_secs(120);
/// How many of the pods that block a drain an error names.
const MAX_PODS_SHOWN: usize = 10;
/// The content of [`LEFT_MARKER`] when other masters are known to have the encryption key.
const KEY_IS_ELSEWHERE: &str = "other masters remain\n";

/// Arguments of `quorate leave`.
#[derive(Args, Debug)]
pub struct Leave {
    /// Go on if the cluster is unreachable, the drain times out, or this is its last master
    #[arg(long)]
    force: bool,
    /// Also delete PVC volumes and all data in them
    #[arg(long)]
    volumes: bool,
    /// First move the PVCs whose data is on this machine to another node
    ///
    /// On a machine without a master, this needs an administrator's --cluster.
    #[arg(long, value_name = "NODE", conflicts_with_all = ["force", "volumes"])]
    move_volumes_to: Option<String>,
    /// How long to wait for the node's pods to be evicted
    #[arg(long, default_value = "5m", value_name = "DURATION", value_parser = duration::parse)]
    timeout: Duration,
    #[command(flatten)]
    directories: Directories,
}

impl Leave {
    pub async fn run(self, context: &Context) -> Result<ExitCode> {
        let Some(installed) = self.directories.installed()? else {
            print::line("this machine belongs to no cluster; nothing to do")?;
            if self.move_volumes_to.is_some() {
                eprintln!(
                    "warning: nothing was moved. If PVCs have their data here, {JOIN_AGAIN}."
                );
            }
            return Ok(ExitCode::SUCCESS);
        };
        let machine = &installed.machine;
        machine.check_systemd()?;
        let marker = machine.config.join(LEFT_MARKER);
        if !marker.exists() {
            let others_remain = Box::pin(self.leave_cluster(context, &installed)).await?;
            let text = if others_remain { KEY_IS_ELSEWHERE } else { "" };
            write_atomically(&marker, text.as_bytes(), 0o644)?;
        }
        machine.ensure_stopped(&[Unit::Agent, Unit::Master])?;
        Box::pin(self.remove_data(context, &installed)).await?;
        if machine.start {
            systemd::uninstall()?;
        }
        let others_remain = fs::read_to_string(&marker).is_ok_and(|text| text == KEY_IS_ELSEWHERE);
        let has_backups = report_backups(&installed)?;
        remove_config(context, &installed, has_backups || !others_remain)?;
        print::line(&format!("{} has left the cluster", machine.name))?;
        Ok(ExitCode::SUCCESS)
    }

    /// With `--force`, turns the failure of a step into a warning.
    fn forced<T>(&self, step: &str, outcome: Result<T>) -> Result<Option<T>> {
        match outcome {
            Ok(value) => Ok(Some(value)),
            Err(error) if self.force => {
                eprintln!("warning: failed to {step}: {}", error.message());
                Ok(None)
            }
            Err(error) => Err(CliError::Plain(format!(
                "{error}\nFailed to {step}. Run `quorate leave` again, or add --force to go on \
                 without that."
            ))),
        }
    }

    fn confirm_last_master(&self, name: &str) -> Result<()> {
        let last = format!("{name} is the last master of its cluster");
        if !self.force {
            return Err(CliError::local(format!(
                "{last}. `quorate leave --force` destroys the cluster and all its objects; to keep \
                 them, join another master first, or give a standby a vote with `quorate members \
                 promote`"
            )));
        }
        eprintln!("warning: {last}: destroying the cluster");
        Ok(())
    }

    /// Drains the node, removes the member, stops both, and deletes the Node. Returns whether the
    /// key file is this cluster's, and other masters are known to remain.
    async fn leave_cluster(&self, context: &Context, installed: &Installed) -> Result<bool> {
        let (machine, mut urls) = (&installed.machine, installed.urls());
        // A key file on a worker was left by an earlier cluster.
        let (mut remaining, mut others_remain) = (None, installed.has(Unit::Master));
        if installed.has(Unit::Master) {
            let found = find_member(context, installed).await;
            let Some((is_member, others)) = self.forced("leave the control plane", found)? else {
                eprintln!(
                    "If the cluster goes on, run `quorate members remove {0}` and `quorate delete \
                     node {0}` there.",
                    machine.name
                );
                return Ok(false);
            };
            if others.iter().all(|member| member.learner) {
                return self.confirm_last_master(&machine.name).map(|()| false);
            }
            urls = others.iter().map(|member| member.client_url.clone()).collect();
            remaining = is_member.then_some(others);
        }
        let node = || installed.client(context, &installed.node_file(), urls.clone());
        if installed.has(Unit::Agent) {
            Box::pin(self.settle_volumes(context, installed, &urls)).await?;
            let drained = async { self.drain(&node()?).await };
            self.forced("drain the node", drained.await)?;
        }
        if let Some(others) = remaining {
            // A repeated run must find them without this machine's master.
            let has_agent = installed.has(Unit::Agent);
            machine.write_cluster_file(&installed.cluster_id(), &others, has_agent)?;
            let removed = async {
                let client = installed.client(context, "admin", urls.clone())?;
                client.remove_member(&machine.name).await?;
                print::line(&format!("master {} removed", machine.name))
            };
            // Without a quorum, the listed masters may be gone for good.
            others_remain = self.forced("remove the master", removed.await)?.is_some();
        }
        // The agent must not start pods while its containers and its Node are removed.
        machine.ensure_stopped(&[Unit::Agent, Unit::Master])?;
        if installed.has(Unit::Agent) {
            let deleted = Box::pin(delete_node(context, installed, &urls));
            if self.forced("delete the node", deleted.await)?.is_none() {
                let name = installed.settings.get("NODE");
                eprintln!("If the cluster goes on, run `quorate delete node {name}` there.");
            }
        }
        Ok(others_remain)
    }

    /// Moves the node's local PVCs if that was asked for, and otherwise offers it.
    async fn settle_volumes(
        &self,
        context: &Context,
        installed: &Installed,
        urls: &[String],
    ) -> Result<()> {
        let name = installed.settings.get("NODE");
        let client = |file: &str| installed.client(context, file, urls.to_vec());
        if let Some(target) = &self.move_volumes_to {
            let admin = if installed.has(Unit::Master) {
                client("admin")?
            } else {
                administrator(context, installed)?
            };
            return Box::pin(volume::move_all(&admin, &name, target)).await;
        }
        if self.volumes || self.force {
            return Ok(());
        }
        // The drain reports a cluster that cannot be reached.
        let found = async { volume::claims_on(&client(&installed.node_file())?, &name).await };
        let claims = Box::pin(found).await.unwrap_or_default();
        if claims.is_empty() {
            return Ok(());
        }
        eprintln!(
            "warning: the data of these PVCs stays on this machine, and their pods will not run \
             until it joins again as {name}. To move them before it leaves, use `quorate leave \
             --move-volumes-to NODE`, or on a master:"
        );
        for (namespace, names) in claims {
            let names = Vec::from_iter(names).join(" ");
            eprintln!("  quorate volume move -n {namespace} {names} --to NODE");
        }
        // A question would stop a script that has a terminal for ever.
        if io::stderr().is_terminal() {
            eprintln!("Going on in {} s; press Ctrl-C to move them first.", OFFER_TIME.as_secs());
            sleep(OFFER_TIME).await;
        } else {
            eprintln!("Going on without moving them. To move them later, {JOIN_AGAIN}.");
        }
        Ok(())
    }

    async fn drain(&self, client: &Client) -> Result<()> {
        let (start, mut reported) = (Instant::now(), 0);
        loop {
            let mut pods = leave_step(client, false).await?;
            if pods.is_empty() {
                return Ok(());
            }
            let count = pods.len();
            if start.elapsed() >= self.timeout {
                pods.truncate(MAX_PODS_SHOWN);
                return Err(CliError::local(format!(
                    "{count} pods are still on this node after --timeout {:?}:\n  {}",
                    self.timeout,
                    pods.join("\n  ")
                )));
            }
            if std::mem::replace(&mut reported, count) != count {
                eprintln!("waiting for {count} pods to be evicted, such as {}", pods[0]);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn remove_data(&self, context: &Context, installed: &Installed) -> Result<()> {
        let machine = &installed.machine;
        for unit in [Unit::Agent, Unit::Master] {
            let dir = machine.data_dir(unit);
            let owner = machine.identity(unit)?.map(|found| found.cluster_id);
            if owner.as_ref().is_some_and(|id| *id != installed.cluster_id()) {
                eprintln!("warning: kept {}, which belongs to another cluster", dir.display());
                continue;
            }
            if unit == Unit::Agent && owner.is_some() {
                let docker = installed.settings.flag_values("AGENT_OPTIONS", "--docker").pop();
                let purged = purge_node(context, &dir, docker.as_deref(), self.volumes).await;
                if self.forced("remove the node's containers", purged)?.is_none() {
                    remove_file(&dir.join(ASSIGNMENTS))?;
                    eprintln!("Run `quorate purge --data-dir {}` later.", dir.display());
                    continue;
                }
            }
            empty_data_dir(context, &dir)?;
            remove_if_empty(&dir);
        }
        remove_if_empty(&machine.data.join("home"));
        if installed.has(Unit::Agent) && !self.volumes {
            print::line("kept the Docker volumes of PVCs, if there are any")?;
        }
        Ok(())
    }
}

/// Deletes the Node of a stopped agent. That gives its volumes to other nodes, so it comes after
/// the removal of the pods that the drain has left, and of their mounts.
async fn delete_node(context: &Context, installed: &Installed, urls: &[String]) -> Result<()> {
    let (machine, cluster) = (&installed.machine, installed.cluster_id());
    if machine.identity(Unit::Agent)?.is_some_and(|found| found.cluster_id == cluster) {
        let dir = machine.data_dir(Unit::Agent);
        // The pod of a CSI driver may be what carries the writes to the storage.
        if dir.join(CSI_LEDGER).exists() {
            sync().await?;
        }
        let docker = installed.settings.flag_values("AGENT_OPTIONS", "--docker").pop();
        let count = vacate(context, &dir, docker.as_deref(), cluster, false).await?.containers;
        print::line(&format!("removed {count} containers, and unmounted their volumes"))?;
    }
    let client = installed.client(context, &installed.node_file(), urls.to_vec())?;
    leave_step(&client, true).await.map(drop)
}

/// Flushes all file systems, in a process that can be left behind if one of them hangs.
async fn sync() -> Result<()> {
    let done = Command::new("sync").stdout(Stdio::null()).stderr(Stdio::null()).status();
    match timeout(SYNC_TIMEOUT, done).await {
        Ok(Ok(status)) if status.success() => Ok(()),
        _ => Err(CliError::local(
            "`sync` failed or hangs; check the storage of this machine's volumes",
        )),
    }
}

/// A client with the credentials that `--cluster` names, for a machine that has only its node's.
fn administrator(context: &Context, installed: &Installed) -> Result<Client> {
    if context.cluster().is_ok_and(|file| file.cluster_id == installed.cluster_id()) {
        return context.client();
    }
    Err(CliError::local(
        "--move-volumes-to needs an administrator of this machine's cluster; name its cluster file \
         with --cluster, or run `quorate volume move` on a master",
    ))
}

/// Whether this machine's master is still a member, and the other masters.
async fn find_member(context: &Context, installed: &Installed) -> Result<(bool, Vec<v1::Member>)> {
    let (machine, own) = (&installed.machine, installed.machine.member());
    let id = machine.identity(Unit::Master)?.map(|found| found.member_id);
    // Its own master is asked last: one that was removed has an old list.
    let mut urls = installed.urls();
    urls.sort_by_key(|url| *url == own.client_url);
    let mut others = installed.client(context, "admin", urls)?.members().await?;
    let before = others.len();
    // Another machine may have taken over the name, and the address too.
    let has_address = std::net::TcpListener::bind((machine.address, 0)).is_ok();
    let is_own = |member: &v1::Member| match id {
        Some(id) => member.id == id,
        None => has_address && member.peer_url == own.peer_url,
    };
    others.retain(|member| member.name != own.name || !is_own(member));
    let is_member = others.len() < before;
    others.retain(|member| !member.client_url.is_empty());
    Ok((is_member, others))
}

/// Calls `Cluster.Leave`. A revoked certificate means that the Node is already deleted, or belongs
/// to another machine now.
async fn leave_step(client: &Client, delete: bool) -> Result<Vec<String>> {
    match client.leave(delete).await {
        Err(error) if is_revoked(&error) => Ok(Vec::new()),
        pods => Ok(pods?),
    }
}

/// Says which backups remain, and returns whether any do.
fn report_backups(installed: &Installed) -> Result<bool> {
    let flag = |name: &str| installed.settings.flag_values("MASTER_OPTIONS", name).pop();
    let default = installed.machine.data.join("master-backups");
    remove_if_empty(&default);
    let dirs = [Some(default), flag("--backup-dir").map(Into::into)].into_iter().flatten();
    let used = dirs.filter(|dir| fs::read_dir(dir).is_ok_and(|mut all| all.next().is_some()));
    let places: Vec<_> = used.map(|dir| dir.display().to_string()).collect();
    for place in &places {
        print::line(&format!("kept the backups in {place}"))?;
    }
    remove_if_empty(&installed.machine.data);
    Ok(!places.is_empty())
}

/// Removes what `init` or `join` has put into the configuration directory; the settings go last.
fn remove_config(context: &Context, installed: &Installed, keep_key: bool) -> Result<()> {
    let (config, pki) = (&installed.machine.config, installed.machine.pki());
    for entry in fs::read_dir(&pki).into_iter().flatten() {
        let path = entry?.path();
        if !keys::is_kept(&path, keep_key) {
            (context.hooks.remove_tree)(&path).map_err(cannot("remove", &path))?;
        }
    }
    for path in keys::files(&pki) {
        let path = path.display();
        print::line(&format!(
            "kept {path}: backups that use this key cannot be restored without it"
        ))?;
    }
    ClusterFile::forget_current(config);
    for file in [FILE, SETTINGS_FILE, LEFT_MARKER] {
        remove_file(&config.join(file))?;
    }
    let secrets = config.join("secrets.env");
    if secrets.exists() {
        print::line(&format!("kept {}, which holds your own credentials", secrets.display()))?;
    }
    remove_if_empty(&pki);
    remove_if_empty(config);
    Ok(())
}

fn remove_if_empty(dir: &Path) {
    // It fails for a directory that has content or is a mount point, and both are meant to stay.
    let _ = fs::remove_dir(dir);
}

#[cfg(test)]
#[path = "leave_test.rs"]
mod tests;

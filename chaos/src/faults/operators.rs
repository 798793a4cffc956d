//! Operator faults on an installed cluster: empty and outdated disks, cloned machines, firewalls,
//! mismatched options, and backups from the wrong master.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use k8s_openapi::api::core::v1::Service;
use nix::sys::signal::Signal;
use quorate_client::{ClusterFile, WriteOptions};
use quorate_objects::Typed;
use quorate_testkit::image::{WEB_IMAGE, build_web_image_for};
use quorate_testkit::installed::{PEER_PORT, SPARE_HOST};
use quorate_testkit::links::Rule;
use quorate_testkit::wait_for;
use rand::rngs::StdRng;
use serde_json::json;
use tokio::process::Child;

use crate::evidence::CheckKind;
use crate::faults::{self, Heal};
use crate::objects::delete_if_present;
use crate::plan::{Direction, Fault, PartitionFrom, Selector};
use crate::target::Target;

/// Timeout for a master to start, or to catch up.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);
/// Time for an agent to reconnect after an earlier fault. Its node is Ready before that, and a
/// clone that connects first is rightly accepted.
const RECONNECT_DELAY: Duration = Duration::from_secs(3);
/// Flags that differ from those of the cluster.
const OTHER_OPTIONS: [(&str, &str); 2] =
    [("--pod-cidr", "10.160.0.0/16"), ("--service-cidr", "10.224.0.0/16")];
/// The beginning of every ClusterIP in the default service CIDR of `quorate init`.
const SERVICE_PREFIX: &str = "10.208.";
/// The Service that shows which CIDR a master uses.
const SERVICE: &str = "quorate-chaos-options";

/// How one of these faults is healed.
#[derive(Debug)]
pub enum Undo {
    /// Give the master its real disk back.
    Remount(String),
    /// Restart the master or node from the older copy of its disk.
    RollBack(String),
    /// Stop the clone of this node.
    StopClone(String, Box<Child>),
    /// Remove the first master's REJECT rule for the second.
    Accept(String, String),
    /// Restart the master with these arguments.
    Arguments(String, Vec<String>),
}

/// Injects a fault, and returns its victims.
///
/// # Errors
/// When it cannot be injected; `heals` then holds what must be healed.
pub(crate) async fn inject(
    target: &Target,
    fault: &Fault,
    random: &mut StdRng,
    heals: &mut Vec<Heal>,
) -> Result<Vec<String>> {
    // Each of these is the one fault that the cluster tolerates.
    target.wait_caught_up(&target.masters(), RECOVERY_TIMEOUT).await?;
    let mut one = async |who: &Selector| {
        target.resolve(who, random).await?.pop().context("no process matches the fault's target")
    };
    let victim = match fault {
        Fault::EmptyDisk { who, first } => {
            return empty_disk(target, one(who).await?, *first, heals).await;
        }
        Fault::Distance { round_trip_ms } => return distance(target, *round_trip_ms, heals),
        Fault::OldDisk(who) => {
            let name = one(who).await?;
            save_disk(target, &name).await?;
            heals.push(Heal::Operator(Undo::RollBack(name.clone())));
            name
        }
        Fault::Reject { who, direction } => {
            reject(target, one(who).await?, *direction, heals).await?
        }
        Fault::OtherOptions(who) => other_options(target, one(who).await?, heals).await?,
        Fault::CutOffBackup(who) => backup(target, one(who).await?, heals).await?,
        Fault::CloneNode => clone_node(target, one(&Selector::Node).await?, heals).await?,
        Fault::JoinTwice => join_twice(target, one(&Selector::Node).await?).await?,
        other => bail!("{other} is not an operator fault"),
    };
    Ok(vec![victim])
}

/// Heals a fault.
pub(crate) async fn undo(target: &Target, undo: Undo) -> Result<()> {
    let cluster = target.cluster();
    match undo {
        Undo::Remount(name) => {
            // The others come back while it still has the empty disk.
            let others = target.masters().into_iter().filter(|other| *other != name);
            others.into_iter().try_for_each(|other| cluster.start_again(&other))?;
            let written = target.write_without(&name).await;
            stop(target, &name, Signal::SIGKILL).await?;
            target.fault_state().empty_disks.remove(&name);
            restore_disk(target, &name).await?;
            written.map(drop)
        }
        Undo::RollBack(name) if target.nodes.contains(&name) => {
            cluster.kill_node(&name).await?;
            cluster.start_docker(&name).await?;
            restore_disk(target, &name).await
        }
        Undo::RollBack(name) => {
            stop(target, &name, Signal::SIGKILL).await?;
            // It is about to forget entries that it acknowledged: a quorum without it must hold them.
            target.write_without(&name).await?;
            restore_disk(target, &name).await?;
            target.wait_caught_up(&[name], RECOVERY_TIMEOUT).await
        }
        Undo::StopClone(node, agent) => stop_clone(target, &node, *agent).await,
        Undo::Accept(from, to) => {
            cluster.host(&from)?.stop_rejecting(cluster.host(&to)?, PEER_PORT).await
        }
        Undo::Arguments(name, args) => restart_with(target, &name, &args).await,
    }
}

/// Checks that the other masters acknowledge a write while `victim` suffers from `fault`.
pub(crate) async fn check_writes(target: &Target, victim: &str, fault: &str) {
    let failure = target.write_without(victim).await.err();
    target.check(CheckKind::Writes, failure.map(|error| format!("during: {fault}: {error:#}")));
}

async fn stop(target: &Target, name: &str, signal: Signal) -> Result<()> {
    // It may have exited by itself.
    drop(target.cluster().signal(name, signal));
    target.cluster().wait_exited(name).await
}

async fn restart_with(target: &Target, name: &str, args: &[String]) -> Result<()> {
    stop(target, name, Signal::SIGTERM).await?;
    target.cluster().remember_command(name, args.iter().map(String::as_str));
    target.cluster().start_again(name)
}

fn saved_disk(target: &Target, name: &str) -> PathBuf {
    target.dir().join(name).join("saved")
}

async fn save_disk(target: &Target, name: &str) -> Result<()> {
    let (cluster, saved) = (target.cluster(), saved_disk(target, name));
    if saved.exists() {
        std::fs::remove_dir_all(&saved)?;
    }
    cluster.copy_files_of(name, &cluster.data_dir(name), &saved).await
}

/// Starts a stopped process on the copy that [`save_disk`] made.
async fn restore_disk(target: &Target, name: &str) -> Result<()> {
    let (cluster, saved) = (target.cluster(), saved_disk(target, name));
    target.wipe(name)?;
    cluster.copy_files_of(name, &saved, &cluster.data_dir(name)).await?;
    target.sync_disk(name);
    std::fs::remove_dir_all(saved)?;
    cluster.start_again(name)
}

async fn empty_disk(
    target: &Target,
    name: String,
    first: bool,
    heals: &mut Vec<Heal>,
) -> Result<Vec<String>> {
    let victims = if first { target.masters() } else { vec![name.clone()] };
    let saved = async {
        for victim in &victims {
            stop(target, victim, Signal::SIGKILL).await?;
        }
        save_disk(target, &name).await
    };
    if let Err(error) = saved.await {
        heals.extend(victims.into_iter().map(Heal::Start));
        return Err(error);
    }
    heals.push(Heal::Operator(Undo::Remount(name.clone())));
    target.wipe(&name)?;
    target.fault_state().empty_disks.insert(name.clone());
    target.cluster().start_again(&name)?;
    Ok(vec![name])
}

fn distance(target: &Target, round_trip_ms: u64, heals: &mut Vec<Heal>) -> Result<Vec<String>> {
    let rule = Rule { delay: Duration::from_millis(round_trip_ms) / 2, ..Rule::default() };
    let masters = target.masters();
    for from in &masters {
        for to in masters.iter().filter(|to| *to != from) {
            faults::set(target, from, to, rule, heals)?;
        }
    }
    Ok(masters)
}

async fn reject(
    target: &Target,
    name: String,
    direction: Direction,
    heals: &mut Vec<Heal>,
) -> Result<String> {
    let cluster = target.cluster();
    for other in target.masters().iter().filter(|other| **other != name) {
        let ways = [(Direction::Out, &name, other), (Direction::In, other, &name)];
        for (way, from, to) in ways {
            if direction == way || direction == Direction::Both {
                cluster.host(from)?.reject(cluster.host(to)?, PEER_PORT).await?;
                heals.push(Heal::Operator(Undo::Accept(from.clone(), to.clone())));
            }
        }
    }
    Ok(name)
}

/// The arguments of a master, with [`OTHER_OPTIONS`] instead of its own.
fn with_other_options(args: &[String]) -> Vec<String> {
    let is_flag = |arg: &str| OTHER_OPTIONS.iter().any(|(flag, _)| *flag == arg);
    let mut kept = Vec::new();
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        match arg.split_once('=') {
            Some((flag, _)) if is_flag(flag) => {}
            None if is_flag(arg) => drop(args.next()),
            _ => kept.push(arg.clone()),
        }
    }
    kept.extend(OTHER_OPTIONS.map(|(flag, value)| format!("{flag}={value}")));
    kept
}

/// Restarts a master with other CIDRs, makes it the leader, and has it allocate a ClusterIP.
async fn other_options(target: &Target, name: String, heals: &mut Vec<Heal>) -> Result<String> {
    let own = target.cluster().command_of(&name)?;
    let other = with_other_options(&own);
    heals.push(Heal::Operator(Undo::Arguments(name.clone(), own)));
    restart_with(target, &name, &other).await?;
    wait_for(&format!("{name} is the leader"), RECOVERY_TIMEOUT, async || {
        if target.leader().await? != name {
            target.observer()?.transfer_leader(Some(&name)).await?;
        }
        Ok(())
    })
    .await?;
    let service = json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": SERVICE, "namespace": "default"},
        "spec": {"ports": [{"port": 80}]},
    });
    let client = target.observer_of(&name)?;
    let remove = || delete_if_present(&client, <Service as Typed>::kind(), SERVICE);
    let (created, _) =
        wait_for(&format!("{name} creates a Service"), RECOVERY_TIMEOUT, async || {
            // That of an earlier attempt whose answer was lost.
            remove().await?;
            let created = client.create(&service, &WriteOptions::default()).await?;
            remove().await?;
            Ok(created)
        })
        .await?;
    let address = created.value["spec"]["clusterIP"].as_str().unwrap_or_default();
    let failure = (!address.starts_with(SERVICE_PREFIX))
        .then(|| format!("{name} allocated the ClusterIP {address:?} from its own --service-cidr"));
    target.check(CheckKind::Settings, failure);
    Ok(name)
}

/// Cuts a master off, writes through the others, and asks that master alone for a snapshot.
async fn backup(target: &Target, name: String, heals: &mut Vec<Heal>) -> Result<String> {
    faults::cut(target, &name, PartitionFrom::Masters, Direction::Both, heals)?;
    let acknowledged = target.write_without(&name).await?;
    let file = target.cluster().file_behind_links()?;
    let master =
        file.masters.iter().find(|master| master.name == name).context("no such master")?;
    let settings = tempfile::tempdir()?;
    let only =
        json!({"cluster_id": file.cluster_id, "masters": [{"name": name, "url": master.url}]});
    std::fs::write(settings.path().join(ClusterFile::FILE_NAME), only.to_string())?;
    std::os::unix::fs::symlink(target.dir().join("pki"), settings.path().join("pki"))?;
    let dir = settings.path().display().to_string();
    let snapshot = format!("{dir}/backup.snapshot");
    let args = ["snapshot", "save", &snapshot, "--cluster", &dir, "--request-timeout", "3s"];
    let output = target.cluster().quorate(&args).await?;
    let mut failure = None;
    if output.code == Some(0) {
        let saved = saved_revision(&output.stdout).with_context(|| output.to_string())?;
        failure = (saved < acknowledged).then(|| {
            format!("{name} saved revision {saved} after revision {acknowledged} was acknowledged")
        });
    }
    target.check(CheckKind::Backup, failure);
    Ok(name)
}

fn saved_revision(printed: &str) -> Option<u64> {
    let (_, rest) = printed.split_once("revision ")?;
    rest.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()
}

async fn clone_node(target: &Target, node: String, heals: &mut Vec<Heal>) -> Result<String> {
    let cluster = target.cluster();
    cluster.wait_ready().await?;
    build_web_image_for(&cluster.host(SPARE_HOST)?.daemon(), WEB_IMAGE).await?;
    tokio::time::sleep(RECONNECT_DELAY).await;
    let agent = cluster.clone_node(&node).await?;
    heals.push(Heal::Operator(Undo::StopClone(node.clone(), Box::new(agent))));
    Ok(node)
}

async fn stop_clone(target: &Target, node: &str, mut agent: Child) -> Result<()> {
    // It may have exited by itself when it was refused.
    drop(agent.kill().await);
    let daemon = target.cluster().host(SPARE_HOST)?.daemon();
    let containers = daemon.containers(&["quorate.dev/pod-uid".to_owned()]).await?;
    let names: Vec<&str> = containers.iter().map(|container| container.name.as_str()).collect();
    let failure = (!names.is_empty()).then(|| format!("a clone of {node} started {names:?}"));
    target.check(CheckKind::Names, failure);
    if !containers.is_empty() {
        let ids = containers.iter().map(|container| container.id.as_str());
        daemon.run(&Vec::from_iter(["rm", "-f"].into_iter().chain(ids))).await?;
    }
    Ok(())
}

async fn join_twice(target: &Target, node: String) -> Result<String> {
    let cluster = target.cluster();
    for role in ["node", "master"] {
        let output = cluster.join_from_spare_host(role, &node).await?;
        let joined = output.code == Some(0);
        ensure!(
            joined || output.stderr.contains(&node),
            "the join failed for a reason other than the duplicate name: {output}"
        );
        let failure = joined.then(|| format!("a second machine joined as the {role} {node}"));
        target.check(CheckKind::Names, failure);
        if joined && role == "master" {
            cluster.remove_member(&node).await?;
        }
    }
    Ok(node)
}

#[cfg(test)]
#[path = "operators_test.rs"]
mod tests;

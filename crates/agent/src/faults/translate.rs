//! Translation of a requested fault into actions on this machine.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use k8s_openapi::api::core::v1::Pod;
use quorate_network::services::table_name;
use quorate_objects::fault::FaultKind;
use quorate_proto::v1;
use quorate_resources::Cgroup;
use quorate_runtime::{ContainerInfo, Role};

use super::actions::Action;
use super::error::FaultError;
use super::firewall::Firewall;
use super::load::{Load, Resource};
use super::master::Master;
use super::process::Process;
use crate::pods::context::Context;

pub struct Translator<'a> {
    pub context: &'a Context,
    pub cluster: &'a str,
    pub task: &'a v1::FaultTask,
    pub fault: &'a v1::Fault,
}

/// A running container on this machine.
struct Running {
    info: ContainerInfo,
    process: Process,
}

impl Running {
    fn cgroup(&self) -> Result<PathBuf, FaultError> {
        let cgroup =
            Cgroup::of_process(self.process.pid).ok().and_then(|it| it.of_container(&self.info.id));
        Ok(cgroup.ok_or(FaultError::NoContainerCgroup)?.dir("memory"))
    }
}

impl Translator<'_> {
    /// Also returns how they differ from the usual ones, if they do.
    pub async fn actions(
        &self,
        kind: FaultKind,
        pod: Option<&Pod>,
    ) -> Result<(Vec<Action>, String), FaultError> {
        if !nix::unistd::geteuid().is_root()
            && kind.scope() != quorate_objects::fault::Scope::Master
            && kind != FaultKind::DrainNode
        {
            return Err(FaultError::NeedsRoot { kind });
        }
        let plain = |actions| (actions, String::new());
        match kind {
            FaultKind::DrainNode => Ok(plain(Vec::new())),
            FaultKind::CutNode => self.cut_node().await,
            FaultKind::KillMaster | FaultKind::PauseMaster | FaultKind::CutMaster => {
                self.of_master(kind).await
            }
            _ => self.of_pod(kind, pod).await.map(plain),
        }
    }

    fn table(&self) -> String {
        format!("{}_fault", table_name(self.cluster, &self.context.node_name))
    }

    async fn running(&self, pod_uid: Option<&str>) -> Result<Vec<Running>, FaultError> {
        if !self.context.host.local {
            return Err(FaultError::RemoteEngine);
        }
        let all = self.context.runtime.list(pod_uid).await?;
        let running =
            |info: ContainerInfo| Some(Running { process: Process::of(info.pid?)?, info });
        Ok(all.into_iter().filter(ContainerInfo::is_running).filter_map(running).collect())
    }

    async fn of_pod(&self, kind: FaultKind, pod: Option<&Pod>) -> Result<Vec<Action>, FaultError> {
        let fault = self.fault;
        let not_running = || FaultError::PodNotRunning { pod: fault.target.clone() };
        let pod = pod
            .filter(|pod| pod.metadata.uid.as_ref() == Some(&fault.uid))
            .ok_or_else(not_running)?;
        let running = self.running(Some(&fault.uid)).await?;
        let (sandboxes, mut containers): (Vec<_>, Vec<_>) =
            running.into_iter().partition(|it| it.info.role == Role::Sandbox);
        let sandbox = sandboxes.first().ok_or_else(not_running)?.process;
        let first =
            pod.spec.iter().flat_map(|spec| &spec.containers).next().map(|it| it.name.as_str());
        let wanted = match fault.container.as_str() {
            "" => first.filter(|_| kind == FaultKind::DiskPressure),
            name => Some(name),
        };
        containers.retain(|it| {
            it.info.role != Role::Ephemeral && wanted.is_none_or(|name| it.info.container == name)
        });
        let container = containers.first().ok_or_else(|| match wanted {
            Some(name) => {
                FaultError::ContainerNotRunning { pod: fault.target.clone(), name: name.to_owned() }
            }
            None => not_running(),
        })?;
        let each = |action: fn(PathBuf) -> Action| {
            containers.iter().map(|it| it.cgroup().map(action)).collect()
        };
        let firewall = |firewall| match sandbox.shares("ns/net") {
            true => Err(FaultError::HostNetwork { pod: fault.target.clone(), kind }),
            false => Ok(vec![Action::Firewall(firewall)]),
        };
        let peers = addresses(&fault.peers);
        match kind {
            FaultKind::KillPod => each(Action::KillContainer),
            FaultKind::PausePod => each(Action::PauseContainer),
            FaultKind::PacketLoss => {
                firewall(Firewall::loss(sandbox, &self.table(), &peers, fault.percent))
            }
            FaultKind::Partition => firewall(Firewall::loss(sandbox, &self.table(), &peers, 100)),
            FaultKind::DnsFailure => firewall(Firewall::dns(sandbox, &self.table())),
            _ => Ok(vec![Action::Load(self.load(kind, sandbox, container.process)?)]),
        }
    }

    fn load(
        &self,
        kind: FaultKind,
        sandbox: Process,
        container: Process,
    ) -> Result<Load, FaultError> {
        let fault = self.fault;
        let cgroup = self.context.cgroups.pod(&fault.uid);
        let cgroup = cgroup.ok_or(FaultError::NoPodCgroup)?;
        let resource = match kind {
            FaultKind::CpuPressure => Resource::Cpu { threads: fault.threads },
            FaultKind::DiskPressure => {
                Resource::Disk { container, path: fault.path.clone().into(), bytes: fault.bytes }
            }
            FaultKind::MemoryPressure => {
                let unlimited = || FaultError::NoMemoryLimit { pod: fault.target.clone() };
                let limit = cgroup
                    .usage()
                    .ok()
                    .and_then(|usage| usage.memory_limit)
                    .ok_or_else(unlimited)?;
                Resource::Memory { bytes: limit / 100 * u64::from(fault.percent) }
            }
            _ => return Err(FaultError::NotForNodes { kind }),
        };
        Ok(Load { pod: cgroup.path(), sandbox, resource })
    }

    async fn cut_node(&self) -> Result<(Vec<Action>, String), FaultError> {
        let own = [self.context.node_address, self.context.local_address];
        if own[0].is_loopback() {
            let agent = Process::of(std::process::id()).map(Action::Pause);
            let running = self.running(None).await?;
            let sandboxes = running
                .iter()
                .filter(|it| it.info.role == Role::Sandbox && !it.process.shares("ns/net"));
            let cuts = sandboxes
                .map(|it| Action::Firewall(Firewall::loss(it.process, &self.table(), &[], 100)));
            let note = "the nodes share a machine, so the agent is paused and its pods are cut off";
            return Ok((cuts.chain(agent).collect(), note.to_owned()));
        }
        let mut peers = addresses(&self.task.node_addresses);
        let masters = self.task.masters.iter();
        for url in masters.flat_map(|master| [&master.client_url, &master.peer_url]) {
            peers.extend(resolve(url).await?.iter().map(SocketAddr::ip));
        }
        peers.retain(|peer| !own.contains(peer) && !peer.is_loopback());
        peers.sort();
        peers.dedup();
        Ok((vec![Action::Firewall(Firewall::cut_machine(&self.table(), &peers))], String::new()))
    }

    async fn of_master(&self, kind: FaultKind) -> Result<(Vec<Action>, String), FaultError> {
        let (name, local) = (&self.fault.target, Master::all(self.cluster));
        let missing = || FaultError::MasterNotFound { name: name.to_owned() };
        let master = local.iter().find(|master| master.name() == name).ok_or_else(missing)?;
        let process = master.process;
        let (action, note) = match kind {
            FaultKind::KillMaster => {
                (Action::KillMaster { process, restart: master.restart(self.cluster)? }, "")
            }
            FaultKind::PauseMaster => (Action::Pause(process), ""),
            // No rule could tell its connections from those of the others.
            _ if local.len() > 1 => {
                (Action::Pause(process), "the masters share a machine, so it is paused instead")
            }
            _ => {
                let (mut ports, mut peers) = ([0; 2], Vec::new());
                for member in &self.task.masters {
                    if member.name == *name {
                        ports = [port(&member.client_url)?, port(&member.peer_url)?];
                    } else {
                        peers.extend(resolve(&member.peer_url).await?);
                    }
                }
                (Action::Firewall(Firewall::cut_master(&self.table(), ports, &peers)), "")
            }
        };
        Ok((vec![action], note.to_owned()))
    }
}

fn addresses(texts: &[String]) -> Vec<IpAddr> {
    texts.iter().filter_map(|text| text.parse().ok()).collect()
}

fn port(url: &str) -> Result<u16, FaultError> {
    let port = url.trim_end_matches('/').rsplit(':').next().and_then(|port| port.parse().ok());
    port.ok_or_else(|| FaultError::NoPort { url: url.to_owned() })
}

async fn resolve(url: &str) -> Result<Vec<SocketAddr>, FaultError> {
    super::confirm::resolve(url)
        .await
        .map_err(|source| FaultError::Resolve { url: url.to_owned(), source })
}

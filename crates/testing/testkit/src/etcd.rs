//! Local etcd cluster (Debian's `etcd-server`), the baseline for benchmarks and compatibility
//! tests.

use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use parking_lot::Mutex;
use quorate_proto::etcd::etcdserverpb as pb;
use quorate_proto::etcd::etcdserverpb::cluster_client::ClusterClient;
use quorate_proto::etcd::etcdserverpb::maintenance_client::MaintenanceClient;
use tonic::transport::{Channel, Endpoint};

use crate::certificates::Certificates;
use crate::cluster::WAIT_TIMEOUT;
use crate::net::links::{Destination, Links};
use crate::net::ports::{PROXY_PORT_OFFSET, PortBase};
use crate::wait::wait_for;

type Processes = Arc<Mutex<BTreeMap<String, Child>>>;

/// A cluster of etcd with its own settings, but for the size of its store. Dropping it kills it and
/// removes its data.
#[derive(Debug)]
pub struct EtcdCluster {
    program: PathBuf,
    members: u16,
    tls: Option<Certificates>,
    processes: Processes,
    links: Option<Links>,
    ports: PortBase,
    dir: tempfile::TempDir,
}

impl EtcdCluster {
    /// Starts `e1`, `e2` and `e3`, which serve soon after; with `links` behind a proxy.
    pub fn start(links: bool) -> Result<Self> {
        Self::of("etcd".into(), 3, links, None, |_| Ok(()))
    }

    /// Starts `e1` alone, which never lags and never loses an election.
    pub fn single() -> Result<Self> {
        Self::of("etcd".into(), 1, false, None, |_| Ok(()))
    }

    /// Starts three members of `program`, with mTLS on the client and peer ports. `prepare` is
    /// first called with the data directory of each.
    pub fn with_tls(
        program: PathBuf,
        certificates: Certificates,
        links: bool,
        prepare: impl FnMut(&Path) -> Result<()>,
    ) -> Result<Self> {
        Self::of(program, 3, links, Some(certificates), prepare)
    }

    fn of(
        program: PathBuf,
        members: u16,
        links: bool,
        tls: Option<Certificates>,
        mut prepare: impl FnMut(&Path) -> Result<()>,
    ) -> Result<Self> {
        let ports = PortBase::reserve(members)?;
        let dir = tempfile::Builder::new().prefix("quorate-etcd-").tempdir()?;
        let processes = Processes::default();
        let links = links.then(|| links_of(members, ports.number(), Arc::clone(&processes)));
        let cluster = Self { program, members, tls, processes, links, ports, dir };
        (1..=members).try_for_each(|number| prepare(&cluster.data(number)))?;
        cluster.spawn_all()?;
        Ok(cluster)
    }

    fn spawn_all(&self) -> Result<()> {
        (1..=self.members).try_for_each(|number| self.spawn(number, "new"))
    }

    fn spawn(&self, number: u16, state: &str) -> Result<()> {
        let all = (1..=self.members)
            .map(|n| format!("{}={}", name(n), self.public(peer(self.base(), n))));
        let (client, peer) = (client(self.base(), number), peer(self.base(), number));
        let log = self.dir.path().join(format!("{}.log", name(number)));
        let mut command = Command::new(&self.program);
        if let Some(Certificates { ca, cert, key }) = &self.tls {
            for side in ["--", "--peer-"] {
                command.args([
                    format!("{side}trusted-ca-file={ca}"),
                    format!("{side}cert-file={cert}"),
                    format!("{side}key-file={key}"),
                    format!("{side}client-cert-auth"),
                ]);
            }
            // If HTTP shares a TLS port with gRPC, etcd serves both from Go's slower HTTP/2 server,
            // and advises against that. Versions before 3.5.8 ignore the variable, but not the flag.
            let http = SocketAddr::new(client.ip(), client.port() + PROXY_PORT_OFFSET / 2);
            command.env("ETCD_LISTEN_CLIENT_HTTP_URLS", self.url(http));
        }
        let child = command
            .args(["--name", &name(number)])
            .args(["--initial-cluster", &all.collect::<Vec<_>>().join(",")])
            .args(["--initial-cluster-state", state])
            .args(["--listen-client-urls", &self.url(client)])
            .args(["--advertise-client-urls", &self.public(client)])
            .args(["--listen-peer-urls", &self.url(peer)])
            .args(["--initial-advertise-peer-urls", &self.public(peer)])
            .args(["--quota-backend-bytes", "8589934592", "--logger", "zap"])
            .arg("--data-dir")
            .arg(self.data(number))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(OpenOptions::new().create(true).append(true).open(log)?)
            .spawn()
            .context(
                "failed to start etcd; install Debian's etcd-server (tools/install/deps.sh \
                 --etcd)",
            )?;
        self.processes.lock().insert(name(number), child);
        Ok(())
    }

    fn base(&self) -> u16 {
        self.ports.number()
    }

    fn data(&self, number: u16) -> PathBuf {
        self.dir.path().join(name(number))
    }

    /// Where others find what listens at `address`.
    fn public(&self, address: SocketAddr) -> String {
        let behind = if self.links.is_some() { PROXY_PORT_OFFSET } else { 0 };
        self.url(SocketAddr::new(address.ip(), address.port() + behind))
    }

    fn url(&self, address: SocketAddr) -> String {
        format!("{}://{address}", if self.tls.is_some() { "https" } else { "http" })
    }

    async fn connect(&self, number: u16) -> Result<Channel> {
        let mut endpoint = Endpoint::from_shared(self.url(client(self.base(), number)))?;
        if let Some(tls) = &self.tls {
            endpoint = endpoint.tls_config(tls.grpc_client()?)?;
        }
        Ok(endpoint.timeout(WAIT_TIMEOUT).connect().await?)
    }

    /// Names of the members.
    #[must_use]
    pub fn names(&self) -> Vec<String> {
        (1..=self.members).map(name).collect()
    }

    /// Where clients reach the members.
    #[must_use]
    pub fn urls(&self) -> Vec<String> {
        (1..=self.members).map(|number| self.public(client(self.base(), number))).collect()
    }

    /// Name and URL of each member, past the proxy.
    #[must_use]
    pub fn servers(&self) -> Vec<(String, String)> {
        (1..=self.members)
            .map(|number| (name(number), self.url(client(self.base(), number))))
            .collect()
    }

    /// The proxy, when it was asked for.
    #[must_use]
    pub fn links(&self) -> Option<&Links> {
        self.links.as_ref()
    }

    /// Where data and logs are.
    #[must_use]
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Process ids by name.
    #[must_use]
    pub fn pids(&self) -> BTreeMap<String, i32> {
        pids(&self.processes)
    }

    /// Sends a signal to a member.
    pub fn signal(&self, name: &str, signal: Signal) -> Result<()> {
        let pid = *self.pids().get(name).with_context(|| format!("no etcd member {name}"))?;
        Ok(kill(Pid::from_raw(pid), signal)?)
    }

    /// Waits until a member has ended, and starts it again on its data.
    pub async fn start_again(&self, member: &str) -> Result<()> {
        let number = (1..=self.members).find(|number| name(*number) == member);
        let number = number.with_context(|| format!("no etcd member {member}"))?;
        wait_for(&format!("exit of {member}"), WAIT_TIMEOUT, async || {
            let ended =
                self.processes.lock().get_mut(member).map(Child::try_wait).transpose()?.flatten();
            ensure!(ended.is_some(), "it is still running");
            Ok(())
        })
        .await?;
        self.spawn(number, "new")
    }

    /// Kills all members.
    ///
    /// # Errors
    /// When one had ended by itself.
    pub fn kill(&self) -> Result<()> {
        let mut processes = self.processes.lock();
        for (name, child) in &mut *processes {
            let ended = child.try_wait()?;
            ensure!(ended.is_none(), "{name} exited unexpectedly: {ended:?}");
            child.kill()?;
            child.wait()?;
        }
        processes.clear();
        Ok(())
    }

    /// Kills all members, and starts them again on their data.
    ///
    /// # Errors
    /// When one had ended by itself.
    pub fn restart(&self) -> Result<()> {
        self.kill()?;
        self.spawn_all()
    }

    /// Transfers leadership to a member, unless it leads already.
    pub async fn move_leader(&self, to: &str) -> Result<()> {
        let mut members = BTreeMap::new();
        for number in 1..=self.members {
            let mut client = MaintenanceClient::new(self.connect(number).await?);
            let status = client.status(pb::StatusRequest {}).await?.into_inner();
            let id = status.header.unwrap_or_default().member_id;
            members.insert(name(number), (id, status.leader, client));
        }
        let &(target_id, leader, _) =
            members.get(to).with_context(|| format!("no etcd member {to}"))?;
        let leader = members.into_values().find(|(id, ..)| *id == leader);
        let (.., mut client) = leader.context("etcd has no leader")?;
        client.move_leader(pb::MoveLeaderRequest { target_id }).await?;
        Ok(())
    }

    /// Removes the last member, and adds one without data in its place.
    pub async fn replace_last(&self) -> Result<()> {
        let mut cluster = ClusterClient::new(self.connect(1).await?);
        let members = cluster.member_list(pb::MemberListRequest::default()).await?.into_inner();
        let name = name(self.members);
        let last = members.members.into_iter().find(|member| member.name == name);
        let id = last.with_context(|| format!("no etcd member {name}"))?.id;
        // Members are not changed until all have been connected for some seconds.
        wait_for("removal of a member", WAIT_TIMEOUT, async || {
            Ok(cluster.member_remove(pb::MemberRemoveRequest { id }).await.map(drop)?)
        })
        .await?;
        let process = self.processes.lock().remove(&name);
        end(&mut process.with_context(|| format!("no process of {name}"))?);
        std::fs::remove_dir_all(self.data(self.members))?;
        let peer_ur_ls = vec![self.public(peer(self.base(), self.members))];
        let request = pb::MemberAddRequest { peer_ur_ls, ..Default::default() };
        wait_for("addition of a member", WAIT_TIMEOUT, async || {
            Ok(cluster.member_add(request.clone()).await.map(drop)?)
        })
        .await?;
        self.spawn(self.members, "existing")
    }
}

impl Drop for EtcdCluster {
    fn drop(&mut self) {
        self.processes.lock().values_mut().for_each(end);
    }
}

fn end(child: &mut Child) {
    // One that has ended already needs neither.
    let _ = child.kill();
    let _ = child.wait();
}

fn pids(processes: &Processes) -> BTreeMap<String, i32> {
    let pid =
        |(name, child): (&String, &Child)| Some((name.clone(), i32::try_from(child.id()).ok()?));
    processes.lock().iter().filter_map(pid).collect()
}

fn links_of(members: u16, base: u16, processes: Processes) -> Links {
    let destinations = (1..=members).flat_map(|number| {
        let all = (1..=members).map(name).collect();
        [(client(base, number), Vec::new()), (peer(base, number), all)].map(|(real, callers)| {
            Destination {
                callers,
                name: name(number),
                advertised: SocketAddr::new(real.ip(), real.port() + PROXY_PORT_OFFSET),
                real,
            }
        })
    });
    Links::start(destinations.collect(), Arc::new(move || pids(&processes)), Arc::default())
}

fn name(number: u16) -> String {
    format!("e{number}")
}

fn client(base: u16, number: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, base + number).into()
}

fn peer(base: u16, number: u16) -> SocketAddr {
    client(base + 100, number)
}

//! Nomad: three servers. Nodes are registered with the RPC that a Nomad client uses, but no client
//! runs. A pod is a service job with one task, and is bound when it has an allocation.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use quorate_test_programs::Daemon;
use quorate_test_programs::pinned;
use quorate_testkit::ports::PortBase;
use quorate_testkit::{Certificates, wait_for};
use quorate_tools::tls::Connector;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::http::Client;
use super::interface::{
    ControlPlane, IMAGE, Master, NODE_CPUS, NODE_MEMORY_MIB, PHASE_TIMEOUT, POD_MEMORY_MIB,
    POD_MILLICPUS, PodApi, STARTUP_TIMEOUT, Stage,
};
use super::msgpack;

const SERVERS: u16 = 3;
/// The name that Nomad requires in a server's certificate.
const SERVER_NAME: &str = "server.global.nomad";
/// Offsets of the first server's ports from the port base.
const HTTP: u16 = 1;
const SERF: u16 = 51;
const RPC: u16 = 101;
/// The first byte on the RPC port, and the first byte inside TLS, select the protocol.
const SELECT_TLS: u8 = 4;
const SELECT_RPC: u8 = 1;
/// Nomad counts CPU in MHz. At this speed, one MHz is one of Kubernetes' millicores.
const CORE_MHZ: usize = 1000;

pub fn program() -> Result<PathBuf> {
    pinned::program("nomad")
}

pub struct Nomad {
    masters: Vec<Master>,
    daemons: Vec<Daemon>,
    certificates: Certificates,
    ports: PortBase,
    _dir: TempDir,
}

impl Nomad {
    pub async fn start() -> Result<Self> {
        let dir = tempfile::Builder::new().prefix("quorate-nomad-").tempdir()?;
        let certificates = Certificates::issue(&dir.path().join("pki"), SERVER_NAME).await?;
        let ports = PortBase::reserve(SERVERS)?;
        let (mut masters, mut daemons) = (Vec::new(), Vec::new());
        for index in 0..SERVERS {
            let data = dir.path().join(format!("server-{index}"));
            let file = data.with_extension("json");
            std::fs::write(&file, config(&data, ports.number(), index, &certificates).to_string())?;
            let args = ["agent".to_owned(), format!("-config={}", file.display())];
            let daemon = Daemon::start(&program()?, &args, data.with_extension("log"))?;
            let url = format!("https://{}", address(ports.number() + HTTP + index));
            masters
                .push(Master { api: Client::new(url, &certificates)?, pids: vec![daemon.pid()] });
            daemons.push(daemon);
        }
        Ok(Self { masters, daemons, certificates, ports, _dir: dir })
    }

    /// Sends all registrations on one connection, and returns the undecoded responses.
    async fn register_nodes(&self, count: usize) -> Result<Vec<u8>> {
        let mut requests = vec![SELECT_RPC];
        for number in 0..count {
            let header = json!({"ServiceMethod": "Node.Register", "Seq": number});
            msgpack::encode(&header, &mut requests)?;
            msgpack::encode(&json!({"Region": "global", "Node": node(number)}), &mut requests)?;
        }
        let mut socket = TcpStream::connect(address(self.ports.number() + RPC)).await?;
        socket.write_all(&[SELECT_TLS]).await?;
        let stream = Connector::new(&self.certificates, &[])?.handshake(socket).await?;
        let (mut reader, mut writer) = tokio::io::split(stream);
        let send = async {
            writer.write_all(&requests).await?;
            // The server closes the connection when it has answered all requests.
            writer.shutdown().await
        };
        let mut responses = Vec::new();
        tokio::try_join!(send, reader.read_to_end(&mut responses))?;
        Ok(responses)
    }
}

impl ControlPlane for Nomad {
    type Pods = Jobs;
    const STAGES: &[Stage] = &[Stage::Bound];

    fn masters(&self) -> &[Master] {
        &self.masters
    }

    async fn wait_ready(&mut self) -> Result<()> {
        wait_for("all servers are voters and have the signing key", STARTUP_TIMEOUT, async || {
            for Master { api, .. } in &self.masters {
                let raft = api.get("/v1/operator/raft/configuration").await?;
                let servers = raft["Servers"].as_array().into_iter().flatten();
                let voters = servers.filter(|server| server["Voter"] == true).count();
                ensure!(voters == self.masters.len(), "{voters} voters");
                let keys = api.get("/.well-known/jwks.json").await?;
                ensure!(keys["keys"][0].is_object(), "no signing key");
            }
            Ok(())
        })
        .await
        .map(drop)
    }

    async fn add_nodes(&mut self, count: usize) -> Result<()> {
        let registration = tokio::time::timeout(PHASE_TIMEOUT, self.register_nodes(count));
        let responses = registration.await.context("timed out registering nodes")??;
        let nodes = list(&self.masters[0].api, "/v1/nodes").await?;
        let ready = nodes.iter().filter(|node| node["Status"] == "ready").count();
        ensure!(
            ready == count,
            "{ready} of {count} nodes are ready; the responses begin with {}",
            responses[..responses.len().min(300)].escape_ascii()
        );
        Ok(())
    }

    async fn leader(&self) -> Result<usize> {
        let leader = self.masters[0].api.get("/v1/status/leader").await?;
        let index = (0..SERVERS).position(|i| leader == address(self.ports.number() + RPC + i));
        index.with_context(|| format!("the leader {leader} is not one of the servers"))
    }

    async fn logs(&self) -> String {
        self.daemons.iter().map(Daemon::log_tail).collect()
    }
}

/// Jobs that stand in for pods.
pub struct Jobs;

impl PodApi for Jobs {
    async fn create(api: &Client, name: &str) -> Result<()> {
        let task = json!({
            "Name": "main", "Driver": "docker", "Config": {"image": IMAGE},
            "Resources": {"CPU": POD_MILLICPUS, "MemoryMB": POD_MEMORY_MIB},
        });
        let job = json!({
            "ID": name, "Type": "service",
            // Without this, each job would also get a deployment, which a bare pod does not have.
            "Update": {"MaxParallel": 0},
            "TaskGroups": [{"Name": "pod", "Count": 1, "Tasks": [task]}],
        });
        api.create("/v1/jobs", &json!({"Job": job})).await
    }

    async fn is_bound(api: &Client, name: &str) -> Result<bool> {
        Ok(!list(api, &format!("/v1/job/{name}/allocations")).await?.is_empty())
    }

    /// Allocations are only ever bound, which is when the evaluation of their job is complete.
    async fn all_reached(api: &Client, _: Stage) -> Result<bool> {
        for status in ["pending", "blocked"] {
            if !list(api, &format!("/v1/evaluations?status={status}&per_page=1")).await?.is_empty()
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn count_bound(api: &Client) -> Result<usize> {
        let allocations = list(api, "/v1/allocations?task_states=false").await?;
        Ok(allocations.iter().filter(|allocation| allocation["DesiredStatus"] == "run").count())
    }
}

async fn list(api: &Client, path: &str) -> Result<Vec<Value>> {
    let items = api.get(path).await?.as_array_mut().map(std::mem::take);
    items.with_context(|| format!("GET {path} did not return a list"))
}

fn address(port: u16) -> String {
    format!("{}:{port}", Ipv4Addr::LOCALHOST)
}

/// A server that contacts only the other two. The client is off, and with it the fingerprinters
/// that query cloud metadata services.
fn config(data: &Path, base: u16, index: u16, certificates: &Certificates) -> Value {
    let [http, rpc, serf] = [HTTP, RPC, SERF].map(|offset| base + offset + index);
    let peers: Vec<String> = (0..SERVERS).map(|index| address(base + SERF + index)).collect();
    json!({
        "name": format!("server-{index}"),
        "data_dir": data,
        "bind_addr": Ipv4Addr::LOCALHOST.to_string(),
        "ports": {"http": http, "rpc": rpc, "serf": serf},
        "advertise": {"http": address(http), "rpc": address(rpc), "serf": address(serf)},
        "disable_update_check": true,
        "client": {"enabled": false},
        "vault": [{"enabled": false}],
        "consul": [{
            // Consul cannot be switched off as a whole, so it gets a socket that does not exist.
            "address": format!("unix://{}", data.join("no-consul").display()),
            "auto_advertise": false, "server_auto_join": false, "client_auto_join": false,
        }],
        // All clients have the same address.
        "limits": {"http_max_conns_per_client": 0},
        "server": {
            "enabled": true, "bootstrap_expect": SERVERS,
            "server_join": {"retry_join": peers, "retry_interval": "1s"},
            // The nodes send no heartbeats, and have no introduction tokens.
            "heartbeat_grace": "24h", "failover_heartbeat_ttl": "24h",
            "client_introduction": {"enforcement": "none"},
        },
        "tls": {
            "http": true, "rpc": true, "verify_server_hostname": true, "verify_https_client": true,
            "ca_file": certificates.ca, "cert_file": certificates.cert, "key_file": certificates.key,
        },
    })
}

fn node(number: usize) -> Value {
    let uuid = |kind: u8| format!("{number:08x}-0000-4000-8000-{kind:012x}");
    let cores: Vec<Value> =
        (0..NODE_CPUS).map(|id| json!({"ID": id, "Grade": true, "BaseSpeed": CORE_MHZ})).collect();
    json!({
        "ID": uuid(0), "SecretID": uuid(1), "Name": format!("node-{number}"),
        "Datacenter": "dc1", "Status": "ready",
        "Attributes": {
            "kernel.name": "linux", "nomad.version": pinned::version("nomad"), "driver.docker": "1",
        },
        "Drivers": {"docker": {"Detected": true, "Healthy": true}},
        "NodeResources": {
            "Processors": {"Topology": {"Nodes": [0], "Cores": cores}},
            "Memory": {"MemoryMB": NODE_MEMORY_MIB},
            "Disk": {"DiskMB": 100_000},
            "Networks": [{"Mode": "host", "Device": "lo", "IP": "127.0.0.1", "MBits": 1000}],
        },
        "ReservedResources": {},
    })
}

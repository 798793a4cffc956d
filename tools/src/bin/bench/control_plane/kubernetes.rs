//! Kubernetes in kubeadm's stacked topology: each of three machines runs etcd, kube-apiserver,
//! kube-scheduler and kube-controller-manager. Nodes are objects without kubelets.

use std::path::{Path, PathBuf};

use anyhow::{Result, bail};
use quorate_test_programs::{Daemon, kube_apiserver, pinned};
use quorate_testkit::etcd::EtcdCluster;
use quorate_testkit::ports::PortBase;
use quorate_testkit::{Certificates, wait_for};
use quorate_tools::hardware::Hardware;
use quorate_tools::processes::version;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::http::Client;
use super::interface::{
    ControlPlane, Master, NODE_CPUS, NODE_MEMORY_MIB, NODE_PODS, STARTUP_TIMEOUT, Stage,
};
use super::{load, rest};

/// Flags of the scheduler and the controller manager. The default client limits (50 and 20 requests
/// per second) would be the bottleneck. Lease timings are the defaults.
const COMPONENT_FLAGS: [&str; 4] =
    ["--leader-elect", "--kube-api-qps=10000", "--kube-api-burst=10000", "--secure-port=0"];
/// Number of clients that create Node objects.
const NODE_CLIENTS: usize = 16;

pub struct Kubernetes {
    masters: Vec<Master>,
    daemons: Vec<Daemon>,
    etcd: EtcdCluster,
    certificates: Certificates,
    ports: PortBase,
    dir: TempDir,
}

pub async fn versions() -> Result<String> {
    let kubernetes = version(&kube_apiserver::program()?).await?;
    Ok(format!("{kubernetes}, {}", version(&pinned::recent_etcd()?).await?))
}

impl Kubernetes {
    /// Starts etcd and the API servers. The other components follow once those are ready.
    pub async fn start(hardware: &mut Hardware) -> Result<Self> {
        let dir = tempfile::Builder::new().prefix("quorate-kubernetes-").tempdir()?;
        let certificates = Certificates::issue(&dir.path().join("pki"), "127.0.0.1").await?;
        let etcd = hardware.start_etcd(certificates.clone())?;
        let ports = PortBase::reserve(3)?;
        let mut plane =
            Self { masters: Vec::new(), daemons: Vec::new(), etcd, certificates, ports, dir };
        let members = plane.etcd.servers().into_iter().zip(plane.etcd.pids().into_values());
        for (index, ((_, etcd_url), etcd_pid)) in members.enumerate() {
            let api = Client::new(plane.url(index), &plane.certificates)?;
            plane.masters.push(Master { api, pids: vec![etcd_pid] });
            plane.spawn(index, "kube-apiserver", &plane.apiserver_flags(index, &etcd_url))?;
        }
        Ok(plane)
    }

    fn port(&self, index: usize) -> usize {
        usize::from(self.ports.number()) + 1 + index
    }

    fn url(&self, index: usize) -> String {
        format!("https://127.0.0.1:{}", self.port(index))
    }

    fn log(&self, index: usize, component: &str) -> PathBuf {
        self.dir.path().join(format!("{component}-{index}.log"))
    }

    fn spawn(&mut self, index: usize, component: &str, flags: &[String]) -> Result<()> {
        let program = kube_apiserver::program()?.with_file_name(component);
        let daemon = Daemon::start(&program, flags, self.log(index, component))?;
        self.masters[index].pids.push(daemon.pid());
        self.daemons.push(daemon);
        Ok(())
    }

    fn apiserver_flags(&self, index: usize, etcd_url: &str) -> Vec<String> {
        let Certificates { ca, cert, key } = &self.certificates;
        let fixed = [
            "--bind-address=127.0.0.1",
            "--advertise-address=127.0.0.1",
            // The Service `kubernetes` cannot have a loopback endpoint.
            "--endpoint-reconciler-type=none",
            "--authorization-mode=Node,RBAC",
            "--service-cluster-ip-range=10.96.0.0/16",
            "--service-account-issuer=https://localhost",
        ];
        let mut flags = vec![
            format!("--secure-port={}", self.port(index)),
            format!("--client-ca-file={ca}"),
            format!("--tls-cert-file={cert}"),
            format!("--tls-private-key-file={key}"),
            format!("--etcd-servers={etcd_url}"),
            format!("--etcd-cafile={ca}"),
            format!("--etcd-certfile={cert}"),
            format!("--etcd-keyfile={key}"),
            format!("--service-account-key-file={cert}"),
            format!("--service-account-signing-key-file={key}"),
        ];
        flags.extend(fixed.map(str::to_owned));
        flags
    }

    /// Starts a machine's scheduler and controller manager, as clients of its own API server.
    fn start_components(&mut self, index: usize) -> Result<()> {
        let Certificates { ca, cert, key } = self.certificates.clone();
        let kubeconfig = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "local",
            "clusters": [{"name": "local",
                          "cluster": {"server": self.url(index), "certificate-authority": ca}}],
            "users": [{"name": "local", "user": {"client-certificate": cert, "client-key": key}}],
            "contexts": [{"name": "local", "context": {"cluster": "local", "user": "local"}}],
        });
        let path = self.dir.path().join(format!("kubeconfig-{index}"));
        std::fs::write(&path, kubeconfig.to_string())?;
        let mut flags = COMPONENT_FLAGS.map(str::to_owned).to_vec();
        flags.push(format!("--kubeconfig={}", path.display()));
        self.spawn(index, "kube-scheduler", &flags)?;
        flags.extend([
            // No kubelet renews the nodes' leases.
            "--node-monitor-grace-period=24h".to_owned(),
            format!("--root-ca-file={ca}"),
            format!("--service-account-private-key-file={key}"),
            format!("--flex-volume-plugin-dir={}", self.dir.path().join("plugins").display()),
        ]);
        self.spawn(index, "kube-controller-manager", &flags)
    }

    /// The machine whose `component` has acquired its lease. A lease names its holder only by host
    /// name and a random id, so the logs have to show which process that is.
    fn lease_holder(&self, component: &str) -> Result<usize> {
        let acquired = |log: &Path| {
            let log = std::fs::read_to_string(log).unwrap_or_default();
            log.to_lowercase().contains("successfully acquired lease")
        };
        let holders =
            (0..self.masters.len()).filter(|index| acquired(&self.log(*index, component)));
        match holders.collect::<Vec<_>>()[..] {
            [index] => Ok(index),
            ref all => bail!("{} processes have acquired the lease of {component}", all.len()),
        }
    }
}

impl ControlPlane for Kubernetes {
    type Pods = rest::Pods;
    const STAGES: &[Stage] = &[Stage::Bound];

    fn masters(&self) -> &[Master] {
        &self.masters
    }

    async fn wait_ready(&mut self) -> Result<()> {
        for Master { api, .. } in &self.masters {
            let ready = async || api.get_raw("/readyz").await;
            wait_for("kube-apiserver is ready", STARTUP_TIMEOUT, ready).await?;
        }
        (0..self.masters.len()).try_for_each(|index| self.start_components(index))?;
        wait_for("the scheduler and the controllers run", STARTUP_TIMEOUT, async || {
            self.lease_holder("kube-scheduler")?;
            self.masters[0].api.get("/api/v1/namespaces/default/serviceaccounts/default").await
        })
        .await
        .map(drop)
    }

    async fn add_nodes(&mut self, count: usize) -> Result<()> {
        let create = async |api: &Client, number| api.create(rest::NODES, &node(number)).await;
        load::create_all(&self.masters, count, NODE_CLIENTS, create).await?;
        rest::wait_for_nodes(&self.masters[0].api, count).await
    }

    /// Makes the etcd member beside the active scheduler the leader. Otherwise chance would decide
    /// whether the failover test includes an etcd election.
    async fn leader(&self) -> Result<usize> {
        let index = self.lease_holder("kube-scheduler")?;
        self.etcd.move_leader(&self.etcd.names()[index]).await?;
        Ok(index)
    }

    async fn logs(&self) -> String {
        self.daemons.iter().map(Daemon::log_tail).collect()
    }
}

fn node(number: usize) -> Value {
    let name = format!("node-{number}");
    let resources = json!({
        "cpu": NODE_CPUS.to_string(),
        "memory": format!("{NODE_MEMORY_MIB}Mi"),
        "pods": NODE_PODS.to_string(),
    });
    json!({
        "apiVersion": "v1", "kind": "Node",
        "metadata": {
            "name": name,
            "labels": {"kubernetes.io/hostname": name, "kubernetes.io/os": "linux"},
        },
        "status": {
            "capacity": resources, "allocatable": resources,
            "conditions": [{"type": "Ready", "status": "True"}],
        },
    })
}

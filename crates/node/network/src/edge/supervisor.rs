//! Relay supervisor in the agent: writes the routes file, and keeps a relay process running while
//! `ipv6.ingress` is on. It never stops a relay; each one ends by what it finds in the files.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::{Pod, Service};
use quorate_assignments::SharedAssignments;
use quorate_node_fs::PRIVATE_DIR_MODE;
use quorate_objects::load_balancer::EXCLUDED;
use quorate_runtime::{Role, Runtime};
use tokio::process::{Child, Command};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::files::{self, Routes, Status};
use super::routes::{self, ADDON, Endpoints, LocalPod};
use crate::inputs::NetworkInputs;
use crate::services::table::Plan;
use crate::{RESYNC_INTERVAL, publish};

const SYNC_INTERVAL: Duration = Duration::from_millis(500);
const LIST_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a new relay has to take over.
const START_TIMEOUT: Duration = Duration::from_secs(10);
const MIN_START_INTERVAL: Duration = Duration::from_secs(2);

pub struct Supervisor {
    program: PathBuf,
    dir: PathBuf,
    /// Why this node can never serve IPv6.
    obstacle: Option<&'static str>,
    runtime: Arc<dyn Runtime>,
    assignments: SharedAssignments,
    table: watch::Receiver<Option<Plan>>,
    /// The IP and the process of each sandbox, by pod UID.
    sandboxes: BTreeMap<String, (Ipv4Addr, u32)>,
    /// For which endpoints they were listed, and when.
    listed: Option<(Endpoints, Instant)>,
    relay: Option<(Child, Instant)>,
    /// Whether a relay has failed, and no other has taken over since.
    has_failed: bool,
}

impl Supervisor {
    /// `None` on a node without a data directory or without the program.
    pub fn new(inputs: NetworkInputs<'_>, table: watch::Receiver<Option<Plan>>) -> Option<Self> {
        let obstacle = if inputs.options.node_address.is_loopback() {
            Some("the node has a loopback address")
        } else if inputs.options.nodeport_addresses.is_empty() {
            None
        } else {
            Some("the agent's --nodeport-addresses allows only IPv4 addresses")
        };
        Some(Self {
            program: inputs.options.dns_program.clone()?,
            dir: inputs.data_dir?.join(files::DIR),
            obstacle,
            runtime: Arc::clone(inputs.runtime),
            assignments: Arc::clone(inputs.assignments),
            table,
            sandboxes: BTreeMap::new(),
            listed: None,
            relay: None,
            has_failed: false,
        })
    }

    pub async fn run(mut self, report: watch::Sender<Vec<String>>) {
        loop {
            let problems = self.sync().await.unwrap_or_else(|error| {
                vec![format!("the relay in {} is out of date: {error}", self.dir.display())]
            });
            let problems = problems.iter().map(|text| format!("IPv6 ingress: {text}"));
            if publish(&report, Vec::from_iter(problems)) {
                for problem in report.borrow().iter() {
                    warn!(error = problem.as_str(), "failed to serve IPv6 visitors");
                }
            }
            sleep(SYNC_INTERVAL).await;
        }
    }

    async fn sync(&mut self) -> io::Result<Vec<String>> {
        let (policies, is_on, service, is_excluded) = {
            let all = self.assignments.read();
            let labels = all.node().and_then(|node| node.metadata.labels.as_ref());
            let service = all.service(&(ADDON.to_owned(), ADDON.to_owned())).cloned();
            let is_excluded = labels.is_some_and(|labels| labels.contains_key(EXCLUDED));
            (all.policies(), all.ipv6_ingress(), service, is_excluded)
        };
        // Without assignments, a running relay keeps its routes.
        let Some(policies) = policies else { return Ok(Vec::new()) };
        if !is_on || is_excluded {
            return self.close(None);
        }
        if self.obstacle.is_some() {
            return self.close(self.obstacle);
        }
        let Some(service) = service.filter(is_built_in_load_balancer) else {
            return self.close(Some(
                "it needs the Service traefik/traefik as a built-in load balancer, which `quorate \
                 addon install traefik` creates",
            ));
        };
        let endpoints = self.table.borrow().as_ref().map(|plan| routes::endpoints(&plan.table));
        let Some(endpoints) = endpoints else { return Ok(Vec::new()) };
        let is_addon = |pod: &&Arc<Pod>| pod.metadata.namespace.as_deref() == Some(ADDON);
        let pods: Vec<Arc<Pod>> =
            self.assignments.read().pods().filter(is_addon).cloned().collect();
        if pods.iter().any(|pod| pod.spec.as_ref().is_some_and(|it| it.host_network == Some(true)))
        {
            return self.close(Some("the relay does not serve pods with hostNetwork"));
        }
        self.list_sandboxes(&pods, &endpoints).await?;
        let local = pods.into_iter().filter_map(|pod| {
            let (ip, pid) = *self.sandboxes.get(pod.metadata.uid.as_ref()?)?;
            Some((ip, LocalPod { pod, pid }))
        });
        let (routes, mut problems) =
            routes::build(&service, &endpoints, &local.collect(), &policies);
        self.write(routes).await?;
        problems.extend(self.ensure_relay()?);
        Ok(problems)
    }

    fn close(&mut self, reason: Option<&str>) -> io::Result<Vec<String>> {
        // Tokio reaps it.
        self.relay = None;
        match fs::remove_file(self.dir.join(files::ROUTES)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(Vec::from_iter(reason.map(str::to_owned))),
        }
    }

    /// While Docker does not answer, the known sandboxes stay. A new agent knows none, so it fails,
    /// and leaves the routes alone.
    async fn list_sandboxes(&mut self, pods: &[Arc<Pod>], endpoints: &Endpoints) -> io::Result<()> {
        let last = self.listed.as_ref();
        if last.is_some_and(|(old, at)| old == endpoints && at.elapsed() < RESYNC_INTERVAL) {
            return Ok(());
        }
        let mut sandboxes = BTreeMap::new();
        for pod in pods {
            let Some(uid) = pod.metadata.uid.as_deref() else { continue };
            let Ok(Ok(all)) = timeout(LIST_TIMEOUT, self.runtime.list(Some(uid))).await else {
                let unknown = || io::Error::other("Docker does not list Traefik's pods");
                return last.map(|_| ()).ok_or_else(unknown);
            };
            for one in all.iter().filter(|one| one.role == Role::Sandbox && one.is_running()) {
                if let (Some(IpAddr::V4(ip)), Some(pid)) = (one.ip, one.pid) {
                    sandboxes.insert(uid.to_owned(), (ip, pid));
                }
            }
        }
        (self.sandboxes, self.listed) = (sandboxes, Some((endpoints.clone(), Instant::now())));
        Ok(())
    }

    async fn write(&self, routes: Routes) -> io::Result<()> {
        let dir = self.dir.clone();
        quorate_host::blocking_io(move || {
            match fs::DirBuilder::new().mode(PRIVATE_DIR_MODE).create(&dir) {
                Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
                _ => files::write(&dir, files::ROUTES, &routes),
            }
        })
        .await
    }

    /// Starts a relay unless this agent's is in charge, and returns its problems.
    fn ensure_relay(&mut self) -> io::Result<Vec<String>> {
        let log = self.dir.join(files::LOG);
        let failure = format!("the relay does not run, see {}", log.display());
        if let Some((child, started)) = &mut self.relay {
            let is_alive = child.try_wait()?.is_none();
            if is_alive && files::read::<u32>(&self.dir, files::PID).ok() == child.id() {
                self.has_failed = false;
                let status = files::read::<Status>(&self.dir, files::STATUS);
                return Ok(status.unwrap_or_default().problems);
            }
            self.has_failed |= !is_alive || started.elapsed() >= START_TIMEOUT;
            if started.elapsed() < if is_alive { START_TIMEOUT } else { MIN_START_INTERVAL } {
                return Ok(Vec::from_iter(self.has_failed.then_some(failure)));
            }
        }
        let child = Command::new(&self.program)
            .arg0("quorate")
            .args(["edge", "--data-dir"])
            .arg(&self.dir)
            .current_dir("/")
            .env_remove("NOTIFY_SOCKET")
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(File::create(log)?)
            .spawn()?;
        self.relay = Some((child, Instant::now()));
        Ok(Vec::from_iter(self.has_failed.then_some(failure)))
    }
}

fn is_built_in_load_balancer(service: &Service) -> bool {
    service.spec.as_ref().is_some_and(|spec| {
        spec.type_.as_deref() == Some("LoadBalancer") && spec.load_balancer_class.is_none()
    })
}

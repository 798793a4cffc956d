//! The user's probes. Each sends requests at a fixed rate on new connections, and never retries.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::networking::v1::Ingress;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use parking_lot::{Mutex, MutexGuard};
use quorate_client::Client;
use quorate_compose::translate::service_label;
use quorate_objects::compose::PROJECT_LABEL;
use tokio::io::AsyncReadExt as _;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, timeout};

use super::limits::Tally;
use super::plan::{Http, Probe};
use crate::history::Clock;
use crate::meter::{CallKind, Meter};

/// Only this much of a response or a command's errors is read.
const MAX_BODY_BYTES: usize = 1 << 20;
const MAX_ERROR_CHARS: usize = 200;
const HTTP_PORT: u16 = 80;
const HTTPS_PORT: u16 = 443;

/// Variables for a command, beside those of this process.
pub type Environment = Vec<(&'static str, PathBuf)>;

pub struct Prober {
    pub probe: Probe,
    pub meter: Meter,
    http: Mutex<reqwest::Client>,
    environment: Environment,
    tally: Mutex<Tally>,
    /// Where its Service is reached.
    entry: Mutex<Option<Entry>>,
}

#[derive(Clone)]
struct Entry {
    address: SocketAddr,
    is_cluster_ip: bool,
    /// The host name to ask for, if the address is an ingress controller's.
    host: Option<String>,
}

impl Entry {
    fn origin(&self) -> String {
        match &self.host {
            Some(host) if self.address.port() == HTTPS_PORT => format!("https://{host}"),
            Some(host) => format!("http://{host}"),
            None => format!("http://{}", self.address),
        }
    }
}

fn http_builder(probe: &Probe) -> Result<reqwest::ClientBuilder> {
    // reqwest needs a process-wide provider. The error says that one is installed already.
    quorate_net_util::install_crypto_provider();
    let mut builder = reqwest::Client::builder().redirect(reqwest::redirect::Policy::none());
    builder = builder.pool_max_idle_per_host(0).no_proxy();
    let url = probe.http.as_ref().and_then(|http| http.url.as_deref().filter(|_| !http.insecure));
    // Without verification, a machine needs no CA certificates.
    let verifies = url.is_some_and(|url| url.to_lowercase().starts_with("https"));
    builder = builder.danger_accept_invalid_certs(!verifies);
    let headers = probe.http.as_ref().map(Http::header_map).transpose()?.unwrap_or_default();
    Ok(builder.default_headers(headers))
}

impl Prober {
    pub fn new(probe: Probe, environment: Environment) -> Result<Arc<Self>> {
        if let Some(program) = probe.command.iter().flatten().next() {
            anyhow::ensure!(
                is_program(program),
                "probe {}: command: {program:?} was not found",
                probe.name
            );
        }
        let http = Mutex::new(http_builder(&probe)?.build()?);
        Ok(Arc::new(Self {
            probe,
            meter: Meter::default(),
            http,
            environment,
            tally: Mutex::default(),
            entry: Mutex::default(),
        }))
    }

    pub fn tally(&self) -> MutexGuard<'_, Tally> {
        self.tally.lock()
    }

    /// Chooses the way into the probe's Service. Like a load balancer outside the cluster, it avoids
    /// the nodes that are about to be cut off.
    pub async fn aim(
        &self,
        client: &Client,
        namespace: &str,
        nodes: &[IpAddr],
        avoid: &[IpAddr],
    ) -> Result<()> {
        let Some((name, port)) = self.probe.service() else { return Ok(()) };
        let label = service_label(name);
        let entries = Box::pin(async {
            // Compose publishes a service's ports through a second Service.
            if let Ok(published) =
                client.get_as::<Service>(namespace, &format!("{label}-published")).await
                && is_of_compose(&published.metadata)
                && let Ok(found) = entries(&published, port, nodes)
            {
                return Ok(found);
            }
            if self.probe.http.is_some()
                && let Ok(ingress) = client.get_as::<Ingress>(namespace, &label).await
                && is_of_compose(&ingress.metadata)
                && let Some(found) = host_entries(&ingress, port)
            {
                return Ok(found);
            }
            match client.get_as::<Service>(namespace, &label).await {
                Ok(service) if is_of_compose(&service.metadata) => entries(&service, port, nodes),
                _ => entries(&client.get_as(namespace, name).await?, port, nodes),
            }
        });
        let entries = entries.await.with_context(|| format!("probe {}", self.probe.name))?;
        let entry =
            entries.iter().find(|entry| !avoid.contains(&entry.address.ip())).or(entries.first());
        if let Some(Entry { address, host: Some(host), .. }) = entry {
            *self.http.lock() = http_builder(&self.probe)?.resolve(host, *address).build()?;
        }
        *self.entry.lock() = entry.cloned();
        Ok(())
    }

    /// What it requests, without credentials.
    pub fn destination(&self) -> String {
        let Probe { http, tcp, command, .. } = &self.probe;
        let is_internal = self.entry.lock().as_ref().is_some_and(|entry| entry.is_cluster_ip);
        let note = if is_internal { ", a ClusterIP that only nodes reach" } else { "" };
        if let Some(url) = http.as_ref().and_then(|http| reqwest::Url::parse(&self.url(http)).ok())
        {
            return format!("GET {}{}{note}", url.origin().ascii_serialization(), url.path());
        }
        match (tcp, command) {
            (Some(_), _) => format!("connect to {}{note}", self.address()),
            (_, command) => format!("run {:?}", command.as_deref().unwrap_or_default()),
        }
    }

    /// The host that it connects to, if that is an IP address which cannot change.
    pub fn fixed_host(&self) -> Option<IpAddr> {
        let url = self.probe.http.as_ref().and_then(|http| http.url.clone());
        let address = self
            .probe
            .tcp
            .as_ref()
            .and_then(|tcp| Some(format!("tcp://{}", tcp.address.as_ref()?)));
        reqwest::Url::parse(&url.or(address)?)
            .ok()?
            .host_str()?
            .trim_matches(['[', ']'])
            .parse()
            .ok()
    }

    fn address(&self) -> String {
        let given = self.probe.tcp.as_ref().and_then(|tcp| tcp.address.clone());
        given
            .or_else(|| self.entry.lock().as_ref().map(|entry| entry.address.to_string()))
            .unwrap_or_default()
    }

    fn url(&self, http: &Http) -> String {
        let origin = self.entry.lock().as_ref().map(Entry::origin).unwrap_or_default();
        let of_service = || format!("{origin}{}", http.path.as_deref().unwrap_or("/"));
        http.url.clone().unwrap_or_else(of_service)
    }

    /// Runs until it is dropped.
    pub async fn run(self: Arc<Self>, clock: Clock) {
        let mut ticks = tokio::time::interval(self.probe.interval());
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let mut requests = JoinSet::new();
        loop {
            ticks.tick().await;
            while requests.try_join_next().is_some() {}
            requests.spawn(Arc::clone(&self).measure(clock));
        }
    }

    async fn measure(self: Arc<Self>, clock: Clock) {
        let (sent, limit) = (clock.now(), self.probe.timeout);
        let result = match timeout(limit, Box::pin(self.request())).await {
            Ok(result) => result.map_err(|error| one_line(&error.root_cause().to_string())),
            Err(_) => Err(format!("no response within {limit:?}")),
        };
        let ended = clock.now();
        self.meter.count(
            sent,
            ended,
            if result.is_ok() { CallKind::Answered } else { CallKind::Refused },
        );
        self.tally().add(&self.probe, sent, Duration::from_nanos(ended - sent), result);
    }

    async fn request(&self) -> Result<()> {
        match (&self.probe.http, self.probe.command.as_deref()) {
            (Some(http), _) => self.get(http).await,
            (_, Some([program, arguments @ ..])) => {
                execute(program, arguments, &self.environment).await
            }
            _ => Ok(tokio::net::TcpStream::connect(self.address()).await.map(drop)?),
        }
    }

    async fn get(&self, http: &Http) -> Result<()> {
        let request = self.http.lock().get(self.url(http));
        let mut response = request.send().await.map_err(reqwest::Error::without_url)?;
        let status = response.status();
        if !http
            .status
            .map_or((200..400).contains(&status.as_u16()), |wanted| wanted == status.as_u16())
        {
            bail!("HTTP status {status}");
        }
        let mut body = Vec::new();
        while body.len() < MAX_BODY_BYTES
            && let Some(chunk) = response.chunk().await.map_err(reqwest::Error::without_url)?
        {
            body.extend_from_slice(&chunk);
        }
        match &http.contains {
            Some(text) if !String::from_utf8_lossy(&body).contains(text) => {
                bail!("the response lacks {text:?}")
            }
            _ => Ok(()),
        }
    }
}

/// Kills a command's process group when dropped, and with it whatever a shell has started.
struct ProcessGroup(Option<i32>);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        if let Some(id) = self.0 {
            // It is empty if the command has left nothing behind.
            let _ =
                nix::sys::signal::killpg(nix::unistd::Pid::from_raw(id), nix::sys::signal::SIGKILL);
        }
    }
}

fn is_program(name: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    if name.contains('/') {
        Path::new(name).is_file()
    } else {
        std::env::split_paths(&path).any(|dir| dir.join(name).is_file())
    }
}

async fn execute(program: &str, arguments: &[String], environment: &Environment) -> Result<()> {
    let mut command = tokio::process::Command::new(program);
    command.envs(environment.iter().cloned());
    command.args(arguments).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
    let spawned = command.process_group(0).spawn();
    let mut child = spawned.map_err(|error| anyhow::anyhow!("failed to run {program}: {error}"))?;
    let _group = ProcessGroup(child.id().and_then(|id| id.try_into().ok()));
    let mut errors = Vec::new();
    if let Some(stderr) = child.stderr.take() {
        stderr.take(MAX_BODY_BYTES as u64).read_to_end(&mut errors).await?;
    }
    let status = child.wait().await?;
    let errors = String::from_utf8_lossy(&errors);
    anyhow::ensure!(
        status.success(),
        "{status} {}",
        errors.lines().next_back().unwrap_or_default()
    );
    Ok(())
}

fn one_line(text: &str) -> String {
    text.trim().chars().filter(|c| !c.is_control()).take(MAX_ERROR_CHARS).collect()
}

/// The addresses of a Service's port: its load balancer's, or else its NodePorts, or else its ClusterIP.
fn entries(service: &Service, wanted: Option<u16>, nodes: &[IpAddr]) -> Result<Vec<Entry>> {
    let spec = service.spec.clone().unwrap_or_default();
    let ports = spec.ports.unwrap_or_default();
    let port = match (wanted, ports.as_slice()) {
        (None, [only]) => Some(only),
        _ => ports.iter().find(|port| wanted.map(i32::from) == Some(port.port)),
    };
    let port = port.with_context(|| {
        format!(
            "port: set it to one of the Service's, {:?}",
            ports.iter().map(|it| it.port).collect::<Vec<_>>()
        )
    })?;
    let ingress = service
        .status
        .iter()
        .flat_map(|it| &it.load_balancer)
        .flat_map(|it| it.ingress.iter().flatten());
    let balancers: Vec<IpAddr> = ingress.filter_map(|it| it.ip.as_ref()?.parse().ok()).collect();
    let is_cluster_ip = balancers.is_empty() && port.node_port.is_none();
    let (hosts, number) = match port.node_port {
        _ if !balancers.is_empty() => (balancers, port.port),
        Some(node_port) => (nodes.to_vec(), node_port),
        None => (spec.cluster_ip.iter().filter_map(|ip| ip.parse().ok()).collect(), port.port),
    };
    anyhow::ensure!(!hosts.is_empty(), "the Service has no address; use url or address");
    let number = u16::try_from(number)?;
    Ok(hosts
        .into_iter()
        .map(|host| Entry { address: SocketAddr::new(host, number), is_cluster_ip, host: None })
        .collect())
}

fn is_of_compose(metadata: &ObjectMeta) -> bool {
    metadata.labels.iter().any(|all| all.contains_key(PROJECT_LABEL))
}

/// The addresses of the ingress controller that serves a Compose service's port under a host name.
fn host_entries(ingress: &Ingress, wanted: Option<u16>) -> Option<Vec<Entry>> {
    let spec = ingress.spec.as_ref()?;
    let mut rules = spec.rules.iter().flatten();
    let rule = rules.find(|rule| rule.host.as_ref().is_some_and(|host| !host.starts_with('*')))?;
    let backend = rule.http.as_ref()?.paths.first()?.backend.service.as_ref()?.port.as_ref()?;
    if wanted.is_some_and(|port| backend.number != Some(i32::from(port))) {
        return None;
    }
    // With TLS, port 80 may answer with a redirect, whatever the state of the service.
    let port = if spec.tls.is_some() { HTTPS_PORT } else { HTTP_PORT };
    let balancers = ingress.status.as_ref()?.load_balancer.as_ref()?.ingress.as_ref()?;
    let found: Vec<Entry> = balancers
        .iter()
        .filter_map(|it| Some(SocketAddr::new(it.ip.as_ref()?.parse().ok()?, port)))
        .map(|address| Entry { address, is_cluster_ip: false, host: rule.host.clone() })
        .collect();
    (!found.is_empty()).then_some(found)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_host_is_requested_from_the_ingress_controller() {
        let backend = json!({"service": {"name": "web-ingress", "port": {"number": 8080}}});
        let http = json!({"paths": [{"pathType": "Prefix", "backend": backend}]});
        let value = json!({
            "spec": {"rules": [{"host": "shop.test", "http": http}], "tls": [{}]},
            "status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}},
        });
        let mut ingress: Ingress = serde_json::from_value(value).unwrap();
        let found = host_entries(&ingress, None).unwrap();
        assert_eq!(found[0].origin(), "https://shop.test");
        assert_eq!(found[0].address.to_string(), "192.0.2.1:443");
        assert!(host_entries(&ingress, Some(9090)).is_none());
        ingress.status = None;
        assert!(host_entries(&ingress, Some(8080)).is_none());
    }
}

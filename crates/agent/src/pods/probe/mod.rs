//! Probe and lifecycle hook execution: the exec, HTTP, TCP and gRPC handlers behind startup,
//! readiness and liveness probes, and the postStart and preStop hooks.

pub mod prober;
pub mod results;
mod tls;

use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use hyper_util::rt::TokioIo;
use k8s_openapi::api::core::v1::{
    Container, ExecAction, GRPCAction, HTTPGetAction, LifecycleHandler, Probe, TCPSocketAction,
};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use nix::errno::Errno;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use tracing::debug;

use super::budget::Budget;
use super::env::expand;
use crate::runtime::{Attached, ExecSpec, OutputChunks, Process, Runtime, RuntimeError};

/// Kubernetes' defaults.
const DEFAULT_PERIOD_SECONDS: i32 = 10;
const DEFAULT_TIMEOUT_SECONDS: i32 = 1;
const DEFAULT_FAILURE_THRESHOLD: i32 = 3;
/// How much of the end of exec output, where the error usually is, a failure message includes. With
/// its prefix, the message fits into an Event.
const MAX_OUTPUT_BYTES: usize = 900;
/// Interval of polling for the exit code after the output has closed.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Where a container is reached.
#[derive(Clone)]
pub struct Target {
    /// The engine.
    pub runtime: Arc<dyn Runtime>,
    /// The engine's id of the container.
    pub id: String,
    /// Address of the pod.
    pub ip: IpAddr,
    /// As the pod has it: its named ports.
    pub container: Arc<Container>,
}

/// Timing and thresholds of a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProbeTiming {
    /// Before the first.
    pub delay: Duration,
    /// Between two.
    pub period: Duration,
    /// For one.
    pub timeout: Duration,
    /// In a row until it counts.
    pub successes: u32,
    /// In a row until it counts.
    pub failures: u32,
}

impl ProbeTiming {
    /// With Kubernetes' defaults.
    #[must_use]
    pub fn of(probe: &Probe) -> Self {
        let seconds = |given: Option<i32>, default: i32| {
            let seconds = given.filter(|s| *s > 0).unwrap_or(default);
            Duration::from_secs(u64::try_from(seconds).unwrap_or(0))
        };
        let count = |given: Option<i32>, default: i32| {
            u32::try_from(given.filter(|n| *n > 0).unwrap_or(default)).unwrap_or(1)
        };
        Self {
            delay: seconds(probe.initial_delay_seconds, 0),
            period: seconds(probe.period_seconds, DEFAULT_PERIOD_SECONDS),
            timeout: seconds(probe.timeout_seconds, DEFAULT_TIMEOUT_SECONDS),
            successes: count(probe.success_threshold, 1),
            failures: count(probe.failure_threshold, DEFAULT_FAILURE_THRESHOLD),
        }
    }
}

/// Counts results in a row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Counter {
    timing: ProbeTiming,
    last: Option<bool>,
    row: u32,
}

impl Counter {
    /// Nothing counted yet.
    #[must_use]
    pub fn new(timing: ProbeTiming) -> Self {
        Self { timing, last: None, row: 0 }
    }

    /// One more result; the verdict, when there are enough in a row.
    pub fn count(&mut self, good: bool) -> Option<bool> {
        self.row = if self.last == Some(good) { self.row.saturating_add(1) } else { 1 };
        self.last = Some(good);
        let enough = if good { self.timing.successes } else { self.timing.failures };
        (self.row >= enough).then_some(good)
    }
}

/// Why a check did not succeed.
#[derive(Debug, Clone, PartialEq, Eq)]
enum ProbeError {
    /// The container does not do what it should.
    Container(String),
    /// The engine, or this machine, could not say: nothing is known of the container.
    Inconclusive(String),
}

impl ProbeError {
    fn message(self) -> String {
        match self {
            Self::Container(message) | Self::Inconclusive(message) => message,
        }
    }
}

impl From<String> for ProbeError {
    fn from(message: String) -> Self {
        Self::Container(message)
    }
}

impl From<RuntimeError> for ProbeError {
    fn from(error: RuntimeError) -> Self {
        match error {
            RuntimeError::Failed(message) => Self::Container(message),
            // An engine that was started again does not know of the program any more.
            RuntimeError::Unavailable(_) | RuntimeError::Timeout(_) | RuntimeError::NotFound(_) => {
                Self::Inconclusive(error.to_string())
            }
        }
    }
}

/// Probes in its rhythm, until `verdict` says that it is enough. `failed` hears of every failure.
/// What the engine could not find out counts neither way.
pub async fn watch(
    target: &Target,
    probe: &Probe,
    failed: impl Fn(&str),
    mut verdict: impl FnMut(Result<(), String>) -> bool,
) {
    let timing = ProbeTiming::of(probe);
    let mut counter = Counter::new(timing);
    tokio::time::sleep(timing.delay).await;
    let mut ticks = tokio::time::interval(timing.period);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let result = match once(target, probe, timing.timeout).await {
            Ok(()) => Ok(()),
            Err(ProbeError::Container(message)) => {
                failed(&message);
                Err(message)
            }
            Err(ProbeError::Inconclusive(message)) => {
                debug!(container = target.id, error = message, "failed to run probe; not counted");
                continue;
            }
        };
        if counter.count(result.is_ok()).is_some() && verdict(result) {
            return;
        }
    }
}

/// Probes once.
async fn once(target: &Target, probe: &Probe, limit: Duration) -> Result<(), ProbeError> {
    let late = || format!("timed out after {limit:?}");
    if let Some(action) = &probe.exec {
        let action = &expanded(action, &target.container)?;
        // The limit is the program's: how long the engine takes to start it does not count.
        let mut program = match ExecProcess::start(target, action).await {
            // An engine that answers otherwise can start nothing in this container.
            Err(RuntimeError::Timeout(_)) => {
                target.runtime.info().await?;
                return Err(ProbeError::Container(
                    "timed out starting the exec process in the container".into(),
                ));
            }
            started => started?,
        };
        if let Ok(ended) = timeout(limit, Box::pin(program.end())).await {
            return ended;
        }
        // It is late only if the engine still answers: else that may be what is slow.
        target.runtime.exec_result(&program.exec).await?;
        return Err(ProbeError::Container(late()));
    }
    let check = async {
        if let Some(action) = &probe.http_get {
            http(target, action).await
        } else if let Some(action) = &probe.tcp_socket {
            tcp(target, action).await
        } else if let Some(action) = &probe.grpc {
            grpc(target, action).await
        } else {
            Ok(())
        }
    };
    timeout(limit, Box::pin(check)).await.unwrap_or_else(|_| Err(late().into()))
}

/// Expands `$(NAME)` in a probe's command. As in Kubernetes, only variables with a literal value
/// are available.
fn expanded(action: &ExecAction, container: &Container) -> Result<ExecAction, String> {
    let (mut variables, budget) = (BTreeMap::new(), Budget::environment());
    for variable in container.env.iter().flatten().filter(|one| one.value_from.is_none()) {
        let value = expand(variable.value.as_deref().unwrap_or_default(), &variables, &budget)?;
        variables.insert(variable.name.clone(), value);
    }
    let words = action.command.iter().flatten().map(|word| expand(word, &variables, &budget));
    Ok(ExecAction { command: Some(words.collect::<Result<_, _>>()?) })
}

/// Runs a hook. It has no limit of its own: whoever calls it has.
///
/// # Errors
/// When it fails.
pub async fn hook(target: &Target, handler: &LifecycleHandler) -> Result<(), String> {
    if let Some(action) = &handler.exec {
        let run = async { ExecProcess::start(target, action).await?.end().await };
        run.await.map_err(ProbeError::message)
    } else if let Some(action) = &handler.http_get {
        http(target, action).await.map_err(ProbeError::message)
    } else if let Some(action) = &handler.tcp_socket {
        tcp(target, action).await.map_err(ProbeError::message)
    } else {
        let seconds = handler.sleep.as_ref().map_or(0, |sleep| sleep.seconds);
        tokio::time::sleep(Duration::from_secs(u64::try_from(seconds).unwrap_or(0))).await;
        Ok(())
    }
}

/// An exec process in the container. It is killed on drop unless it has exited.
struct ExecProcess {
    runtime: Arc<dyn Runtime>,
    exec: String,
    _input: Pin<Box<dyn AsyncWrite + Send>>,
    output: OutputChunks,
    ended: bool,
}

impl Drop for ExecProcess {
    fn drop(&mut self) {
        if self.ended {
            return;
        }
        let (runtime, exec) = (self.runtime.clone(), std::mem::take(&mut self.exec));
        // Task "exec kill": one call; when it fails, the program ends with its container.
        if let Ok(handle) = tokio::runtime::Handle::try_current() {
            handle.spawn(async move {
                let _ = runtime.exec_kill(&exec).await;
            });
        }
    }
}

impl ExecProcess {
    async fn start(target: &Target, action: &ExecAction) -> Result<Self, RuntimeError> {
        let spec = ExecSpec {
            command: action.command.clone().unwrap_or_default(),
            stdin: false,
            stdout: true,
            stderr: true,
            tty: false,
        };
        let runtime = target.runtime.clone();
        let Attached { process, input, output } = runtime.exec(&target.id, &spec).await?;
        let Process::Exec(exec) = process else {
            return Err(RuntimeError::Failed(
                "the container runtime started no exec process".into(),
            ));
        };
        Ok(Self { runtime, exec, _input: input, output, ended: false })
    }

    /// Waits for its end, which is good when its exit code is 0.
    async fn end(&mut self) -> Result<(), ProbeError> {
        let mut shown = Vec::new();
        while let Some(piece) = self.output.next().await {
            let (_, data) = piece?;
            shown.extend_from_slice(&data);
            shown.drain(..shown.len().saturating_sub(MAX_OUTPUT_BYTES));
        }
        loop {
            match self.runtime.exec_result(&self.exec).await? {
                None => tokio::time::sleep(EXIT_POLL_INTERVAL).await,
                Some(0) => {
                    self.ended = true;
                    return Ok(());
                }
                Some(code) => {
                    self.ended = true;
                    let text = String::from_utf8_lossy(&shown);
                    let failed = format!("exit code {code}: {}", text.trim());
                    return Err(ProbeError::Container(failed));
                }
            }
        }
    }
}

/// The number of a port that may be named.
fn port(container: &Container, port: &IntOrString) -> Result<u16, String> {
    let number = match port {
        IntOrString::Int(number) => Some(*number),
        IntOrString::String(name) => name.parse().ok().or_else(|| {
            let mut ports = container.ports.iter().flatten();
            ports.find(|p| p.name.as_deref() == Some(name)).map(|p| p.container_port)
        }),
    };
    let number = number.and_then(|number| u16::try_from(number).ok()).filter(|n| *n > 0);
    number.ok_or_else(|| format!("the container has no port {port:?}"))
}

/// Connects; a host that the pod names may be a name.
async fn connect(target: &Target, host: Option<&str>, port: u16) -> Result<TcpStream, ProbeError> {
    let connected = match host.filter(|host| !host.is_empty()) {
        Some(host) => TcpStream::connect((host, port)).await,
        None => TcpStream::connect((target.ip, port)).await,
    };
    connected.map_err(|e| unconnected(port, &e))
}

/// Why there is no connection. That this machine has no more files or ports for us says nothing of
/// the container.
fn unconnected(port: u16, error: &(dyn Error + 'static)) -> ProbeError {
    let message = format!("failed to connect to port {port}: {error}");
    let causes = std::iter::successors(Some(error), |&error| error.source());
    let mut causes = causes.filter_map(|cause| cause.downcast_ref::<io::Error>()?.raw_os_error());
    let ours = |code| {
        matches!(Errno::from_raw(code), Errno::EMFILE | Errno::ENFILE | Errno::EADDRNOTAVAIL)
    };
    if causes.any(ours) {
        ProbeError::Inconclusive(message)
    } else {
        ProbeError::Container(message)
    }
}

async fn tcp(target: &Target, action: &TCPSocketAction) -> Result<(), ProbeError> {
    let port = port(&target.container, &action.port)?;
    connect(target, action.host.as_deref(), port).await.map(drop)
}

async fn http(target: &Target, action: &HTTPGetAction) -> Result<(), ProbeError> {
    let port = port(&target.container, &action.port)?;
    let stream = connect(target, action.host.as_deref(), port).await?;
    let host = action.host.clone().filter(|host| !host.is_empty());
    let host = host.unwrap_or_else(|| match target.ip {
        IpAddr::V4(ip) => ip.to_string(),
        IpAddr::V6(ip) => format!("[{ip}]"),
    });
    if action.scheme.as_deref() == Some("HTTPS") {
        // As in Kubernetes: what the certificate says is of no interest to a probe.
        let stream = tls::unverified(stream, &host).await.map_err(|e| e.to_string())?;
        return Ok(request(stream, &host, port, action).await?);
    }
    Ok(request(stream, &host, port, action).await?)
}

async fn request(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    host: &str,
    port: u16,
    action: &HTTPGetAction,
) -> Result<(), String> {
    let path = action.path.as_deref().unwrap_or("/");
    let path = if path.starts_with('/') { path.to_owned() } else { format!("/{path}") };
    let mut request = hyper::Request::get(path)
        .header("User-Agent", concat!("kube-probe/quorate-", env!("CARGO_PKG_VERSION")))
        .header("Accept", "*/*")
        .header("Connection", "close");
    let headers = || action.http_headers.iter().flatten();
    if !headers().any(|header| header.name.eq_ignore_ascii_case("host")) {
        request = request.header("Host", format!("{host}:{port}"));
    }
    for header in headers() {
        request = request.header(&header.name, &header.value);
    }
    let request = request.body(String::new()).map_err(|e| e.to_string())?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream))
        .await
        .map_err(|e| e.to_string())?;
    let mut answer = std::pin::pin!(sender.send_request(request));
    let answer = tokio::select! {
        biased;
        answer = &mut answer => answer,
        // The server closed it, perhaps just after its answer, which is there then.
        _ = connection => answer.await,
    };
    let status = answer.map_err(|e| e.to_string())?.status();
    if (200..400).contains(&status.as_u16()) {
        Ok(())
    } else {
        Err(format!("HTTP probe failed with statuscode: {}", status.as_u16()))
    }
}

async fn grpc(target: &Target, action: &GRPCAction) -> Result<(), ProbeError> {
    let port = u16::try_from(action.port).unwrap_or_default();
    let address = std::net::SocketAddr::new(target.ip, port);
    let endpoint = tonic::transport::Endpoint::from_shared(format!("http://{address}"))
        .map_err(|e| e.to_string())?;
    let channel = endpoint.connect().await.map_err(|e| unconnected(port, &e))?;
    let service = action.service.clone().unwrap_or_default();
    let answer = HealthClient::new(channel).check(HealthCheckRequest { service }).await;
    let status = answer.map_err(|e| e.message().to_owned())?.into_inner().status();
    if status == ServingStatus::Serving {
        Ok(())
    } else {
        Err(format!("service unhealthy (responded with {:?})", status.as_str_name()).into())
    }
}

#[cfg(test)]
#[path = "probe_test.rs"]
mod tests;

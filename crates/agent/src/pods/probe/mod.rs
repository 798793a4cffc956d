//! Probe and lifecycle hook execution: the exec, HTTP, TCP and gRPC handlers behind startup,
//! readiness and liveness probes, and the postStart and preStop hooks.

pub mod prober;
mod redirect;
mod tls;

use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use k8s_openapi::api::core::v1::{
    Container, ExecAction, GRPCAction, HTTPGetAction, LifecycleHandler, Probe, TCPSocketAction,
};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use nix::errno::Errno;
use quorate_net_util::http1;
use quorate_resources::freezer;
use quorate_runtime::{Attached, ExecSpec, OutputChunks, Process, Runtime, RuntimeError};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use tracing::debug;

use self::redirect::Url;
use super::budget::Budget;
use super::env::{EnvError, expand};

/// Kubernetes' probe defaults.
const DEFAULT_PERIOD_SECONDS: i32 = 10;
const DEFAULT_TIMEOUT_SECONDS: i32 = 1;
const DEFAULT_FAILURE_THRESHOLD: i32 = 3;
/// An HTTP probe fails at this many redirects, as in Kubernetes.
const MAX_REDIRECTS: usize = 10;
/// How much of the exec output's tail, where the error usually is, goes into a failure message.
/// With its prefix, the message still fits in an Event.
const MAX_OUTPUT_BYTES: usize = 900;
/// Poll interval for the exit code after the output has closed.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Poll interval for the start of an exec probe's process. A faster probe causes no poll.
const START_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long the engine may take to start that process.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// The container that a probe or hook runs against.
#[derive(Clone)]
pub struct Target {
    pub runtime: Arc<dyn Runtime>,
    pub id: String,
    pub ip: IpAddr,
    /// The container's spec, for its probes, named ports and variables.
    pub container: Arc<Container>,
    /// Whether the probe passed under the previous agent. That of 0.3 followed no redirects, so a
    /// redirect remains a success until the probe has passed in full.
    pub passed_before: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProbeTiming {
    /// Delay before the first probe.
    pub delay: Duration,
    pub period: Duration,
    pub timeout: Duration,
    /// Consecutive successes needed to pass (`successThreshold`).
    pub successes: u32,
    /// Consecutive failures needed to fail (`failureThreshold`).
    pub failures: u32,
}

impl ProbeTiming {
    /// Reads a probe's timing, applying Kubernetes' defaults.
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

/// Counts consecutive probe results against the thresholds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Counter {
    timing: ProbeTiming,
    last: Option<bool>,
    row: u32,
}

impl Counter {
    #[must_use]
    pub fn new(timing: ProbeTiming) -> Self {
        Self { timing, last: None, row: 0 }
    }

    /// Records a result. Returns it once its success or failure threshold is reached.
    pub fn count(&mut self, good: bool) -> Option<bool> {
        self.row = if self.last == Some(good) { self.row.saturating_add(1) } else { 1 };
        self.last = Some(good);
        let enough = if good { self.timing.successes } else { self.timing.failures };
        (self.row >= enough).then_some(good)
    }
}

/// The result of a check. A success may carry a warning.
type Outcome = Result<Option<String>, ProbeError>;

/// Why a check did not succeed.
#[derive(Debug, Clone, PartialEq, Eq)]
enum ProbeError {
    /// The container failed the check.
    Container(String),
    /// The engine or the node failed, so the container's health is unknown.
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
            // `NotFound` is inconclusive too: a restarted engine no longer knows the exec process.
            RuntimeError::Unavailable(_) | RuntimeError::Timeout(_) | RuntimeError::NotFound(_) => {
                Self::Inconclusive(error.to_string())
            }
        }
    }
}

/// Runs a probe periodically. Calls `failed` for every failure, `warned` for every warning, and
/// `verdict` for every result that has reached its threshold; stops when `verdict` returns true.
/// Inconclusive probes are not counted, nor are failures while a backup pauses the pod.
pub async fn watch(
    target: &Target,
    probe: &Probe,
    failed: impl Fn(&str),
    warned: impl Fn(&str),
    mut verdict: impl FnMut(Result<(), String>) -> bool,
) {
    let timing = ProbeTiming::of(probe);
    let mut spares_redirect = target.passed_before;
    let mut counter = Counter::new(timing);
    tokio::time::sleep(timing.delay).await;
    let mut ticks = tokio::time::interval(timing.period);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let begun = tokio::time::Instant::now();
        let result = match once(target, probe, timing.timeout).await {
            Ok(None) => {
                spares_redirect = false;
                Ok(())
            }
            Ok(Some(warning)) => {
                warned(&warning);
                Ok(())
            }
            Err(_) if freezer::was_paused(&target.id, begun) => continue,
            Err(ProbeError::Container(message)) => {
                if spares_redirect && Box::pin(redirects(target, probe, timing.timeout)).await {
                    warned(&format!("will fail after the container's next start: {message}"));
                    Ok(())
                } else {
                    failed(&message);
                    Err(message)
                }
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

/// Whether an HTTP probe's first response is a redirect.
async fn redirects(target: &Target, probe: &Probe, limit: Duration) -> bool {
    let Some(action) = &probe.http_get else { return false };
    matches!(timeout(limit, http(target, action, false)).await, Ok(Ok(Some(_))))
}

async fn once(target: &Target, probe: &Probe, limit: Duration) -> Outcome {
    let late = || format!("timed out after {limit:?}");
    if let Some(action) = &probe.exec {
        let action = &expanded(action, &target.container).map_err(|error| error.to_string())?;
        let mut program = match ExecProcess::start(target, action).await {
            Err(RuntimeError::Timeout(_)) => return Err(start_timed_out(target).await),
            started => started?,
        };
        let exec = program.exec.clone();
        tokio::select! {
            biased;
            ended = Box::pin(program.end()) => return ended.map(|()| None),
            expired = Box::pin(exec_deadline(target, &exec, limit)) => expired?,
        }
        // The engine may have delayed the result, so only a process that still runs has timed out.
        let code = target.runtime.exec_result(&exec).await?.ok_or_else(late)?;
        return program.exited(code).map(|()| None);
    }
    let check = async {
        if let Some(action) = &probe.http_get {
            http(target, action, true).await
        } else if let Some(action) = &probe.tcp_socket {
            tcp(target, action).await.map(|()| None)
        } else if let Some(action) = &probe.grpc {
            grpc(target, action).await.map(|()| None)
        } else {
            Ok(None)
        }
    };
    timeout(limit, Box::pin(check)).await.unwrap_or_else(|_| Err(late().into()))
}

/// Waits until `limit` after the start of the process, which takes a busy engine seconds.
async fn exec_deadline(target: &Target, exec: &str, limit: Duration) -> Result<(), ProbeError> {
    let started = async {
        loop {
            tokio::time::sleep(START_POLL_INTERVAL).await;
            if target.runtime.exec_started(exec).await? {
                return Ok::<(), RuntimeError>(());
            }
        }
    };
    let Ok(started) = timeout(START_TIMEOUT, started).await else {
        return Err(start_timed_out(target).await);
    };
    started?;
    tokio::time::sleep(limit).await;
    Ok(())
}

/// An exec that does not start is the container's fault if the engine answers other calls.
async fn start_timed_out(target: &Target) -> ProbeError {
    match target.runtime.info().await {
        Ok(_) => "timed out starting the exec process in the container".to_owned().into(),
        Err(error) => error.into(),
    }
}

/// Expands `$(NAME)` in a probe's command. As in Kubernetes, only variables with a literal value
/// are available.
fn expanded(action: &ExecAction, container: &Container) -> Result<ExecAction, EnvError> {
    let (mut variables, budget) = (BTreeMap::new(), Budget::environment());
    for variable in container.env.iter().flatten().filter(|one| one.value_from.is_none()) {
        let value = expand(variable.value.as_deref().unwrap_or_default(), &variables, &budget)?;
        variables.insert(variable.name.clone(), value);
    }
    let words = action.command.iter().flatten().map(|word| expand(word, &variables, &budget));
    Ok(ExecAction { command: Some(words.collect::<Result<_, _>>()?) })
}

/// Runs a lifecycle hook. Any timeout is up to the caller.
///
/// # Errors
/// If the hook fails.
pub async fn hook(target: &Target, handler: &LifecycleHandler) -> Result<(), String> {
    freezer::interrupt(&target.id);
    if let Some(action) = &handler.exec {
        let run = async { ExecProcess::start(target, action).await?.end().await };
        run.await.map_err(ProbeError::message)
    } else if let Some(action) = &handler.http_get {
        http(target, action, true).await.map(drop).map_err(ProbeError::message)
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
    tail: Vec<u8>,
    ended: bool,
}

impl Drop for ExecProcess {
    fn drop(&mut self) {
        if self.ended {
            return;
        }
        let (runtime, exec) = (self.runtime.clone(), std::mem::take(&mut self.exec));
        // Task "exec kill": a single attempt. If it fails, the process dies with its container.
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
        Ok(Self { runtime, exec, _input: input, output, tail: Vec::new(), ended: false })
    }

    /// Waits for the process to exit. A non-zero exit code is an error.
    async fn end(&mut self) -> Result<(), ProbeError> {
        while let Some(piece) = self.output.next().await {
            let (_, data) = piece?;
            self.tail.extend_from_slice(&data);
            self.tail.drain(..self.tail.len().saturating_sub(MAX_OUTPUT_BYTES));
        }
        loop {
            let result = self.runtime.exec_result(&self.exec).await?;
            if let Some(code) = result {
                return self.exited(code);
            }
            tokio::time::sleep(EXIT_POLL_INTERVAL).await;
        }
    }

    fn exited(&mut self, code: i32) -> Result<(), ProbeError> {
        self.ended = true;
        if code == 0 {
            return Ok(());
        }
        Err(format!("exit code {code}: {}", String::from_utf8_lossy(&self.tail).trim()).into())
    }
}

/// Resolves a numeric or named port.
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

/// Connects to `host`, which may be a DNS name, or by default to the pod IP.
async fn connect(target: &Target, host: Option<&str>, port: u16) -> Result<TcpStream, ProbeError> {
    let connected = match host.filter(|host| !host.is_empty()) {
        Some(host) => TcpStream::connect((host, port)).await,
        None => TcpStream::connect((target.ip, port)).await,
    };
    connected.map_err(|e| unconnected(port, &e))
}

/// Classifies a connection error. It is inconclusive if the node ran out of file descriptors or
/// ports.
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

/// With `follows`, follows redirects within the host. Any other is a success with a warning.
async fn http(target: &Target, action: &HTTPGetAction, follows: bool) -> Outcome {
    let host = action.host.clone().filter(|host| !host.is_empty());
    let host = host.unwrap_or_else(|| match target.ip {
        IpAddr::V4(ip) => ip.to_string(),
        IpAddr::V6(ip) => format!("[{ip}]"),
    });
    let path = action.path.as_deref().unwrap_or("/");
    let mut url = Url {
        https: action.scheme.as_deref() == Some("HTTPS"),
        host,
        port: port(&target.container, &action.port)?,
        path: if path.starts_with('/') { path.to_owned() } else { format!("/{path}") },
    };
    for _ in 0..MAX_REDIRECTS {
        let stream = connect(target, action.host.as_deref(), url.port).await?;
        let location = if url.https {
            // As in Kubernetes, probes do not verify the certificate.
            let stream = tls::unverified(stream, &url.host).await.map_err(|e| e.to_string())?;
            Box::pin(request(stream, &url, action)).await?
        } else {
            Box::pin(request(stream, &url, action)).await?
        };
        let Some(location) = location else { return Ok(None) };
        match url.follow(&location).filter(|_| follows) {
            Some(next) => url = next,
            None => return Ok(Some(format!("Probe terminated redirects, Location: {location}"))),
        }
    }
    Err(format!("stopped after {MAX_REDIRECTS} redirects").into())
}

/// Sends one request. Returns the `Location` if the response is a redirect.
async fn request(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    url: &Url,
    action: &HTTPGetAction,
) -> Result<Option<String>, String> {
    let Url { host, port, path, .. } = url;
    let mut request = hyper::Request::get(path.as_str())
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
    let response = http1::response_head(stream, request).await.map_err(|e| e.to_string())?;
    let location = response.headers().get("location").filter(|value| !value.is_empty());
    match response.status().as_u16() {
        301..=303 | 307 | 308 => {
            Ok(location.map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned()))
        }
        code if (200..400).contains(&code) => Ok(None),
        code => Err(format!("HTTP probe failed with statuscode: {code}")),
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

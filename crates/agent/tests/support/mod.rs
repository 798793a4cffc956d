//! Test harness: a mock master that serves one agent session, and helpers that call the Docker CLI.

use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use quorate_agent::{AgentError, AgentOptions};
use quorate_proto::v1;
use quorate_proto::v1::agent_frame::Frame;
use quorate_proto::v1::agent_message::Message as FromAgent;
use quorate_proto::v1::master_message::Message as ToAgent;
use quorate_proto::v1::nodes_server::{Nodes, NodesServer};
use quorate_proto::v1::output::Data;
use quorate_proto::v1::stream_request::Kind;
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::{ReceiverStream, TcpListenerStream};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

pub const IMAGE: &str = "quorate-agent-test/busybox:1";
const TEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs the `docker` CLI and returns its stdout. Panics with its stderr on failure.
pub fn docker(arguments: &[&str]) -> String {
    let output = Command::new("docker")
        .args(arguments)
        .stdin(Stdio::null())
        .output()
        .expect("these tests need the command \"docker\"");
    assert!(
        output.status.success(),
        "these tests need a running Docker: docker {arguments:?}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

pub fn is_running(status: &Value) -> bool {
    let ready = |c: &Value| c["type"] == "Ready" && c["status"] == "True";
    status["phase"] == "Running" && status["conditions"].as_array().unwrap().iter().any(ready)
}

/// Builds a busybox-only image locally, without a registry.
pub fn build_image() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::copy("/bin/busybox", folder.path().join("busybox"))
        .expect("these tests need /bin/busybox, statically linked (Debian: busybox-static)");
    let text = "FROM scratch\nCOPY busybox /bin/busybox\nENV PATH=/bin\n\
                RUN [\"/bin/busybox\", \"--install\", \"-s\", \"/bin\"]\n";
    std::fs::write(folder.path().join("Dockerfile"), text).unwrap();
    docker(&["build", "-q", "-t", IMAGE, folder.path().to_str().unwrap()]);
}

#[derive(Default)]
struct Received {
    out: Option<mpsc::Sender<Result<v1::MasterMessage, Status>>>,
    registered: Option<Value>,
    /// If set, new sessions get this error instead of a Welcome.
    refusal: Option<Status>,
    /// Whether new sessions are welcomed as by a leader of release 0.3.
    is_too_old: bool,
    sessions: u64,
    /// Number of heartbeats since the last registration.
    calm: u64,
    statuses: Vec<(String, Value, bool)>,
    heartbeats: u64,
    log: Vec<u8>,
    log_end: Option<String>,
}

struct Service {
    cluster: String,
    url: String,
    heard: Arc<Mutex<Received>>,
}

type Replies<T> = ReceiverStream<Result<T, Status>>;

/// Defines methods that the mock does not serve, in the form that `async_trait` expands to.
macro_rules! unimplemented_calls {
    ($($name:ident($request:ty) -> $response:ty;)*) => {$(
        fn $name<'a, 'f>(
            &'a self,
            _request: Request<$request>,
        ) -> BoxFuture<'f, Result<Response<$response>, Status>>
        where
            'a: 'f,
            Self: 'f,
        {
            Box::pin(async { Err(Status::unimplemented("not served by the mock")) })
        }
    )*};
}

#[tonic::async_trait]
impl Nodes for Service {
    type SessionStream = Replies<v1::MasterMessage>;
    type StreamStream = Replies<v1::Input>;
    type LogsStream = Replies<v1::LogChunk>;
    type ArchivedLogsStream = Replies<v1::ArchivedLogsResponse>;
    type ExecStream = Replies<v1::Output>;
    type AttachStream = Replies<v1::Output>;
    type PortForwardStream = Replies<v1::Output>;
    type LogsLinkStream = Replies<v1::LinkResponse>;
    type ExecLinkStream = Replies<v1::LinkResponse>;
    type AttachLinkStream = Replies<v1::LinkResponse>;
    type PortForwardLinkStream = Replies<v1::LinkResponse>;

    unimplemented_calls! {
        logs(v1::LogsRequest) -> Self::LogsStream;
        archived_logs(v1::ArchivedLogsRequest) -> Self::ArchivedLogsStream;
        exec(Streaming<v1::ExecRequest>) -> Self::ExecStream;
        attach(Streaming<v1::AttachRequest>) -> Self::AttachStream;
        port_forward(Streaming<v1::PortForwardRequest>) -> Self::PortForwardStream;
        logs_link(Streaming<v1::LinkRequest>) -> Self::LogsLinkStream;
        exec_link(Streaming<v1::LinkRequest>) -> Self::ExecLinkStream;
        attach_link(Streaming<v1::LinkRequest>) -> Self::AttachLinkStream;
        port_forward_link(Streaming<v1::LinkRequest>) -> Self::PortForwardLinkStream;
        get_usage(v1::GetUsageRequest) -> v1::GetUsageResponse;
        create_token(v1::CreateTokenRequest) -> v1::CreateTokenResponse;
        record_volume(v1::RecordVolumeRequest) -> v1::RecordVolumeResponse;
        renew_leases(v1::RenewLeasesRequest) -> v1::RenewLeasesResponse;
    }

    async fn stream(
        &self,
        request: Request<Streaming<v1::AgentFrame>>,
    ) -> Result<Response<Self::StreamStream>, Status> {
        let mut frames = request.into_inner();
        let (input, receiver) = mpsc::channel(8);
        let heard = self.heard.clone();
        tokio::spawn(async move {
            let mut end = None;
            // If the agent resets the stream instead of closing it, this panics and the test times
            // out.
            while let Some(v1::AgentFrame { frame: Some(frame) }) = frames.message().await.unwrap()
            {
                match frame {
                    Frame::Output(v1::Output { data: Some(Data::Stdout(data)) }) => {
                        heard.lock().log.extend_from_slice(&data);
                    }
                    Frame::Failure(failure) => end = Some(failure.message),
                    _ => {}
                }
            }
            heard.lock().log_end = Some(end.unwrap_or_default());
            drop(input);
        });
        Ok(Response::new(ReceiverStream::new(receiver)))
    }

    async fn session(
        &self,
        request: Request<Streaming<v1::AgentMessage>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        self.heard.lock().sessions += 1;
        if let Some(refusal) = self.heard.lock().refusal.clone() {
            return Err(refusal);
        }
        let (out, receiver) = mpsc::channel(64);
        let mut incoming = request.into_inner();
        let heard = self.heard.clone();
        let accepts_cursor = !heard.lock().is_too_old;
        let welcome = ToAgent::Welcome(v1::Welcome {
            cluster_id: self.cluster.clone(),
            master_name: "m1".into(),
            heartbeat_interval_ms: 100,
            leadership: Some(v1::Leadership {
                self_ready: true,
                accepts_cursor,
                ..Default::default()
            }),
            master_urls: vec![self.url.clone()],
            ..v1::Welcome::default()
        });
        out.send(Ok(v1::MasterMessage { message: Some(welcome) })).await.unwrap();
        tokio::spawn(async move {
            while let Ok(Some(v1::AgentMessage { message: Some(message) })) =
                incoming.message().await
            {
                match message {
                    FromAgent::Register(register) => {
                        let older = {
                            let mut heard = heard.lock();
                            heard.registered = serde_json::from_slice(&register.node_json).ok();
                            heard.calm = 0;
                            heard.out.replace(out.clone())
                        };
                        // Like a real master, allow only one session per node.
                        if let Some(older) = older {
                            let _ = older.send(Err(Status::unavailable("a newer session"))).await;
                        }
                    }
                    FromAgent::Heartbeat(_) => {
                        let mut heard = heard.lock();
                        heard.heartbeats += 1;
                        heard.calm += 1;
                    }
                    FromAgent::Status(batch) => {
                        for pod in batch.pods {
                            let status = serde_json::from_slice(&pod.status_json).unwrap();
                            heard.lock().statuses.push((pod.name, status, pod.terminated));
                        }
                        let ack = v1::StatusAck { sequence: batch.sequence, ..Default::default() };
                        let message = Some(ToAgent::StatusAck(ack));
                        let _ = out.send(Ok(v1::MasterMessage { message })).await;
                    }
                    FromAgent::Usage(_) | FromAgent::Holding(_) | FromAgent::Probes(_) => {}
                }
            }
            heard.lock().out.take_if(|current| current.same_channel(&out));
        });
        Ok(Response::new(ReceiverStream::new(receiver)))
    }
}

/// A test cluster of one mock master and one real agent. Removes its containers on drop.
pub struct Cluster {
    pub id: String,
    cidr: String,
    heard: Arc<Mutex<Received>>,
    url: String,
    server: CancellationToken,
    folder: tempfile::TempDir,
    agent: Option<(CancellationToken, tokio::task::JoinHandle<Result<(), AgentError>>)>,
    /// The term, revision and incarnation that the master sends with assignments.
    pub term: u64,
    pub revision: u64,
    pub incarnation: Option<u64>,
}

impl Cluster {
    /// Starts a mock master and an agent with its own pod subnet.
    pub async fn start(name: &str, subnet: u8) -> Self {
        Self::start_at("127.0.0.1", name, subnet).await
    }

    /// Like `start`, but the agent reaches the master through `host`, while the master advertises
    /// its IP address.
    pub async fn start_at(host: &str, name: &str, subnet: u8) -> Self {
        build_image();
        let id = format!("{name}-{}", std::process::id());
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let url = format!("http://{host}:{}", address.port());
        let heard: Arc<Mutex<Received>> = Arc::default();
        let named = format!("http://{address}");
        let service = Service { cluster: id.clone(), url: named, heard: heard.clone() };
        let server = CancellationToken::new();
        let stop = server.clone();
        tokio::spawn(async move {
            let serving = tonic::transport::Server::builder()
                .add_service(NodesServer::new(service))
                .serve_with_incoming(TcpListenerStream::new(listener));
            stop.run_until_cancelled(serving).await
        });
        let mut cluster = Self {
            id,
            cidr: format!("10.199.{subnet}.0/24"),
            heard,
            url,
            server,
            folder: tempfile::tempdir().unwrap(),
            agent: None,
            term: 1,
            revision: 1,
            incarnation: None,
        };
        cluster.start_agent();
        cluster.until("registered", |heard| heard.registered.is_some()).await;
        cluster
    }

    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    pub fn start_agent(&mut self) {
        let (masters, folder) = (vec![self.url.clone()], self.folder().to_owned());
        let mut options = AgentOptions::new("n1", masters, folder, [127, 0, 1, 9].into());
        options.log_dir = self.folder.path().join("log");
        let cancel = CancellationToken::new();
        let task = tokio::spawn(quorate_agent::run(options, cancel.clone()));
        self.agent = Some((cancel, task));
    }

    pub async fn stop_agent(&mut self) {
        let (cancel, task) = self.agent.take().unwrap();
        cancel.cancel();
        task.await.unwrap().unwrap();
        self.heard.lock().registered = None;
        self.heard.lock().statuses.clear();
    }

    /// Starts the agent's shutdown, and waits until the master has received `heartbeats` more
    /// heartbeats.
    pub async fn end_agent(&self, heartbeats: u64) {
        let (cancel, _) = self.agent.as_ref().unwrap();
        cancel.cancel();
        let before = self.heard.lock().heartbeats;
        self.until("heard", |heard| heard.heartbeats >= before + heartbeats).await;
    }

    /// Waits for `heartbeats` consecutive heartbeats without a new registration.
    pub async fn calm(&self, heartbeats: u64) {
        self.until("calm", |heard| heard.calm >= heartbeats).await;
    }

    /// Makes the master reject new sessions with `refusal`, or accept them if it is `None`.
    pub fn refuse(&self, refusal: Option<Status>) {
        self.heard.lock().refusal = refusal;
    }

    /// Makes the master a leader of release 0.3, for new sessions.
    pub fn downgrade(&self) {
        self.heard.lock().is_too_old = true;
    }

    /// Waits for the agent to exit on its own, and returns its error.
    pub async fn agent_error(&mut self) -> AgentError {
        let (_cancel, task) = self.agent.take().unwrap();
        let ended = tokio::time::timeout(TEST_TIMEOUT, task).await.expect("the agent runs on");
        ended.unwrap().unwrap_err()
    }

    pub fn sessions(&self) -> u64 {
        self.heard.lock().sessions
    }

    pub async fn until_sessions(&self, count: u64) {
        self.until("connecting again", |heard| heard.sessions >= count).await;
    }

    pub async fn agent_registered(&self) {
        self.until("registered again", |heard| heard.registered.is_some()).await;
    }

    /// Sends the node a full set of assignments.
    pub async fn assign(&mut self, objects: &[Value]) {
        let node = json!({
            "apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"},
            "spec": {"podCIDR": self.cidr},
        });
        let set = objects.iter().chain([&node]).map(|value| v1::Object {
            kind: Some(v1::KindRef {
                api_version: value["apiVersion"].as_str().unwrap().into(),
                kind: value["kind"].as_str().unwrap().into(),
            }),
            namespace: value["metadata"]["namespace"].as_str().unwrap_or_default().into(),
            name: value["metadata"]["name"].as_str().unwrap().into(),
            uid: value["metadata"]["uid"].as_str().unwrap_or_default().into(),
            revision: 1,
            json: serde_json::to_vec(value).unwrap().into(),
            content: None,
        });
        let message = v1::Assignments {
            term: self.term,
            revision: self.revision,
            incarnation: self.incarnation,
            full: true,
            set: set.collect(),
            ..v1::Assignments::default()
        };
        self.send(ToAgent::Assignments(message)).await;
    }

    async fn send(&self, message: ToAgent) {
        self.until("connected", |heard| heard.out.is_some()).await;
        let out = self.heard.lock().out.clone().unwrap();
        out.send(Ok(v1::MasterMessage { message: Some(message) })).await.unwrap();
    }

    async fn until(&self, what: &str, mut done: impl FnMut(&Received) -> bool) {
        let deadline = Instant::now() + TEST_TIMEOUT;
        while !done(&self.heard.lock()) {
            if let Some((_, task)) = &self.agent {
                assert!(!task.is_finished(), "the agent ended; waiting until {what}");
            }
            let statuses = self.heard.lock().statuses.last().cloned();
            assert!(Instant::now() < deadline, "not {what} in time: {statuses:#?}");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Waits until the pod has reported a status that satisfies `good`, and returns it. Earlier
    /// reports count too.
    pub async fn status(
        &self,
        pod: &str,
        what: &str,
        good: impl Fn(&Value, bool) -> bool,
    ) -> Value {
        let mut found = Value::Null;
        self.until(what, |heard| {
            let fits = heard.statuses.iter().rev().find(|(n, s, t)| n == pod && good(s, *t));
            found = fits.map(|(_, status, _)| status.clone()).unwrap_or_default();
            !found.is_null()
        })
        .await;
        found
    }

    pub async fn running(&self, pod: &str) -> Value {
        self.status(pod, "running", |status, _| is_running(status)).await
    }

    pub async fn waiting(&self, pod: &str, container: usize, reason: &str) -> Value {
        let waits = |one: &Value| one["state"]["waiting"]["reason"] == reason;
        self.status(pod, reason, |status, _| waits(&status["containerStatuses"][container])).await
    }

    /// Reads a pod's entire log.
    pub async fn log(&self, pod: &str, options: v1::LogOptions) -> Result<String, String> {
        self.heard.lock().log.clear();
        self.heard.lock().log_end = None;
        let request = v1::StreamRequest {
            id: 1,
            namespace: "default".into(),
            pod: pod.into(),
            uid: pod.into(),
            kind: Some(Kind::Logs(options)),
            ..Default::default()
        };
        self.send(ToAgent::StreamRequest(request)).await;
        self.until("logged", |heard| heard.log_end.is_some()).await;
        let heard = self.heard.lock();
        match heard.log_end.as_deref() {
            Some("") => Ok(String::from_utf8(heard.log.clone()).unwrap()),
            other => Err(other.unwrap_or_default().to_owned()),
        }
    }

    /// Ids of the cluster's containers, running or not.
    pub fn containers(&self) -> Vec<String> {
        let filter = format!("label=quorate.dev/cluster={}", self.id);
        let listed = docker(&["ps", "-aq", "--no-trunc", "--filter", &filter]);
        listed.lines().map(str::to_owned).collect()
    }

    pub async fn until_containers(&self, count: usize) {
        let deadline = Instant::now() + TEST_TIMEOUT;
        while self.containers().len() != count {
            assert!(Instant::now() < deadline, "{:?}, not {count}", self.containers());
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if let Some((cancel, _)) = &self.agent {
            cancel.cancel();
        }
        self.server.cancel();
        // Use a separate thread, because the current one may be driving the test's Tokio runtime.
        let id = self.id.clone();
        let purge = std::thread::spawn(move || {
            let purge = quorate_agent::purge(quorate_agent::DEFAULT_DOCKER, &id, false);
            tokio::runtime::Runtime::new().unwrap().block_on(purge)
        });
        if let Ok(Err(error)) = purge.join() {
            eprintln!("failed to clean up cluster {}: {error}", self.id);
        }
    }
}

/// A pod whose containers each run a shell script. `name` is also its uid, from which containers get
/// their names, so no two tests may use the same.
pub fn pod(name: &str, policy: &str, scripts: &[(&str, &str)]) -> Value {
    let container = |(name, script): &(&str, &str)| {
        json!({
            "name": name, "image": IMAGE, "imagePullPolicy": "Never",
            "command": ["/bin/sh", "-c", script],
            "volumeMounts": [{"name": "shared", "mountPath": "/shared"}],
        })
    };
    let containers: Vec<Value> = scripts.iter().map(container).collect();
    json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": name, "namespace": "default", "uid": name},
        "spec": {
            "restartPolicy": policy, "terminationGracePeriodSeconds": 1,
            "containers": containers, "volumes": [{"name": "shared", "emptyDir": {}}],
            "automountServiceAccountToken": false,
        },
    })
}

//! Tests of node sessions, using a fake agent.

use quorate_client::v1::agent_frame::Frame;
use quorate_client::v1::agent_message::Message as ToMaster;
use quorate_client::v1::master_message::Message as FromMaster;
use quorate_client::v1::nodes_client::NodesClient;
use quorate_client::v1::stream_request::Kind;
use quorate_client::v1::{input, output};
use quorate_client::{Code, v1};
use quorate_objects::kinds;
use quorate_proto::cursor::Cursor;
use quorate_registry::{Consistency, WriteOptions};
use serde_json::json;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tonic::transport::Channel;

use crate::agent::{self, NodeSession};
use crate::master::{CLUSTER, Master, config_map, pod, soon};

fn register(node: &str, incarnation: u64) -> v1::Register {
    let node_json = json!({
        "metadata": {"labels": {"zone": "a"}},
        "status": {"capacity": {"cpu": "2"}, "allocatable": {"cpu": "2"}},
    });
    v1::Register { incarnation, ..agent::register(node, &node_json) }
}

pub async fn session(master: &Master, incarnation: u64) -> NodeSession {
    NodeSession::open(master, register("n1", incarnation)).await.unwrap()
}

pub async fn assignments(session: &mut NodeSession) -> v1::Assignments {
    loop {
        if let FromMaster::Assignments(a) = soon("assignments", session.next()).await.unwrap() {
            return a;
        }
    }
}

/// Reads assignments until one sets the object named `wanted`.
async fn set(session: &mut NodeSession, wanted: &str) -> v1::Object {
    loop {
        let assignments = assignments(session).await;
        if let Some(object) = assignments.set.into_iter().find(|object| object.name == wanted) {
            return object;
        }
    }
}

async fn removed(session: &mut NodeSession, wanted: &str) {
    while !assignments(session).await.removed.iter().any(|key| key.name == wanted) {}
}

#[tokio::test]
async fn node_receives_full_assignments_then_deltas() {
    let master = Master::start().await;
    let registry = &master.registry;
    let options = WriteOptions::default();
    master.create(config_map("used", "1")).await;
    master.create(config_map("unused", "1")).await;
    master.create(pod("other", Some("n2"))).await;
    let mut own = pod("own", Some("n1"));
    own["spec"]["volumes"] = json!([{"name": "v", "configMap": {"name": "used"}}]);
    master.create(own).await;

    let mut session = session(&master, 1).await;
    assert_eq!(session.welcome.cluster_id, CLUSTER);
    let full = assignments(&mut session).await;
    assert!(full.full && full.term == 1);
    let names: Vec<_> = full.set.iter().map(|object| object.name.as_str()).collect();
    assert!(["used", "own", "n1"].iter().all(|name| names.contains(name)), "{names:?}");
    assert!(!names.contains(&"unused") && !names.contains(&"other"), "{names:?}");
    let node = registry.get(&kinds::NODE, "", "n1", Consistency::Linearizable).await.unwrap();
    assert_eq!(node.labels()["zone"], "a");
    assert_eq!(node.value()["status"]["capacity"]["cpu"], "2");

    master.create(pod("later", Some("n1"))).await;
    set(&mut session, "later").await;
    let mut changed = config_map("used", "2");
    changed["metadata"]["labels"] = json!({});
    registry.update(changed, &options).await.unwrap();
    set(&mut session, "used").await;
    let now = quorate_registry::DeleteOptions { grace_seconds: Some(0), ..Default::default() };
    registry.delete(&kinds::POD, "default", "own", &now).await.unwrap();
    removed(&mut session, "own").await;
    assert!(registry.heartbeats().last("n1").is_some());
}

#[tokio::test]
async fn node_learns_whether_to_keep_secrets_and_no_other_setting() {
    let (master, options) = (Master::start().await, WriteOptions::default());
    let config = |keep: bool| {
        json!({"apiVersion": "quorate.dev/v1", "kind": "ClusterConfig",
            "metadata": {"name": "cluster"}, "spec": {"keepSecretsOnNodes": keep}})
    };
    let mut session = session(&master, 1).await;
    assert!(!assignments(&mut session).await.keep_secrets);
    let mut off = config(false);
    let created = master.create(config(true)).await;
    off["metadata"]["resourceVersion"] = json!(created.revision.to_string());
    while !assignments(&mut session).await.keep_secrets {}

    let mut session = self::session(&master, 2).await;
    let full = assignments(&mut session).await;
    assert!(full.keep_secrets && full.set.iter().all(|object| object.name != "cluster"));
    master.registry.update(off, &options).await.unwrap();
    while assignments(&mut session).await.keep_secrets {}
}

#[tokio::test]
async fn agent_reporting_held_objects_receives_delta() {
    let master = Master::start().await;
    let registry = &master.registry;
    let options = WriteOptions::default();
    for name in ["used", "deleted", "unused"] {
        master.create(config_map(name, "1")).await;
    }
    let mut own = pod("own", Some("n1"));
    own["spec"]["volumes"] = json!([
        {"name": "v", "configMap": {"name": "used"}},
        {"name": "w", "configMap": {"name": "deleted"}},
    ]);
    master.create(own).await;
    master.create(pod("moved", Some("n2"))).await;
    master.create(pod("changed", Some("n1"))).await;
    master.create(pod("new", Some("n1"))).await;
    master.create(pod("ahead", Some("n1"))).await;
    let read = |kind, name| registry.get(kind, "default", name, Consistency::Linearizable);
    let mut objects = Vec::new();
    for (kind, name) in [
        (&kinds::POD, "own"),
        (&kinds::POD, "moved"),
        (&kinds::POD, "changed"),
        (&kinds::POD, "ahead"),
        (&kinds::CONFIG_MAP, "used"),
        (&kinds::CONFIG_MAP, "deleted"),
        (&kinds::CONFIG_MAP, "unused"),
    ] {
        let object = read(kind, name).await.unwrap();
        objects.push(v1::Held {
            kind: Some(v1::KindRef { api_version: "v1".into(), kind: kind.kind.into() }),
            namespace: "default".into(),
            name: name.into(),
            uid: object.uid().into(),
            // The agent's copy is newer than the store's, as after recovery from a lagging master.
            revision: object.revision + u64::from(name == "ahead"),
        });
    }
    objects.push(v1::Held { name: "gone".into(), uid: "of-gone".into(), ..objects[0].clone() });
    registry.delete(&kinds::CONFIG_MAP, "default", "deleted", &Default::default()).await.unwrap();
    let mut changed = read(&kinds::POD, "changed").await.unwrap().value();
    changed["metadata"]["labels"] = json!({"a": "b"});
    registry.update(changed, &options).await.unwrap();

    let mut incarnation = 0;
    let first = loop {
        incarnation += 1;
        let mut session = session(&master, incarnation).await;
        let cursor = Cursor::default().encode();
        session.holding = Some(v1::Holding { term: 1, objects: objects.clone(), cursor });
        let first = assignments(&mut session).await;
        // The master sends the full set if the agent's `Holding` message arrives too late, so
        // retry.
        if !first.full || incarnation == 5 {
            break first;
        }
    };
    assert!(first.complete && !first.full);
    let mut set: Vec<_> = first.set.iter().map(|object| object.name.as_str()).collect();
    set.sort_unstable();
    assert_eq!(set, ["ahead", "changed", "n1", "new"]);
    let mut removed: Vec<_> = first.removed.iter().map(|key| key.name.as_str()).collect();
    removed.sort_unstable();
    assert_eq!(removed, ["deleted", "gone", "moved", "unused"]);
}

#[tokio::test]
async fn cursor_replaces_the_list_of_services() {
    let master = Master::start().await;
    let mut first = session(&master, 1).await;
    let mut objects = assignments(&mut first).await.set;
    objects.retain(|object| Cursor::covers(&object.kind.as_ref().unwrap().kind));
    for name in ["kept", "deleted"] {
        let service = json!({"apiVersion": "v1", "kind": "Service",
            "metadata": {"name": name, "namespace": "default"}, "spec": {"ports": [{"port": 80}]}});
        master.create(service).await;
        objects.push(set(&mut first, name).await);
    }
    let mut cursor = Cursor::default();
    objects.iter().for_each(|object| cursor.insert(&object.json));
    let options = Default::default();
    master.registry.delete(&kinds::SERVICE, "default", "deleted", &options).await.unwrap();
    removed(&mut first, "deleted").await;

    let resume = async |cursor: Cursor| {
        let mut session = session(&master, 1).await;
        session.holding = Some(v1::Holding { cursor: cursor.encode(), ..Default::default() });
        assignments(&mut session).await
    };
    let mut delta = resume(cursor).await;
    // A `Holding` that arrives too late gets the full set.
    if delta.full {
        delta = resume(cursor).await;
    }
    assert!(delta.complete && !delta.full && delta.set.iter().all(|object| object.name != "kept"));
    assert_eq!(delta.removed[0].name, "deleted");
    cursor.insert(b"of another cluster");
    let all = resume(cursor).await;
    assert!(all.full && all.set.iter().any(|object| object.name == "kept"));
}

#[tokio::test]
async fn missing_held_objects_report_triggers_full_sync() {
    let master = Master::start().await;
    let mut session = session(&master, 1).await;
    session.holding = None;
    let first = assignments(&mut session).await;
    assert!(first.complete && first.full);
}

#[tokio::test]
async fn status_reports_update_and_remove_pods() {
    let master = Master::start().await;
    let registry = &master.registry;
    master.create(pod("p", Some("n1"))).await;
    let mut session = session(&master, 1).await;
    let uid = set(&mut session, "p").await.uid;
    let pods = vec![report("p", &uid, false), report("p", "of-an-older-pod", false)];
    assert_eq!(acknowledged(&mut session, 1, pods).await, Vec::<String>::new());
    let pod = registry.get(&kinds::POD, "default", "p", Consistency::Linearizable).await.unwrap();
    assert_eq!(pod.value()["status"]["phase"], "Running");

    // A terminating pod remains until its node reports that it has terminated.
    let deleted = registry.delete(&kinds::POD, "default", "p", &Default::default()).await.unwrap();
    assert!(!deleted.gone);
    let last = vec![report("p", &uid, true)];
    assert_eq!(acknowledged(&mut session, 2, last).await, Vec::<String>::new());
    let gone = registry.get(&kinds::POD, "default", "p", Consistency::Linearizable).await;
    assert!(gone.unwrap_err().is_not_found());

    // A master that has lost leadership writes nothing and asks the agent to retry.
    master.store.step_down();
    let retry = acknowledged(&mut session, 3, vec![report("p", &uid, false)]).await;
    assert_eq!(retry, vec![uid]);
}

#[tokio::test]
async fn agent_cannot_update_other_nodes_pods() {
    let master = Master::start().await;
    let registry = &master.registry;
    let own = master.create(pod("own", Some("n1"))).await;
    let far = master.create(pod("far", Some("n2"))).await;
    let read = |name| registry.get(&kinds::POD, "default", name, Consistency::Linearizable);
    let mut session = session(&master, 1).await;
    // A report without a UID is ignored, because it could refer to any pod of that name.
    let pods = vec![report("far", far.uid(), false), report("own", "", false)];
    assert_eq!(acknowledged(&mut session, 1, pods).await, Vec::<String>::new());
    let now = [read("own").await.unwrap().revision, read("far").await.unwrap().revision];
    assert_eq!(now, [own.revision, far.revision], "nothing is written");

    registry.delete(&kinds::POD, "default", "far", &Default::default()).await.unwrap();
    let last = vec![report("far", far.uid(), true)];
    assert_eq!(acknowledged(&mut session, 2, last).await, Vec::<String>::new());
    assert!(read("far").await.unwrap().is_deleting(), "its own node has not let it go");
}

fn report(name: &str, uid: &str, terminated: bool) -> v1::PodStatus {
    v1::PodStatus {
        namespace: "default".into(),
        name: name.into(),
        uid: uid.into(),
        status_json: json!({"phase": "Running"}).to_string().into(),
        terminated,
    }
}

async fn acknowledged(
    session: &mut NodeSession,
    sequence: u64,
    pods: Vec<v1::PodStatus>,
) -> Vec<String> {
    let batch = v1::StatusBatch { sequence, pods, ..Default::default() };
    session.send(ToMaster::Status(batch)).await.unwrap();
    loop {
        if let FromMaster::StatusAck(ack) = soon("ack", session.next()).await.unwrap() {
            assert_eq!(ack.sequence, sequence);
            return ack.retry_uids;
        }
    }
}

#[tokio::test]
async fn new_term_resends_full_assignments() {
    let master = Master::start().await;
    let mut session = session(&master, 1).await;
    assert_eq!(assignments(&mut session).await.term, 1);
    master.store.step_down();
    master.store.set_term(7);
    loop {
        let next = assignments(&mut session).await;
        if next.term == 7 {
            assert!(next.full, "the first of a term is full");
            return;
        }
    }
}

#[tokio::test]
async fn rejects_older_and_foreign_cluster_agents() {
    let master = Master::start().await;
    let mut old = session(&master, 1).await;
    let _new = session(&master, 2).await;
    let error = loop {
        if let Err(error) = soon("the end", old.next()).await {
            break error;
        }
    };
    assert_eq!((error.code, error.reason.as_str()), (Code::Aborted, "Displaced"), "{error:?}");
    assert!(error.message.contains("newer agent"), "{error}");
    let late = NodeSession::open(&master, register("n1", 1)).await.err().unwrap();
    assert_eq!(late.reason, "Displaced", "{late:?}");

    let foreign = v1::Register { cluster_id: "another".into(), ..register("n9", 1) };
    let error = NodeSession::open(&master, foreign).await.err().unwrap();
    assert_eq!(error.code, Code::FailedPrecondition, "{error:?}");
    assert!(error.message.contains("another") && error.message.contains(CLUSTER), "{error}");
}

/// The agent's end of a stream that the master requested.
pub struct Stream {
    pub request: v1::StreamRequest,
    frames: mpsc::Sender<v1::AgentFrame>,
    input: Streaming<v1::Input>,
}

impl Stream {
    pub async fn open(master: &Master, session: &mut NodeSession) -> Self {
        let request = loop {
            let message = soon("a stream", session.next()).await.unwrap();
            if let FromMaster::StreamRequest(request) = message {
                break request;
            }
        };
        let mut client = raw_client(master).await;
        let (frames, receiver) = mpsc::channel(8);
        let open = v1::StreamOpen { node_name: "n1".into(), id: request.id };
        frames.send(frame(Frame::Open(open))).await.unwrap();
        let input = client.stream(ReceiverStream::new(receiver)).await.unwrap().into_inner();
        Self { request, frames, input }
    }

    pub async fn say(&self, data: output::Data) {
        let output = v1::Output { data: Some(data) };
        self.frames.send(frame(Frame::Output(output))).await.unwrap();
    }

    pub async fn fail(&self, reason: &str, message: &str) {
        let failure = v1::StreamFailure { reason: reason.into(), message: message.into() };
        self.frames.send(frame(Frame::Failure(failure))).await.unwrap();
    }

    /// Ends the output, and waits for the master to close the call.
    pub async fn finish(self) {
        let Self { frames, mut input, .. } = self;
        drop(frames);
        let _ = soon("the end", input.message()).await;
    }

    pub async fn hear(&mut self) -> Option<input::Data> {
        let input = soon("input", self.input.message()).await.unwrap()?;
        input.data
    }
}

/// For the calls that are not resumable, which the Rust client does not make.
async fn raw_client(master: &Master) -> NodesClient<Channel> {
    NodesClient::connect(master.url()).await.unwrap()
}

/// A request stream that begins with `first`, and the sender of its further messages.
fn requests<T>(first: T) -> (mpsc::Sender<T>, ReceiverStream<T>) {
    let (sender, receiver) = mpsc::channel(8);
    assert!(sender.try_send(first).is_ok());
    (sender, ReceiverStream::new(receiver))
}

async fn next_output(call: &mut Streaming<v1::Output>) -> Option<output::Data> {
    soon("output", call.message()).await.unwrap()?.data
}

fn frame(frame: Frame) -> v1::AgentFrame {
    v1::AgentFrame { frame: Some(frame) }
}

/// A master with pod `p` on node n1, and that node's session.
pub async fn with_pod() -> (Master, NodeSession) {
    let master = Master::start().await;
    master.create(pod("p", Some("n1"))).await;
    master.create(pod("waiting", None)).await;
    master.create(pod("far", Some("n2"))).await;
    let session = session(&master, 1).await;
    (master, session)
}

#[tokio::test]
async fn logs_stream_until_either_side_closes() {
    let (master, mut session) = with_pod().await;
    let mut client = raw_client(&master).await;
    let request = v1::LogsRequest { namespace: "default".into(), pod: "p".into(), options: None };
    let read = client.logs(request.clone());
    let (log, mut stream) = tokio::join!(read, Stream::open(&master, &mut session));
    let mut log = log.unwrap().into_inner();
    let Some(Kind::Logs(options)) = &stream.request.kind else { panic!("{:?}", stream.request) };
    assert_eq!((stream.request.pod.as_str(), options.container.as_str()), ("p", "main"));
    stream.say(output::Data::Stdout("one\n".into())).await;
    assert_eq!(soon("one", log.message()).await.unwrap().unwrap().data, "one\n");
    drop(log);
    assert_eq!(stream.hear().await, None, "the reader has gone");

    let (log, stream) = tokio::join!(client.logs(request), Stream::open(&master, &mut session));
    drop(stream);
    assert_eq!(soon("the end", log.unwrap().into_inner().message()).await.unwrap(), None);
}

#[tokio::test]
async fn stream_errors_explain_the_cause() {
    let (master, mut session) = with_pod().await;
    let client = master.client();
    let refused = async |pod: &str, container: &str| {
        let options = v1::LogOptions { container: container.into(), ..Default::default() };
        client.logs("default", pod, options).await.err().unwrap()
    };
    assert!(refused("none", "").await.is_not_found());
    assert!(refused("p", "sidecar").await.message.contains("main"));
    assert!(refused("waiting", "").await.message.contains("not scheduled"));
    let far = refused("far", "").await;
    assert!(far.message.contains("n2") && far.reason == "NodeNotConnected", "{far:?}");
    let nothing = client.exec("default", "p", v1::ExecOptions::default()).await.err().unwrap();
    assert!(nothing.message.contains("no command"), "{nothing}");
    let port = v1::PortForwardOptions { port: 70_000 };
    let port = client.port_forward("default", "p", port).await.err().unwrap();
    assert!(port.message.contains("70000"), "{port}");

    let options = Some(v1::AttachOptions::default());
    let start = v1::AttachStart { namespace: "default".into(), pod: "p".into(), options };
    let message = Some(v1::attach_request::Message::Start(start));
    let (_input, request) = requests(v1::AttachRequest { message });
    let mut raw = raw_client(&master).await;
    let (attached, stream) = tokio::join!(raw.attach(request), Stream::open(&master, &mut session));
    stream.fail("NotFound", "no such").await;
    let error = soon("an error", attached.unwrap().into_inner().message()).await.unwrap_err();
    assert_eq!((error.code(), error.message()), (Code::NotFound, "no such"));
}

#[tokio::test]
async fn exec_carries_input_output_and_the_exit_code() {
    use v1::exec_request::Message;
    let (master, mut session) = with_pod().await;
    let mut client = raw_client(&master).await;
    let options =
        Some(v1::ExecOptions { command: vec!["cat".into()], stdin: true, ..Default::default() });
    let start = v1::ExecStart { namespace: "default".into(), pod: "p".into(), options };
    let (sender, request) = requests(v1::ExecRequest { message: Some(Message::Start(start)) });
    let (exec, mut stream) =
        tokio::join!(client.exec(request), Stream::open(&master, &mut session));
    let mut exec = exec.unwrap().into_inner();
    let Some(Kind::Exec(options)) = &stream.request.kind else { panic!("{:?}", stream.request) };
    assert_eq!((options.container.as_str(), options.command.len()), ("main", 1));

    let resize = input::Data::Resize(v1::TerminalSize { columns: 80, rows: 25 });
    for data in [input::Data::Stdin("hello".into()), resize, input::Data::End(true)] {
        let message = Some(Message::Input(v1::Input { data: Some(data.clone()) }));
        sender.send(v1::ExecRequest { message }).await.unwrap();
        assert_eq!(stream.hear().await, Some(data));
    }
    for data in [output::Data::Stderr("oops".into()), output::Data::Exit(v1::Exit { code: 3 })] {
        stream.say(data.clone()).await;
        assert_eq!(next_output(&mut exec).await, Some(data));
    }
    drop(stream);
    assert_eq!(next_output(&mut exec).await, None);
}

#[tokio::test]
async fn port_forward_closes_when_either_side_disconnects() {
    let (master, mut session) = with_pod().await;
    let mut client = raw_client(&master).await;
    let options = Some(v1::PortForwardOptions { port: 80 });
    let start = v1::PortForwardStart { namespace: "default".into(), pod: "p".into(), options };
    let message = Some(v1::port_forward_request::Message::Start(start));
    let first = v1::PortForwardRequest { message };
    let (sender, request) = requests(first.clone());
    let forward = client.port_forward(request);
    let (forward, mut stream) = tokio::join!(forward, Stream::open(&master, &mut session));
    drop((forward.unwrap(), sender));
    // The end of the caller's input may arrive before the reset of its call.
    while let Some(data) = stream.hear().await {
        assert_eq!(data, input::Data::End(true));
    }

    let (_sender, request) = requests(first);
    let forward = client.port_forward(request);
    let (forward, stream) = tokio::join!(forward, Stream::open(&master, &mut session));
    let mut forward = forward.unwrap().into_inner();
    // The stream must survive a session replacement, which happens when an agent renews its
    // certificate.
    drop(session);
    let _next = self::session(&master, 1).await;
    let data = output::Data::Stdout("still here".into());
    stream.say(data.clone()).await;
    assert_eq!(next_output(&mut forward).await, Some(data));
    drop(stream);
    let end = soon("the end", forward.message()).await;
    assert!(!matches!(end, Ok(Some(_))), "{end:?}");
}

#[tokio::test]
async fn heartbeat_covers_all_nodes_in_process() {
    let master = Master::start().await;
    let of = |node: &str| v1::Register { process: "p".into(), ..register(node, 1) };
    let one = NodeSession::open(&master, of("h-0")).await.unwrap();
    let _two = NodeSession::open(&master, of("h-1")).await.unwrap();
    let _other = NodeSession::open(&master, register("n1", 1)).await.unwrap();
    let last = |node: &str| master.registry.heartbeats().last(node).unwrap();
    let other = last("n1");
    let beat = ToMaster::Heartbeat(v1::Heartbeat { sequence: 1 });
    for said in [beat, ToMaster::Usage(v1::UsageReport::default())] {
        let before = last("h-1");
        let heard = async {
            while last("h-1") == before {
                one.send(said.clone()).await.unwrap();
                tokio::time::sleep(std::time::Duration::from_millis(5)).await;
            }
        };
        soon("the other node of the process was heard", heard).await;
    }
    assert_eq!(last("n1"), other);
}

#[tokio::test]
async fn usage_metrics_are_dropped_when_session_ends() {
    let master = Master::start().await;
    let gone = session(&master, 1).await;
    let usage = |cpu| Some(v1::Usage { cpu_nanocores: cpu, memory_bytes: 7 });
    let container = v1::ContainerUsage { name: "main".into(), usage: usage(5) };
    let pod = v1::PodUsage {
        namespace: "default".into(),
        name: "p".into(),
        containers: vec![container],
        ..Default::default()
    };
    let report = v1::UsageReport { node: usage(9), pods: vec![pod], ..Default::default() };
    gone.send(ToMaster::Usage(report.clone())).await.unwrap();
    let metrics = master.registry.metrics();
    let until = async |there: bool| {
        while metrics.pod("default", "p").is_some() != there {
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
    };
    soon("a measurement", until(true)).await;
    let (pod, node) = metrics.pod("default", "p").unwrap();
    assert_eq!((pod.containers[0].1.cpu_nanocores, node.node.cpu_nanocores), (5, 9));
    let told = master.client().usage().await.unwrap();
    assert_eq!((told[0].name.as_str(), told.len()), ("n1", 1));
    assert_eq!(told[0].report.as_ref().unwrap().pods[0].containers[0].usage, usage(5));
    drop(gone);
    soon("no measurement", until(false)).await;

    let ended = session(&master, 2).await;
    ended.send(ToMaster::Usage(report)).await.unwrap();
    soon("a measurement", until(true)).await;
    // The master closes a session if the agent registers on it a second time.
    ended.send(ToMaster::Register(register("n1", 2))).await.unwrap();
    soon("no measurement", until(false)).await;
}

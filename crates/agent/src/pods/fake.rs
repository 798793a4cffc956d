//! Fake in-memory container runtime, for unit tests of the code that uses the `Runtime` trait.
#![allow(clippy::unwrap_used, clippy::expect_used)]

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::{BoxStream, StreamExt};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use parking_lot::Mutex;
use quorate_assignments::{Assignments, SharedLookup};
use quorate_proto::v1;
use quorate_runtime::{
    Attached, ContainerInfo, ContainerSpec, Credentials, ExecSpec, ImageError, ImageInfo, Io,
    LogQuery, Output, PodRef, Process, Resources, Role, RunState, Runtime, RuntimeError,
    RuntimeInfo, Sample, SandboxSpec, StoredImage, VolumeSpec,
};
use serde_json::{Value, json};

#[derive(Default)]
pub(crate) struct State {
    pub(crate) records: Vec<ContainerInfo>,
    pub(crate) missing_images: BTreeSet<String>,
    pub(crate) stopped: Vec<String>,
    pub(crate) down: bool,
    /// Number of `list` calls, including those made while `down`.
    pub(crate) looks: usize,
    pub(crate) exec_code: i32,
    /// Until when the engine is still starting an exec's process.
    pub(crate) exec_starts_at: Option<tokio::time::Instant>,
    /// Makes execs never exit.
    pub(crate) exec_runs: bool,
    /// How long an exec's output stream stays open.
    pub(crate) exec_takes: Duration,
    pub(crate) exec_output: Vec<Bytes>,
    /// Makes starting an exec time out.
    pub(crate) exec_stuck: bool,
    /// Number of `exec` calls.
    pub(crate) execs: usize,
    /// How long a container takes to stop, capped by its grace period.
    pub(crate) stop_takes: Duration,
    /// The grace period of every `stop` call.
    pub(crate) graces: Vec<Duration>,
    /// Makes `info` and `events` hang forever.
    pub(crate) hangs: bool,
    /// Every successful `update`: the container id and the new limits.
    pub(crate) updates: Vec<(String, Resources)>,
    /// Makes `update` fail with this message.
    pub(crate) update_error: Option<String>,
    /// The spec of every container that was started.
    pub(crate) container_specs: Vec<ContainerSpec>,
    environments: BTreeMap<String, Vec<String>>,
    next: u32,
}

/// The fake runtime. Containers run until they are stopped or the test calls `exit`.
#[derive(Default)]
pub(crate) struct Fake {
    pub(crate) state: Mutex<State>,
}

impl Fake {
    pub(crate) fn exit(&self, container: &str, code: i32) {
        let mut state = self.state.lock();
        let record = state.records.iter_mut().find(|r| r.container == container && r.is_running());
        end(record.unwrap(), code);
    }

    pub(crate) fn records(&self) -> Vec<ContainerInfo> {
        self.state.lock().records.clone()
    }

    fn check(&self) -> Result<(), RuntimeError> {
        if self.state.lock().down {
            return Err(RuntimeError::Unavailable("down".into()));
        }
        Ok(())
    }
}

fn end(record: &mut ContainerInfo, code: i32) {
    (record.state, record.exit_code) = (RunState::Exited, code);
    record.finished_at = Some(quorate_objects::time::timestamp());
}

pub(crate) fn parse<T: serde::de::DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

/// A cache of these objects. With `complete`, a leader has confirmed it.
pub(crate) fn assignments(objects: &[Value], complete: bool) -> Assignments {
    let object = |one: &Value| v1::Object { json: one.to_string().into(), ..Default::default() };
    let (mut all, set) = (Assignments::default(), objects.iter().map(object).collect());
    all.apply(v1::Assignments { term: 1, complete, set, ..Default::default() }).unwrap();
    all
}

pub(crate) fn lookup(objects: &[Value]) -> SharedLookup {
    SharedLookup(Arc::new(assignments(objects, false).into()))
}

/// Builds the record of a running container.
pub(crate) fn record(uid: &str, role: Role, container: &str, attempt: u32) -> ContainerInfo {
    ContainerInfo {
        id: format!("{uid}-{}-{container}-{attempt}", role.as_str()),
        pod: PodRef { namespace: "default".into(), name: uid.into(), uid: uid.into() },
        role,
        container: container.into(),
        attempt,
        sandbox: if role == Role::Sandbox { String::new() } else { format!("{uid}-sandbox--0") },
        grace: 1,
        image: "img:1".into(),
        image_id: "sha256:1".into(),
        state: RunState::Running,
        started_at: Some(Timestamp::UNIX_EPOCH),
        ip: (role == Role::Sandbox).then(|| "10.1.0.2".parse().unwrap()),
        ..ContainerInfo::default()
    }
}

/// Builds a pod with the named containers, all with image `img:1`.
pub(crate) fn pod(uid: &str, policy: &str, containers: &[&str]) -> Pod {
    let containers: Vec<_> =
        containers.iter().map(|name| json!({"name": name, "image": "img:1"})).collect();
    parse(json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": uid, "namespace": "default", "uid": uid},
        "spec": {"restartPolicy": policy, "containers": containers,
            "automountServiceAccountToken": false},
    }))
}

/// The pod `p` with the container `a` and these init containers.
pub(crate) fn with_inits(policy: &str, inits: Value) -> Pod {
    let mut pod = pod("p", policy, &["a"]);
    pod.spec.as_mut().unwrap().init_containers = parse(inits);
    pod
}

pub(crate) fn sidecar() -> Value {
    json!({"name": "s", "image": "img:1", "restartPolicy": "Always"})
}

/// The record of an exited container of the pod `p`.
pub(crate) fn exited(role: Role, container: &str, attempt: u32, exit_code: i32) -> ContainerInfo {
    ContainerInfo { state: RunState::Exited, exit_code, ..record("p", role, container, attempt) }
}

pub(crate) fn now() -> Timestamp {
    "2026-01-01T00:00:00Z".parse().unwrap()
}

#[async_trait]
impl Runtime for Fake {
    async fn info(&self) -> Result<RuntimeInfo, RuntimeError> {
        let hangs = self.state.lock().hangs;
        if hangs {
            std::future::pending::<()>().await;
        }
        self.check()?;
        Ok(RuntimeInfo { name: "fake".into(), version: "1".into(), ..RuntimeInfo::default() })
    }

    async fn list(&self, pod_uid: Option<&str>) -> Result<Vec<ContainerInfo>, RuntimeError> {
        self.state.lock().looks += 1;
        self.check()?;
        let all = self.records();
        Ok(all.into_iter().filter(|r| pod_uid.is_none_or(|uid| r.pod.uid == uid)).collect())
    }

    async fn start_sandbox(&self, spec: &SandboxSpec) -> Result<(), RuntimeError> {
        self.check()?;
        let mut made = record(&spec.pod.uid, Role::Sandbox, "", spec.attempt);
        made.pod = spec.pod.clone();
        made.ip = spec.address.map(Into::into).or(made.ip);
        self.state.lock().records.push(made);
        Ok(())
    }

    async fn image(&self, image: &str) -> Result<Option<ImageInfo>, RuntimeError> {
        self.check()?;
        Ok((!self.state.lock().missing_images.contains(image)).then(ImageInfo::default))
    }

    async fn pull_image(&self, image: &str, _by: &[Credentials]) -> Result<(), ImageError> {
        self.check()?;
        if self.state.lock().missing_images.contains(image) {
            return Err(ImageError::Pull { image: image.into(), message: "not found".into() });
        }
        Ok(())
    }

    async fn start_container(&self, spec: &ContainerSpec) -> Result<(), RuntimeError> {
        self.check()?;
        let mut state = self.state.lock();
        state.next += 1;
        let mut made = record(&spec.pod.uid, spec.role, &spec.name, spec.attempt);
        made.id = format!("{}-{}", made.id, state.next);
        made.pod = spec.pod.clone();
        made.failures = spec.failures;
        made.sandbox.clone_from(&spec.sandbox);
        made.image.clone_from(&spec.image);
        made.created_at = quorate_objects::time::timestamp();
        made.started_at = Some(quorate_objects::time::timestamp());
        made.resources = spec.resources;
        state.environments.insert(made.id.clone(), spec.env.clone());
        state.records.push(made);
        state.container_specs.push(spec.clone());
        Ok(())
    }

    async fn environment(&self, id: &str) -> Result<Option<Vec<String>>, RuntimeError> {
        let state = self.state.lock();
        Ok(state.records.iter().find(|r| r.id == id).and(state.environments.get(id)).cloned())
    }

    async fn update(&self, id: &str, resources: &Resources) -> Result<(), RuntimeError> {
        self.check()?;
        let mut state = self.state.lock();
        if let Some(message) = &state.update_error {
            return Err(RuntimeError::Failed(message.clone()));
        }
        let record = state.records.iter_mut().find(|r| r.id == id);
        record.ok_or_else(|| RuntimeError::NotFound(id.to_owned()))?.resources = *resources;
        state.updates.push((id.to_owned(), *resources));
        Ok(())
    }

    async fn ensure_volume(&self, spec: &VolumeSpec) -> Result<PathBuf, RuntimeError> {
        self.check().map(|()| PathBuf::from("/volumes").join(&spec.name))
    }

    async fn ensure_network(&self, _cidr: &str) -> Result<(), RuntimeError> {
        self.check()
    }

    async fn remove_image(&self, _name: &str) -> Result<(), RuntimeError> {
        self.check()
    }

    async fn remove_pod_volumes(&self, _pod_uid: &str) -> Result<(), RuntimeError> {
        self.check()
    }

    async fn remove_volume(&self, _name: &str) -> Result<(), RuntimeError> {
        self.check()
    }

    async fn writable_layer_bytes(&self, _id: &str) -> Result<u64, RuntimeError> {
        self.check().map(|()| 0)
    }

    async fn images(&self) -> Result<Vec<StoredImage>, RuntimeError> {
        self.check().map(|()| Vec::new())
    }

    async fn stop(&self, id: &str, grace: Duration) -> Result<(), RuntimeError> {
        self.check()?;
        let takes = {
            let mut state = self.state.lock();
            state.stopped.push(id.to_owned());
            state.graces.push(grace);
            state.stop_takes.min(grace)
        };
        tokio::time::sleep(takes).await;
        let mut state = self.state.lock();
        if let Some(record) = state.records.iter_mut().find(|r| r.id == id) {
            end(record, 143);
        }
        Ok(())
    }

    async fn remove(&self, id: &str) -> Result<(), RuntimeError> {
        self.check()?;
        self.state.lock().records.retain(|r| r.id != id);
        Ok(())
    }

    async fn logs(
        &self,
        _id: &str,
        _query: &LogQuery,
    ) -> Result<BoxStream<'static, Result<Bytes, RuntimeError>>, RuntimeError> {
        Ok(futures::stream::iter([Ok(Bytes::from_static(b"hello\n"))]).boxed())
    }

    async fn exec(&self, _id: &str, _spec: &ExecSpec) -> Result<Attached, RuntimeError> {
        self.check()?;
        let mut state = self.state.lock();
        state.execs += 1;
        if state.exec_stuck {
            return Err(RuntimeError::Timeout("exec"));
        }
        let pieces = state.exec_output.clone().into_iter().map(|piece| Ok((Output::Stdout, piece)));
        let process = Process::Exec("exec".into());
        let written = futures::stream::once(tokio::time::sleep(state.exec_takes));
        let output = written.filter_map(|()| std::future::ready(None));
        let output = output.chain(futures::stream::iter(pieces)).boxed();
        Ok(Attached { process, input: Box::pin(tokio::io::sink()), output })
    }

    async fn exec_started(&self, _exec: &str) -> Result<bool, RuntimeError> {
        self.check()?;
        Ok(self.state.lock().exec_starts_at.is_none_or(|at| at <= tokio::time::Instant::now()))
    }

    async fn exec_result(&self, _exec: &str) -> Result<Option<i32>, RuntimeError> {
        self.check()?;
        let state = self.state.lock();
        Ok((!state.exec_runs).then_some(state.exec_code))
    }

    async fn exec_kill(&self, _exec: &str) -> Result<(), RuntimeError> {
        self.check()
    }

    async fn attach(&self, id: &str, _stdin: bool) -> Result<Attached, RuntimeError> {
        self.exec(id, &ExecSpec::default()).await
    }

    async fn resize(&self, _process: &Process, _cols: u16, _rows: u16) -> Result<(), RuntimeError> {
        self.check()
    }

    async fn connect(&self, _sandbox: &str, _port: u16) -> Result<Box<dyn Io>, RuntimeError> {
        Err(RuntimeError::Failed("nobody listens".into()))
    }

    async fn samples(&self, _ids: &[String]) -> Result<Vec<Sample>, RuntimeError> {
        Ok(Vec::new())
    }

    async fn events(&self) -> Result<BoxStream<'static, String>, RuntimeError> {
        self.info().await?;
        Ok(futures::stream::pending().boxed())
    }
}

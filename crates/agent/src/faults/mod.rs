//! The faults of chaos drills. The agent checks a fault and translates it into actions. A process of
//! its own, `quorate fault`, carries those out and undoes them, whatever happens to the agent.

mod actions;
mod confirm;
mod error;
mod firewall;
mod guard;
mod load;
mod master;
mod process;
mod record;
mod translate;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use k8s_openapi::api::core::v1::Pod;
use nix::sys::signal::Signal;
use quorate_objects::fault::{FaultKind, Scope};
use quorate_objects::names;
use quorate_proto::v1;
use tokio::sync::{Notify, RwLock};
use tracing::warn;

use self::error::FaultError;
pub use self::guard::run_fault;
pub use self::process::FaultMode;
use self::process::Process;
use self::record::{Contact, Record};
use self::translate::Translator;
use crate::AgentOptions;
use crate::pods::context::Context;
use crate::pods::fencing::{files, leases};

/// Name of the directory, in the agent's memory directory, with one subdirectory per fault.
const DIR: &str = "faults";
const SWEEP_INTERVAL: Duration = Duration::from_millis(250);
/// A fault's process that has not finished this long after its deadline is replaced.
const OVERDUE: Duration = Duration::from_secs(5);
/// Limit on a node's concurrent faults, and so on their processes.
const MAX_FAULTS: usize = 200;

pub struct Faults {
    context: Arc<Context>,
    cluster: String,
    allowed: Vec<Scope>,
    /// The `quorate` binary.
    program: PathBuf,
    data_dir: PathBuf,
    /// The directory and the name of the node's certificate.
    certificate: Option<(PathBuf, String)>,
    /// Read-locked while a record has no process yet, so that a sweep does not take it for abandoned.
    starting: RwLock<()>,
    started: Notify,
}

impl Faults {
    /// `None` if the node's pods are simulated.
    pub fn new(options: &AgentOptions, cluster: &str, context: &Arc<Context>) -> Option<Arc<Self>> {
        let tls = options.tls.as_ref().and_then(|tls| Some((tls.directory()?, tls.name()?)));
        Some(Arc::new(Self {
            context: Arc::clone(context),
            cluster: cluster.to_owned(),
            allowed: options.allowed_faults.clone(),
            program: options.dns_program.clone()?,
            data_dir: context.data_dir.clone()?,
            certificate: tls
                .and_then(|(dir, name)| Some((dir.canonicalize().ok()?, name.to_owned()))),
            starting: RwLock::default(),
            started: Notify::new(),
        }))
    }

    /// Starts a fault or, without a token, only checks it. Returns the note for its user.
    pub async fn start(
        &self,
        task: &v1::FaultTask,
        pod: Option<&Pod>,
    ) -> Result<String, FaultError> {
        let fault = task.fault.clone().unwrap_or_default();
        let kind: FaultKind = fault.kind.parse().map_err(FaultError::UnknownKind)?;
        self.check_consent(kind, task.has_master)?;
        let root = quorate_node_fs::create_memory_dir(&self.data_dir)?.join(DIR);
        let is_dry_run = task.token.is_empty();
        if !is_dry_run && root.join(&task.token).exists() {
            return Ok(String::new());
        }
        if directories(&root).len() >= MAX_FAULTS {
            return Err(FaultError::TooMany { limit: MAX_FAULTS });
        }
        let translator =
            Translator { context: &self.context, cluster: &self.cluster, task, fault: &fault };
        let (actions, note) = translator.actions(kind, pod).await?;
        for action in &actions {
            action.check().await?;
        }
        if is_dry_run {
            return Ok(note);
        }
        names::dns1123_label(&task.token).map_err(|_| FaultError::InvalidToken)?;
        let duration = Duration::from_millis(fault.duration_ms.into());
        let record = Record {
            title: format!("{kind} of {} in drill {}", fault.target, fault.drill),
            drains: kind == FaultKind::DrainNode,
            delayed: kind.scope() != Scope::Pod,
            deadline: leases::now().saturating_add(duration),
            actions,
            contact: Contact {
                node: self.context.node_name.clone(),
                token: task.token.clone(),
                masters: task.masters.iter().map(|master| master.client_url.clone()).collect(),
                certificate: self.certificate.clone(),
                exempt: kind == FaultKind::CutNode,
            },
        };
        let (dir, _starting) = (root.join(&task.token), self.starting.read().await);
        let saved = match fs::create_dir_all(&root).and_then(|()| fs::create_dir(&dir)) {
            // A repeated request has overtaken this one.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return Ok(note),
            created => created.and_then(|()| files::write(&dir, record::FILE, &record)),
        };
        self.started.notify_one();
        saved.map_err(|source| FaultError::Record { source })?;
        process::start(&self.program, &dir, FaultMode::Inject).await.map(|_| note)
    }

    fn check_consent(&self, kind: FaultKind, has_master: bool) -> Result<(), FaultError> {
        let own = Some(kind.scope()).filter(|scope| *scope != Scope::Pod);
        let needed = [own, has_master.then_some(Scope::Master)];
        match needed.into_iter().flatten().find(|scope| !self.allowed.contains(scope)) {
            None => Ok(()),
            Some(scope) => Err(FaultError::NotEnabled {
                scope: scope.name(),
                detail: if scope == kind.scope() { "" } else { ", and it runs a master" },
            }),
        }
    }

    /// Heals the faults whose process has died or hangs, and reports an active drain.
    pub async fn supervise<F: Future<Output = ()>>(&self, report: impl Fn(Option<String>) -> F) {
        let mut reported = None;
        loop {
            let starting = self.starting.write().await;
            let root = quorate_node_fs::memory_dir(&self.data_dir).map(|dir| dir.join(DIR));
            let dirs = root.as_deref().map(directories).unwrap_or_default();
            let mut drain = None;
            for dir in &dirs {
                match self.sweep(dir).await {
                    Ok(record) => {
                        drain = drain.or(record.filter(|it| it.drains).map(|it| it.title))
                    }
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    Err(error) => warn!(%error, "failed to check a fault; retrying"),
                }
            }
            drop(starting);
            if drain != reported {
                reported.clone_from(&drain);
                report(drain).await;
            }
            if dirs.is_empty() {
                self.started.notified().await;
            } else {
                tokio::time::sleep(SWEEP_INTERVAL).await;
            }
        }
    }

    /// Returns the fault's record while it is active.
    async fn sweep(&self, dir: &Path) -> io::Result<Option<Record>> {
        let record = files::read::<Record>(dir, record::FILE);
        let Some(lock) = files::try_lock(dir)? else {
            // A process that only heals is not in the file, and so gets all the time it needs.
            if record.as_ref().is_some_and(|it| leases::now() > it.deadline.saturating_add(OVERDUE))
                && let Some(process) = files::read::<Process>(dir, record::PROCESS)
            {
                process.signal(Signal::SIGKILL);
            }
            return Ok(record);
        };
        drop(lock);
        let Some(record) = record else { return fs::remove_dir_all(dir).map(|()| None) };
        warn!(fault = record.title, "healing a fault whose process has died");
        process::start(&self.program, dir, FaultMode::Heal).await.map_err(io::Error::other)?;
        Ok(None)
    }
}

fn directories(root: &Path) -> Vec<PathBuf> {
    fs::read_dir(root).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

//! Backup hooks: commands that run in a pod's containers before and after its volume is read.
//!
//! They are literal environment variables of the container. Those cannot change, and whoever wrote
//! them also chose the container's command, so a hook gives nobody a new way into a pod. An
//! annotation or a ConfigMap would.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::StreamExt as _;
use k8s_openapi::api::core::v1::Pod;
use quorate_fs_util::replace_file;
use quorate_node_fs::{PRIVATE_FILE_MODE, create_memory_dir, make_private};
use quorate_objects::pod::is_sidecar;
use quorate_objects::volume_backup::{POST_HOOK, PRE_HOOK};
use quorate_resources::freezer;
use quorate_runtime::{ExecSpec, Process, Runtime, RuntimeError};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout_at};
use tracing::{info, warn};

use super::{BackupError, blocking};
use crate::pods::metadata::command_of;

/// Holds a file per pod with the post hooks that are owed to it. It is in the memory directory,
/// which lasts as long as containers do and has room on a full disk.
const PENDING_DIR: &str = "backup-hooks";
/// For all pre hooks of a pod, and for each post hook.
const HOOK_TIMEOUT: Duration = Duration::from_secs(1800);
const FILE_TIMEOUT: Duration = Duration::from_secs(60);
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(100);
const RUNTIME_RETRY_INTERVAL: Duration = Duration::from_secs(1);
const MAX_STDERR_BYTES: usize = 200;

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Hook {
    /// For messages.
    name: String,
    container_id: String,
    command: String,
}

pub(super) struct Hooks<'a> {
    runtime: &'a dyn Runtime,
    pre: Vec<Hook>,
    post: Vec<Hook>,
    pending: PathBuf,
}

impl<'a> Hooks<'a> {
    pub async fn of(
        runtime: &'a dyn Runtime,
        data_dir: &Path,
        pod: &Pod,
    ) -> Result<Self, BackupError> {
        let uid = pod.metadata.uid.as_deref().unwrap_or_default();
        let records = runtime.list(Some(uid)).await?;
        let memory = create_memory_dir(data_dir).map_err(|e| BackupError::Other(e.to_string()))?;
        let pending = memory.join(PENDING_DIR).join(uid);
        let mut hooks = Self { runtime, pre: Vec::new(), post: Vec::new(), pending };
        let Some(spec) = &pod.spec else { return Ok(hooks) };
        let sidecars = spec.init_containers.iter().flatten().filter(|one| is_sidecar(one));
        for container in sidecars.chain(&spec.containers) {
            for (variable, list) in [(PRE_HOOK, &mut hooks.pre), (POST_HOOK, &mut hooks.post)] {
                let name = format!("{variable} of container {}", container.name);
                let invalid = |why: &str| BackupError::Other(format!("{name} {why}"));
                let Some(command) = command_of(container, variable).map_err(invalid)? else {
                    continue;
                };
                let running = records
                    .iter()
                    .find(|record| record.container == container.name && record.is_running());
                let running = running.ok_or_else(|| invalid("needs a running container"))?;
                list.push(Hook { name, container_id: running.id.clone(), command });
            }
        }
        hooks.post.reverse();
        Ok(hooks)
    }

    /// Runs `work` after the pre hooks. The post hooks run whatever fails, and the next agent runs
    /// them if this one stops. Returns the result of the pre hooks and `work`, and that of the post
    /// hooks.
    pub async fn around<T>(
        &self,
        work: impl Future<Output = Result<T, BackupError>>,
    ) -> (Result<T, BackupError>, Result<(), BackupError>) {
        let result = async {
            self.record_pending().await?;
            let deadline = Instant::now() + HOOK_TIMEOUT;
            for hook in &self.pre {
                hook.run(self.runtime, deadline).await?;
            }
            work.await
        };
        let result = result.await;
        (result, run_post(self.runtime, &self.post, self.pending.clone()).await)
    }

    async fn record_pending(&self) -> Result<(), BackupError> {
        if self.post.is_empty() {
            return Ok(());
        }
        let (path, post) = (self.pending.clone(), self.post.clone());
        let write = move || {
            path.parent().map_or(Ok(()), make_private)?;
            replace_file(&path, &serde_json::to_vec(&post)?, PRIVATE_FILE_MODE)
        };
        blocking("record the post hooks", FILE_TIMEOUT, write).await
    }
}

/// Runs all hooks, and returns the first failure.
async fn run_post(
    runtime: &dyn Runtime,
    hooks: &[Hook],
    pending: PathBuf,
) -> Result<(), BackupError> {
    let mut result = Ok(());
    for hook in hooks {
        result = result.and(hook.run(runtime, Instant::now() + HOOK_TIMEOUT).await);
    }
    let remove = move || match fs::remove_file(pending) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    };
    result.and(blocking("remove the record of the post hooks", FILE_TIMEOUT, remove).await)
}

/// Runs the post hooks of backups that the previous agent did not finish.
pub(super) async fn recover(runtime: &dyn Runtime, parent: &Path) {
    let directory = parent.join(PENDING_DIR);
    let read = move || {
        let paths = fs::read_dir(directory)?.flatten().map(|entry| entry.path());
        Ok(paths.map(|path| (fs::read(&path).unwrap_or_default(), path)).collect::<Vec<_>>())
    };
    let files = blocking("read the pending hooks", FILE_TIMEOUT, read).await.unwrap_or_default();
    let run = |(text, path): (Vec<u8>, PathBuf)| async move {
        let hooks: Vec<Hook> = serde_json::from_slice(&text).unwrap_or_default();
        match run_post(runtime, &hooks, path).await {
            Ok(()) => info!("ran the post hooks of an interrupted volume backup"),
            Err(error) => warn!(%error, "failed to run the post hooks of an interrupted backup"),
        }
    };
    futures::future::join_all(files.into_iter().map(run)).await;
}

impl Hook {
    async fn run(&self, runtime: &dyn Runtime, deadline: Instant) -> Result<(), BackupError> {
        let failed = |why: String| BackupError::Other(format!("{} failed: {why}", self.name));
        let command = vec!["/bin/sh".to_owned(), "-c".to_owned(), self.command.clone()];
        let spec = ExecSpec { command, stderr: true, ..ExecSpec::default() };
        // The backup of another volume may have paused the container.
        while freezer::was_paused(&self.container_id, Instant::now()) {
            sleep(EXIT_POLL_INTERVAL).await;
        }
        let mut attached = loop {
            match runtime.exec(&self.container_id, &spec).await {
                Err(RuntimeError::Unavailable(_)) if Instant::now() < deadline => {
                    sleep(RUNTIME_RETRY_INTERVAL).await;
                }
                started => break started.map_err(|error| failed(error.to_string()))?,
            }
        };
        let Process::Exec(exec) = &attached.process else { return Ok(()) };
        let mut stderr = Vec::new();
        let wait = async {
            while let Some(Ok((_, chunk))) = attached.output.next().await {
                stderr.extend_from_slice(&chunk);
                stderr.drain(..stderr.len().saturating_sub(MAX_STDERR_BYTES));
            }
            loop {
                if let Some(code) = runtime.exec_result(exec).await? {
                    return Ok::<_, RuntimeError>(code);
                }
                sleep(EXIT_POLL_INTERVAL).await;
            }
        };
        let waited = timeout_at(deadline, wait).await;
        match waited {
            Ok(Ok(0)) => Ok(()),
            Ok(Ok(code)) => {
                let text = String::from_utf8_lossy(&stderr);
                Err(failed(format!("exit code {code} {}", text.trim()).trim_end().to_owned()))
            }
            Ok(Err(error)) => Err(failed(error.to_string())),
            Err(_) => {
                if let Err(error) = runtime.exec_kill(exec).await {
                    warn!(%error, "failed to kill backup hook");
                }
                Err(BackupError::Timeout(self.name.clone()))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Container;
    use serde_json::json;

    use super::*;

    #[test]
    fn hooks_must_be_literal() {
        let reference = json!({"configMapKeyRef": {"name": "hooks", "key": "post"}});
        let env = json!([{"name": PRE_HOOK, "value": "sync"}, {"name": POST_HOOK, "valueFrom": reference}]);
        let container = serde_json::from_value(json!({"name": "db", "env": env})).unwrap();
        assert_eq!(command_of(&container, PRE_HOOK), Ok(Some("sync".to_owned())));
        assert!(command_of(&container, POST_HOOK).is_err());
        assert_eq!(command_of(&Container::default(), PRE_HOOK), Ok(None));
    }
}

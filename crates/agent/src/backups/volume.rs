//! The volume of a task, opened so that nothing in it can lead to the host's files.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use quorate_objects::volume_backup::task::Task;
use quorate_objects::{pod, storage};
use quorate_restic::Root;
use tokio_util::sync::CancellationToken;

use super::{BackupError, blocking};
use crate::pods::context::Context;
use crate::pods::volumes::{claims, confined};

const FILE_TIMEOUT: Duration = Duration::from_secs(60);
const POD_CHECK_INTERVAL: Duration = Duration::from_millis(250);

pub(super) struct Volume {
    pub context: Arc<Context>,
    pub pod: Arc<Pod>,
    pub claim: String,
    /// The name of its PV.
    pub name: String,
    /// Where it is on the host.
    pub directory: PathBuf,
    pub root: Root,
    abandoned: CancellationToken,
}

impl Volume {
    pub async fn open(
        context: &Arc<Context>,
        data_dir: &Path,
        task: &Task,
        abandoned: &CancellationToken,
    ) -> Result<Self, BackupError> {
        let pod = context.objects.read().pod(&task.namespace, &task.pod);
        let pod =
            pod.filter(|pod| is_running(pod, &task.pod_uid)).ok_or(BackupError::PodStopped)?;
        let path = Box::pin(claims::directory(context, &pod, &task.claim));
        let path = tokio::time::timeout(FILE_TIMEOUT, path).await;
        let path = path.map_err(|_| BackupError::Timeout("mounting the volume".into()))?;
        let path = path.map_err(|error| BackupError::Other(error.to_string()))?;
        let (data_dir, uid) = (data_dir.to_owned(), task.pod_uid.clone());
        let directory = path.clone();
        let open = move || -> std::io::Result<Root> {
            let readable = Arc::new(confined::open(&data_dir, &uid, &path, false)?);
            // A volume that refuses writes can still be backed up.
            let writable = confined::open(&data_dir, &uid, &path, true);
            let writable = writable.map_or_else(|_| Arc::clone(&readable), Arc::new);
            Ok(Root { readable, writable })
        };
        let root = blocking("mount the volume, which needs root", FILE_TIMEOUT, open).await?;
        let claim = context.lookup().claim(&task.namespace, &task.claim);
        let name = claim.as_deref().and_then(storage::volume_of).unwrap_or_default().to_owned();
        let (claim, abandoned) = (task.claim.clone(), abandoned.clone());
        Ok(Self { context: Arc::clone(context), pod, claim, name, directory, root, abandoned })
    }

    /// Runs `work` unless the task is abandoned, or the pod stops and may lose its volume.
    pub async fn while_mounted<T>(
        &self,
        work: impl Future<Output = Result<T, BackupError>>,
    ) -> Result<T, BackupError> {
        let stopped = async {
            while self.is_mounted() {
                tokio::time::sleep(POD_CHECK_INTERVAL).await;
            }
        };
        tokio::select! {
            result = work => result,
            () = self.abandoned.cancelled() => Err(BackupError::Abandoned),
            () = stopped => Err(BackupError::PodStopped),
        }
    }

    fn is_mounted(&self) -> bool {
        let meta = &self.pod.metadata;
        let [namespace, name, uid] =
            [&meta.namespace, &meta.name, &meta.uid].map(|one| one.as_deref().unwrap_or_default());
        let current = self.context.objects.read().pod(namespace, name);
        current.is_some_and(|pod| is_running(&pod, uid))
    }
}

fn is_running(object: &Pod, uid: &str) -> bool {
    object.metadata.uid.as_deref() == Some(uid) && pod::is_active(object)
}
